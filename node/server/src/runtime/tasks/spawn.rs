//! Spawning by kind, the shutdown token, and the first failure that stopped the node.
//!
//! `commands::serve` makes one [`Tasks`] and every module gets a clone. A task that fails or panics is logged here, once; if
//! its kind is critical, the token is cancelled and [`Tasks::failure`] says why.

use std::{
    future::Future,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use futures_util::{TryFutureExt, future::BoxFuture};
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::sync::CancellationToken;

use super::{Kind, OnFailure, OnStop};
use crate::runtime::causes::WithCauses;

/// The error of anything that is spawned.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why the node stops by itself.
#[derive(Clone, Debug, thiserror::Error)]
#[error("critical task {task} exited: {cause}")]
pub struct Failure {
    pub task: &'static str,
    /// The error with its sources, or that it panicked.
    pub cause: String,
}

/// Starts tasks and threads, and knows which still run. A clone shares everything.
#[derive(Clone, Debug)]
pub struct Tasks {
    runtime: Handle,
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    stop: CancellationToken,
    running: AtomicUsize,
    /// Those of them that end with a last write.
    saving: AtomicUsize,
    ended: Notify,
    failure: Mutex<Option<Failure>>,
}

impl Tasks {
    /// Tasks on `runtime`, none yet.
    pub fn new(runtime: Handle) -> Self {
        let inner = Inner {
            stop: CancellationToken::new(),
            running: AtomicUsize::new(0),
            saving: AtomicUsize::new(0),
            ended: Notify::new(),
            failure: Mutex::new(None),
        };
        Self {
            runtime,
            inner: Arc::new(inner),
        }
    }

    /// A clone whose [`Self::spawn`] uses another runtime.
    pub fn with_runtime(&self, runtime: Handle) -> Self {
        Self {
            runtime,
            inner: Arc::clone(&self.inner),
        }
    }

    /// The token that says that the node stops; cancelling it begins the stop.
    pub fn stop(&self) -> &CancellationToken {
        &self.inner.stop
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Starts a task on [`Self::runtime`].
    pub fn spawn<F, E>(&self, kind: Kind, future: F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<Cause>,
    {
        self.spawn_on(&self.runtime, kind, future);
    }

    /// Starts a task on the given runtime.
    pub fn spawn_on<F, E>(&self, runtime: &Handle, kind: Kind, future: F)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: Into<Cause>,
    {
        self.spawn_boxed(runtime, kind, Box::pin(future.err_into()));
    }

    /// Not generic, so that Tokio's task machinery is compiled once.
    fn spawn_boxed(
        &self,
        runtime: &Handle,
        kind: Kind,
        future: BoxFuture<'static, Result<(), Cause>>,
    ) {
        let guard = Guard::new(self.inner.clone(), kind);
        let stop = self.inner.stop.clone();
        runtime.spawn(async move {
            let result = match kind.on_stop() {
                OnStop::Finish | OnStop::Save => future.await,
                OnStop::Abort => tokio::select! {
                    // A task that ends at its first poll then never locks the shared token.
                    biased;
                    result = future => result,
                    () = stop.cancelled() => Ok(()),
                },
            };
            guard.end(result);
        });
    }

    /// Starts a thread of its own, named after its kind and `number`.
    ///
    /// # Errors
    ///
    /// The operating system's, if it has no thread left.
    pub(crate) fn spawn_thread<F, E>(
        &self,
        kind: Kind,
        number: usize,
        body: F,
    ) -> std::io::Result<()>
    where
        F: FnOnce() -> Result<(), E> + Send + 'static,
        E: Into<Cause>,
    {
        let guard = Guard::new(self.inner.clone(), kind);
        thread::Builder::new()
            .name(format!("{}-{number}", kind.name()))
            .spawn(move || {
                let result = body().map_err(Into::into);
                guard.end(result);
            })?;
        Ok(())
    }

    /// The failure that stopped the node, if one did.
    pub fn failure(&self) -> Option<Failure> {
        self.inner
            .failure
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// How many tasks and threads run.
    #[cfg(test)]
    pub(crate) fn running(&self) -> usize {
        self.inner.running.load(Ordering::SeqCst)
    }

    /// Waits until all have ended, at most for `grace`; whether they have.
    pub async fn ended(&self, grace: Duration) -> bool {
        self.none_of(&self.inner.running, grace).await
    }

    /// Waits until those that end with a last write have done so, at most for `grace`; whether they have.
    pub async fn saved(&self, grace: Duration) -> bool {
        self.none_of(&self.inner.saving, grace).await
    }

    async fn none_of(&self, count: &AtomicUsize, grace: Duration) -> bool {
        let all = async {
            loop {
                let ended = self.inner.ended.notified();
                if count.load(Ordering::SeqCst) == 0 {
                    return;
                }
                ended.await;
            }
        };
        tokio::time::timeout(grace, all).await.is_ok()
    }
}

/// Counts one task and notices when it unwinds.
struct Guard {
    inner: Arc<Inner>,
    kind: Kind,
    ended: bool,
}

impl Guard {
    fn new(inner: Arc<Inner>, kind: Kind) -> Self {
        inner.running.fetch_add(1, Ordering::SeqCst);
        if kind.on_stop() == OnStop::Save {
            inner.saving.fetch_add(1, Ordering::SeqCst);
        }
        Self {
            inner,
            kind,
            ended: false,
        }
    }

    fn end(mut self, result: Result<(), Cause>) {
        self.ended = true;
        if let Err(error) = result {
            self.inner.fail(self.kind, WithCauses(&*error).to_string());
        }
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.ended && thread::panicking() {
            self.inner.fail(self.kind, "it panicked".to_owned());
        }
        self.inner.running.fetch_sub(1, Ordering::SeqCst);
        if self.kind.on_stop() == OnStop::Save {
            self.inner.saving.fetch_sub(1, Ordering::SeqCst);
        }
        self.inner.ended.notify_waiters();
    }
}

impl Inner {
    fn fail(&self, kind: Kind, cause: String) {
        let task = kind.name();
        match kind.on_failure() {
            OnFailure::Log => tracing::warn!(task, cause, "a task failed"),
            OnFailure::StopNode => {
                tracing::error!(task, cause, "a critical task failed; stopping the node");
                let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
                failure.get_or_insert(Failure { task, cause });
                drop(failure);
                self.stop.cancel();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Plain = std::io::Error;

    #[tokio::test]
    async fn a_failure_of_a_critical_kind_stops_the_node_and_says_why() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn(Kind::Control, async { Err(Plain::other("disk gone")) });
        tasks.stop().cancelled().await;
        let failure = tasks.failure().expect("a failure");
        assert_eq!(
            (failure.task, failure.cause.as_str()),
            ("control", "disk gone")
        );
    }

    #[tokio::test]
    async fn a_panic_of_a_critical_thread_stops_the_node() {
        let tasks = Tasks::new(Handle::current());
        tasks
            .spawn_thread(Kind::Shard, 0, || -> Result<(), Plain> {
                panic!("planted for the test")
            })
            .unwrap();
        tasks.stop().cancelled().await;
        assert_eq!(tasks.failure().expect("a failure").task, "shard");
    }

    #[tokio::test]
    async fn a_failure_of_another_kind_is_only_logged() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn(Kind::Login, async { Err(Plain::other("reset")) });
        assert!(tasks.ended(Duration::from_secs(10)).await);
        assert!(!tasks.stop().is_cancelled());
        assert!(tasks.failure().is_none());
    }

    #[tokio::test]
    async fn a_stop_drops_what_may_be_aborted_and_waits_for_the_rest() {
        let tasks = Tasks::new(Handle::current());
        tasks.spawn(Kind::Acceptor, std::future::pending::<Result<(), Plain>>());
        let stop = tasks.stop().clone();
        tasks.spawn(Kind::Control, async move {
            stop.cancelled().await;
            Ok::<(), Plain>(())
        });
        assert_eq!(tasks.running(), 2);
        tasks.stop().cancel();
        assert!(tasks.ended(Duration::from_secs(10)).await);
    }

    #[tokio::test]
    async fn a_stop_waits_for_the_last_writes_alone() {
        let tasks = Tasks::new(Handle::current());
        // Ends with the consensus, not with the token.
        tasks.spawn(Kind::Contents, std::future::pending::<Result<(), Plain>>());
        let (stop, (go, may_write)) = (tasks.stop().clone(), tokio::sync::oneshot::channel());
        tasks.spawn(Kind::Activity, async move {
            stop.cancelled().await;
            may_write.await.map_err(Plain::other)
        });
        tasks.stop().cancel();
        assert!(!tasks.saved(Duration::from_millis(20)).await);
        go.send(()).unwrap();
        assert!(tasks.saved(Duration::from_secs(10)).await);
        assert_eq!(tasks.running(), 1);
    }
}
