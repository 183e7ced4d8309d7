//! How many lines of one resource are written in a second.
//!
//! A client can ask for refusals as fast as the network carries them; without this the disk would write as fast.

use std::time::Duration;

use mainstay_core::{ids::ResourceId, time::Moment};

use crate::runtime::logging::{Throttle, ThrottleDecision, ThrottlePolicy};

/// Lines of one resource in a second: a back end with hundreds of connections that comes back at once is below.
pub(super) const LINES_A_SECOND: u32 = 500;
const WINDOW: Duration = Duration::from_secs(1);
/// Resources that are counted at one time; the lines of others are written.
const RESOURCES: usize = 64 * 1024;

/// What becomes of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PaceDecision {
    Write,
    /// It is the first of this second that is not; a notice is written in its place.
    Notice,
    /// It is left out.
    LeaveOut,
}

/// Counts the lines of the present second.
#[derive(Debug)]
pub(super) struct Pace(Throttle<ResourceId>);

impl Default for Pace {
    fn default() -> Self {
        Self(Throttle::new(ThrottlePolicy {
            lines: LINES_A_SECOND.into(),
            window: WINDOW,
            max_backoff: None,
            keys: RESOURCES,
        }))
    }
}

impl Pace {
    pub(super) fn admit(&self, resource: ResourceId, now: Moment) -> PaceDecision {
        match self.0.decide(&resource, now) {
            ThrottleDecision::Write { .. } | ThrottleDecision::Untracked => PaceDecision::Write,
            ThrottleDecision::Suppress { left_out: 1 } => PaceDecision::Notice,
            ThrottleDecision::Suppress { .. } => PaceDecision::LeaveOut,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_above_its_pace_gets_one_notice_and_others_are_not_held_up() {
        let pace = Pace::default();
        let [loud, quiet] =
            ["are00000000000000001", "are00000000000000002"].map(|id| id.parse().unwrap());
        let now = Moment(5_000);
        for _ in 0..LINES_A_SECOND {
            assert_eq!(pace.admit(loud, now), PaceDecision::Write);
        }
        assert_eq!(pace.admit(loud, now), PaceDecision::Notice);
        assert_eq!(pace.admit(loud, now), PaceDecision::LeaveOut);
        assert_eq!(pace.admit(quiet, now), PaceDecision::Write);
        assert_eq!(pace.admit(loud, now + WINDOW), PaceDecision::Write);
    }
}
