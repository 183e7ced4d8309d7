//! A `mainstay dev` cluster on free ports.

use std::{
    ops::{Deref, DerefMut},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use serde::Deserialize;

use super::{
    DevFile, Nodes, Process, mainstay,
    nodes::{GONE_WITHIN, READY_WITHIN},
    until,
};

/// What `mainstay cluster status --json` prints.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Status {
    pub cluster_id: String,
    pub leader: Option<String>,
    pub members: Vec<Member>,
    /// Without whom the node cannot go on.
    #[serde(default)]
    pub waiting: Vec<Waiting>,
    /// The names of the nodes whose disks are nearly full.
    #[serde(default)]
    pub low_disks: Vec<String>,
    /// The names of the nodes that are near their memory limit.
    #[serde(default)]
    pub low_memory: Vec<String>,
    #[serde(default)]
    pub no_quorum: Option<NoQuorum>,
    pub feature_level: u32,
    /// What the cluster is doing besides serving, in words.
    pub under_way: Vec<String>,
    /// Problems that an operator should fix; absent before 0.3.0.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// `healthy`, `degraded` or `unavailable`; absent before 0.3.0, as its reasons.
    #[serde(default)]
    pub health: Option<String>,
    #[serde(default)]
    pub health_reasons: Vec<String>,
    /// Clients of the asked node, while it drains.
    #[serde(default)]
    pub draining_connections: Option<u64>,
    /// Absent before 0.4.0, as the next two.
    #[serde(default)]
    pub data_groups: Vec<serde_json::Value>,
    #[serde(default)]
    pub repartitioning_spools: u64,
    #[serde(default)]
    pub notes: Vec<String>,
}

/// How the voters stand while no majority of them follows a leader.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NoQuorum {
    pub voters: u32,
    pub answering: u32,
    pub problem: String,
    /// What to do.
    pub advice: String,
}

/// A node that another one waits for.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Waiting {
    pub name: String,
    /// Where it should be.
    pub address: String,
    /// Why it does not help yet.
    pub reason: String,
    /// Since it was last heard.
    #[serde(default)]
    pub silent_seconds: Option<u64>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub name: String,
    pub id: String,
    /// `leader`, `voter` or `learner`.
    pub role: String,
    /// `up` or `down`.
    pub state: String,
    /// The log index of its NodeUp.
    pub incarnation: u64,
    /// How far it has applied.
    pub applied_index: u64,
    /// How many log entries it lacks.
    pub lag: Option<u64>,
    /// `None` before 0.2.0, and if it never answered.
    pub version: Option<String>,
    pub zone: Option<String>,
    pub address: String,
    /// Clients that are logged in.
    pub connections: u64,
    /// `consistent`, `diverged`, `conflict` or `unchecked`; absent before 0.3.0.
    #[serde(default)]
    pub consistency: Option<String>,
    /// Absent before 0.3.0, as the next two.
    #[serde(default)]
    pub draining: Option<bool>,
    #[serde(default)]
    pub can_restart: Option<bool>,
    #[serde(default)]
    pub restart_risks: Vec<String>,
}

/// The cluster; all of it ends with this value.
#[derive(Debug)]
pub struct DevCluster {
    // Before `nodes`, so that the processes end before their directory is removed.
    parent: Option<Process>,
    nodes: Nodes,
    file: DevFile,
    /// `timing.scale`.
    scale: u32,
}

