//! Which of the hashing threads may start the next hash.
//!
//! At a low priority alone, hashes starve on a busy machine and logins fail. At the normal priority alone, a storm of logins
//! takes the cores from the shards. So one thread hashes at the normal priority within a budget, and the others do the rest.

use std::time::Duration;

use mainstay_core::time::Moment;

/// The thread of normal priority uses at most this fraction of one core: about 30 hashes a second.
const SHARE_DIVISOR: u32 = 4;
/// How far it may spend its budget in advance: half a second of CPU time, or about 60 hashes.
const BURST: Duration = Duration::from_secs(2);
/// A hash takes about 10 ms, so threads that have started none for this long are starved, or busy with costly hashes.
pub(super) const STALL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Normal,
    Low,
}

#[derive(Debug)]
pub(super) struct CpuBudget {
    /// Hashes that may run at once. Only a stall adds one.
    limit: usize,
    running: usize,
    last_start: Moment,
    is_normal_running: bool,
    /// When the time that the thread of normal priority has used is within its share again.
    repaid_at: Moment,
}

impl CpuBudget {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            running: 0,
            last_start: Moment(0),
            is_normal_running: false,
            repaid_at: Moment(0),
        }
    }

    pub(super) fn allows(&self, priority: Priority, now: Moment) -> bool {
        let is_normal_ready = !self.is_normal_running && self.repaid_at <= now + BURST;
        let has_capacity = self.running < self.limit;
        match priority {
            Priority::Normal => {
                is_normal_ready && (has_capacity || now.since(self.last_start) >= STALL)
            }
            Priority::Low => !is_normal_ready && has_capacity,
        }
    }

    pub(super) fn start(&mut self, priority: Priority, now: Moment) {
        self.running += 1;
        self.last_start = now;
        self.is_normal_running |= priority == Priority::Normal;
    }

    /// `cost` is CPU time.
    pub(super) fn finish(&mut self, priority: Priority, cost: Duration, now: Moment) {
        self.running -= 1;
        if priority == Priority::Normal {
            self.is_normal_running = false;
            self.repaid_at = self.repaid_at.max(now) + cost * SHARE_DIVISOR;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Priority::{Low, Normal},
        *,
    };

    const START: Moment = Moment(1_000_000);
    const HASH: Duration = Duration::from_millis(10);

    /// Runs hashes one after another, and returns how many had the normal priority.
    fn storm(budget: &mut CpuBudget, now: &mut Moment, hashes: usize) -> usize {
        let mut normal = 0;
        for _ in 0..hashes {
            assert_ne!(budget.allows(Normal, *now), budget.allows(Low, *now));
            let priority = if budget.allows(Low, *now) {
                Low
            } else {
                Normal
            };
            budget.start(priority, *now);
            assert!(!budget.allows(Normal, *now) && !budget.allows(Low, *now));
            *now = *now + HASH;
            budget.finish(priority, HASH, *now);
            normal += usize::from(priority == Normal);
        }
        normal
    }

    #[test]
    fn a_few_logins_have_the_normal_priority_and_a_storm_a_quarter_of_a_core() {
        let (mut budget, mut now) = (CpuBudget::new(1), START);
        assert_eq!(storm(&mut budget, &mut now, 60), 60);
        storm(&mut budget, &mut now, 100);
        assert_eq!(storm(&mut budget, &mut now, 1_000), 250);
    }

    #[test]
    fn a_starved_thread_does_not_block_the_others() {
        let (mut budget, mut now) = (CpuBudget::new(1), START);
        storm(&mut budget, &mut now, 100);
        budget.start(Low, now);
        assert!(!budget.allows(Normal, now + HASH));
        assert!(budget.allows(Normal, now + STALL));
    }
}
