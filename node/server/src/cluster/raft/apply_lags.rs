//! Passes each node's apply lag to the others, which pace their proposals by it.
//!
//! A renewal carries a node's own lag to the leader, and the response carries the highest of the other nodes back.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{ids::NodeId, time::Moment};

/// Three renewals at the default settings. A node that has stopped renewing is not waited for.
const MAX_AGE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ApplyLags {
    max_age: Duration,
    /// In milliseconds. The leader has every node here; a follower has itself, and the leader's summary of the others.
    reports: Mutex<BTreeMap<Option<NodeId>, (Moment, u32)>>,
}

impl ApplyLags {
    pub(super) fn new(timing_scale: u32) -> Self {
        Self {
            max_age: MAX_AGE * timing_scale,
            reports: Mutex::default(),
        }
    }

    /// `node` is `None` for the leader's summary.
    pub(super) fn note(&self, now: Moment, node: Option<NodeId>, lag_ms: u32) {
        let mut reports = self.lock();
        reports.retain(|_, (at, _)| now.since(*at) < self.max_age);
        reports.insert(node, (now, lag_ms));
    }

    pub(super) fn of(&self, node: NodeId) -> u32 {
        self.lock().get(&Some(node)).map_or(0, |(_, lag)| *lag)
    }

    pub(super) fn highest_except(&self, now: Moment, node: NodeId) -> u32 {
        let reports = self.lock();
        let recent = reports
            .iter()
            .filter(|(of, (at, _))| **of != Some(node) && now.since(*at) < self.max_age);
        recent.map(|(_, (_, lag))| *lag).max().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Option<NodeId>, (Moment, u32)>> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_hears_neither_its_own_lag_nor_that_of_a_silent_one() {
        let (lags, [slow, other]) = (ApplyLags::new(1), [1, 2].map(NodeId));
        lags.note(Moment(0), Some(slow), 900);
        lags.note(Moment(500), Some(other), 40);
        assert_eq!(lags.highest_except(Moment(999), other), 900);
        assert_eq!(lags.highest_except(Moment(999), slow), 40);
        assert_eq!(lags.highest_except(Moment(1_000), other), 0);
    }
}
