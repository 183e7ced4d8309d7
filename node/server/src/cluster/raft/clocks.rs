//! Whether this node's time of day agrees with the leader's.
//!
//! The leader's answer to a renewal carries its time of day. Nobody knows which of two clocks is wrong, and nothing that
//! is kept depends on it (`node/docs/operate/timing.md#clocks`); people have to hear of it.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use mainstay_core::time::{Moment, WallTime};

use super::metrics;

/// A larger difference from the leader's clock is a warning. Nodes compare with the leader alone, so any two that differ by
/// more than twice as much are told of by one of them.
const LARGEST: Duration = Duration::from_millis(500);
/// Between two warnings of a difference that lasts.
const REPEAT: Duration = Duration::from_secs(600);

/// The last comparison of the two clocks.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    /// When it was last said that they differ; none while they agree.
    said: Mutex<Option<Moment>>,
}

/// What there is to say of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClockNotice {
    Differ,
    Agree,
}

impl Clocks {
    /// This node leads: the others compare their clocks with its own.
    pub(super) fn lead(&self) {
        *self.said.lock().unwrap_or_else(PoisonError::into_inner) = None;
        metrics::record_clock_difference(0.0);
    }

    /// `leader` showed `theirs` at some moment between `asked` and `answered` of this node's time of day.
    pub(super) fn compare(
        &self,
        now: Moment,
        leader: &str,
        (asked, answered): (WallTime, WallTime),
        theirs: WallTime,
    ) {
        let (difference, order) = least_difference(asked, answered, theirs);
        let seconds = difference.as_secs_f64();
        metrics::record_clock_difference(seconds);
        match self.news(now, difference) {
            Some(ClockNotice::Differ) => tracing::warn!(
                leader,
                seconds,
                "this node's wall clock is {order} the leader's; one of the two clocks is wrong"
            ),
            Some(ClockNotice::Agree) => {
                tracing::info!(
                    leader,
                    "this node's wall clock agrees with the leader's again"
                );
            }
            None => {}
        }
    }

    fn news(&self, now: Moment, difference: Duration) -> Option<ClockNotice> {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if difference <= LARGEST {
            return said.take().map(|_| ClockNotice::Agree);
        }
        let is_due = said.is_none_or(|at| now.since(at) >= REPEAT);
        is_due.then(|| {
            *said = Some(now);
            ClockNotice::Differ
        })
    }
}

/// How far the clocks differ at least, whatever part of the time the answer was on its way; and which way.
fn least_difference(
    asked: WallTime,
    answered: WallTime,
    theirs: WallTime,
) -> (Duration, &'static str) {
    if theirs < asked {
        (asked.since(theirs), "ahead of")
    } else {
        (theirs.since(answered), "behind")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: i64) -> WallTime {
        WallTime(millis * 1_000_000)
    }

    #[test]
    fn the_way_of_the_answer_is_no_difference() {
        let least = |theirs| least_difference(at(1_000), at(1_800), at(theirs));
        assert_eq!(least(1_000).0, Duration::ZERO);
        assert_eq!(least(1_800).0, Duration::ZERO);
        assert_eq!(least(4_000), (Duration::from_millis(2_200), "behind"));
        assert_eq!(least(-500), (Duration::from_millis(1_500), "ahead of"));
    }

    #[test]
    fn two_nodes_that_differ_by_more_than_a_second_are_told_of() {
        for first in (0..=1_100).step_by(50) {
            // One is ahead of the leader, the other behind it.
            let told = [first, 1_100 - first].map(|millis| {
                let difference = Duration::from_millis(millis);
                Clocks::default().news(Moment(0), difference)
            });
            assert!(told.contains(&Some(ClockNotice::Differ)), "{first}");
        }
    }

    #[test]
    fn a_difference_that_lasts_is_told_at_once_and_then_seldom() {
        let clocks = Clocks::default();
        let news = |second: u64, difference| {
            clocks.news(Moment(second * 1_000), Duration::from_millis(difference))
        };
        assert_eq!(news(0, 500), None);
        assert_eq!(news(1, 501), Some(ClockNotice::Differ));
        assert_eq!(news(2, 50_000), None);
        assert_eq!(news(601, 50_000), Some(ClockNotice::Differ));
        assert_eq!(news(602, 0), Some(ClockNotice::Agree));
        assert_eq!(news(603, 0), None);
    }
}
