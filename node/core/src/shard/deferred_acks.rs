//! Lets the acknowledgements of persistent sessions share log entries with other commands.
//!
//! Reported at once, each PUBACK of steady traffic would cost as much as its message: an entry, and a sync on every node. So it
//! waits for the shard's next command, unless its queue is long. The price is a few more duplicates after a node failure or takeover.

use std::time::Duration;

use crate::time::Moment;

/// The longest wait. A failover takes a hundred times as long.
pub(super) const INTERVAL: Duration = Duration::from_millis(40);
/// The least time between two reports that join other commands, so that a busy client's acknowledgements are merged.
pub(super) const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct DeferredAcks {
    /// When a report last joined other commands.
    joined_at: Option<Moment>,
    due: Option<Moment>,
    slots: Vec<u32>,
}

impl DeferredAcks {
    /// Adds a connection to the next report.
    pub(super) fn defer(&mut self, now: Moment, slot: u32) {
        let expects_command = self
            .joined_at
            .is_some_and(|at| now.since(at) < 2 * INTERVAL);
        self.due.get_or_insert(match expects_command {
            true => now + INTERVAL,
            // All shards of a node choose the same moment, so that they share an entry.
            false => Moment((now.0 + 1).next_multiple_of(INTERVAL.subsec_millis().into())),
        });
        self.slots.push(slot);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.due
    }

    /// The connections that are to report now. Some may have ended. `has_command` tells whether an entry leaves anyway.
    pub(super) fn take_due(&mut self, now: Moment, has_command: impl FnOnce() -> bool) -> Vec<u32> {
        let Some(due) = self.due else {
            return Vec::new();
        };
        if self.joined_at.is_none_or(|at| now.since(at) >= PAUSE) && has_command() {
            self.joined_at = Some(now);
        } else if now < due {
            return Vec::new();
        }
        self.due = None;
        std::mem::take(&mut self.slots)
    }
}
