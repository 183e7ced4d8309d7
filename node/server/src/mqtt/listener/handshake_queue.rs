//! Decides when a TLS handshake begins: only after the node has done what it can for the logins that have begun.
//!
//! The run queue of the login runtime is unbounded and in order of arrival, and a login passes it several times. If it held a
//! storm's handshakes, clients would give up after theirs was paid for. The storm therefore waits here, where tenants take turns,
//! the newest goes first and a timeout has cost no signature.

use tokio::{sync::OwnedSemaphorePermit, task::yield_now, time::Instant};

use super::login_queue::{Class, LoginQueue, QUEUE_TIMEOUT, Tenant};

/// Handshakes that begin in one pass of the runtime over its ready tasks. The accept loop takes up to 128 connections in a pass,
/// and must stay well ahead, or connections grow old in the kernel's backlog.
const HANDSHAKES_PER_PASS: usize = 8;

/// Clones share the queue.
#[derive(Clone, Debug)]
pub(super) struct HandshakeQueue {
    starts: LoginQueue,
    logins: LoginQueue,
}

impl HandshakeQueue {
    pub(super) fn new(logins: LoginQueue) -> Self {
        let starts = LoginQueue::with_places(HANDSHAKES_PER_PASS);
        Self { starts, logins }
    }

    /// Never returns. The runtime of the handshakes runs this, so that a start wakes no other thread.
    pub(super) async fn serve(self) {
        self.starts.serve().await;
    }

    /// Waits until a handshake may begin; `None` after [`QUEUE_TIMEOUT`].
    ///
    /// The handshake holds no permit afterwards, so a slow or silent device delays no other.
    pub(super) async fn wait(&self, tenant: impl Fn() -> Tenant) -> Option<()> {
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        let _start = enter(&self.starts, deadline, &tenant).await?;
        // A free login slot shows that password checks and the log keep up.
        drop(enter(&self.logins, deadline, &tenant).await?);
        // The runtime polls its sockets and runs the tasks that are ready before it returns to this one.
        yield_now().await;
        Some(())
    }
}

/// `tenant` parses the ClientHello, so only a connection that has to wait calls it.
async fn enter(
    queue: &LoginQueue,
    deadline: Instant,
    tenant: impl Fn() -> Tenant,
) -> Option<OwnedSemaphorePermit> {
    match queue.try_enter() {
        Some(permit) => Some(permit),
        None => queue.wait_until(deadline, tenant(), Class::Handshake).await,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use tokio::{task::JoinSet, time::sleep};

    use super::*;

    fn spawn_queues() -> (HandshakeQueue, LoginQueue) {
        let logins = LoginQueue::new();
        let handshakes = HandshakeQueue::new(logins.clone());
        tokio::spawn(logins.clone().serve());
        tokio::spawn(handshakes.clone().serve());
        (handshakes, logins)
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_step_of_a_login_waits_for_few_handshakes_of_a_storm() {
        let (queue, _) = spawn_queues();
        let (begun, mut logins) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for _ in 0..2_000 {
            let (queue, begun) = (queue.clone(), begun.clone());
            logins.spawn(async move {
                queue.wait(|| None).await.unwrap();
                let before = begun.fetch_add(1, Ordering::Relaxed);
                yield_now().await;
                begun.load(Ordering::Relaxed) - before
            });
        }
        let most = logins.join_all().await.into_iter().max().unwrap();
        assert!(most <= 3 * HANDSHAKES_PER_PASS, "{most}");
    }

    #[tokio::test(start_paused = true)]
    async fn no_handshake_begins_without_a_free_login_slot_and_both_waits_share_the_timeout() {
        let (queue, logins) = spawn_queues();
        let slots: Vec<_> = std::iter::from_fn(|| logins.try_enter()).collect();
        let mut waits = JoinSet::new();
        for _ in 0..2 * HANDSHAKES_PER_PASS {
            let queue = queue.clone();
            waits.spawn(async move {
                let start = Instant::now();
                (queue.wait(|| None).await, start.elapsed().as_secs())
            });
            sleep(QUEUE_TIMEOUT / 100).await;
        }
        for outcome in waits.join_all().await {
            assert_eq!(outcome, (None, QUEUE_TIMEOUT.as_secs()));
        }
        drop(slots);
        assert_eq!(queue.wait(|| None).await, Some(()));
    }
}
