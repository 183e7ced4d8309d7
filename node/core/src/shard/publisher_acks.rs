//! Answers publishers: a client by PUBACK or PUBREC, another shard or node by its token, the API by its number.
//! [`super::confirmations`] decides when, or `handle_publish_result` for messages that go through the log alone.

use crate::{
    cluster::link::ConfirmationToken,
    protocol::codec::{Kind, NegativeAck, PacketId},
    session::{ControlPacket, Reply},
    shard::{
        Origin, Shard,
        confirmations::Requester,
        connection::{ConnectionRef, ReadPause},
    },
    time::Moment,
};

/// The messages that a connection had published at some time.
#[derive(Clone, Copy, Debug)]
pub struct PublishMark {
    of: ConnectionRef,
    next_number: u32,
}

impl PublishMark {
    pub fn slot(self) -> u32 {
        self.of.slot
    }
}

impl Shard {
    /// For measuring the time until [`Self::is_acknowledged`].
    pub fn mark_publishes(&self, slot: u32) -> Option<PublishMark> {
        Some(PublishMark {
            next_number: self.connections.get(slot)?.unanswered.next_number(),
            of: self.connections.reference(slot),
        })
    }

    /// Whether all marked messages are acknowledged; `None` once the connection is closing.
    pub fn is_acknowledged(&self, mark: PublishMark) -> Option<bool> {
        let connection = self.connections.get(mark.of.slot)?;
        if connection.is_closing() || self.connections.reference(mark.of.slot) != mark.of {
            return None;
        }
        let unanswered = &connection.unanswered;
        let later = unanswered.next_number().wrapping_sub(mark.next_number);
        Some(unanswered.len() <= later as usize)
    }

    /// Handles the confirmations of another shard or node for messages that this shard sent it.
    pub fn handle_taken(&mut self, now: Moment, from: Origin, tokens: &[ConfirmationToken]) {
        // A confirmation of a node's ended incarnation does not count for the one that runs.
        if let Origin::Node(slot, incarnation) = from
            && !self.cluster.is_running(slot, incarnation)
        {
            return;
        }
        for token in tokens {
            let requester = self.confirmations.confirm(from, *token);
            self.notify(now, requester);
        }
        self.close_slow_consumers(now);
    }

    /// One slow session does not hold back the confirmation of this message any more.
    pub(super) fn confirm_session(&mut self, now: Moment, key: u64) {
        let requester = self.confirmations.confirm_session(key);
        self.notify(now, requester);
    }

    /// Tells a requester, if there is one to be told, that every receiver has its message.
    pub(super) fn notify(&mut self, now: Moment, requester: Option<Requester>) {
        match requester {
            None => {}
            Some(Requester::Relay(origin, token)) => self.outbox.push_taken(origin, token),
            Some(Requester::Api(number)) => self.outbox.published.push((number, Ok(()))),
            Some(Requester::Publish(of, number)) => {
                if let Some(connection) = self.connections.find(of) {
                    connection.unanswered.complete(number);
                    self.acknowledge(now, of.slot);
                }
            }
            Some(Requester::PathChange(of)) => {
                self.send_delayed_release(now, of);
                if let Some(connection) = self.connections.find(of) {
                    if let Some(paths) = &mut connection.paths {
                        paths.mark_taken();
                    }
                    self.resume(now, of.slot, ReadPause::Path);
                }
            }
        }
    }

    /// Acknowledges a message that waits neither for receivers nor behind earlier ones.
    #[inline(always)]
    pub(super) fn send_puback(&mut self, now: Moment, slot: u32, id: PacketId) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let idle = connection.outbound.is_idle();
        connection
            .outbound
            .writer
            .write_puback(&mut self.buffers, id);
        self.counters.packet_out(Kind::Puback);
        self.outbox.mark_dirty(slot, connection);
        self.handle_new_output(now, slot, idle);
    }

    /// Sends the PUBACKs and PUBRECs that are due, in order [MQTT-4.6.0-2] [MQTT-4.6.0-3].
    pub(super) fn acknowledge(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let idle = connection.outbound.is_idle();
        let mut written = 0;
        while let Some(reply) = connection.unanswered.pop(&mut self.fingerprints) {
            self.counters.inflight_in -= 1;
            let writer = &mut connection.outbound.writer;
            match reply {
                Reply::None => continue,
                Reply::Refused(kind, packet_id, why) => {
                    let ack = NegativeAck {
                        kind,
                        packet_id,
                        reason: why.reason(),
                    };
                    writer.write(&mut self.buffers, &ControlPacket::NegativeAck(ack));
                    self.counters.packet_out(kind);
                }
                Reply::Puback(id) => {
                    writer.write_puback(&mut self.buffers, id);
                    self.counters.packet_out(Kind::Puback);
                }
                Reply::Pubrec(id, times) => {
                    for _ in 0..times {
                        writer.write(&mut self.buffers, &ControlPacket::Pubrec(id));
                        self.counters.packet_out(Kind::Pubrec);
                    }
                }
            }
            written += 1;
        }
        let room =
            connection.unanswered.len() < usize::from(self.settings.limits.max_inbound_inflight);
        let paths = connection.paths.as_deref_mut();
        let has_tail_ended = paths.is_some_and(|paths| paths.end_tail(&connection.unanswered));
        if written > 0 {
            self.outbox.mark_dirty(slot, connection);
            self.handle_new_output(now, slot, idle);
        }
        if room {
            self.resume(now, slot, ReadPause::Inflight);
        }
        if has_tail_ended {
            self.resume(now, slot, ReadPause::LogAnswer);
        }
        self.finish_drain(now, slot);
    }
}
