//! What is sent to one client: its write buffer, its send window, and the messages that wait for these.
//!
//! The shard adds messages. Their order must stay: once one waits, all later ones wait behind it. Retained messages are
//! read one by one as the client reads, never copied all at once. The queue of a persistent session is not here, see
//! [`super::QueueDelivery`].

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use crate::{
    limits::Limits,
    protocol::{
        body::Expiry,
        codec::{self, PacketId, QoS},
    },
    session::{
        ConnectOptions, Cursor, EncodedPublish, OutgoingPublish, PacketWriter, Pool, QueueDelivery,
        SkippedCounts, UnackedMessages, packet_writer::PUMP_BYTES, retained_cursor::NextMatch,
    },
    state::catalog::{Catalog, Permissions},
    time::{MessageTime, Moment},
};

/// An empty queue keeps its memory if it has room for at most this many packets.
const KEEP: usize = 64;
/// The queue is searched for the cursors of ended subscriptions once it has at most so many entries for each of those.
const ENTRIES_PER_STOP: usize = 16;

#[derive(Debug)]
enum WaitingPacket {
    Packet {
        qos: QoS,
        head: Bytes,
        id_at: u32,
        payload: Bytes,
        expiry: Option<Expiry>,
        /// Of the session's queue, only messages up to this one may overtake it.
        last_message: u64,
    },
    Retained(Box<Cursor>),
}

/// Packets that wait until the write buffer has room, in order.
#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<WaitingPacket>,
    /// Of the packets in it.
    bytes: usize,
    /// The last pump stopped at its [`SCAN_BUDGET`]: it has to be called again.
    is_scanning: bool,
    /// The numbers of ended subscriptions whose cursors may still be among `waiting`.
    stopped: BTreeSet<u32>,
}

/// What a pump did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeliveredCounts {
    /// PUBLISHes that went into the write buffer, by QoS.
    pub published: [u64; 3],
    pub skipped: SkippedCounts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    Written,
    Waiting,
    /// It exceeds the client's Maximum Packet Size.
    TooLarge,
}

/// How many retained messages one pump compares with filters. It takes some tens of microseconds. The next pump goes on
/// from there, so that no client can occupy the shard.
const SCAN_BUDGET: usize = 1_000;

/// All that is sent to one client, except the queue of a persistent session.
#[derive(Debug)]
pub(crate) struct Outbound {
    pub writer: PacketWriter,
    /// `None` for most clients, since they read faster than messages come.
    queue: Option<Box<Queue>>,
    unacked: UnackedMessages,
}

impl Outbound {
    /// `window`: how many messages the client may leave unacknowledged.
    pub(crate) fn new(options: ConnectOptions, window: u16) -> Self {
        Self {
            writer: PacketWriter::new(options),
            queue: None,
            unacked: UnackedMessages::new(window),
        }
    }

    /// Whether nothing is to be written now.
    pub(crate) fn is_flushed(&self) -> bool {
        self.writer.is_empty()
    }

