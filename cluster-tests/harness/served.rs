//! Nodes run by `mainstay serve` with configuration files of their own, whose peers are dialled through the proxy.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::process::Signal;

use super::{
    Ended, Login, Process, Proxy, Status, Temporary,
    cluster::{leader, logs, status},
    free_base, http_get, mainstay, until,
};

const FOLDER: &str = "b1gtestfolder0000000";
const REGISTRY: &str = "aretestregistry00000";
const DEVICE: &str = "aretestdevice0000000";
const BROKER: &str = "aretestbroker0000000";
const PASSWORD: &str = "Test-password-0001";

/// The cluster; all of it ends with this value.
#[derive(Debug)]
pub struct ServedCluster {
    folder: Temporary,
    base: u16,
    nodes: Vec<Option<Process>>,
    /// What each node runs, with flags behind those that all have.
    programs: Vec<(PathBuf, Vec<String>)>,
    proxy: Proxy,
    starts: u32,
    /// So many nodes found the cluster, and are known to all.
    founders: usize,
    /// More lines of configuration.
    more: String,
    /// Whether nodes give load balancers time before they end; most tests have none.
    waits_for_balancer: bool,
}

impl ServedCluster {
    /// Starts `nodes` nodes with more lines of configuration, waits until all are ready, and seeds them.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub async fn start(test: &str, nodes: u16, more: &str) -> Self {
        Self::start_program(&mainstay(), test, nodes, more).await
    }

    /// The same with another program than the one that is tested.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub async fn start_program(program: &Path, test: &str, nodes: u16, more: &str) -> Self {
        let folders = vec![None; usize::from(nodes)];
        Self::begin(program, test, &folders, usize::from(nodes), more).await
    }

    /// The same as [`Self::start`], but only the first nodes are started. The others know these, and can be started later.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub async fn start_first(test: &str, nodes: u16, founders: usize, more: &str) -> Self {
        let folders = vec![None; usize::from(nodes)];
        Self::begin(&mainstay(), test, &folders, founders, more).await
    }

    /// The same as [`Self::start`], with the data of each node in a given folder, or in one that is made.
    ///
    /// # Panics
    /// If they are not ready in time.
    pub async fn start_on(test: &str, folders: &[Option<&Path>], more: &str) -> Self {
        Self::begin(&mainstay(), test, folders, folders.len(), more).await
    }

    async fn begin(
        program: &Path,
        test: &str,
        folders: &[Option<&Path>],
        founders: usize,
        more: &str,
    ) -> Self {
        let nodes = u16::try_from(folders.len()).expect("a test has few nodes");
        let folder = Temporary::new(test);
        let base = free_base(nodes);
        let proxy = Proxy::start(
            (0..nodes)
                .map(|node| format!("127.0.0.1:{}", base + 10 * node + 4))
                .collect(),
        )
        .await;
        let names: Vec<String> = (0..nodes).map(|node| format!("n{node}")).collect();
        let certificates = folder.path().join("certificates");
        run(Command::new(program)
            .args(["config", "certs", "--names", &names.join(",")])
            .arg("--out")
            .arg(&certificates));
        let mut cluster = Self {
            folder,
            base,
            nodes: (0..nodes).map(|_| None).collect(),
            programs: vec![(program.to_owned(), Vec::new()); usize::from(nodes)],
            proxy,
            starts: 0,
            founders,
            more: more.to_owned(),
            waits_for_balancer: more.contains("[drain]"),
        };
        for (node, folder) in folders.iter().enumerate() {
            let data = cluster.data(node);
            match folder {
                Some(folder) => std::os::unix::fs::symlink(folder, data),
                None => std::fs::create_dir_all(data),
            }
            .expect("the test's folder is writable");
            cluster.write_config(node);
            if node < founders {
                cluster.start_node(node);
            }
        }
        for node in 0..founders {
            cluster.ready(node, Duration::from_secs(60)).await;
        }
        let seed = cluster.folder.path().join("seed.toml");
        std::fs::write(&seed, seed_file()).expect("the test's folder is writable");
        run(Command::new(program)
            .args(["node", "seed", "--data"])
            .arg(cluster.data(0))
            .arg("--file")
            .arg(&seed));
        cluster
    }

    /// The proxy between the nodes.
    pub fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    /// The plain MQTT address of a node.
    pub fn mqtt(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.port(node, 0))
    }

    /// The address of probes and metrics of a node.
    pub fn admin(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.port(node, 3))
    }

    /// The data folder of a node.
    pub fn data(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}"))
    }

    pub fn device(&self) -> Login {
        login(DEVICE)
    }

    pub fn registry(&self) -> Login {
        login(REGISTRY)
    }

    pub fn broker(&self) -> Login {
        login(BROKER)
    }

    /// A topic of the device, such as `events/a`.
    pub fn device_topic(&self, rest: &str) -> String {
        format!("$devices/{DEVICE}/{rest}")
    }

    /// Starts a node that does not run.
    pub fn start_node(&mut self, node: usize) {
        self.starts += 1;
        let log = self
            .folder
            .path()
            .join(format!("n{node}-{}.log", self.starts));
        let (program, flags) = &self.programs[node];
        let mut command = Command::new(program);
        if !self.waits_for_balancer {
            command.env("MAINSTAY_DRAIN_DELAY_SECONDS", "0");
        }
        let process = Process::start(
            command
                .arg("serve")
                .arg("--config")
                .arg(self.config_file(node))
                .args(flags)
                .env("TIME_OF_DAY_OFFSET_FILE", self.offset_file(node)),
            &log,
        );
        self.proxy.set_pid(node, process.pid());
        self.nodes[node] = Some(process);
    }

    /// The node runs this program from its next start on, with these flags.
    pub fn set_program(&mut self, node: usize, program: &Path, flags: &[&str]) {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        self.programs[node] = (program.to_owned(), flags);
    }

    /// Ends a node with SIGTERM.
    ///
    /// # Panics
    /// If it still runs after `within`.
    pub async fn term_node(&mut self, node: usize, within: Duration) -> Option<Ended> {
        let mut process = self.nodes[node].take()?;
        process.signal(Signal::TERM);
        Some(process.ended(within).await)
    }

    /// Whether a node's process runs.
    pub fn is_running(&mut self, node: usize) -> bool {
        self.nodes[node].as_mut().is_some_and(Process::is_running)
    }

    /// Makes the time of day of a node wrong by so many seconds, at once; only debug builds look at it.
    ///
    /// # Panics
    /// If the test's folder is not writable.
    pub fn set_clock(&self, node: usize, wrong_by: i64) {
        std::fs::write(self.offset_file(node), wrong_by.to_string())
            .expect("the test's folder is writable");
    }

    /// Gives all nodes new addresses for each other. None may run.
    pub async fn move_nodes(&mut self) {
        let ports = (0..self.nodes.len()).map(|node| format!("127.0.0.1:{}", self.port(node, 4)));
        self.proxy = Proxy::start(ports.collect()).await;
        for node in 0..self.nodes.len() {
            self.write_config(node);
        }
    }

    /// Names all nodes in the configuration of each, from its next start on: one that knows only itself founds a second cluster when
    /// it loses its disk.
    pub fn know_all(&mut self) {
        self.founders = self.nodes.len();
        for node in 0..self.nodes.len() {
            self.write_config(node);
        }
    }

    /// Takes the data of a node that does not run.
    ///
    /// # Panics
    /// If it cannot be removed.
    pub fn wipe_node(&self, node: usize) {
        let data = self.data(node);
        std::fs::remove_dir_all(&data).expect("the node does not run");
        std::fs::create_dir(&data).expect("the test's folder is writable");
    }

    /// Waits for the end of a node that was told to end; gives its exit code.
    ///
    /// # Panics
    /// If it still runs after `within`.
    pub async fn ended_node(&mut self, node: usize, within: Duration) -> Option<i32> {
        let mut process = self.nodes[node].take()?;
        process.ended(within).await.code
    }

    /// The process of a node.
    ///
    /// # Panics
    /// If the node was not started.
    pub fn pid(&self, node: usize) -> u32 {
        self.nodes[node].as_ref().expect("the node runs").pid()
    }

    /// Sends a signal to a node.
    pub fn signal(&self, node: usize, signal: Signal) {
        self.nodes[node]
            .iter()
            .for_each(|process| process.signal(signal));
    }

    /// Kills a node with SIGKILL.
    pub async fn kill_node(&mut self, node: usize) -> Option<Ended> {
        let mut process = self.nodes[node].take()?;
        process.signal(Signal::KILL);
        // SIGKILL cannot be ignored, but takes effect only after a write that the disk has stalled.
        Some(process.ended(Duration::from_secs(60)).await)
    }

    /// Whether a node takes clients.
    pub async fn is_ready(&self, node: usize) -> bool {
        http_get(&self.admin(node), "/readyz")
            .await
            .is_some_and(|answer| answer.status == 200)
    }

    /// Waits until a node takes clients; gives how long that took.
    ///
    /// # Panics
    /// If it does not within `most`.
    pub async fn ready(&self, node: usize, most: Duration) -> Duration {
        let what = format!("n{node} is ready\n{}", self.folder.path().display());
        until(&what, most, || async {
            self.is_ready(node).await.then_some(())
        })
        .await
        .1
    }

    /// What a node says of the cluster.
    pub async fn status(&self, node: usize) -> Option<Status> {
        status(&self.data(node)).await
    }

    /// The number of the leader, as a node knows it.
    pub async fn leader(&self, asked: usize) -> usize {
        leader(&self.data(asked)).await
    }

    /// All that the nodes have logged.
    pub fn logs(&self) -> String {
        logs(self.folder.path())
    }

    fn port(&self, node: usize, port: u16) -> u16 {
        self.base + 10 * node as u16 + port
    }

    fn offset_file(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}.offset"))
    }

    /// The configuration of a node.
    pub fn config_file(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}.toml"))
    }

    fn write_config(&self, node: usize) {
        std::fs::write(self.config_file(node), self.config(node))
            .expect("the test's folder is writable");
    }

    fn config(&self, node: usize) -> String {
        let certificates = self.folder.path().join("certificates");
        let more = &self.more;
        let seeds: Vec<String> = (0..self.founders)
            .map(|other| format!("\"n{other}={}\"", self.proxy.address(other)))
            .collect();
        format!(
            "[node]\nname = \"n{node}\"\ndata = \"{data}\"\n\n\
             [listeners.mqtt]\naddresses = [\"127.0.0.1:{mqtt}\"]\n\n\
             [admin]\naddresses = [\"127.0.0.1:{admin}\"]\n\n\
             [cluster]\nlisten = [\"127.0.0.1:{peer}\"]\nadvertise = \"{advertise}\"\nseeds = [{seeds}]\n\
             ca_file = \"{peer_files}/ca.crt\"\ncertificate_file = \"{peer_files}/tls.crt\"\n\
             key_file = \"{peer_files}/tls.key\"\n\n{more}\n",
            data = self.data(node).display(),
            mqtt = self.port(node, 0),
            admin = self.port(node, 3),
            peer = self.port(node, 4),
            advertise = self.proxy.address(node),
            seeds = seeds.join(", "),
            peer_files = certificates.join("peer").display(),
        )
    }
}

fn login(id: &str) -> Login {
    Login {
        username: id.to_owned(),
        password: PASSWORD.to_owned(),
    }
}

fn seed_file() -> String {
    format!(
        "folder = \"{FOLDER}\"\n\n[[registry]]\nid = \"{REGISTRY}\"\nname = \"r\"\npassword = \"{PASSWORD}\"\n\n\
         [[registry.device]]\nid = \"{DEVICE}\"\nname = \"d\"\npassword = \"{PASSWORD}\"\n\n\
         [[broker]]\nid = \"{BROKER}\"\nname = \"b\"\npassword = \"{PASSWORD}\"\n"
    )
}

fn run(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&text)
    );
}
