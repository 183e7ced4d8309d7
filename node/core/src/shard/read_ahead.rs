//! Goes on reading a paused client into a bounded buffer, so that it keeps its connection and its resends make no load.
//!
//! PINGREQs and acknowledgements are handled at once. Resends of a message that is buffered or unanswered are dropped. All other
//! packets wait in order, and take effect when the pause ends. Once the buffer is full, the rest waits in the socket.
//!
//! Reading ahead begins when a full backlog may have held the client for [`DELAY`], or when a pause of any kind stops at a resend.
//! It lasts until the buffer is empty. No receiver has a buffered message, so the client's reconnect duplicates none.
//!
//! A connection's first packet, and what the driver has read behind a full buffer, cannot be left in the socket. A held publisher is
//! closed if those would exceed the node's limit.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use crate::{
    limits::{Limits, TOPIC_ALIASES, TOPIC_BYTES},
    protocol::{
        codec::{self, Frame, Kind, Packet, PacketId, PropertyId, Publish, QoS, Version},
        reason::CloseReason,
    },
    shard::{
        Shard,
        connection::{Connection, Flag, Phase, ReadPause},
    },
    time::Moment,
};

/// Shorter pauses cost no copying, and a client that sends its last packets and closes is not read ahead.
const DELAY: Duration = Duration::from_millis(250);
/// The limits for one connection, and for all connections of a node.
const CONNECTION_BYTES: usize = 1024 * 1024;
const NODE_BYTES: usize = 64 * 1024 * 1024;
/// A connection may always use this much, so that the clients of one tenant cannot take the whole buffer from the others.
const RESERVED_BYTES: usize = 4 * 1024;
/// A connection with no more than this in its buffer and in the driver is never closed for memory.
const EXEMPT_BYTES: usize = 2 * RESERVED_BYTES;
/// The memory that a packet takes beside its bytes.
const PACKET_OVERHEAD: usize = 64;
/// The DUP and QoS flags in the first byte of a PUBLISH.
const DUP: u8 = 0x08;
const QOS: u8 = 0x06;

/// The buffers of a shard's connections, by slot.
#[derive(Debug)]
pub(super) struct ReadAhead {
    buffers: BTreeMap<u32, Buffer>,
    bytes: usize,
    max_bytes: usize,
    /// The sum of [`Buffer::excess`], and its limit.
    excess: usize,
    max_excess: usize,
    /// How long the packet that is being handled has waited in its buffer. That time counts towards a message's expiry.
    pub(super) waited: Duration,
}

#[derive(Debug, Default)]
struct Buffer {
    /// Each with the time at which it was read.
    packets: VecDeque<(Box<[u8]>, Option<PacketId>, Moment)>,
    /// The number of the first packet.
    first: u64,
    /// The number of the newest PUBLISH with each packet ID.
    publishes: BTreeMap<PacketId, u64>,
    /// The topic aliases that buffered packets assign: the newest topic, and the number of the packet that changed it.
    aliases: BTreeMap<u16, (Arc<str>, u64)>,
    bytes: usize,
    /// What the buffer and the driver had beyond [`EXEMPT_BYTES`] after the last read.
    excess: usize,
    /// The client's next packet does not fit, or must not be read before the buffered ones are handled.
    is_full: bool,
}

impl ReadAhead {
    pub(super) fn new(shards: u8, limits: &Limits) -> Self {
        let shards = usize::from(shards.max(1));
        Self {
            buffers: BTreeMap::new(),
            bytes: 0,
            max_bytes: NODE_BYTES / shards,
            excess: 0,
            max_excess: limits.unread_bytes / shards,
            waited: Duration::ZERO,
        }
    }

    /// Notes that the driver keeps `unread` bytes. Returns `false` if the connection has grown although the others use up the limit.
    fn count_excess(&mut self, slot: u32, unread: usize) -> bool {
        let Some(buffer) = self.buffers.get_mut(&slot) else {
            return true;
        };
        let excess = (buffer.bytes + unread).saturating_sub(EXEMPT_BYTES);
        let before = std::mem::replace(&mut buffer.excess, excess);
        let others = self.excess - before;
        self.excess = others + excess;
        excess <= before || others <= self.max_excess
    }

