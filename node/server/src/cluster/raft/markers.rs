//! The marker: a log entry at which every node computes a digest of its state.
//!
//! The machine leaves a clone of the state here, which is O(1), and `consistency` takes it. Only the newest one waits, so a
//! node never holds more than two old states.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mainstay_core::{
    ids::{Incarnation, Index, LogPosition},
    state::replica::{Entry, Lane, Replica},
};
use tokio::sync::Notify;

use super::types::StoredMembership;

/// An empty batch of an incarnation that never exists. Every release applies it as a no-op, so it needs no feature level.
pub(super) const MARKER: Entry = Entry::Batch {
    incarnation: Incarnation(LogPosition(0)),
    lane: Lane::Liveness,
    first: 0,
    commands: Vec::new(),
};

/// The state and the members right after a marker.
#[derive(Debug)]
pub(super) struct MarkedState {
    pub(super) index: Index,
    pub(super) replica: Replica,
    pub(super) membership: Arc<StoredMembership>,
}

#[derive(Debug, Default)]
pub(super) struct Markers {
    slot: Mutex<Slot>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Slot {
    newest: Index,
    waiting: Option<MarkedState>,
}

impl Markers {
    pub(super) fn put(&self, state: MarkedState) {
        let mut slot = self.lock();
        slot.newest = state.index;
        let skipped = slot.waiting.replace(state);
        drop(slot);
        drop(skipped);
        self.arrived.notify_one();
    }

    /// Waits for the next marker. Cancel safe.
    pub(super) async fn take(&self) -> MarkedState {
        loop {
            let waiting = self.lock().waiting.take();
            match waiting {
                Some(state) => return state,
                None => self.arrived.notified().await,
            }
        }
    }

    /// The newest marker that this process has applied since its replay; 0 without one.
    pub(super) fn newest(&self) -> Index {
        self.lock().newest
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
