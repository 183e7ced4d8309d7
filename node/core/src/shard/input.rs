//! Reads the packets of clients from the bytes that came, and hands each to the function that handles it. Also pauses
//! and resumes the reading of a client.

use crate::{
    protocol::{
        codec::{self, Disconnect5, Frame, Kind, Packet, PropertyId, ReasonCode, Version},
        reason::CloseReason,
    },
    session::{AwaitedAck, ControlPacket},
    shard::{
        ClientActivity, ProtocolViolation, Shard,
        connection::{Flag, Phase, ReadPause},
        stalled_clients,
    },
    time::Moment,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketOutcome {
    Done,
    /// The packet was not handled: the driver gives it again when reading resumes.
    Stop,
    Close(CloseReason),
}

impl Shard {
    /// Whether the shard would read bytes of this connection now.
    #[inline]
    pub fn wants_input(&self, slot: u32) -> bool {
        self.handles_packets(slot) || self.is_reading_ahead(slot)
    }

    /// Whether the connection is read, and not paused.
    #[inline]
    pub(super) fn handles_packets(&self, slot: u32) -> bool {
        self.connections.get(slot).is_some_and(|connection| {
            connection.phase == Phase::Live && connection.pause == ReadPause::None
        })
    }

    /// Whether the shard reads this connection now or after a pause.
    pub fn will_read(&self, slot: u32) -> bool {
        self.connections
            .get(slot)
            .is_some_and(|connection| connection.phase == Phase::Live)
    }

    /// Handles the complete packets at the start of `bytes`; how many bytes those were. It stops early when reading
    /// pauses or the connection closes. The driver gives the rest again, with what comes after it.
    pub fn handle_input(&mut self, now: Moment, slot: u32, bytes: &[u8]) -> usize {
        let mut used = 0;
        loop {
            if !self.has_read_ahead(slot) || self.handle_buffered_packets(now, slot) {
                used += self.handle_packets(now, slot, &bytes[used..]);
            }
            let Some(ahead) = self.read_ahead(now, slot, &bytes[used..]) else {
                return used;
            };
            used += ahead;
            // An acknowledgement or a full buffer may have ended the pause.
            if !self.handles_packets(slot) {
                return used;
            }
        }
    }

    /// The protocol version of a connection, and its largest packet.
    #[inline]
    pub(super) fn input_format(&self, slot: u32) -> Option<(Version, usize)> {
        let connection = self.connections.get(slot)?;
        let writer = &connection.outbound.writer;
        let version = writer
            .options()
            .map(|options| options.version)
            .unwrap_or_default();
        let space = &connection.key.principal.space;
        let max = self
            .settings
            .max_packet(space, self.cluster.has_mqtt5(), writer.is_mqtt5());
        Some((version, max))
    }

    /// Handles complete packets until the connection pauses, and returns their length.
    pub(super) fn handle_packets(&mut self, now: Moment, slot: u32, bytes: &[u8]) -> usize {
        let Some((version, max)) = self.input_format(slot) else {
            return 0;
        };
        self.last_publish.forget();
        let mut used = 0;
        while self.handles_packets(slot) {
            let outcome = match codec::frame(bytes.get(used..).unwrap_or_default(), max) {
                Ok(None) => break,
                Ok(Some(frame)) => match self.handle_frame(now, slot, &frame, version) {
                    Ok(outcome) => {
                        if outcome != PacketOutcome::Stop {
                            self.counters.packet_in(frame.first_byte);
                            used += frame.len;
                        }
                        outcome
                    }
                    Err(error) => self.refuse(slot, ProtocolViolation::Packet(error)),
                },
                Err(error) => self.refuse(slot, ProtocolViolation::Packet(error)),
            };
            match outcome {
                PacketOutcome::Done => {}
                // The pause has ended at once. The driver would take the rest for an incomplete packet.
                PacketOutcome::Stop if self.is_read_without_publishes(slot) => {}
                PacketOutcome::Stop => break,
                PacketOutcome::Close(why) => self.close(now, slot, why),
            }
            self.close_slow_consumers(now);
        }
        if used > 0 {
            self.finish_input(now, slot);
        }
        used
    }

    /// Called after packets of a connection were read.
    #[inline]
    pub(super) fn finish_input(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.last_input = now;
            if connection.persistent.is_some() {
                self.send_session_updates(now, slot);
            }
        }
    }

    /// PUBLISH and PUBACK are nearly all traffic, so they skip the general decoder.
    #[inline]
    fn handle_frame(
        &mut self,
        now: Moment,
        slot: u32,
        frame: &Frame<'_>,
        version: Version,
    ) -> Result<PacketOutcome, codec::Error> {
        if let Some(publish) = frame.decode_publish(version) {
            return Ok(self.publish(now, slot, &publish?));
        }
        if let Some(id) = frame.short_puback() {
            self.handle_last_ack(now, slot, id, AwaitedAck::Puback);
            return Ok(PacketOutcome::Done);
        }
        Ok(self.handle_packet(now, slot, &frame.decode(version)?))
    }

    #[inline(never)]
    pub(super) fn handle_packet(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Packet<'_>,
    ) -> PacketOutcome {
        match packet {
            Packet::Publish(publish) => return self.publish(now, slot, publish),
            Packet::Subscribe(_) | Packet::Unsubscribe(_)
                if (self.connections.get(slot)).is_some_and(|one| one.has_lost_clean_session()) => {
            }
            Packet::Subscribe(subscribe) => {
                return match self.order_subscribe(now, slot, subscribe) {
                    Ok(()) => self.subscribe(now, slot, subscribe),
                    Err(outcome) => outcome,
                };
            }
            Packet::Unsubscribe(unsubscribe) => {
                return match self.order_unsubscribe(now, slot, unsubscribe) {
                    Ok(()) => self.unsubscribe(now, slot, unsubscribe),
                    Err(outcome) => outcome,
                };
            }
            Packet::Puback(id) => self.handle_last_ack(now, slot, *id, AwaitedAck::Puback),
            Packet::Pubrec(id) => self.handle_pubrec(now, slot, *id),
            Packet::Pubrel(id) => self.handle_pubrel(now, slot, *id),
            Packet::Pubcomp(id) => self.handle_last_ack(now, slot, *id, AwaitedAck::Pubcomp),
            Packet::Pingreq => self.send_packet(now, slot, &ControlPacket::Pingresp),
            Packet::NegativeAck(ack) => self.handle_negative_ack(now, slot, ack),
            Packet::Disconnect5(disconnect) => return self.disconnect(now, slot, disconnect),
            Packet::Disconnect => return PacketOutcome::Close(CloseReason::ClientDisconnect),
            Packet::Connect(_) => return self.refuse(slot, ProtocolViolation::SecondConnect),
            Packet::Connack(_) | Packet::Connack5(_) => {
                return self.refuse_direction(slot, Kind::Connack);
            }
            Packet::Suback(_) => return self.refuse_direction(slot, Kind::Suback),
            Packet::Unsuback(_) => return self.refuse_direction(slot, Kind::Unsuback),
            Packet::Pingresp => return self.refuse_direction(slot, Kind::Pingresp),
        }
        PacketOutcome::Done
    }

    /// Handles a DISCONNECT of MQTT 5. Only the normal one discards the will [MQTT-3.14.4-3].
    fn disconnect(
        &mut self,
        now: Moment,
        slot: u32,
        disconnect: &Disconnect5<'_>,
    ) -> PacketOutcome {
        let seconds = disconnect.properties.number(PropertyId::SessionExpiry);
        let connection = self.connections.get_mut(slot);
        if let Some(mqtt5) = connection.and_then(|connection| connection.outbound.writer.mqtt5()) {
            if mqtt5.session_expiry == 0 && seconds.is_some_and(|seconds| seconds > 0) {
                return self.refuse(slot, ProtocolViolation::LateSessionExpiry);
            }
            mqtt5.last_session_expiry = seconds;
        }
        self.discard_output(slot);
        let publishes_will = disconnect.reason.code != ReasonCode::SUCCESS;
        self.release(now, slot, CloseReason::ClientDisconnect, publishes_will);
        PacketOutcome::Done
    }

    fn refuse_direction(&mut self, slot: u32, kind: Kind) -> PacketOutcome {
        self.refuse(slot, ProtocolViolation::Direction(kind))
    }

    /// Closes a connection for a broken rule [MQTT-4.8.0-1], and reports which.
    #[cold]
    pub(super) fn refuse(&mut self, slot: u32, breach: ProtocolViolation) -> PacketOutcome {
        let connection = self.connections.get_mut(slot);
        if let Some(mqtt5) = connection.and_then(|connection| connection.outbound.writer.mqtt5()) {
            mqtt5.close_reason = Some(Box::new((breach.reason_code(), breach.to_string())));
        }
        self.outbox
            .notes
            .push(ClientActivity::RuleBroken { slot, breach });
        PacketOutcome::Close(breach.reason())
    }

    /// Stops reading a connection. Publishers do not wait for it any longer, see [`super::publisher_waits`].
    pub(super) fn pause(&mut self, now: Moment, slot: u32, why: ReadPause) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        connection.pause = why;
        for key in connection.take_held() {
            self.confirm_session(now, key);
        }
        self.confirm_acks_in_cycle(slot);
        self.schedule_read_ahead(now, slot);
        self.break_deadlock(now, slot);
        self.skip_overdue_publishes(now, slot);
        self.end_long_pause(now, slot);
    }

    /// Reads a connection again, if this is why it is not read.
    pub(super) fn resume(&mut self, now: Moment, slot: u32, why: ReadPause) {
        if why == ReadPause::Link {
            self.restart_ack_timeout(now, slot);
        }
        if let Some(connection) = self.connections.get_mut(slot).filter(|c| c.pause == why) {
            connection.pause = ReadPause::None;
            connection.set(Flag::HeldBySpool, false);
            if let Some(persistent) = &mut connection.persistent {
                persistent.held_since = None;
            }
            // Its next packet may pause it again, which is no progress.
            if !(connection.is_hurried() && why.may_stall()) {
                connection.last_input = now;
            }
            // Acknowledgements may be among the packets that were not read.
            connection.last_progress = now;
            self.outbox.resume.push(slot);
            self.arm_timer(now, slot);
        }
    }

    /// Appends a packet that is no PUBLISH. It may overtake waiting messages.
    #[inline]
    pub(super) fn send_packet(&mut self, now: Moment, slot: u32, packet: &ControlPacket<'_>) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let idle = connection.outbound.is_idle();
        connection.outbound.writer.write(&mut self.buffers, packet);
        self.counters.packet_out(packet.kind());
        self.outbox.mark_dirty(slot, connection);
        self.handle_new_output(now, slot, idle);
    }

    /// Handles that something was added for a client. `was_idle`: it had taken all before, so its time to take this
    /// starts now.
    #[inline]
    pub(super) fn handle_new_output(&mut self, now: Moment, slot: u32, was_idle: bool) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if was_idle {
            connection.last_progress = now;
            let check = now + stalled_clients::check_interval(&self.settings.limits);
            self.schedule.timers.arm(now, slot, check);
        }
        if connection
            .outbound
            .is_above_soft_bound(&self.settings.limits)
        {
            self.mark_slow(slot);
        }
    }
}
