//! The driver's side of writing: buffers out, progress in.

use crate::{
    session::OutBuf,
    session::PUMP_BYTES,
    shard::{
        Shard,
        connection::{Flag, ReadPause},
    },
    time::Moment,
};

impl Shard {
    /// The write buffer of a connection, to be written as far as the socket takes it.
    pub fn output(&mut self, slot: u32) -> Option<&mut OutBuf> {
        let connection = self.connections.get_mut(slot)?;
        connection.set(Flag::Dirty, false);
        if connection.has(Flag::TakenOver) && !connection.is_closing() {
            connection.outbound.writer.discard(&mut self.buffers);
        }
        connection.set(Flag::Blocked, !connection.outbound.is_flushed());
        Some(connection.outbound.writer.output())
    }

    /// Handles that the socket took so many bytes of the write buffer, and fills it again.
    pub fn handle_flushed(&mut self, now: Moment, slot: u32, bytes: usize) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.outbound.writer.handle_flushed();
            connection.set(Flag::Blocked, !connection.outbound.is_flushed());
        }
        self.fill_output(now, slot);
        if let Some(connection) = self.connections.get_mut(slot) {
            // A client that acknowledges nothing makes no progress by taking answers to its pings.
            if bytes > 0 && !connection.outbound.waits_for_acks() {
                connection.last_progress = now;
            }
            connection.outbound.unacked().start_waiting(now);
            connection.outbound.writer.release(&mut self.buffers);
        }
        self.close_slow_consumers(now);
    }

    /// Moves what waits for a client into its write buffer, and confirms messages that had to wait for that.
    pub(super) fn fill_output(&mut self, now: Moment, slot: u32) {
        self.fill_output_once(now, slot);
        while self.deliver_due(now, slot) {
            self.fill_output_once(now, slot);
        }
    }

    /// While messages wait for the socket, they fill the write buffer first only every second time, or a queue or group would starve.
    #[inline]
    fn fill_output_out_of_turn(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self
            .connections
            .get_mut(slot)
            .filter(|one| one.outbound.waiting() > 0)
        else {
            return;
        };
        if connection.has(Flag::TakenOver) || connection.outbound.writer.len() >= PUMP_BYTES {
            return;
        }
        let has_waited = connection.has(Flag::QueueWaited);
        connection.set(Flag::QueueWaited, !has_waited);
        let is_member = connection.is_member();
        if has_waited && connection.persistent.is_some() && connection.pause != ReadPause::Handover
        {
            self.fill_output_from_queue(now, slot);
        }
        if has_waited && is_member {
            self.fill_output_from_groups(now, slot);
        }
    }

    fn fill_output_once(&mut self, now: Moment, slot: u32) {
        self.fill_output_out_of_turn(now, slot);
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if connection.is_closing() || connection.has(Flag::TakenOver) {
            return;
        }
        let catalog = self.cluster.catalog();
        let permissions = if connection.has(Flag::ChecksReads) {
            self.access.permissions(slot)
        } else {
            None
        };
        let delivered = connection.outbound.pump(
            (catalog, permissions),
            self.cluster.message_time(now),
            &mut self.buffers,
        );
        self.counters.skipped(delivered.skipped);
        if connection.outbound.is_scanning() {
            self.schedule.reading_retained.push(slot);
        }
        for (qos, messages) in delivered.published.into_iter().enumerate() {
            if messages > 0 {
                self.counters.delivered(qos, messages);
                self.subscriptions.count_sent(connection.space, messages);
                self.outbox.mark_dirty(slot, connection);
            }
        }
        let has_queue = connection.persistent.is_some() && connection.pause != ReadPause::Handover;
        let is_member = connection.is_member();
        if connection.has(Flag::ReadsStream) {
            self.streams.wake_connection(slot);
        }
        if connection.slow.is_some() {
            self.update_slow(now, slot);
        }
        if has_queue {
            self.fill_output_from_queue(now, slot);
        }
        if is_member {
            self.fill_output_from_groups(now, slot);
        }
    }
}
