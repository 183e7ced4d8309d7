//! Nothing ends before its time has passed: the cluster's clock counts no more than the time in which the cluster could
//! serve, so no session ends whose client could not have come back. That none did is looked at where one is taken up.

use mainstay_core::time::ClusterTime;

use crate::{simulation::Simulation, trace::note};

/// A majority is looked for so often, and elections and commits take a moment.
const SLACK: u64 = 200;

/// What passed since the cluster's clock last took a step.
#[derive(Debug, Default)]
pub(crate) struct Passed {
    looked: u64,
    /// In which a leader had a majority, or leases that it gave lasted on.
    open: u64,
    was_open: bool,
    /// The end of the leases, once the leader has lost its majority.
    leased_until: u64,
    /// When the step was committed, by [`Simulation::awake`].
    pub(super) stepped: u64,
}

impl Passed {
    /// Nobody could serve for so long.
    pub(crate) fn sleep(&mut self, span: u64) {
        self.looked += span;
    }
}

impl Simulation {
    /// Some time has passed.
    pub(crate) fn look_at_time(&mut self) {
        let is_open = self.leader_with_quorum().is_some();
        let fence = self.p.timing.fence_after.as_millis() as u64;
        let passed = &mut self.passed;
        if passed.was_open && !is_open {
            passed.leased_until = self.now + fence;
        }
        let until = match is_open || passed.was_open {
            true => self.now,
            false => self.now.min(passed.leased_until),
        };
        passed.open += until.saturating_sub(passed.looked);
        (passed.looked, passed.was_open) = (self.now, is_open);
    }

    /// An entry was committed, and the clock shows this now.
    pub(crate) fn check_clock(&mut self, before: Option<ClusterTime>, after: Option<ClusterTime>) {
        if before == after {
            return;
        }
        self.look_at_time();
        let most = self.passed.open + SLACK;
        let step = after.unwrap_or_default().since(before.unwrap_or_default());
        note!(self, "the clock goes on by {step:?}, of {most} ms at most");
        if step.as_millis() > u128::from(most) {
            let text = format!("the clock goes on by {step:?} when {most} ms have passed");
            self.violate("time", &text);
        }
        // A step leaves out the time of its own commit, which nodes carry over to the next one.
        let unused = self.passed.open.saturating_sub(step.as_millis() as u64);
        self.passed.open = unused.min(self.p.timing.stall_after.as_millis() as u64);
        self.passed.stepped = self.awake();
        self.note_clock(after.unwrap_or_default());
        self.counts.add(match before {
            Some(_) => "step of the cluster's clock",
            None => "the cluster has a clock",
        });
    }
}