    fn remove(&mut self, slot: u32) -> Option<Buffer> {
        let buffer = self.buffers.remove(&slot)?;
        self.bytes -= buffer.bytes;
        self.excess -= buffer.excess;
        Some(buffer)
    }

    /// Returns `false` if the packet does not fit. The first one always does, since the driver would keep it otherwise.
    fn push(&mut self, now: Moment, slot: u32, packet: &[u8], id: Option<PacketId>) -> bool {
        let size = packet.len() + PACKET_OVERHEAD;
        let buffer = self.buffers.entry(slot).or_default();
        let max = match self.bytes + size <= self.max_bytes {
            true => CONNECTION_BYTES,
            false => RESERVED_BYTES,
        };
        if !buffer.packets.is_empty() && buffer.bytes + size > max {
            return false;
        }
        let number = buffer.first + buffer.packets.len() as u64;
        buffer.publishes.extend(id.map(|id| (id, number)));
        buffer.packets.push_back((packet.into(), id, now));
        buffer.bytes += size;
        self.bytes += size;
        true
    }

    /// Notes that the newest packet gives an alias another topic.
    fn assign_alias(&mut self, slot: u32, alias: u16, topic: &str) {
        if let Some(buffer) = self.buffers.get_mut(&slot) {
            let number = buffer.first + buffer.packets.len() as u64 - 1;
            buffer.aliases.insert(alias, (topic.into(), number));
        }
    }

    /// Removes the first packet, whose `len` bytes were taken out and handled. Returns the number of the next one.
    fn pop(&mut self, slot: u32, len: usize) -> Option<u64> {
        let buffer = self.buffers.get_mut(&slot)?;
        if let Some((_, Some(id), _)) = buffer.packets.pop_front()
            && buffer.publishes.get(&id) == Some(&buffer.first)
        {
            buffer.publishes.remove(&id);
        }
        buffer.first += 1;
        buffer.bytes -= len + PACKET_OVERHEAD;
        buffer.is_full = false;
        self.bytes -= len + PACKET_OVERHEAD;
        Some(buffer.first)
    }

    /// The number that the next packet gets, if any is buffered.
    #[inline]
    pub(super) fn next_number(&self, slot: u32) -> Option<u64> {
        let buffer = self.buffers.get(&slot)?;
        (!buffer.packets.is_empty()).then(|| buffer.first + buffer.packets.len() as u64)
    }

    fn first_mut(&mut self, slot: u32) -> Option<&mut Box<[u8]>> {
        Some(&mut self.buffers.get_mut(&slot)?.packets.front_mut()?.0)
    }

    fn first_read_at(&self, slot: u32) -> Option<Moment> {
        Some(self.buffers.get(&slot)?.packets.front()?.2)
    }

    fn has_publish(&self, slot: u32, id: PacketId) -> bool {
        let buffer = self.buffers.get(&slot);
        buffer.is_some_and(|buffer| buffer.publishes.contains_key(&id))
    }

    /// Whether the newest PUBLISH with this ID equals `packet`, and has at least the number `since`.
    fn has_original(&self, slot: u32, packet: &[u8], id: PacketId, since: u64) -> bool {
        let original = || {
            let buffer = self.buffers.get(&slot)?;
            let number = *buffer.publishes.get(&id)?;
            let at = usize::try_from(number - buffer.first).ok()?;
            buffer.packets.get(at).filter(|_| number >= since)
        };
        let parts = original().and_then(|(bytes, ..)| bytes.split_first());
        (parts.zip(packet.split_first())).is_some_and(|((first, rest), (other, other_rest))| {
            first | DUP == other | DUP && rest == other_rest
        })
    }
}

impl Shard {
    /// Whether the shard may have packets of this connection to handle. When the slot is resumed, the driver then has to call
    /// [`Self::handle_input`] even without bytes.
    #[inline]
    pub fn has_read_ahead(&self, slot: u32) -> bool {
        self.read_ahead.buffers.contains_key(&slot)
    }

