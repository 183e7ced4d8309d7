//! The time by which the cluster's clock may advance.
//!
//! Owned by `leader_duties`. The cluster's clock must be slow rather than fast: persistent sessions end by it.

use std::time::Duration;

use crate::time::{ClusterTime, Moment};

/// How long this node has served since the last step of the cluster's clock, by the node's monotonic clock.
///
/// Only time in which the node served counts, since clients could connect then. If more time than a lease passes
/// between two calls of [`Self::count`], the machine or the process stood still, and that time does not count.
#[derive(Debug, Default)]
pub(super) struct CountableTime {
    /// What the cluster's clock showed after that step; none before there is a clock.
    step: Option<ClusterTime>,
    millis: u64,
    /// The last call of [`Self::count`] at which the node served, and whether that was the last call of all.
    served_at: Option<Moment>,
    is_serving: bool,
    missed: MissedTime,
    is_reset_due: bool,
}

/// Whether the node has missed time since the last reset step. Other nodes may have counted that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum MissedTime {
    #[default]
    Never,
    SinceLastStep,
    BeforeLastStep,
}

impl CountableTime {
    /// Returns the length of the interruption that continues or ends now; `None` without one, or if the node has never served.
    pub(super) fn count(&mut self, now: Moment, serves: bool, lease: Duration) -> Option<Duration> {
        let has_served = std::mem::replace(&mut self.is_serving, serves);
        let before = self.served_at;
        if serves {
            self.served_at = Some(now);
        }
        let passed = now.since(before?);
        if serves && has_served && passed <= lease {
            self.millis += passed.as_millis() as u64;
            return None;
        }
        if serves {
            self.missed = MissedTime::SinceLastStep;
        }
        Some(passed)
    }

    /// Takes the present reading of the clock, and its reading after the last reset step.
    ///
    /// A step does not include the time that it takes to commit, so that time carries over to the next one. A node that is
    /// more than `max_carry` ahead has a different estimate than the leader, and drops its lead. So does every node at a reset step.
    pub(super) fn follow(
        &mut self,
        time: Option<ClusterTime>,
        last_reset: ClusterTime,
        max_carry: Duration,
    ) {
        if time != self.step {
            let continued = self.step.filter(|step| last_reset <= *step);
            let ahead = (continued.zip(time))
                .map(|(step, time)| (step.0 + self.millis).saturating_sub(time.0));
            let carried = ahead.filter(|ahead| Duration::from_millis(*ahead) <= max_carry);
            (self.step, self.millis) = (time, carried.unwrap_or_default());
            self.missed = match (continued, self.missed) {
                (None, _) | (_, MissedTime::Never) => MissedTime::Never,
                _ => MissedTime::BeforeLastStep,
            };
        }
        self.is_reset_due = self.missed == MissedTime::BeforeLastStep
            && Duration::from_millis(self.millis) <= max_carry;
    }

    /// Whether a leader has to take a reset step now, since the other nodes would keep the time that it has missed as their lead.
    /// A reset step discards what was counted, so it closely follows another step.
    pub(super) fn is_reset_due(&self) -> bool {
        self.is_reset_due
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
    const MAX_CARRY: Duration = Duration::from_secs(2);

    impl CountableTime {
        /// Returns what counts since the clock's reading. All times are in milliseconds.
        fn update(&mut self, now: u64, (time, last_reset): (u64, u64), serves: bool) -> u64 {
            self.count(Moment(now), serves, LEASE);
            self.follow(Some(ClusterTime(time)), ClusterTime(last_reset), MAX_CARRY);
            self.since(ClusterTime(time))
        }
    }

    #[test]
    fn only_time_in_which_the_node_served_is_counted() {
        let mut served = CountableTime::default();
        let mut look = |second: u64, time, serves| served.update(second * 1_000, (time, 0), serves);
        assert_eq!(look(10, 0, true), 0, "there was no clock before");
        assert_eq!(look(12, 0, true), 2_000);
        assert_eq!(look(13, 0, false), 2_000, "it does not know since when");
        assert_eq!(look(15, 0, true), 2_000);
        assert_eq!(look(16, 0, true), 3_000);
        let week = 7 * 24 * 3_600;
        assert_eq!(look(16 + week, 0, true), 3_000, "the machine was suspended");
        assert_eq!(look(17 + week, 0, true), 4_000);
        assert_eq!(look(19 + week, 5, true), 0, "the leader has counted less");
    }

    #[test]
    fn steps_that_follow_each_other_lose_no_time_at_any_latency() {
        let mut served = CountableTime::default();
        let (mut now, mut time) = (250, 0);
        served.update(0, (0, 0), true);
        let mut counted = served.update(now, (0, 0), true);
        for latency in [20, 120, 2_000, 101, 650, 5, 1_300] {
            (now, time) = (now + latency, time + counted);
            counted = served.update(now, (time, 0), true);
            assert_eq!(time + counted, now);
        }
    }

    #[test]
    fn a_reset_step_ends_any_lead_also_if_it_is_applied_together_with_another() {
        let mut served = CountableTime::default();
        served.update(0, (0, 0), true);
        assert_eq!(served.update(1_000, (600, 301), true), 0);
        assert_eq!(served.update(1_500, (900, 301), true), 200);
    }

    #[test]
    fn missed_time_asks_for_one_reset_step_behind_the_next_step() {
        let mut served = CountableTime::default();
        let mut is_due = |now, clock, serves| {
            served.update(now, clock, serves);
            served.is_reset_due()
        };
        assert!(!is_due(0, (0, 0), true));
        assert!(!is_due(1_000, (0, 0), false));
        assert!(!is_due(2_000, (0, 0), true));
        assert!(is_due(3_000, (900, 0), true));
        assert!(!is_due(3_100, (901, 901), true));
        assert!(!is_due(4_000, (1_800, 901), true));
    }
}
