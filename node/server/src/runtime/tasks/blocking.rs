//! Runs work that blocks, in a way that the Raft simulation can repeat.

use tokio::task::JoinHandle;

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