    /// Whether nothing is to be written, nor waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.writer.is_empty() && self.waiting() == 0
    }

    /// Whether the client has acknowledged all that was sent to it.
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.unacked.is_empty()
    }

    /// How many sent messages the client has not acknowledged.
    pub(crate) fn inflight(&self) -> usize {
        self.unacked.len()
    }

    /// See [`UnackedMessages::waited`].
    pub(crate) fn waited_for_ack(&self, now: Moment) -> Duration {
        self.unacked.waited(now)
    }

    /// Whether the waiting messages can be sent only after acknowledgements. To be called right after a pump.
    pub(crate) fn waits_for_acks(&self) -> bool {
        self.is_flushed() && self.waiting() > 0 && !self.is_scanning()
    }

    /// What the client has not acknowledged.
    pub(crate) fn unacked(&mut self) -> &mut UnackedMessages {
        &mut self.unacked
    }

    /// Whether answers to its publishers have to wait; see [`Limits::soft_messages`].
    #[inline]
    pub(crate) fn is_above_soft_bound(&self, limits: &Limits) -> bool {
        let (messages, bytes) = self.load();
        messages > limits.soft_messages || bytes > limits.soft_bytes
    }

    /// Whether the client has to be closed; see [`Limits::hard_messages`].
    #[inline]
    pub(crate) fn is_at_hard_bound(&self, limits: &Limits) -> bool {
        let (messages, bytes) = self.load();
        messages >= limits.hard_messages || bytes >= limits.hard_bytes
    }

    /// Bytes that the client has not read.
    pub(crate) fn bytes(&self) -> usize {
        self.load().1
    }

    /// Messages above QoS 0 that the client has not acknowledged, sent or not. Looks through all that wait.
    pub(crate) fn unacknowledged(&self) -> usize {
        let waiting = self.queue.iter().flat_map(|queue| &queue.waiting);
        let is_asked = |waiting: &&WaitingPacket| matches!(waiting, WaitingPacket::Packet { qos, .. } if *qos != QoS::AtMostOnce);
        self.unacked.len() + waiting.filter(is_asked).count()
    }

    /// Adds a message. `shared_head` is a copy of the head that all receivers share for which the message waits.
    #[inline]
    pub(crate) fn send(
        &mut self,
        packet: &EncodedPublish<'_>,
        shared_head: &mut Option<Bytes>,
        pool: &mut Pool,
    ) -> SendOutcome {
        if !self.writer.fits(packet) {
            return SendOutcome::TooLarge;
        }
        if self.waiting() == 0 && self.write(packet, None, pool) {
            return SendOutcome::Written;
        }
        self.enqueue(packet, shared_head);
        SendOutcome::Waiting
    }

    /// As [`Self::send`], but the message waits in any case, so that other packets can pass it.
    pub(crate) fn send_later(
        &mut self,
        packet: &EncodedPublish<'_>,
        shared_head: &mut Option<Bytes>,
    ) -> SendOutcome {
        if !self.writer.fits(packet) {
            return SendOutcome::TooLarge;
        }
        self.enqueue(packet, shared_head);
        SendOutcome::Waiting
    }

    #[inline(never)]
    fn enqueue(&mut self, packet: &EncodedPublish<'_>, shared_head: &mut Option<Bytes>) {
        let head = shared_head
            .get_or_insert_with(|| Bytes::copy_from_slice(packet.head))
            .clone();
        let payload = packet.payload.cloned().unwrap_or_default();
        let queue = self.queue();
        queue.bytes += head.len() + payload.len();
        queue.waiting.push_back(WaitingPacket::Packet {
            last_message: u64::MAX,
            qos: packet.qos,
            head,
            id_at: packet.id_at as u32,
            payload,
            expiry: packet.expiry,
        });
    }

    /// Whether the connection has had a shared subscription.
    #[inline]
    pub(crate) fn has_groups(&self) -> bool {
        self.unacked.has_groups()
    }

    /// For [`QueueDelivery::pump`].
    pub(crate) fn writer_and_unacked(&mut self) -> (&mut PacketWriter, &UnackedMessages) {
        (&mut self.writer, &self.unacked)
    }

    /// Whether [`Self::write_shared`] can write now. `queue` is that of a persistent session.
    #[inline]
    pub(crate) fn prepare_shared(&mut self, qos: QoS, queue: Option<&QueueDelivery>) -> bool {
        self.writer.len() < PUMP_BYTES
            && match queue {
                _ if qos == QoS::AtMostOnce => true,
                None => self.unacked.has_room(qos),
                Some(queue) => {
                    queue.has_room(&self.unacked)
                        && self.unacked.skip_to_group_id(|id| queue.uses(id))
                }
            }
    }

    /// Writes a message of a group, and returns its identifier if it has one. `None` if it exceeds the client's Maximum Packet
    /// Size. `large` is its payload, if that is too large to be copied.
    pub(crate) fn write_shared(
        &mut self,
        message: &OutgoingPublish<'_>,
        large: &Bytes,
        pool: &mut Pool,
    ) -> Option<Option<PacketId>> {
        let mut id = None;
        let take_id = || {
            id = (message.qos != QoS::AtMostOnce).then(|| self.unacked.take(message.qos))?;
            id
        };
        let fits = self.writer.write_message(pool, message, large, take_id);
        fits.then_some(id)
    }

    /// Adds the retained messages for a subscription.
    pub(crate) fn send_retained(&mut self, cursor: Cursor) {
        let values = WaitingPacket::Retained(Box::new(cursor));
        self.queue().waiting.push_back(values);
    }

    /// Lets the queue of the session overtake the last waiting packet only up to this message.
    pub(crate) fn order_last_after(&mut self, message: u64) {
        if let Some(WaitingPacket::Packet { last_message, .. }) = self.queue().waiting.back_mut() {
            *last_message = message;
        }
    }

    /// The last message of the session's queue that may overtake the first waiting packet.
    #[inline]
    pub(crate) fn last_message(&self) -> Option<u64> {
        Some(match self.queue.as_ref()?.waiting.front()? {
            WaitingPacket::Packet { last_message, .. } => *last_message,
            WaitingPacket::Retained(cursor) => cursor.last_message,
        })
    }

    /// Stops sending the retained messages of a subscription that has ended or was replaced.
    pub(crate) fn stop_retained(&mut self, subscription: u32) {
        let Some(queue) = &mut self.queue else {
            return;
        };
        queue.stopped.insert(subscription);
        if queue.waiting.len() <= queue.stopped.len() * ENTRIES_PER_STOP {
            let stopped = std::mem::take(&mut queue.stopped);
            queue.waiting.retain(|waiting| match waiting {
                WaitingPacket::Retained(cursor) => !stopped.contains(&cursor.subscription),
                WaitingPacket::Packet { .. } => true,
            });
        }
    }

    /// Whether the last pump stopped at its scan budget, and has to be called again.
    pub(crate) fn is_scanning(&self) -> bool {
        self.queue.as_ref().is_some_and(|queue| queue.is_scanning)
    }

    /// Moves waiting messages into the write buffer, as far as that and the send window have room. `catalog` is needed
    /// for aliases; `permissions` are those of a user whose deliveries are checked.
    pub(crate) fn pump(
        &mut self,
        (catalog, permissions): (Option<&Catalog>, Option<&Permissions>),
        time: MessageTime,
        pool: &mut Pool,
    ) -> DeliveredCounts {
        let mut counts = DeliveredCounts::default();
        let Some(queue) = &mut self.queue else {
            return counts;
        };
        queue.is_scanning = false;
        let mut budget = SCAN_BUDGET;
        while self.writer.len() < PUMP_BYTES {
            let Some(waiting) = self.queue().waiting.pop_front() else {
                break;
            };
            let outcome = match waiting {
                WaitingPacket::Retained(cursor) => {
                    self.pump_retained(cursor, (catalog, permissions), &mut budget, time, pool)
                }
                packet => self.pump_packet(packet, time, pool),
            };
            match outcome {
                PumpOutcome::Wrote(qos) => counts.published[usize::from(qos.bits())] += 1,
                PumpOutcome::Expired => counts.skipped.expired += 1,
                PumpOutcome::TooLarge => counts.skipped.too_large += 1,
                PumpOutcome::Nothing => {}
                PumpOutcome::Later => {
                    self.queue().is_scanning = true;
                    break;
                }
                PumpOutcome::Full => break,
            }
        }
        self.queue
            .take_if(|queue| queue.waiting.is_empty() && queue.waiting.capacity() > KEEP);
        counts
    }

    /// Drops the waiting messages, and returns how many they were.
    pub(crate) fn clear_queue(&mut self) -> u64 {
        let queue = self.queue.take();
        queue
            .iter()
            .flat_map(|queue| &queue.waiting)
            .filter(|waiting| matches!(waiting, WaitingPacket::Packet { .. }))
            .count() as u64
    }

    /// Drops the waiting messages for whose topic name `is_dropped` holds, and returns how many they were.
    pub(crate) fn drop_waiting(&mut self, is_dropped: impl Fn(&str) -> bool) -> u64 {
        let Some(queue) = &mut self.queue else {
            return 0;
        };
        let before = queue.waiting.len();
        queue.waiting.retain(|waiting| match waiting {
            WaitingPacket::Packet { head, payload, .. }
                if codec::topic_of_head(head).is_none_or(&is_dropped) =>
            {
                queue.bytes -= head.len() + payload.len();
                false
            }
            _ => true,
        });
        (before - queue.waiting.len()) as u64
    }

    /// How many packets and views wait.
    #[inline]
    pub(crate) fn waiting(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.waiting.len())
    }

    /// What waits, and the bytes of that and of the write buffer.
    #[inline]
    fn load(&self) -> (usize, usize) {
        let queue = self.queue.as_ref();
        let (waiting, bytes) = queue.map_or((0, 0), |queue| (queue.waiting.len(), queue.bytes));
        (waiting, bytes + self.writer.len())
    }

    fn queue(&mut self) -> &mut Queue {
        self.queue.get_or_insert_default()
    }

    fn put_back(&mut self, waiting: WaitingPacket) {
        self.queue().waiting.push_front(waiting);
    }

    #[inline]
    fn pump_packet(
        &mut self,
        waiting: WaitingPacket,
        time: MessageTime,
        pool: &mut Pool,
    ) -> PumpOutcome {
        let WaitingPacket::Packet {
            qos,
            head,
            id_at,
            payload,
            expiry,
            ..
        } = &waiting
        else {
            return PumpOutcome::Nothing;
        };
        let packet = EncodedPublish {
            qos: *qos,
            head,
            id_at: *id_at as usize,
            payload: (!payload.is_empty()).then_some(payload),
            expiry: *expiry,
        };
        let aged = expiry.and_then(|expiry| {
            Some(expiry.seconds_left(time)).filter(|left| *left != expiry.seconds)
        });
        let outcome = if expiry.is_some_and(|expiry| expiry.is_over(time)) {
            PumpOutcome::Expired
        } else if self.write(&packet, aged, pool) {
            PumpOutcome::Wrote(*qos)
        } else {
            self.put_back(waiting);
            return PumpOutcome::Full;
        };
        self.queue().bytes -= head.len() + payload.len();
        outcome
    }

    fn pump_retained(
        &mut self,
        mut cursor: Box<Cursor>,
        (catalog, permissions): (Option<&Catalog>, Option<&Permissions>),
        budget: &mut usize,
        time: MessageTime,
        pool: &mut Pool,
    ) -> PumpOutcome {
        if *budget == 0 {
            self.put_back(WaitingPacket::Retained(cursor));
            return PumpOutcome::Later;
        }
        if self.queue().stopped.contains(&cursor.subscription) {
            *budget -= 1;
            return PumpOutcome::Nothing;
        }
        // Whatever comes next may need an identifier, and what was looked at does not come back.
        if cursor.qos != QoS::AtMostOnce && !self.unacked.has_room(cursor.qos) {
            self.put_back(WaitingPacket::Retained(cursor));
            return PumpOutcome::Full;
        }
        let (topic, value, named) = match cursor.next((catalog, permissions), budget) {
            NextMatch::Found(topic, value, named) => (topic, value, named),
            NextMatch::Later => {
                self.put_back(WaitingPacket::Retained(cursor));
                return PumpOutcome::Later;
            }
            NextMatch::End => return PumpOutcome::Nothing,
        };
        let qos = value.qos.min(cursor.qos);
        let message = OutgoingPublish {
            topic: match &named {
                Some(named) => named.name(topic.as_str()),
                None => cursor.form.name(topic.as_str()),
            },
            body: value.body.at(time),
            qos,
            retain: true,
            dup: false,
            subscription_ids: cursor.subscription_id.as_slice(),
        };
        let take_id = || (qos != QoS::AtMostOnce).then(|| self.unacked.take(qos))?;
        let outcome = if cursor
            .skipped
            .as_ref()
            .is_some_and(|topics| topics.contains(topic.as_str()))
        {
            PumpOutcome::Nothing
        } else if value.body.is_expired(time) {
            PumpOutcome::Expired
        } else if self
            .writer
            .write_message(pool, &message, &value.body.payload, take_id)
        {
            PumpOutcome::Wrote(qos)
        } else {
            PumpOutcome::TooLarge
        };
        // A skipped message does not fill the buffer, so the budget must end the pump.
        *budget -= usize::from(!matches!(outcome, PumpOutcome::Wrote(_)));
        self.put_back(WaitingPacket::Retained(cursor));
        outcome
    }

    /// Returns `false` if the send window is full.
    #[inline]
    fn write(&mut self, packet: &EncodedPublish<'_>, expiry: Option<u32>, pool: &mut Pool) -> bool {
        let id = match packet.qos {
            QoS::AtMostOnce => None,
            qos => match self.unacked.take(qos) {
                None => return false,
                id => id,
            },
        };
        self.writer.write_encoded(pool, packet, id, expiry);
        true
    }
}

enum PumpOutcome {
    Wrote(QoS),
    Expired,
    TooLarge,
    /// A cursor has no more messages, or this one is not for it.
    Nothing,
    /// The budget is spent.
    Later,
    Full,
}