    /// Whether a paused connection is being read. At the end of its input, the driver has to call [`Self::handle_peer_closed`] and
    /// keep the socket until the connection is resumed.
    pub fn is_reading_ahead(&self, slot: u32) -> bool {
        self.has_read_ahead(slot) && self.may_read_ahead(slot)
    }

    /// A client that has closed or was taken over waits for no PINGRESP, and the end of its input would end its connection.
    pub(super) fn may_read_ahead(&self, slot: u32) -> bool {
        self.connections.get(slot).is_some_and(|connection| {
            !matches!(connection.pause, ReadPause::None | ReadPause::Handover)
                && connection.phase == Phase::Live
                && !connection.has(Flag::PeerClosed)
                && !connection.has(Flag::TakenOver)
                && (self.read_ahead.buffers.get(&slot)).is_none_or(|buffer| !buffer.is_full)
        })
    }

    /// Called when a pause begins.
    pub(super) fn schedule_read_ahead(&mut self, now: Moment, slot: u32) {
        if self.may_wait_for_room(slot) {
            self.schedule.timers.arm(now, slot, now + DELAY);
        }
    }

    /// Called by the connection's timer. Returns whether the connection is being read ahead.
    pub(super) fn read_ahead_if_held(&mut self, now: Moment, slot: u32) -> bool {
        if !self.has_read_ahead(slot)
            && self.may_read_ahead(slot)
            && self.may_wait_for_room(slot)
            && let Some(connection) = self.connections.get_mut(slot)
        {
            connection.last_input = now;
            self.read_ahead.buffers.insert(slot, Buffer::default());
            self.outbox.resume.push(slot);
        }
        self.is_reading_ahead(slot)
    }

    /// Handles the buffered packets until the connection pauses. Returns whether none is left.
    #[cold]
    pub(super) fn handle_buffered_packets(&mut self, now: Moment, slot: u32) -> bool {
        while self.handles_packets(slot) {
            let Some(packet) = self.read_ahead.first_mut(slot).map(std::mem::take) else {
                self.read_ahead.remove(slot);
                return true;
            };
            self.read_ahead.waited = now.since(self.read_ahead.first_read_at(slot).unwrap_or(now));
            let used = self.handle_packets(now, slot, &packet);
            self.read_ahead.waited = Duration::ZERO;
            if used == 0 {
                if let Some(first) = self.read_ahead.first_mut(slot) {
                    *first = packet;
                }
                break;
            }
            if let Some(handled) = self.read_ahead.pop(slot, packet.len()) {
                self.confirm_acks(slot, handled);
            }
        }
        false
    }

    /// Reads the complete packets at the start of `bytes`, and returns their length. Returns `None` if the connection is not read ahead.
    pub(super) fn read_ahead(&mut self, now: Moment, slot: u32, bytes: &[u8]) -> Option<usize> {
        let first = *bytes.first()?;
        let is_resend = is_publish(first) && first & DUP != 0;
        if !((is_resend || self.has_read_ahead(slot)) && self.may_read_ahead(slot)) {
            return None;
        }
        self.read_ahead.buffers.entry(slot).or_default();
        let (version, max) = self.input_format(slot)?;
        let mut used = 0;
        while self.is_reading_ahead(slot) {
            let rest = &bytes[used..];
            match codec::frame(rest, max) {
                Ok(None) => break,
                Ok(Some(frame)) if self.take_ahead(now, slot, (&frame, rest), version) => {
                    used += frame.len;
                    self.close_slow_consumers(now);
                }
                // A malformed packet closes the connection in its turn.
                Ok(Some(_)) | Err(_) => {
                    self.read_ahead.buffers.entry(slot).or_default().is_full = true;
                    self.break_deadlock(now, slot);
                    break;
                }
            }
        }
        if used > 0 {
            self.finish_input(now, slot);
        }
        if !self.read_ahead.count_excess(slot, bytes.len() - used)
            && (self.connections.get(slot)).is_some_and(Connection::is_held_by_spool)
        {
            self.close(now, slot, CloseReason::Overload);
        }
        Some(used)
    }

