//! Runs work that blocks, in a way that the Raft simulation can repeat.

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::JoinHandle,
};

/// As `tokio::task::spawn_blocking`. In the simulation the work is an ordinary task, so it must not wait for another one.
pub fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    #[cfg(test)]
    if let Some(random) = crate::runtime::simulated::random() {
        return tokio::spawn(async move {
            tokio::time::sleep(std::time::Duration::from_millis(random % 3)).await;
            work()
        });
    }
    tokio::task::spawn_blocking(work)
}

/// Runs long work that needs its caller's data, while another thread takes over the tasks and timers of this one. An idle
/// worker of the runtime is not enough: it can take neither the task that was woken last nor, unless woken, the sockets.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
