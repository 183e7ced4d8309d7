//! Wakes the queues and consumers that have withheld messages when a clock changes; see [`Remaining::Withheld`].
//!
//! Control sends its estimate of the cluster clock about every other second, so these need no timer.

use crate::{
    protocol::body::Remaining,
    shard::Shard,
    time::{ClockEstimate, Moment, WallClock},
};

impl Shard {
    pub(super) fn handle_clock(&mut self, now: Moment, estimate: ClockEstimate) {
        self.cluster.clock = estimate;
        let (time, schedule) = (self.cluster.message_time(now), &mut self.schedule);
        let due = (schedule.withheld).extract_if(.., |_, expiry| {
            expiry.remaining(time) != Remaining::Withheld
        });
        due.for_each(|(slot, _)| schedule.reading_retained.push(slot));
        self.wake_withholding_consumers();
    }

    /// Any message behind the first withheld one may be deliverable now.
    pub(super) fn handle_wall_clock(&mut self, clock: WallClock) {
        self.cluster.wall_clock = clock;
        for slot in std::mem::take(&mut self.schedule.withheld).into_keys() {
            self.schedule.reading_retained.push(slot);
        }
        self.wake_withholding_consumers();
    }
}
