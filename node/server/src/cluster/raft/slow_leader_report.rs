//! This voter's report that its leader is slow. `slow_leader` makes it, and probe responses carry it.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// The term of that leader, and when the report expires.
#[derive(Debug, Default)]
pub(super) struct SlowLeaderReport(Mutex<Option<(u64, Instant)>>);

impl SlowLeaderReport {
    pub(super) fn report(&self, term: u64, until: Instant) {
        *self.lock() = Some((term, until));
    }

    pub(super) fn is_reported(&self, term: u64) -> bool {
        self.lock()
            .is_some_and(|(reported, until)| reported == term && Instant::now() < until)
    }

    fn lock(&self) -> MutexGuard<'_, Option<(u64, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
