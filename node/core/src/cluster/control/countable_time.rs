//! The time by which the cluster's clock may advance.
//!
//! Owned by `leader_duties`. The cluster's clock must be slow rather than fast: persistent sessions end by it.

use std::time::Duration;

use crate::time::{ClusterTime, Moment};

/// A step does not include the time that it takes to commit. Up to so many milliseconds carry over to the next, or
/// frequent steps would slow the clock. A node that is further ahead has a different estimate than the leader, and drops it.
const MAX_CARRY: u64 = 100;

/// How long this node has served since the last step of the cluster's clock, by the node's monotonic clock.
///
/// Only time in which the node served counts, since clients could connect then. If more time than a lease passes
/// between two calls of [`Self::update`], the machine or the process stood still, and that time does not count.
#[derive(Debug, Default)]
pub(super) struct CountableTime {
    /// What the cluster's clock showed after that step; none before there is a clock.
    step: Option<ClusterTime>,
    millis: u64,
    /// When [`Self::update`] was last called, if the node served then.
    last_update: Option<Moment>,
}

impl CountableTime {
    pub(super) fn update(
        &mut self,
        now: Moment,
        time: Option<ClusterTime>,
        serves: bool,
        lease: Duration,
    ) {
        let before = self.last_update.take();
        if serves {
            self.last_update = Some(now);
        }
        if let (true, Some(before)) = (serves, before)
            && now.since(before) <= lease
        {
            self.millis += now.0.saturating_sub(before.0);
        }
        if time != self.step {
            let ahead = self
                .step
                .zip(time)
                .map(|(step, time)| (step.0 + self.millis).saturating_sub(time.0));
            let carried = ahead.filter(|ahead| *ahead <= MAX_CARRY);
            (self.step, self.millis) = (time, carried.unwrap_or_default());
        }
    }

    /// The milliseconds that count since the cluster's clock has shown `time`.
    pub(super) fn since(&self, time: ClusterTime) -> u64 {
        if self.step == Some(time) {
            self.millis
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(3);

    fn at(seconds: u64) -> Moment {
        Moment(seconds * 1_000)
    }

    #[test]
    fn only_time_in_which_the_node_served_is_counted() {
        let mut served = CountableTime::default();
        let mut look = |second, time, serves| {
            let time = ClusterTime(time);
            served.update(at(second), Some(time), serves, LEASE);
            served.since(time)
        };
        assert_eq!(look(10, 0, true), 0, "there was no clock before");
        assert_eq!(look(12, 0, true), 2_000);
        assert_eq!(look(13, 0, false), 2_000, "it does not know since when");
        assert_eq!(look(15, 0, true), 2_000);
        assert_eq!(look(16, 0, true), 3_000);
        let week = 7 * 24 * 3_600;
        assert_eq!(look(16 + week, 0, true), 3_000, "the machine was suspended");
        assert_eq!(look(17 + week, 0, true), 4_000);
        assert_eq!(look(19 + week, 5, true), 0, "the clock has taken a step");
        assert_eq!(look(20 + week, 5, true), 1_000);
        assert_eq!(
            look(21 + week, 1_985, true),
            20,
            "the step took 20 ms to commit"
        );
    }
}
