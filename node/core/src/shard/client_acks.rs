//! Handles the acknowledgements that clients send: PUBACK, PUBREC and PUBCOMP for messages to them, PUBREL for those of
//! their own. The PUBACK and PUBREC that the broker sends to publishers are in
//! [`super::publisher_acks`], its PUBCOMP is here.

use crate::{
    protocol::codec::{Kind, NegativeAck, PacketId, ReasonCode},
    session::{AwaitedAck, ControlPacket},
    shard::{Shard, connection::Flag},
    time::Moment,
};

impl Shard {
    /// Handles the last acknowledgement of a message, a PUBACK, a PUBCOMP or a PUBREC that refuses it: its identifier is free.
    pub(super) fn handle_last_ack(
        &mut self,
        now: Moment,
        slot: u32,
        id: PacketId,
        awaits: AwaitedAck,
    ) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        // A worker's results may be among the skipped publishes, so its message is delivered again.
        if connection.is_hurried()
            && connection.has(Flag::SkipsPublishes)
            && awaits == AwaitedAck::Puback
        {
            return;
        }
        let is_queued = match &mut connection.persistent {
            None => false,
            Some(persistent) if awaits == AwaitedAck::Puback => persistent.handle_puback(id),
            Some(persistent) if awaits == AwaitedAck::Pubrec => persistent.handle_refusal(id),
            Some(persistent) => persistent.handle_pubcomp(id),
        };
        // A persistent session has only the messages of its groups there.
        if is_queued || connection.outbound.unacked().handle_last(id, awaits) {
            self.counters.inflight_out -= 1;
            connection.handle_acknowledged(now);
            if !connection.may_have_waiting_output() {
                return;
            }
            if connection.has(Flag::ReadsStream) {
                self.streams.handle_ack(now, slot, id);
            }
            // Groups and the other subscriptions take turns in the window, so that neither starves.
            if connection.is_member() && (is_queued || !self.handle_member_puback(now, slot, id)) {
                self.fill_output_from_groups(now, slot);
            }
            self.fill_output(now, slot);
        }
    }

    /// A failure code ends the delivery of a message as a success would [MQTT-4.4.0-2].
    pub(super) fn handle_negative_ack(&mut self, now: Moment, slot: u32, ack: &NegativeAck<'_>) {
        let awaits = match ack.kind {
            Kind::Puback => AwaitedAck::Puback,
            Kind::Pubrec => AwaitedAck::Pubrec,
            Kind::Pubcomp => AwaitedAck::Pubcomp,
            _ => return self.handle_pubrel(now, slot, ack.packet_id),
        };
        self.handle_last_ack(now, slot, ack.packet_id, awaits);
    }

    /// Handles a PUBREC: always answered by PUBREL [MQTT-4.3.3-1], in the order in which they come [MQTT-4.6.0-4].
    pub(super) fn handle_pubrec(&mut self, now: Moment, slot: u32, id: PacketId) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if let Some(persistent) = &mut connection.persistent {
            if persistent.handle_pubrec(id) {
                // PUBREL leaves when the log knows that the client has it.
                connection.last_progress = now;
                return;
            }
        } else if connection.outbound.unacked().handle_pubrec(id) {
            connection.last_progress = now;
        } else if connection.outbound.writer.is_mqtt5()
            && !connection.outbound.unacked().contains(id)
        {
            return self.send_packet(now, slot, &not_found(Kind::Pubrel, id));
        }
        self.send_packet(now, slot, &ControlPacket::Pubrel(id));
    }

    /// Handles a PUBREL: always answered by PUBCOMP [MQTT-4.3.3-2], also where the identifier is not known, as after a
    /// connection that was lost.
    pub(super) fn handle_pubrel(&mut self, now: Moment, slot: u32, id: PacketId) {
        let is_logged = self.release_in_log(slot, id);
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if is_logged {
            // Some clients reuse the identifier without waiting for the PUBCOMP.
            return connection.unanswered.release(id);
        }
        if connection.outbound.writer.is_mqtt5() && !connection.unanswered.is_repeated(id) {
            return self.send_packet(now, slot, &not_found(Kind::Pubcomp, id));
        }
        connection.unanswered.release(id);
        self.send_packet(now, slot, &ControlPacket::Pubcomp(id));
    }
}

/// Persistent sessions never get this: after a reconnect an unknown identifier is normal for them.
fn not_found(kind: Kind, packet_id: PacketId) -> ControlPacket<'static> {
    let reason =
        ReasonCode::PACKET_ID_NOT_FOUND.because("no QoS 2 message has this packet identifier");
    ControlPacket::NegativeAck(NegativeAck {
        kind,
        packet_id,
        reason,
    })
}
