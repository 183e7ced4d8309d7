//! Messages by the links that a persistent session gets later, because this node does not know enough of the log yet.
//!
//! At QoS 1 and 2 a persistent session gets a message from its queue or by the links, never both. Which of them is
//! decided by the subscriptions as the publisher's node knew them
//! ([`crate::state::persistent_sessions::SessionFilters`]). That node may know of a change that this one has not
//! applied. Until it has, the messages by the links for that session wait, in order; those for others do not.

use bytes::Bytes;

use crate::{
    cluster::link::Message,
    limits::COPY_BYTES,
    protocol::{codec::QoS, reason::DropReason},
    shard::{
        Shard,
        connection::{DelayedMessage, MessageSource},
    },
    time::Moment,
};

impl Shard {
    /// Lets a message wait; whether its publisher has to wait too.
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
        if connection.delayed_messages.is_none() {
            self.schedule.delayed_messages.push(slot);
        }
        let waiting = connection.delayed_messages.get_or_insert_default();
        if waiting.is_at_hard_bound(&self.settings.limits) {
            self.counters.dropped(DropReason::Qos0Slow, 1);
            return false;
        }
        waiting.bytes += message.body.bytes();
        waiting.messages.push_back(DelayedMessage {
            space: message.space,
            topic: message.topic.to_owned(),
            alias: alias.to_owned(),
            body: message.body.to_body(self.cluster.clock.read(now), payload),
            source,
            qos: message.qos,
            as_of: message.as_of,
        });
        let is_slow = waiting.is_above_soft_bound(&self.settings.limits);
        message.qos != QoS::AtMostOnce && is_slow && connection.is_waited_for()
    }

    /// Delivers what waited, as far as this node knows enough by now. Called with each new table.
    pub(super) fn deliver_all_delayed(&mut self, now: Moment) {
        for slot in std::mem::take(&mut self.schedule.delayed_messages) {
            self.deliver_delayed(now, slot);
        }
    }

    /// The same for one connection. Each message is matched as if it came now, up to the first that still has to wait.
    pub(super) fn deliver_delayed(&mut self, now: Moment, slot: u32) {
        let connection = self.connections.get_mut(slot);
        let Some(mut waiting) =
            connection.and_then(|connection| connection.delayed_messages.take())
        else {
            return;
        };
        self.schedule
            .delayed_messages
            .retain(|other| *other != slot);
        while let Some(first) = waiting.messages.pop_front() {
            let Some(connection) = self.connections.get_mut(slot) else {
                return;
            };
            let (space, reader) = (connection.space, connection.key.principal.topic_actor());
            let time = self.cluster.clock.read(now);
            let message = first.message(time);
            if connection.must_delay(&message, self.cluster.known()) {
                waiting.messages.push_front(first);
                connection.delayed_messages = Some(waiting);
                self.schedule.delayed_messages.push(slot);
                break;
            }
            waiting.bytes -= first.body.bytes();
            if first.body.is_expired(time) {
                self.counters.dropped(DropReason::Expired, 1);
                continue;
            }
            if first.alias.is_empty() {
                self.subscriptions.match_topic(
                    &mut self.connections,
                    self.cluster.catalog(),
                    space,
                    &message,
                    first.source.publisher,
                );
            } else {
                let alias = &first.alias;
                self.subscriptions.match_alias(
                    &mut self.connections,
                    space,
                    alias,
                    reader,
                    first.source.publisher,
                );
            }
            self.exclude_unreadable(message.topic);
            if !self.subscriptions.receivers.contains(&slot) {
                continue;
            }
            let payload = Some(&first.body.payload).filter(|payload| payload.len() > COPY_BYTES);
            self.deliver_to_session(now, slot, (&message, first.source), &first.alias, payload);
            self.encoder.clear();
        }
        self.fill_output(now, slot);
    }
}
