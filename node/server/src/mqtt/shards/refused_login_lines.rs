//! How many refused logins the connection log of a device, registry or broker gets.
//!
//! Whoever knows an ID can have logins refused in its name, as fast as the network carries them. So few lines are written
//! for them that they never push others out of the log.

use std::time::Duration;

use mainstay_core::{ids::ResourceId, time::Moment};

use crate::{
    runtime::logging::{Throttle, ThrottleDecision, ThrottlePolicy},
    storage::connection_log::LoginFailure,
};

/// About thirty lines a day for each ID and cause. Beyond `keys` of them, others get none.
const POLICY: ThrottlePolicy = ThrottlePolicy {
    lines: 1,
    window: Duration::from_secs(60),
    max_backoff: Some(Duration::from_secs(3_600)),
    keys: 64 * 1024,
};

/// Decides which refused logins are written; shared by all listeners of a node.
#[derive(Debug)]
pub(super) struct RefusedLogins(Throttle<(ResourceId, LoginFailure)>);

impl Default for RefusedLogins {
    fn default() -> Self {
        Self(Throttle::new(POLICY))
    }
}

impl RefusedLogins {
    /// Whether a line is written now: then, how many were left out before it.
    pub(super) fn admit(
        &self,
        resource: ResourceId,
        cause: LoginFailure,
        now: Moment,
    ) -> Option<u32> {
        match self.0.decide(&(resource, cause), now) {
            ThrottleDecision::Write { left_out } => Some(left_out.try_into().unwrap_or(u32::MAX)),
            ThrottleDecision::Suppress { .. } | ThrottleDecision::Untracked => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3_600;

    #[test]
    fn a_flood_of_refusals_gets_few_lines_that_count_the_others() {
        let refused = RefusedLogins::default();
        let [one, other] = [1, 2].map(|number| ResourceId::from_random([number; 17]));
        let admit = |resource, second: u64| {
            refused.admit(
                resource,
                LoginFailure::WrongPassword,
                Moment(second * 1_000),
            )
        };
        let lines: Vec<u32> = (0..DAY).filter_map(|second| admit(one, second)).collect();
        assert_eq!(lines[..3], [0, 59, 119]);
        assert!(lines.len() < 40, "{}", lines.len());
        assert_eq!(admit(other, 5), Some(0), "each has its own");
        let disabled = refused.admit(one, LoginFailure::Disabled, Moment(DAY * 1_000));
        assert_eq!(disabled, Some(0), "and each cause");
        assert!(admit(one, 2 * DAY).is_some());
        assert!(
            admit(one, 2 * DAY + 60).is_some(),
            "a quiet hour begins anew"
        );
    }

    #[test]
    fn what_is_known_is_bounded() {
        let refused = RefusedLogins::default();
        let admit = |number: usize, now| {
            let id = format!("{number:020}").parse().unwrap();
            refused.admit(id, LoginFailure::WrongPassword, Moment(now))
        };
        assert!((0..POLICY.keys).all(|number| admit(number, 0).is_some()));
        assert!((0..1_000).all(|number| admit(POLICY.keys + number, number as u64).is_none()));
        assert_eq!(admit(POLICY.keys, 2 * 3_600 * 1_000), Some(0));
    }
}