    /// Handles, drops or buffers the packet at the start of `bytes`. Returns `false` if it has to stay in the socket.
    fn take_ahead(
        &mut self,
        now: Moment,
        slot: u32,
        (frame, bytes): (&Frame<'_>, &[u8]),
        version: Version,
    ) -> bool {
        let (Ok(packet), bytes) = (frame.decode(version), &bytes[..frame.len]) else {
            return false;
        };
        let released = match &packet {
            Packet::Pubrel(id) => Some(*id),
            Packet::NegativeAck(ack) if ack.kind == Kind::Pubrel => Some(ack.packet_id),
            _ => None,
        };
        // A PUBREL must not pass its PUBLISH.
        if released.is_some_and(|id| self.read_ahead.has_publish(slot, id)) {
            return false;
        }
        match &packet {
            Packet::Publish(publish) => {
                if let Some(is_buffered) = self.buffer_publish(now, slot, publish, bytes) {
                    return is_buffered;
                }
            }
            Packet::Subscribe(_) | Packet::Unsubscribe(_) => {
                return self.read_ahead.push(now, slot, bytes, None);
            }
            Packet::Pingreq
            | Packet::Puback(_)
            | Packet::Pubrec(_)
            | Packet::Pubrel(_)
            | Packet::Pubcomp(_)
            | Packet::NegativeAck(_) => _ = self.handle_packet(now, slot, &packet),
            _ => return false,
        }
        self.counters.packet_in(frame.first_byte);
        true
    }

    /// Returns whether the PUBLISH is buffered now, or `None` if it is a resend.
    fn buffer_publish(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &Publish<'_>,
        bytes: &[u8],
    ) -> Option<bool> {
        let alias = publish.properties.number(PropertyId::TopicAlias);
        let alias = alias.and_then(|alias| u16::try_from(alias).ok());
        let known = alias.and_then(|alias| self.buffered_alias(slot, alias));
        let (topic, since) = match (alias, &known) {
            (None, _) => (publish.topic, 0),
            // Equal bytes meant another topic before the alias got this one.
            (_, Some((topic, since))) if publish.topic.is_empty() => (&**topic, *since),
            (_, Some((topic, _))) if **topic == *publish.topic => (publish.topic, 0),
            // Later packets depend on the assignment, so not even a resend is dropped. An invalid one is refused in its turn.
            (Some(alias), _) => {
                let is_buffered = (1..=TOPIC_ALIASES).contains(&alias)
                    && (1..=TOPIC_BYTES).contains(&publish.topic.len())
                    && self.read_ahead.push(now, slot, bytes, publish.packet_id);
                if is_buffered {
                    self.read_ahead.assign_alias(slot, alias, publish.topic);
                }
                return Some(is_buffered);
            }
        };
        // Only the newest message with its identifier can be the original.
        let is_resend = match publish.packet_id {
            Some(id) if self.read_ahead.has_publish(slot, id) => {
                self.read_ahead.has_original(slot, bytes, id, since)
            }
            _ => self.absorb_resend(now, slot, publish, topic),
        };
        (!is_resend).then(|| self.read_ahead.push(now, slot, bytes, publish.packet_id))
    }

    /// The topic that an alias has behind the buffered packets, and the number of the first packet for which it has that topic.
    fn buffered_alias(&mut self, slot: u32, alias: u16) -> Option<(Arc<str>, u64)> {
        let buffer = self.read_ahead.buffers.get(&slot)?;
        buffer.aliases.get(&alias).cloned().or_else(|| {
            let mqtt5 = self.connections.get_mut(slot)?.outbound.writer.mqtt5()?;
            Some((Arc::clone(mqtt5.incoming_aliases.get(alias)?), 0))
        })
    }

    /// The connection has ended. Its client still has the buffered messages above QoS 0.
    pub(super) fn discard_read_ahead(&mut self, slot: u32) {
        let Some(buffer) = self.read_ahead.remove(slot) else {
            return;
        };
        for first in buffer
            .packets
            .iter()
            .filter_map(|(bytes, ..)| bytes.first())
        {
            if is_publish(*first) && first & QOS == 0 {
                self.drop_unread_publish(QoS::AtMostOnce);
            }
        }
    }
}

fn is_publish(first_byte: u8) -> bool {
    first_byte >> 4 == Kind::Publish as u8
}
