//! A process with its output in a file, killed with all its children when it is dropped or the test is killed.

use std::{
    fs::File,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// Kills its process group when its input closes. The kernel sends SIGHUP to an orphaned group that has a stopped
/// member; the watchdog must survive that.
const WATCHDOG: &str = "trap '' HUP; read -r _; kill -s KILL 0";

/// A running child in a process group of its own, whose children are in it too.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// The group's leader. It reads a pipe from the test, because an interrupted test runs no destructors.
    watchdog: Child,
    log: PathBuf,
    ended: Option<ExitStatus>,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// Its exit code, unless a signal ended it.
    pub code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// How long it was waited for.
    pub after: Duration,
}

impl Process {
    /// Starts a command with both outputs into `log`.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let errors = open(log);
        Self::start_with(command, log, errors)
    }

    /// Starts a command with its output into `log`, and its standard error to wherever a test wants it.
    ///
    /// # Panics
    /// If it cannot be started.
    pub fn start_with(command: &mut Command, log: &Path, errors: impl Into<Stdio>) -> Self {
        let out = open(log);
        let watchdog = Command::new("sh")
            .args(["-c", WATCHDOG])
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("sh starts");
        let child = command
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(errors)
            .process_group(watchdog.id().cast_signed())
            .spawn()
            .unwrap_or_else(|error| panic!("starting {command:?}: {error}"));
        Self {
            child,
            watchdog,
            log: log.to_owned(),
            ended: None,
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// What it has written so far.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Sends a signal to this process alone.
    pub fn signal(&self, signal: Signal) {
        if self.ended.is_none() {
            send(self.pid(), signal);
        }
    }

    /// Whether it still runs.
    pub fn is_running(&mut self) -> bool {
        self.poll().is_none()
    }

    /// Waits for its end.
    ///
    /// # Panics
    /// If it has not ended within `most`.
    pub async fn ended(&mut self, most: Duration) -> Ended {
        let start = Instant::now();
        loop {
            if let Some(status) = self.poll() {
                return Ended {
                    code: status.code(),
                    signal: status.signal(),
                    after: start.elapsed(),
                };
            }
            assert!(
                start.elapsed() < most,
                "process {} still runs after {most:?}:\n{}",
                self.pid(),
                self.output()
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn poll(&mut self) -> Option<ExitStatus> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait().ok().flatten();
        }
        self.ended
    }
}

fn open(log: &Path) -> File {
    let file = File::options().create(true).append(true).open(log);
    file.expect("the log file is writable")
}

impl Drop for Process {
    fn drop(&mut self) {
        // The group may outlive the child: children of a killed `dev` end by themselves, but not at once.
        if let Some(group) = Pid::from_raw(self.watchdog.id().cast_signed()) {
            let _gone_already = kill_process_group(group, Signal::KILL);
        }
        let _already_waited_for = self.watchdog.wait();
        if self.ended.is_none() {
            let _already_waited_for = self.child.wait();
        }
    }
}

/// Sends a signal to a process that a test started.
pub(super) fn send(pid: u32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid.cast_signed()) {
        let _gone_already = kill_process(pid, signal);
    }
}

/// Stops a process. A thread that runs on another core takes the signal a moment later, and would still handle what
/// comes until then.
pub(super) fn stop(pid: u32) {
    send(pid, Signal::STOP);
    let start = Instant::now();
    while !is_stopped(pid) {
        assert!(
            start.elapsed() < Duration::from_secs(10),
            "process {pid} does not stop"
        );
        std::thread::yield_now();
    }
}

fn is_stopped(pid: u32) -> bool {
    let Ok(mut threads) = std::fs::read_dir(format!("/proc/{pid}/task")) else {
        return true;
    };
    threads.all(|thread| {
        let stat = thread.and_then(|thread| std::fs::read_to_string(thread.path().join("stat")));
        stat.map_or(true, |stat| state(&stat).starts_with('T'))
    })
}

/// The letter of a thread's state, and what follows it.
fn state(stat: &str) -> &str {
    stat.rsplit(')').next().unwrap_or_default().trim_start()
}

/// Whether a process exists and may still hold files. A zombie holds none, but the first thread of a killed process
/// is one already while the others are still ending: only then are the locks of its files free.
pub(super) fn is_alive(pid: u32) -> bool {
    let Ok(stat) = std::fs::read_to_string(format!("/proc/{pid}/stat")) else {
        return false;
    };
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    !state(&stat).starts_with('Z') || threads > 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_does_not_outlive_a_killed_test() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let mut process = Process::start(Command::new("sleep").arg("60"), &log);
        // What the kernel does when the test exits.
        drop(process.watchdog.stdin.take());
        let ended = process.ended(Duration::from_secs(20)).await;
        assert_eq!(ended.signal, Some(Signal::KILL.as_raw()));
    }
}
