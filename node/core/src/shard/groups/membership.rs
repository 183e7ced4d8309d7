//! The shared subscriptions of one connection, and the records that consumers have assigned to it.

use std::{collections::VecDeque, time::Duration};

use bytes::{Buf, Bytes};

use crate::{
    ids::Principal,
    limits::{COPY_BYTES, MEMBER_ACK_TIMEOUT},
    protocol::{
        body::BodyRef,
        codec::{PacketId, QoS, SubscriptionOptions},
        topic::TopicFilter,
    },
    session::{DeliveredCounts, Outbound, OutgoingPublish, Pool, QueueDelivery},
    shard::groups::envelope::{self, Channel, Kind, Receipts, ShardAddress},
    state::{
        catalog::other_devices::{MONITORING, is_of_other, without_address},
        spools::SpoolRecord,
    },
    time::{ClusterTime, MessageTime, Moment},
};

/// For so long after `Ready`, the consumer that was declined first is not declined again. Nearer ones would starve it otherwise.
const TURN: Duration = Duration::from_secs(1);

/// The credit of the consumers bounds what waits here.
#[derive(Debug, Default)]
pub(super) struct Membership {
    subscriptions: Vec<SharedSubscription>,
    last_number: u32,
    /// The items of envelopes, without those that were sent.
    waiting: VecDeque<(Channel, Bytes)>,
    /// [`MessageTime::interrupted_until`] when the client became a member.
    pub(super) interrupted_until: Option<ClusterTime>,
    unacked: VecDeque<(PacketId, Channel, u64)>,
    /// Acknowledged records whose results may still be buffered, each with the number of the next packet; see [`super::held_members`].
    unconfirmed: VecDeque<(u64, Channel, u64)>,
    /// The consumers that wait for `Ready`, longest first.
    declined: Vec<Channel>,
    /// See [`TURN`].
    turn: Option<(Channel, Moment)>,
    /// Since when the oldest record has been the oldest.
    pub(super) oldest_since: Moment,
    /// Since when its publishes are skipped, so that its acknowledgements behind them are read.
    pub(super) passed_over_since: Option<Moment>,
    /// Whether it is not read because one of its own groups holds its publish.
    pub(super) awaits_own_group: bool,
    /// Whether the spool that last held its publish may wait for one of its groups.
    pub(super) may_be_in_cycle: bool,
    /// From the label of its space.
    pub(super) ack_timeout: Option<Duration>,
}

#[derive(Debug)]
struct SharedSubscription {
    asked: TopicFilter,
    /// Never reused, so that a record for an ended subscription cannot overtake those that it has returned.
    number: u32,
    /// `None` until its first SUBACK.
    granted: Option<(QoS, SubscriptionOptions)>,
    is_suspended: bool,
}

/// Where [`Membership::pump`] writes.
pub(super) struct Output<'a> {
    pub(super) reader: &'a Principal,
    pub(super) outbound: &'a mut Outbound,
    /// The queue of a persistent session, which shares packet identifiers and the send window.
    pub(super) queue: Option<&'a QueueDelivery>,
    pub(super) pool: &'a mut Pool,
    pub(super) receipts: &'a mut Receipts,
}

impl Membership {
    /// The number of the subscription with this filter, which is added if it is new.
    pub(super) fn subscribe(&mut self, asked: &TopicFilter) -> u32 {
        if let Some(known) = self
            .subscriptions
            .iter_mut()
            .find(|one| one.asked == *asked)
        {
            known.is_suspended = false;
            return known.number;
        }
        self.last_number += 1;
        self.subscriptions.push(SharedSubscription {
            asked: asked.clone(),
            number: self.last_number,
            granted: None,
            is_suspended: false,
        });
        self.last_number
    }

    /// Each subscription with its number, and whether it is suspended.
    pub(super) fn states(&self) -> impl Iterator<Item = (&TopicFilter, u32, bool)> {
        let subscriptions = self.subscriptions.iter();
        subscriptions.map(|one| (&one.asked, one.number, one.is_suspended))
    }

    /// Returns the records that were not sent, and by a new number those that are still to come.
    pub(super) fn suspend(&mut self, asked: &TopicFilter, receipts: &mut Receipts) {
        if let Some(known) = self
            .subscriptions
            .iter_mut()
            .find(|one| one.asked == *asked)
        {
            self.last_number += 1;
            known.is_suspended = true;
            let former = std::mem::replace(&mut known.number, self.last_number);
            self.return_waiting(former, receipts);
        }
    }

