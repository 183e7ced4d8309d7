//! Messages that bypass the queue of a persistent session, and that it gets later.
//!
//! At QoS 1 and 2 a persistent session gets a message from its queue or by the links, never both. Which of them is
//! decided by the subscriptions as the publisher's node knew them
//! ([`crate::state::persistent_sessions::SessionFilters`]). That node may know of a change that this one has not
//! applied. Until it has, the messages by the links for that session are *delayed*, in order; those for others are not.
//!
//! They are also delayed until the connection knows the queued messages that go first. One that would overtake a queued message
//! on its topic is *parked*, which holds up no other topic (`session/queue_order.rs`).

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;

use crate::{
    cluster::link::Message,
    limits::COPY_BYTES,
    protocol::{codec::QoS, reason::DropReason},
    shard::{
        Shard,
        connection::{DelayedMessage, DelayedMessages, MessageSource},
    },
    time::Moment,
};

impl Shard {
    /// Returns whether its publisher has to wait too.
    #[cold]
    pub(super) fn delay_message(
        &mut self,
        now: Moment,
        slot: u32,
        (message, source): (&Message<'_>, MessageSource),
        alias: &str,
        payload: Option<&Bytes>,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(slot) else {
            return false;
        };
        self.schedule.delayed_messages.insert(slot);
        if let Some(queue) = &mut connection.persistent {
            self.outbox.request_backlog(connection.epoch, queue);
        }
        let waiting = connection.delayed_messages.get_or_insert_default();
        if waiting.is_at_hard_bound(&self.settings.limits) {
            self.counters.dropped(DropReason::Qos0Slow, 1);
            return false;
        }
        let time = self.cluster.message_time(now);
        waiting.push(DelayedMessage::new((message, source), alias, payload, time));
        let is_slow = waiting.is_above_soft_bound(&self.settings.limits);
        message.qos != QoS::AtMostOnce && is_slow && connection.is_waited_for()
    }

    #[cold]
    pub(super) fn park_message(
        &mut self,
        now: Moment,
        slot: u32,
        (message, source): (&Message<'_>, MessageSource),
        alias: &str,
        payload: Option<&Bytes>,
    ) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let (parked, time) = (
            &mut self.schedule.parked_messages,
            self.cluster.message_time(now),
        );
        parked.push(
            slot,
            DelayedMessage::new((message, source), alias, payload, time),
        );
        if let Some(queue) = &mut connection.persistent {
            queue.order.parked_until.get_or_insert(source.last_message);
        }
        // A parked message overtakes withheld ones.
        if parked.is_full(slot, &self.settings.limits) || self.schedule.withheld.contains_key(&slot)
        {
            self.schedule.reading_retained.push(slot);
        }
    }

    /// Delivers what waited, as far as this node knows enough by now. Called with each new table.
    pub(super) fn deliver_all_delayed(&mut self, now: Moment) {
        for slot in self.schedule.delayed_messages.clone() {
            self.fill_output(now, slot);
        }
    }

    /// Delivers the parked and delayed messages of a connection, up to the first that still has to wait. Returns whether there
    /// were any.
    #[inline]
    pub(super) fn deliver_due(&mut self, now: Moment, slot: u32) -> bool {
        self.schedule.parked_messages.of(slot).is_some() && self.deliver_parked(now, slot)
            || self.schedule.delayed_messages.contains(&slot) && self.deliver_delayed(now, slot)
    }

    /// Whether a parked message has ever had to overtake a queue.
    pub fn has_parking_overflowed(&self) -> bool {
        self.schedule.parked_messages.overflows > 0
    }

    /// A cursor must leave these out, or their older values would follow it.
    pub(super) fn delayed_retained_topics(&self, slot: u32) -> Option<Arc<BTreeSet<String>>> {
        let delayed = self.connections.get(slot)?.delayed_messages.as_deref();
        let lists = delayed
            .into_iter()
            .chain(self.schedule.parked_messages.of(slot));
        let retained = lists
            .flat_map(|list| &list.messages)
            .filter(|one| one.source.is_retained);
        let topics: BTreeSet<String> = retained.map(|one| one.topic.clone()).collect();
        (!topics.is_empty()).then(|| Arc::new(topics))
    }

    #[cold]
    fn deliver_parked(&mut self, now: Moment, slot: u32) -> bool {
        let mut has_delivered = false;
        while let Some(connection) = self.connections.get_mut(slot)
            && let Some(queue) = &mut connection.persistent
            && let Some(until) = queue.order.parked_until
        {
            let (parked, is_due) = (
                &mut self.schedule.parked_messages,
                queue.order.has_sent(until),
            );
            let may_go = is_due || parked.is_full(slot, &self.settings.limits);
            let Some(first) = may_go.then(|| parked.pop(slot)).flatten() else {
                self.outbox.request_backlog(connection.epoch, queue);
                break;
            };
            parked.overflows += u64::from(!is_due);
            queue.order.parked_until = parked.of(slot).and_then(DelayedMessages::last_message);
            self.deliver_late(now, slot, &first);
            has_delivered = true;
        }
        has_delivered
    }

    #[cold]
    fn deliver_delayed(&mut self, now: Moment, slot: u32) -> bool {
        self.schedule.delayed_messages.remove(&slot);
        let connection = self.connections.get_mut(slot);
        let Some(mut waiting) =
            connection.and_then(|connection| connection.delayed_messages.take())
        else {
            return false;
        };
        let before = waiting.len();
        while let Some(first) = waiting.pop() {
            self.deliver_late(now, slot, &first);
            if let Some(connection) = self.connections.get_mut(slot)
                && connection.delayed_messages.is_some()
            {
                waiting.push_front(first);
                let has_delivered = waiting.len() < before;
                connection.delayed_messages = Some(waiting);
                return has_delivered;
            }
        }
        true
    }

    /// Matches a message as if it came now. It may be delayed again.
    fn deliver_late(&mut self, now: Moment, slot: u32, late: &DelayedMessage) {
        let Some(connection) = self
            .connections
            .get_mut(slot)
            .filter(|one| !one.is_closing())
        else {
            return self.counters.dropped(DropReason::SessionEnded, 1);
        };
        let time = self.cluster.message_time(now);
        if late.body.is_expired(time) {
            return self.counters.dropped(DropReason::Expired, 1);
        }
        let (message, publisher) = (late.message(time), late.source.publisher);
        self.subscriptions.match_session(
            (slot, connection),
            self.cluster.catalog(),
            (&message, &late.alias),
            publisher,
        );
        self.exclude_unreadable(message.topic);
        if self.subscriptions.receivers.contains(&slot) {
            let payload = Some(&late.body.payload).filter(|payload| payload.len() > COPY_BYTES);
            self.deliver_to_session(now, slot, (&message, &late.source), &late.alias, payload);
            self.encoder.clear();
        }
    }
}
