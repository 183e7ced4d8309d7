//! Sessions whose client takes messages more slowly than they come, and how long publishers wait for it.
//!
//! While a session's queue is above its soft bound, the shard does not confirm messages for it, so that publishers keep
//! its pace. But the same topics have other subscribers, and a client may be asleep. So publishers do not wait for a
//! client
//! - that has taken nothing for a while, until it has taken all that waited for it then, and for as long as its backlog shrinks;
//! - that is new and has acknowledged nothing yet: it may be the same client, reconnected;
//! - that is not read itself, or two clients that publish to each other would block each other.
//!
//! What comes for these clients waits in their queues, up to the hard bound of a session and that of the node
//! ([`super::NodeUnreadBytes`]).

use crate::{limits::IDLE_READER_DELAY, shard::Shard, time::Moment};

impl Shard {
    /// Handles that something was added for a session above its soft bound.
    #[cold]
    pub(super) fn mark_slow(&mut self, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if connection.outbound.is_at_hard_bound(&self.settings.limits) {
            self.schedule.overfull.push(slot);
        }
        if connection.is_closing() {
            return;
        }
        if connection.slow.is_none() {
            let slow = connection.slow.insert(Box::default());
            if !connection.outbound.unacked().has_acknowledged() {
                slow.must_take = connection.outbound.unacknowledged().max(1);
            }
        }
        self.count_unread(slot);
    }

    /// Keeps a message from being confirmed until the session is below its soft bound. `key`: see
    /// [`super::confirmations::Confirmations::expect_session`].
    pub(super) fn hold_confirmation(&mut self, now: Moment, slot: u32, key: &mut Option<u64>) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let key = self.confirmations.expect_session(key);
        let slow = connection.slow.get_or_insert_default();
        slow.held.push(key);
        if slow.held.len() == 1 {
            slow.since = now;
            self.schedule.timers.arm(now, slot, now + IDLE_READER_DELAY);
        }
    }

    /// Confirms the messages that have waited long enough for a client. Called by its timer.
    pub(super) fn release_publishers(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let last_progress = connection.last_progress;
        let waited_for = connection.slow.as_mut();
        let Some(slow) = waited_for.filter(|slow| !slow.held.is_empty()) else {
            return;
        };
        let due = slow.due(last_progress);
        if now < due {
            return self.schedule.timers.arm(now, slot, due);
        }
        slow.must_take = connection.outbound.unacknowledged().max(1);
        for key in connection.take_held() {
            self.confirm_session(now, key);
        }
        self.count_unread(slot);
    }

    /// Handles that a client has taken something of a session above its soft bound.
    pub(super) fn update_slow(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let limits = &self.settings.limits;
        let waiting = connection.delayed_messages.as_ref();
        if connection.outbound.is_above_soft_bound(limits)
            || waiting.is_some_and(|waiting| waiting.is_above_soft_bound(limits))
            || connection.is_stalled(now, limits)
        {
            self.count_unread(slot);
        } else {
            self.forget_slow(now, slot);
        }
    }

    /// The session is below its soft bound, or ends.
    pub(super) fn forget_slow(&mut self, now: Moment, slot: u32) {
        let connection = self.connections.get_mut(slot);
        let Some(slow) = connection.and_then(|connection| connection.slow.take()) else {
            return;
        };
        if let Some((since, bytes)) = slow.unread {
            self.unread.remove(slot, since, bytes);
        }
        for key in slow.held {
            self.confirm_session(now, key);
        }
    }

    /// Counts the bytes that wait for a client for which no publisher waits, until it is below its soft bound.
    pub(super) fn count_unread(&mut self, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let Some(slow) = &mut connection.slow else {
            return;
        };
        let bytes = connection.outbound.bytes();
        match &mut slow.unread {
            Some((_, counted)) => {
                self.unread.change(*counted, bytes);
                *counted = bytes;
            }
            None if slow.must_take > 0 => {
                slow.unread = Some((connection.last_progress, bytes));
                self.unread.add(slot, connection.last_progress, bytes);
            }
            None => {}
        }
    }

    /// The client that has stood still longest, and since when.
    pub(super) fn longest_unread(&mut self) -> Option<(Moment, u32)> {
        loop {
            let (since, slot) = self.unread.first()?;
            let connection = self.connections.get_mut(slot)?;
            let last_progress = connection.last_progress;
            if last_progress <= since {
                return Some((since, slot));
            }
            // It has taken something since it was counted.
            let (_, bytes) = connection.slow.as_mut()?.unread.as_mut()?;
            let bytes = *bytes;
            connection.slow.as_mut()?.unread = Some((last_progress, bytes));
            self.unread.remove(slot, since, bytes);
            self.unread.add(slot, last_progress, bytes);
        }
    }
}
