//! Delays every sync of a node's Raft log, with `strace`.

use std::time::Duration;

use super::{Process, Temporary, Tool, until};

/// The delay lasts until this is dropped or the node exits.
#[derive(Debug)]
pub struct SlowSyncs {
    _strace: Process,
    _directory: Temporary,
}

impl SlowSyncs {
    /// Attaches to the thread that writes the log, so that nothing else slows down.
    ///
    /// # Panics
    /// If the node has no such thread, or the system does not allow tracing.
    pub async fn attach(strace: &Tool, pid: u32, delay: Duration) -> Self {
        let within = Duration::from_secs(20);
        let (thread, _) = until("the log is open", within, || async { log_writer(pid) }).await;
        let directory = Temporary::new("slow-syncs");
        let inject = format!("inject=fdatasync:delay_enter={}", delay.as_micros());
        let mut command = strace.command();
        command.args(["-o", "/dev/null", "-e", "trace=fdatasync", "-e", &inject]);
        let log = directory.path().join("strace.log");
        let mut process = Process::start(command.args(["-p", &thread]), &log);
        until("strace has attached", within, || {
            assert!(process.is_running(), "strace: {}", process.output());
            std::future::ready(process.output().contains("attached").then_some(()))
        })
        .await;
        Self {
            _strace: process,
            _directory: directory,
        }
    }
}

fn log_writer(pid: u32) -> Option<String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?;
    let writer = threads.flatten().find(|thread| {
        let name = std::fs::read_to_string(thread.path().join("comm"));
        name.is_ok_and(|name| name.trim() == "log-writer")
    })?;
    writer.file_name().into_string().ok()
}
