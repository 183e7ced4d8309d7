//! The wall clocks of the machines, which in some runs jump at boot and while a node runs.
//!
//! The monotonic clock is the same on all machines, and is the simulation's true time.

use mainstay_core::time::WallTime;

use crate::{node::NodeNo, simulation::Simulation, trace::note};

/// When the runs begin, in milliseconds since 1970.
const START: i64 = 1_800_000_000_000;
/// A day in milliseconds.
pub(crate) const DAY: u64 = 24 * 3_600_000;

impl Simulation {
    /// The node's wall clock.
    pub(crate) fn time_of_day(&self, n: NodeNo) -> WallTime {
        let millis = START + self.now.cast_signed() + self.nodes[n].wrong_by;
        WallTime(millis * 1_000_000)
    }

    /// By how many milliseconds a present reading is ahead of true time.
    pub(crate) fn error_of(&self, reading: WallTime) -> i64 {
        reading.0 / 1_000_000 - START - self.now.cast_signed()
    }

    /// A machine's wall clock jumps, or is set right. A jump of seconds is comparable to an outage, and one of days outlasts every
    /// expiry.
    pub(crate) fn jump_wall_clock(&mut self, n: NodeNo) {
        let most = *self.rng.pick(&[10_000, 60 * DAY]);
        let by = self.rng.within(1, most).cast_signed();
        let by = *self.rng.pick(&[by, by, -by, -by, 0]);
        self.counts.add(match by {
            0 => "fault: wall clock set right",
            ..0 => "fault: wall clock jumps back",
            _ => "fault: wall clock jumps forward",
        });
        note!(self, "n{n}: the wall clock is wrong by {by} ms");
        self.nodes[n].wrong_by = by;
    }

    pub(crate) fn set_wall_clock_at_boot(&mut self, n: NodeNo) {
        if self.p.has_clock_jumps && !self.is_healing && self.rng.chance(1, 3) {
            self.counts.add("fault: wall clock jumps at boot");
            self.jump_wall_clock(n);
        }
    }

    /// A message that only a wrong clock has withheld must then be delivered. The other runs end with wrong clocks.
    pub(crate) fn heal_wall_clocks(&mut self) {
        if self.p.has_clock_jumps && self.rng.chance(1, 2) {
            note!(self, "all wall clocks are set right");
            self.nodes.iter_mut().for_each(|node| node.wrong_by = 0);
        }
    }
}