    /// Returns `false` if the subscription has ended meanwhile.
    pub(super) fn grant(
        &mut self,
        asked: &TopicFilter,
        qos: QoS,
        options: SubscriptionOptions,
    ) -> bool {
        let known = self
            .subscriptions
            .iter_mut()
            .find(|one| one.asked == *asked);
        known
            .map(|one| one.granted = Some((qos, options)))
            .is_some()
    }

    /// Returns the records that were not sent; the client may still acknowledge the others.
    pub(super) fn unsubscribe(
        &mut self,
        asked: &str,
        receipts: &mut Receipts,
    ) -> Option<TopicFilter> {
        let mut subscriptions = self.subscriptions.iter();
        let at = subscriptions.position(|one| one.asked.as_str() == asked)?;
        let ended = self.subscriptions.swap_remove(at);
        self.return_waiting(ended.number, receipts);
        Some(ended.asked)
    }

    fn return_waiting(&mut self, number: u32, receipts: &mut Receipts) {
        self.waiting.retain(|(channel, items)| {
            let is_kept = channel.member.subscription != number;
            if !is_kept {
                receipts.return_records(*channel, items);
            }
            is_kept
        });
    }

    /// The connection has ended.
    pub(super) fn return_all(self, receipts: &mut Receipts) {
        for (_, channel, offset) in self.unconfirmed {
            receipts.push(Kind::Returned, channel, offset);
        }
        for (_, channel, offset) in self.unacked {
            receipts.push(Kind::Returned, channel, offset);
        }
        for (channel, items) in self.waiting {
            receipts.return_records(channel, &items);
        }
    }

    /// Returns `false` if the subscription has ended.
    pub(super) fn push(&mut self, now: Moment, channel: Channel, items: &[u8]) -> bool {
        if subscription(&self.subscriptions, &channel).is_none() {
            return false;
        }
        if self.deadline().is_none() {
            self.oldest_since = now;
        }
        let items = Bytes::copy_from_slice(items);
        self.waiting.push_back((channel, items));
        true
    }

    /// Each consumer of a partitioned group has a credit of at least one record, so together they can exceed a small window. A record
    /// would then wait here while another member is idle. Returns whether it has gone back instead.
    pub(super) fn decline(
        &mut self,
        now: Moment,
        (channel, mut items): (Channel, &[u8]),
        window: u16,
        receipts: &mut Receipts,
    ) -> bool {
        if window >= channel.partition.generation().partitions()
            || self
                .turn
                .take_if(|(next, _)| *next == channel)
                .is_some_and(|(_, until)| now < until)
            || self.unacked.len() < usize::from(window)
        {
            return false;
        }
        while let Some((offset, _, rest)) = envelope::split_record(items) {
            receipts.push(Kind::Declined, channel, offset);
            items = rest;
        }
        self.declined.push(channel);
        true
    }

    /// Forgets unsent records of consumers that have ended; their successors send them again.
    pub(super) fn drop_waiting(&mut self, has_ended: impl Fn(&ShardAddress) -> bool) {
        self.waiting
            .retain(|(channel, _)| !has_ended(&channel.consumer));
    }

    /// When the client is closed, unless it acknowledges its oldest record.
    pub(super) fn deadline(&self) -> Option<Moment> {
        let has_records = !self.unacked.is_empty() || !self.waiting.is_empty();
        has_records.then(|| self.oldest_since + self.ack_timeout())
    }

    pub(super) fn ack_timeout(&self) -> Duration {
        self.ack_timeout.unwrap_or(MEMBER_ACK_TIMEOUT)
    }

    pub(super) fn handle_suspension(&mut self, now: Moment, span: Duration) {
        self.oldest_since = now.min(self.oldest_since + span);
    }

    /// A failure code ends the delivery too [MQTT-4.8.2-6]. With a `position`, the receipt waits for [`Self::confirm_acks`].
    #[inline]
    pub(super) fn handle_puback(
        &mut self,
        now: Moment,
        id: PacketId,
        position: Option<u64>,
        receipts: &mut Receipts,
    ) -> bool {
        let at = self.unacked.iter().position(|(sent, ..)| *sent == id);
        if let Some((_, channel, offset)) = at.and_then(|at| self.unacked.remove(at)) {
            match position {
                Some(position) => self.unconfirmed.push_back((position, channel, offset)),
                None => receipts.push(Kind::Acknowledged, channel, offset),
            }
            if let Some(first) = self.declined.first() {
                self.turn = Some((*first, now + TURN));
                self.declined
                    .drain(..)
                    .for_each(|declined| receipts.push(Kind::Ready, declined, 0));
            }
        }
        if at == Some(0) {
            self.oldest_since = now;
        }
        at.is_some()
    }

