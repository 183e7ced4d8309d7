//! The marker: a log entry at which every node computes a digest of its state.
//!
//! The machine leaves a clone of the state here, which is O(1), and `consistency` takes it. Only the newest one waits. With
//! data groups, the states at recent markers are also kept for a short time, since together they are the cut that a backup saves.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{
    ids::Index,
    state::replica::{Entry, Replica},
};
use tokio::{sync::Notify, time::Instant};

use super::types::StoredMembership;
use crate::runtime::tasks::block_in_place;

pub(super) const MARKER: Entry = Entry::MARKER;

/// Longer than a backup tries to reach a replica.
const KEPT_FOR: Duration = Duration::from_secs(30);
const KEPT_STATES: usize = 8;

/// The state and the members right after a marker.
#[derive(Debug)]
pub(super) struct MarkedState {
    /// In the metadata log, also if the state is that of a data group.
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
    recent: VecDeque<(Index, Instant, Replica)>,
}

impl Markers {
    pub(super) fn put(&self, state: MarkedState) {
        let mut slot = self.lock();
        slot.newest = state.index;
        let replica = &state.replica;
        if !replica.data_groups().is_unused() || replica.store().marker == state.index {
            let kept = (state.index, Instant::now(), replica.clone());
            slot.recent.push_back(kept);
            if slot.recent.len() > KEPT_STATES {
                slot.recent.pop_front();
            }
        }
        let skipped = slot.waiting.replace(state);
        drop(slot);
        if let Some(skipped) = skipped {
            block_in_place(|| drop(skipped));
        }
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

    pub(super) fn state_at(&self, marker: Index) -> Option<Replica> {
        let slot = self.lock();
        let found = slot.recent.iter().find(|(index, ..)| *index == marker);
        found.map(|(.., state)| state.clone())
    }

    /// To be called about once a second.
    pub(super) fn drop_old_states(&self) {
        let is_old = |(_, at, _): &mut (Index, Instant, Replica)| at.elapsed() > KEPT_FOR;
        // Each is dropped outside the lock, which apply takes.
        let next = || self.lock().recent.pop_front_if(is_old);
        std::iter::from_fn(next).for_each(|state| block_in_place(|| drop(state)));
    }

    fn lock(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
