//! The applied state of one log, as the state machine shares it with control and other readers.
//!
//! A change to a shared [`Replica`] copies every tree node on its path, which in a large state costs more than the change. So
//! control releases its reference while it is idle, and apply then changes the state in place, under the lock.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{ids::Index, state::replica::Replica, time::Moment};

use super::types::{LogId, StoredMembership};
use crate::runtime::{logging, tasks::clock};

/// How long apply keeps copying after a shard has read the state.
const SHARD_READ_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct Version {
    pub(super) replica: Arc<Replica>,
    pub(super) applied: Option<LogId>,
    pub(super) membership: Arc<StoredMembership>,
    /// Bytes of all spool chunks that this process has sealed.
    pub(super) sealed: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SharedState(Arc<Mutex<Versions>>);

#[derive(Debug, Default)]
struct Versions {
    latest: Version,
    /// What control has handled, or is about to.
    handled: Arc<Replica>,
    /// Control is idle, and has no reference of its own to `handled`.
    is_released: bool,
    copies_until: Moment,
    /// Replaces the two states while the lock is held.
    placeholder: Arc<Replica>,
}

impl SharedState {
    pub(super) fn latest(&self) -> Version {
        self.lock().latest.clone()
    }

    /// Returns the previous version, so that it is freed without the lock.
    pub(super) fn publish(&self, version: Version) -> Version {
        std::mem::replace(&mut self.lock().latest, version)
    }

    pub(crate) fn handled(&self) -> Arc<Replica> {
        Arc::clone(&self.lock().handled)
    }

    /// As [`Self::handled`]. A shard must not keep waiting for apply, so that leaves the lock alone for a while.
    pub(crate) fn handled_for_shard(&self) -> Arc<Replica> {
        let mut versions = self.lock();
        versions.copies_until = clock::now() + SHARD_READ_PERIOD;
        Arc::clone(&versions.handled)
    }

    pub(crate) fn set_handled(&self, state: Arc<Replica>) {
        let _previous = std::mem::replace(&mut self.lock().handled, state);
    }

    /// Control has dropped its reference to the handled state.
    pub(crate) fn release(&self) {
        self.lock().is_released = true;
    }

    /// Undoes [`Self::release`]. `None` if apply has taken the state; its next run brings the new one.
    pub(crate) fn reacquire(&self) -> Option<Arc<Replica>> {
        let mut versions = self.lock();
        std::mem::take(&mut versions.is_released).then(|| Arc::clone(&versions.handled))
    }

    /// Whether control is idle, but has yet to handle entries up to `applied`.
    pub(super) fn is_control_behind(&self, applied: Index) -> bool {
        let versions = self.lock();
        versions.is_released && versions.handled.applied() < applied
    }

    /// Takes the state from control, if that is idle and has handled everything up to `applied`. Control then waits for the next
    /// run, so the caller must send it without waiting for anything.
    pub(super) fn take(&self, applied: Index) -> bool {
        let mut versions = self.lock();
        let is_free = versions.is_released
            && versions.handled.applied() == applied
            && versions.copies_until <= clock::now();
        versions.is_released &= !is_free;
        is_free
    }

    /// Runs `change` while no version is shared from here, and publishes the one that it returns. Only after [`Self::take`].
    pub(super) fn change_in_place<T>(&self, change: impl FnOnce() -> (Version, T)) -> T {
        let mut versions = self.lock();
        let _guard = AbortOnPanic;
        versions.handled = Arc::clone(&versions.placeholder);
        versions.latest.replica = Arc::clone(&versions.placeholder);
        let (version, result) = change();
        versions.handled = Arc::clone(&version.replica);
        versions.latest = version;
        result
    }

    fn lock(&self) -> MutexGuard<'_, Versions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A panic in the middle of a change leaves no intact state for the readers.
struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            logging::flush();
            std::process::abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(index: u64) -> Version {
        let mut replica = Replica::default();
        replica.skip(Index(index));
        Version {
            replica: Arc::new(replica),
            ..Version::default()
        }
    }

    fn released_at(index: u64) -> SharedState {
        let (shared, version) = (SharedState::default(), version(index));
        shared.set_handled(Arc::clone(&version.replica));
        shared.publish(version);
        shared.release();
        shared
    }

    #[test]
    fn a_taken_state_has_no_other_reference_and_comes_back_changed() {
        let shared = released_at(5);
        let before = Arc::downgrade(&shared.handled());
        assert!(shared.take(Index(5)));
        assert!(shared.reacquire().is_none());
        let references = shared.change_in_place(|| (version(6), before.strong_count()));
        assert_eq!(references, 0);
        assert_eq!(shared.handled().applied(), Index(6));
        assert_eq!(shared.latest().replica.applied(), Index(6));
    }

    #[test]
    fn the_state_is_not_taken_from_control_that_is_behind_or_busy() {
        let shared = released_at(5);
        assert!(shared.is_control_behind(Index(6)) && !shared.take(Index(6)));
        assert_eq!(shared.reacquire().unwrap().applied(), Index(5));
        assert!(!shared.take(Index(5)));
    }

    #[test]
    fn the_state_is_not_taken_while_a_shard_reads_it() {
        let shared = released_at(5);
        shared.handled_for_shard();
        assert!(!shared.take(Index(5)));
        assert!(shared.reacquire().is_some());
    }
}
