//! Closes clients at a rate, since all of them connect again at once.

use std::time::Duration;

use mainstay_core::{protocol::reason::CloseReason, time::Moment};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::mqtt::shards::Shards;

/// Between two steps: short enough that no step of a high rate is a storm of its own.
const STEP: Duration = Duration::from_millis(50);

/// Which clients are to be closed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Selection {
    /// At most so many.
    pub(super) count: usize,
    /// Only those that were accepted before.
    pub(super) came_before: Moment,
    pub(super) why: CloseReason,
}

/// Closes clients until there are enough, or none is left that is not being closed already. `rate` is asked again and again,
/// and gives connections per second.
pub(super) async fn close_at_rate(shards: &Shards, clients: Selection, rate: impl Fn() -> u32) {
    let Selection {
        mut count,
        came_before,
        why,
    } = clients;
    let mut steps = interval(STEP);
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut budget = Budget::default();
    let mut last = Instant::now();
    while count > 0 {
        steps.tick().await;
        let now = Instant::now();
        budget.add(rate(), now - last);
        last = now;
        let due = budget.connections().min(count);
        if due == 0 {
            continue;
        }
        let closed = shards.close_clients(due, came_before, why).await;
        if closed == 0 {
            return;
        }
        budget.spend(closed);
        count -= closed;
    }
}

/// How many connections may be closed now, in thousandths.
#[derive(Debug)]
struct Budget(u64);

impl Default for Budget {
    /// The first one need not wait.
    fn default() -> Self {
        Self(1_000)
    }
}

impl Budget {
    /// What was not used for a second is lost.
    fn add(&mut self, rate: u32, span: Duration) {
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let most = u64::from(rate.max(1)) * 1_000;
        let more = u64::from(rate).saturating_mul(millis);
        self.0 = self.0.saturating_add(more).min(most);
    }

    fn connections(&self) -> usize {
        usize::try_from(self.0 / 1_000).unwrap_or(usize::MAX)
    }

    fn spend(&mut self, connections: usize) {
        self.0 = self.0.saturating_sub(connections as u64 * 1_000);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many are closed in a second, of steps of such length.
    fn in_a_second(rate: u32, step: u64) -> usize {
        let mut budget = Budget::default();
        let steps = (0..1_000 / step).map(|_| {
            budget.add(rate, Duration::from_millis(step));
            let due = budget.connections();
            budget.spend(due);
            due
        });
        steps.sum()
    }

    #[test]
    fn as_many_are_closed_as_the_rate_says_whatever_the_steps_are() {
        for step in [1, 50, 500] {
            assert_eq!(in_a_second(1, step), 1);
            // One more, since the first one need not wait.
            assert_eq!(in_a_second(7, step), 8);
            assert_eq!(in_a_second(5_000, step), 5_001);
        }
    }

    #[test]
    fn a_pause_saves_up_no_more_than_a_second() {
        let mut budget = Budget::default();
        budget.add(100, Duration::from_secs(60));
        assert_eq!(budget.connections(), 100);
    }
}
