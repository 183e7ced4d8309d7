//! One node run by `mainstay serve`, with plain MQTT and probes, and whatever a test adds to file and command.

use std::{path::PathBuf, process::Command};

use super::{
    Login, Nodes, http_get, mainstay,
    nodes::READY_WITHIN,
    served::{BROKER, FOLDER, PASSWORD, login, seed},
};

/// The node's folder and ports. The process is the test's.
#[derive(Debug)]
pub struct SingleNode {
    nodes: Nodes,
}

impl SingleNode {
    /// Writes the configuration, with more lines of it.
    ///
    /// # Panics
    /// If the folder cannot be written.
    pub fn new(test: &str, more: &str) -> Self {
        let node = Self {
            nodes: Nodes::new(test, 1),
        };
        let text = format!(
            "[node]\nname = \"n0\"\ndata = \"{}\"\n\n[listeners.mqtt]\naddresses = [\"{}\"]\n\n\
             [admin]\naddresses = [\"{}\"]\n\n{more}\n",
            node.data().display(),
            node.mqtt(),
            node.admin(),
        );
        // A node of its own makes its identity here.
        std::fs::create_dir_all(node.data().join("identity")).expect("the folder is writable");
        std::fs::write(node.config(), text).expect("the folder is writable");
        node
    }

    /// The command that runs it.
    pub fn serve(&self) -> Command {
        let mut command = Command::new(mainstay());
        command.arg("serve").arg("--config").arg(self.config());
        command
    }

    /// Waits until it takes clients, and makes its broker.
    ///
    /// # Panics
    /// If that takes too long.
    pub async fn ready(&self) {
        self.nodes.ready(0, READY_WITHIN).await;
        let text = format!(
            "folder = \"{FOLDER}\"\n\n[[broker]]\nid = \"{BROKER}\"\nname = \"b\"\npassword = \"{PASSWORD}\"\n"
        );
        seed(&mainstay(), &self.nodes, &self.data(), &text);
    }

    /// The login of its broker.
    pub fn broker(&self) -> Login {
        login(BROKER)
    }

    /// The sum of a metric over all that have these labels, such as `reason="quota"`; nothing if there are none.
    pub async fn metric(&self, name: &str, labels: &[&str]) -> Option<f64> {
        let answer = http_get(&self.admin(), "/metrics").await?;
        let values = answer.body.lines().filter_map(|line| {
            let (what, value) = line.rsplit_once(' ')?;
            let (found, has) = what.split_once('{').unwrap_or((what, ""));
            let is_asked = found == name && labels.iter().all(|label| has.contains(label));
            is_asked.then(|| value.parse::<f64>().ok())?
        });
        values.reduce(|sum, value| sum + value)
    }

    pub fn data(&self) -> PathBuf {
        self.file("data")
    }

    /// A file beside it.
    pub fn file(&self, name: &str) -> PathBuf {
        self.nodes.folder().join(name)
    }

    pub fn config(&self) -> PathBuf {
        self.file("mainstay.toml")
    }

    /// The plain MQTT address.
    pub fn mqtt(&self) -> String {
        self.nodes.mqtt(0)
    }

    /// The address for probes and metrics.
    pub fn admin(&self) -> String {
        self.nodes.admin(0)
    }
}
