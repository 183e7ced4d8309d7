//! The control of node processes, which the launchers share.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use rustix::process::Signal;

use super::{Ended, Process, Temporary, http_get, process, until};

/// From the start of a node to its readiness.
pub(super) const READY_WITHIN: Duration = Duration::from_secs(60);
/// SIGKILL takes effect only after a write that the disk has stalled.
pub(super) const GONE_WITHIN: Duration = Duration::from_secs(60);

/// The directory, ports and processes of a test's nodes. The processes end with this value.
#[derive(Debug)]
pub struct Nodes {
    running: Vec<Option<Running>>,
    base: u16,
    starts: u32,
    folder: Temporary,
}

#[derive(Debug)]
enum Running {
    Child(Process),
    /// A child of `mainstay dev`, so its exit status is unknown.
    Grandchild(u32),
}

impl Nodes {
    /// Reserves ports in the layout of `mainstay dev`.
    pub(super) fn new(test: &str, count: u16) -> Self {
        Self {
            running: (0..count).map(|_| None).collect(),
            base: super::free_base(count),
            starts: 0,
            folder: Temporary::new(test),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.running.len()
    }

    pub(super) fn port(&self, node: usize, offset: u16) -> u16 {
        self.base + 10 * node as u16 + offset
    }

    /// Starts a process with a log file of its own.
    pub(super) fn spawn(&mut self, name: &str, command: &mut Command) -> Process {
        self.starts += 1;
        let log = format!("{name}-{}.log", self.starts);
        Process::start(command, &self.folder().join(log))
    }

    pub(super) fn start(&mut self, node: usize, command: &mut Command) {
        let process = self.spawn(&format!("n{node}"), command);
        self.running[node] = Some(Running::Child(process));
    }

    /// Takes control of a node that `mainstay dev` started.
    pub(super) fn adopt(&mut self, node: usize, pid: u32) {
        self.running[node] = Some(Running::Grandchild(pid));
    }

    /// The directory of the test.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The plain MQTT address of a node.
    pub fn mqtt(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.port(node, 0))
    }

    /// The address of a node's probes and metrics.
    pub fn admin(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.port(node, 3))
    }

    /// # Panics
    /// If the node was not started, or was ended.
    pub fn pid(&self, node: usize) -> u32 {
        match self.running[node].as_ref().expect("the node runs") {
            Running::Child(process) => process.pid(),
            Running::Grandchild(pid) => *pid,
        }
    }

    /// Whether the test started the node itself, and so gets its exit status.
    pub fn is_child(&self, node: usize) -> bool {
        matches!(self.running[node], Some(Running::Child(_)))
    }

    pub fn is_running(&mut self, node: usize) -> bool {
        match &mut self.running[node] {
            Some(Running::Child(process)) => process.is_running(),
            Some(Running::Grandchild(pid)) => process::is_alive(*pid),
            None => false,
        }
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        match &self.running[node] {
            Some(Running::Child(process)) => process.signal(signal),
            Some(Running::Grandchild(pid)) => process::send(*pid, signal),
            None => {}
        }
    }

    /// Sends SIGSTOP, and waits until none of the node's threads runs.
    pub fn stop_node(&self, node: usize) {
        process::stop(self.pid(node));
    }

    pub fn wake_node(&self, node: usize) {
        self.signal(node, Signal::CONT);
    }

    /// Sends SIGKILL and waits; see [`Self::ended_node`].
    pub async fn kill_node(&mut self, node: usize) -> Option<Ended> {
        self.signal(node, Signal::KILL);
        self.ended_node(node, GONE_WITHIN).await
    }

    /// Sends SIGTERM and waits; see [`Self::ended_node`].
    pub async fn term_node(&mut self, node: usize, within: Duration) -> Option<Ended> {
        self.signal(node, Signal::TERM);
        self.ended_node(node, within).await
    }

    /// Waits until a node has exited, and returns the exit status of a child.
    ///
    /// # Panics
    /// If it still runs after `within`.
    pub async fn ended_node(&mut self, node: usize, within: Duration) -> Option<Ended> {
        match self.running[node].take()? {
            Running::Child(mut process) => Some(process.ended(within).await),
            Running::Grandchild(pid) => {
                let is_gone = || async { (!process::is_alive(pid)).then_some(()) };
                until(&format!("n{node} exits"), within, is_gone).await;
                None
            }
        }
    }

    /// Whether a node accepts clients.
    pub async fn is_ready(&self, node: usize) -> bool {
        let answer = http_get(&self.admin(node), "/readyz").await;
        answer.is_some_and(|answer| answer.status == 200)
    }

    /// Waits until a node accepts clients; returns how long that took.
    ///
    /// # Panics
    /// If it does not within `most`.
    pub async fn ready(&self, node: usize, most: Duration) -> Duration {
        let what = format!("n{node} is ready\n{}", self.folder().display());
        let is_ready = || async { self.is_ready(node).await.then_some(()) };
        until(&what, most, is_ready).await.1
    }

    /// All log files of the test, concatenated.
    pub fn logs(&self) -> String {
        let mut names: Vec<PathBuf> = std::fs::read_dir(self.folder())
            .map(|all| all.flatten().map(|file| file.path()).collect())
            .unwrap_or_default();
        names.retain(|name| name.extension().is_some_and(|extension| extension == "log"));
        names.sort();
        let read =
            |name| String::from_utf8_lossy(&std::fs::read(name).unwrap_or_default()).into_owned();
        names.into_iter().map(read).collect()
    }
}
