//! Finds out that the node stood still: a virtual machine was moved, a laptop slept, a process was stopped, a lease was late.
//!
//! What clients sent meanwhile is in their sockets. So the time does not count as their silence: it is added to every
//! deadline before one of them is looked at.

use std::time::Duration;

use crate::{shard::Shard, time::Moment};

/// A shard that runs ticks more often, see [`super::schedule`].
const SUSPENDED: Duration = Duration::from_millis(1_500);

impl Shard {
    pub(super) fn allow_for_suspension(&mut self, now: Moment) {
        let before = std::mem::replace(&mut self.schedule.last_tick, now);
        let span = now.since(before);
        if !std::mem::take(&mut self.schedule.was_paused) && span < SUSPENDED {
            return;
        }
        self.allow_members_for_suspension(now, span);
        for slot in self.connections.slots() {
            if let Some(connection) = self.connections.get_mut(slot) {
                connection.handle_suspension(now, span);
                if connection.outbound.waiting() > 0 {
                    self.schedule.reading_retained.push(slot);
                }
            }
        }
    }
}