    /// Sends the receipts that waited for the packets below this number.
    pub(super) fn confirm_acks(&mut self, handled: u64, receipts: &mut Receipts) {
        while let Some((_, channel, offset)) = self
            .unconfirmed
            .pop_front_if(|(position, ..)| *position <= handled)
        {
            receipts.push(Kind::Acknowledged, channel, offset);
        }
    }

    /// Writes waiting records, as far as the buffer and the send window have room.
    pub(super) fn pump(
        &mut self,
        now: Moment,
        time: MessageTime,
        output: &mut Output<'_>,
    ) -> DeliveredCounts {
        // The consumer has judged the records by its wall clock, and can withhold them. This node's could only drop them, so it
        // judges them only after an interruption of this connection, through which they may have waited here or on a link.
        let before = *self.interrupted_until.get_or_insert(time.interrupted_until);
        let is_interrupted =
            before != time.interrupted_until || before == MessageTime::STILL_INTERRUPTED;
        let judged_at = if is_interrupted {
            time
        } else {
            time.cluster.into()
        };
        let mut counts = DeliveredCounts::default();
        while let Some((channel, items)) = self.waiting.front_mut() {
            let granted = subscription(&self.subscriptions, channel).and_then(|one| one.granted);
            let Some(granted) = granted else { break };
            while let Some((offset, record, rest)) = envelope::split_record(items) {
                let record = SpoolRecord::decode(record);
                let written =
                    record.map(|record| output.write(&record, items, granted, (time, judged_at)));
                let mut id = None;
                match written {
                    Some(Written::Later) => return counts,
                    Some(Written::Sent(sent)) => {
                        counts.published[usize::from(sent.is_some())] += 1;
                        id = sent;
                    }
                    Some(Written::Expired) => counts.skipped.expired += 1,
                    Some(Written::TooLarge) | None => counts.skipped.too_large += 1,
                }
                if self.unacked.is_empty() {
                    self.oldest_since = now;
                }
                match id {
                    Some(id) => self.unacked.push_back((id, *channel, offset)),
                    None => output.receipts.push(Kind::Acknowledged, *channel, offset),
                }
                items.advance(items.len() - rest.len());
            }
            self.waiting.pop_front();
        }
        counts
    }
}

fn subscription<'a>(
    all: &'a [SharedSubscription],
    channel: &Channel,
) -> Option<&'a SharedSubscription> {
    all.iter()
        .find(|one| one.number == channel.member.subscription)
}

enum Written {
    /// At QoS 1 with its identifier.
    Sent(Option<PacketId>),
    Expired,
    TooLarge,
    /// The buffer or the send window is full.
    Later,
}

impl Output<'_> {
    /// `record` borrows from `items`.
    fn write(
        &mut self,
        record: &SpoolRecord<'_>,
        items: &Bytes,
        (granted, options): (QoS, SubscriptionOptions),
        (time, judged_at): (MessageTime, MessageTime),
    ) -> Written {
        let (qos, expiry) = (record.qos.min(granted), record.expiry());
        if expiry.is_some_and(|expiry| expiry.is_over(judged_at)) {
            return Written::Expired;
        }
        if !self.outbound.prepare_shared(qos, self.queue) {
            return Written::Later;
        }
        let subscription_id = options.id.map(u32::from);
        // A decoded record has its whole topic in the second part.
        let reduced = is_of_other(self.reader, MONITORING, record.topic[1])
            .then(|| without_address(record.body.payload));
        let message = OutgoingPublish {
            topic: record.topic,
            body: BodyRef {
                payload: reduced.as_deref().unwrap_or(record.body.payload),
                expiry: expiry.map(|expiry| expiry.seconds_left(time).max(expiry.seconds.min(1))),
                ..record.body
            },
            qos,
            retain: record.is_retained && options.retain_as_published,
            dup: false,
            subscription_ids: subscription_id.as_slice(),
        };
        let large = match record.body.payload {
            payload if payload.len() > COPY_BYTES => items.slice_ref(payload),
            _ => Bytes::new(),
        };
        let written = self.outbound.write_shared(&message, &large, self.pool);
        written.map_or(Written::TooLarge, Written::Sent)
    }
}
