//! The brokers whose `$SYS` statistics the shards of this node wait for.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mainstay_core::ids::SpaceId;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(super) struct StatisticsRequests {
    wanted: Mutex<Wanted>,
    pub(super) added: Notify,
}

#[derive(Debug, Default)]
pub(super) struct Wanted {
    /// For a new subscription.
    pub(super) urgent: BTreeSet<SpaceId>,
    /// At the next interval.
    pub(super) periodic: BTreeSet<SpaceId>,
}

impl StatisticsRequests {
    pub(super) fn add(&self, space: SpaceId, is_urgent: bool) {
        let mut wanted = self.wanted();
        wanted.periodic.insert(space);
        if is_urgent {
            wanted.urgent.insert(space);
            self.added.notify_one();
        }
    }

    pub(super) fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
