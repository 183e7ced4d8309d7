//! The connections that a port may have at once if operators and probes must always reach it: the API, health and metrics,
//! and the local socket. Those of MQTT clients have limits of their own.
//!
//! When all slots are taken, the connection that has been without a request for longest is closed. So connections that
//! are kept open, or say nothing, never keep a new one out.

use std::{
    future::Future,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

/// A connection is not closed for another one before it was silent for so long: its request may be on the way.
const SILENT_AT_LEAST: Duration = Duration::from_millis(100);

/// The slots of a port. A clone shares them.
#[derive(Clone, Debug)]
pub struct ConnectionSlots {
    count: usize,
    free: Arc<Semaphore>,
    taken: Arc<Mutex<Vec<Arc<ConnectionUse>>>>,
}

/// The slot of one connection, from its accept to its close.
#[derive(Debug)]
pub struct ConnectionSlot {
    connection: Arc<ConnectionUse>,
    slots: ConnectionSlots,
    _permit: OwnedSemaphorePermit,
}

/// A request that is under way.
#[derive(Debug)]
pub(crate) struct RequestGuard(Arc<ConnectionUse>);

#[derive(Debug)]
struct ConnectionUse {
    requests: Mutex<Requests>,
    /// Cancelled when another connection needs the slot.
    wanted: CancellationToken,
}

#[derive(Debug)]
struct Requests {
    under_way: usize,
    silent_since: Instant,
}

impl ConnectionSlots {
    /// So many, and at least one.
    pub fn new(count: usize) -> Self {
        let count = count.clamp(1, Semaphore::MAX_PERMITS);
        Self {
            count,
            free: Arc::new(Semaphore::new(count)),
            taken: Arc::default(),
        }
    }

    /// A slot for a connection that was accepted just now. Waits only while every connection has a request under way,
    /// or has been silent for no more than a moment.
    pub async fn enter(&self) -> ConnectionSlot {
        let permit = loop {
            if let Ok(permit) = self.free.clone().try_acquire_owned() {
                break permit;
            }
            self.close_the_longest_silent();
            let free = self.free.clone().acquire_owned();
            if let Ok(Ok(permit)) = timeout(SILENT_AT_LEAST, free).await {
                break permit;
            }
        };
        let connection = Arc::new(ConnectionUse {
            requests: Mutex::new(Requests {
                under_way: 0,
                silent_since: Instant::now(),
            }),
            wanted: CancellationToken::new(),
        });
        self.lock().push(Arc::clone(&connection));
        ConnectionSlot {
            connection,
            slots: self.clone(),
            _permit: permit,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<ConnectionUse>>> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close_the_longest_silent(&self) {
        let taken = self.lock();
        let silent = taken
            .iter()
            .filter(|connection| !connection.wanted.is_cancelled())
            .filter_map(|connection| Some((connection.silent_since()?, connection)))
            .filter(|(since, _)| since.elapsed() >= SILENT_AT_LEAST);
        if let Some((_, connection)) = silent.min_by_key(|(since, _)| *since) {
            connection.wanted.cancel();
        }
    }
}

impl ConnectionSlot {
    /// A request has come; it is under way until the value is dropped.
    pub(crate) fn busy(&self) -> RequestGuard {
        self.connection.lock().under_way += 1;
        RequestGuard(Arc::clone(&self.connection))
    }

    /// Whether more than half of the slots are taken: connections should then end with their answer, so that none has
    /// to be closed without a word.
    pub(crate) fn is_scarce(&self) -> bool {
        self.slots.free.available_permits() < self.slots.count / 2
    }

    /// Does what the connection is there for, unless its slot is needed before that ends. The work is dropped then.
    pub async fn hold<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            () = self.connection.wanted.cancelled() => None,
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots
            .lock()
            .retain(|connection| !Arc::ptr_eq(connection, &self.connection));
    }
}

impl ConnectionUse {
    fn lock(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Nothing while a request is under way.
    fn silent_since(&self) -> Option<Instant> {
        let requests = self.lock();
        (requests.under_way == 0).then_some(requests.silent_since)
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut requests = self.0.lock();
        requests.under_way -= 1;
        requests.silent_since = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const SOON: Duration = Duration::from_secs(10);

    /// Whether the connection of a slot is told to end.
    async fn is_closed(slot: &ConnectionSlot) -> bool {
        let held = timeout(Duration::ZERO, slot.hold(pending::<()>()));
        held.await.is_ok()
    }

    #[tokio::test]
    async fn the_longest_silent_connection_makes_room() {
        let slots = ConnectionSlots::new(3);
        let working = slots.enter().await;
        let busy = working.busy();
        let asked_again = slots.enter().await;
        let silent = slots.enter().await;
        tokio::time::sleep(SILENT_AT_LEAST).await;
        drop(asked_again.busy());
        tokio::time::sleep(SILENT_AT_LEAST).await;

        let held = tokio::spawn(async move { silent.hold(pending::<()>()).await });
        let new = timeout(SOON, slots.enter()).await.expect("a slot");
        assert_eq!(held.await.unwrap(), None);
        for slot in [&working, &asked_again, &new] {
            assert!(!is_closed(slot).await);
        }
        drop(busy);
    }

    #[tokio::test]
    async fn whoever_has_a_request_under_way_keeps_the_place() {
        let slots = ConnectionSlots::new(1);
        let working = slots.enter().await;
        let busy = working.busy();
        let long = SILENT_AT_LEAST * 5;
        assert!(timeout(long, slots.enter()).await.is_err());
        assert!(!is_closed(&working).await);
        drop(busy);
        drop(working);
        timeout(SOON, slots.enter()).await.expect("a slot");
    }

    #[tokio::test]
    async fn places_are_scarce_above_half() {
        let slots = ConnectionSlots::new(4);
        let first = slots.enter().await;
        let _second = slots.enter().await;
        assert!(!first.is_scarce());
        let third = slots.enter().await;
        assert!(first.is_scarce());
        drop(third);
        assert!(!first.is_scarce());
    }
}