impl DevCluster {
    /// Starts `count` nodes and waits for `dev.json`.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub async fn start(test: &str, count: u16) -> Self {
        Self::start_scaled(test, count, 1).await
    }

    /// The same with [`super::timing_scale`]. `restart_node` starts a node with the default timeouts.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub async fn start_with_long_timeouts(test: &str, count: u16) -> Self {
        Self::start_scaled(test, count, super::timing_scale()).await
    }

    async fn start_scaled(test: &str, count: u16, scale: u32) -> Self {
        let mut nodes = Nodes::new(test, count);
        let (count, base) = (count.to_string(), nodes.port(0, 0).to_string());
        let flags = ["--nodes", &count, "--port-base", &base];
        let (parent, file) = launch(&mut nodes, &flags, scale).await;
        Self {
            parent: Some(parent),
            nodes,
            file,
            scale,
        }
    }

    /// The `dev` folder.
    pub fn data(&self) -> PathBuf {
        data(&self.nodes)
    }

    /// `dev.json` as it was when the cluster started.
    pub fn file(&self) -> &DevFile {
        &self.file
    }

    /// The process that started all nodes.
    ///
    /// # Panics
    /// After `kill_all`.
    pub fn parent(&mut self) -> &mut Process {
        self.parent.as_mut().expect("the cluster was not killed")
    }

    /// Starts a node again, in the foreground, without waiting for it.
    pub fn restart_node(&mut self, node: usize) {
        let mut command = dev(&self.data());
        self.nodes
            .start(node, command.args(["--node", &node.to_string()]));
    }

    /// Kills every process of the cluster with SIGKILL.
    pub async fn kill_all(&mut self) {
        // The parent first, or it would see its children die.
        let parent = self.parent.take();
        parent.iter().for_each(|parent| parent.signal(Signal::KILL));
        (0..self.count()).for_each(|node| self.signal(node, Signal::KILL));
        if let Some(mut parent) = parent {
            parent.ended(GONE_WITHIN).await;
        }
        for node in 0..self.count() {
            self.ended_node(node, GONE_WITHIN).await;
        }
    }

    /// Starts `dev` again on the same folder after `kill_all`.
    pub async fn start_again(&mut self) {
        // Only a new file says that the nodes are ready now.
        let _was_never_written = std::fs::remove_file(self.data().join("dev.json"));
        let (parent, file) = launch(&mut self.nodes, &[], self.scale).await;
        (self.parent, self.file) = (Some(parent), file);
    }

    /// What the cluster says of itself.
    pub async fn status(&self) -> Option<Status> {
        status(&self.data()).await
    }

    /// The number of the leader, as soon as there is one.
    ///
    /// # Panics
    /// If there is none in time.
    pub async fn leader(&self) -> usize {
        leader(&self.data()).await
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        // A node that was stopped must not survive its parent.
        (0..self.count()).for_each(|node| self.signal(node, Signal::KILL));
    }
}

impl Deref for DevCluster {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.nodes
    }
}

impl DerefMut for DevCluster {
    fn deref_mut(&mut self) -> &mut Nodes {
        &mut self.nodes
    }
}

fn data(nodes: &Nodes) -> PathBuf {
    nodes.folder().join("data")
}

async fn launch(nodes: &mut Nodes, flags: &[&str], scale: u32) -> (Process, DevFile) {
    let data = data(nodes);
    let mut command = dev(&data);
    command.env("MAINSTAY_TIMING_SCALE", scale.to_string());
    let mut parent = nodes.spawn("dev", command.args(flags));
    let file = wait_for_file(&data, &mut parent).await;
    for (node, started) in file.nodes.iter().enumerate() {
        nodes.adopt(node, started.pid);
    }
    (parent, file)
}

pub(super) async fn status(data: &Path) -> Option<Status> {
    let output = tokio::process::Command::new(mainstay())
        .args(["cluster", "status", "--json", "--data"])
        .arg(data)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .ok()?;
    if !output.status.success() {
        return None;
    }
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Some(
        serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("cluster status: {error}\n{text}")),
    )
}

pub(super) async fn leader(data: &Path) -> usize {
    let found = until("there is a leader", READY_WITHIN, || async {
        status(data).await?.leader?.strip_prefix('n')?.parse().ok()
    });
    found.await.0
}

fn dev(data: &Path) -> Command {
    // Tests that run under `nohup` hand on that SIGHUP is ignored, and `dev` would obey.
    let mut command = Command::new("env");
    command.arg("--default-signal=HUP").arg(mainstay());
    command.arg("dev").arg("--data").arg(data);
    command
}

async fn wait_for_file(data: &Path, parent: &mut Process) -> DevFile {
    let start = std::time::Instant::now();
    loop {
        if let Some(file) = DevFile::read(data) {
            return file;
        }
        assert!(
            parent.is_running(),
            "`dev` ended before the cluster was ready:\n{}",
            parent.output()
        );
        assert!(
            start.elapsed() < READY_WITHIN,
            "no dev.json within {READY_WITHIN:?}:\n{}",
            parent.output()
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
