//! Keeps clients that publish to each other from blocking each other, in a space whose publishers wait for full queues.
//!
//! Each client could wait for room in the other's queue, while its own acknowledgements are behind more publishes than
//! [`super::read_ahead`] buffers. So the broker goes on reading the client, but skips its publishes: at once if its own queue is full, and after a while if
//! there is anything in it. Once it has worked off its queue, or after a time-out, it is closed, and sends again what
//! was not answered.

use crate::{
    protocol::{
        codec::QoS,
        reason::{CloseReason, DropReason},
    },
    shard::{
        Shard,
        connection::{Connection, Flag, ReadPause},
        groups::ShardGroups,
    },
    time::Moment,
};

impl Shard {
    /// Whether publishers in the connection's space wait for full queues.
    pub fn holds_publishers(&self, slot: u32) -> bool {
        let space = self.connections.get(slot).map(Connection::space_id);
        let catalog = self.cluster.catalog();
        space
            .zip(catalog)
            .is_some_and(|(space, catalog)| catalog.holds_publishers(&space))
    }

    /// Whether a client's pause may last until a consumer makes room in a queue or a spool.
    pub(super) fn may_wait_for_room(&self, slot: u32) -> bool {
        self.connections
            .get(slot)
            .is_some_and(|connection| match connection.pause {
                ReadPause::Inflight | ReadPause::LogAnswer => self.holds_publishers(slot),
                ReadPause::Link => connection.has(Flag::HeldBySpool),
                _ => false,
            })
    }

    /// Reads a client on without its publishes, if others may wait for it. Called when reading pauses or stops, when the
    /// client's queue gets full, and by its timer.
    pub(super) fn break_deadlock(&mut self, now: Moment, slot: u32) {
        // Not for every pause: a client that publishes right behind its SUBSCRIBE would be closed each time that it
        // comes back to a full queue. A full spool counts, since its consumer may wait for this client's queue.
        let has_queue = |connection: &Connection| connection.persistent.is_some();
        if !self.connections.get(slot).is_some_and(has_queue)
            || !self.may_wait_for_room(slot)
            || !self.holds_publishers(slot)
            || self.may_read_ahead(slot)
        {
            return;
        }
        let patience = self.settings.limits.no_progress_timeout;
        let connection = self.connections.get_mut(slot);
        let Some((pause, persistent)) = connection
            .and_then(|connection| Some((connection.pause, connection.persistent.as_mut()?)))
        else {
            return;
        };
        let since = *persistent.held_since.get_or_insert(now);
        let is_long = now.since(since) >= patience && !persistent.is_drained();
        if is_long || persistent.is_full() {
            persistent.passed_over_since.get_or_insert(now);
            self.resume(now, slot, pause);
        } else {
            let from = if now.since(since) < patience {
                since
            } else {
                now
            };
            self.schedule.timers.arm(now, slot, from + patience);
        }
    }

    /// Whether a client is read without its publishes: for its queue, its groups, a handover, or after it has closed and stalled.
    #[inline]
    pub(super) fn skips_publishes(
        connection: &Connection,
        groups: &ShardGroups,
        slot: u32,
    ) -> bool {
        Self::is_passed_over(connection)
            || connection.has(Flag::SkipsPublishes)
            || connection.is_member() && groups.passed_over_since(slot).is_some()
    }

    #[cold]
    pub(super) fn is_read_without_publishes(&self, slot: u32) -> bool {
        let skips = |connection| Self::skips_publishes(connection, &self.groups, slot);
        self.handles_packets(slot) && self.connections.get(slot).is_some_and(skips)
    }

    #[inline]
    pub(super) fn is_passed_over(connection: &Connection) -> bool {
        let persistent = connection.persistent.as_deref();
        persistent.is_some_and(|persistent| persistent.passed_over_since.is_some())
    }

    /// Counts a publish that is not read. Above QoS 0 it is not answered, so the client still has it.
    #[cold]
    pub(super) fn drop_unread_publish(&mut self, qos: QoS) {
        if qos == QoS::AtMostOnce {
            self.counters.dropped(DropReason::Qos0Slow, 1);
        }
    }

    /// Closes a client whose publishes were passed over, once it has worked off its queue.
    pub(super) fn close_if_worked_off(&mut self, now: Moment, slot: u32) {
        let is_done = self.connections.get(slot).is_some_and(|connection| {
            let persistent = connection.persistent.as_deref();
            Self::is_passed_over(connection) && persistent.is_some_and(|p| p.is_drained())
        });
        if is_done {
            self.close(now, slot, CloseReason::Overload);
        }
    }
}
