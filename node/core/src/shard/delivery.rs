//! From a message to the sessions of this shard.
//!
//! A message is matched once, encoded once for each QoS and name that someone wants, and copied into each
//! receiver's buffer. A session with several matching filters gets one copy for each form in which it asked, each
//! at the highest QoS among its filters of that form.

use std::time::Duration;

use bytes::Bytes;

use crate::{
    cluster::link::Message,
    limits::COPY_BYTES,
    protocol::{body::Expiry, codec::QoS, reason::DropReason},
    session::{EncodedPublish, OutgoingPublish, PUMP_BYTES, SendOutcome, SendTime},
    shard::{
        Shard,
        connection::{Flag, MessageSource},
    },
    state::{
        catalog::{DeviceTopic, TopicForm, other_devices::MONITORING},
        replica::Delivery,
    },
    time::Moment,
};

/// One message on its way to the sessions of this shard.
#[derive(Debug, Default)]
pub(super) struct LocalDelivery {
    pub(super) now: Moment,
    /// The payload, once it is in shared memory.
    pub(super) payload: Option<Bytes>,
    pub(super) source: MessageSource,
    /// Whether somebody waits until the sessions have taken the message.
    pub(super) is_confirmed: bool,
    /// Whether the message that was delivered before had the same topic.
    pub(super) same_topic: bool,
    /// Result: how many sessions it matched; one counts for each alias name by which it did.
    pub(super) sessions: usize,
    /// Result: the message's key in [`super::confirmations`], if slow sessions hold its confirmation back.
    pub(super) held: Option<u64>,
}

impl Shard {
    /// Gives a message to the sessions of a space that match it.
    #[inline]
    pub(super) fn deliver(
        &mut self,
        space: u32,
        message: &Message<'_>,
        delivery: &mut LocalDelivery,
    ) {
        if delivery.same_topic && self.subscriptions.is_current() {
            return self.deliver_to_receivers(space, delivery, message, "");
        }
        let catalog = self.cluster.catalog();
        self.subscriptions.match_topic(
            &mut self.connections,
            catalog,
            space,
            message,
            delivery.source.publisher,
        );
        self.exclude_unreadable(message.topic);
        if self.subscriptions.has_checked_receivers && message.topic.starts_with(MONITORING) {
            return self.deliver_monitoring(space, message, delivery);
        }
        self.deliver_to_receivers(space, delivery, message, "");
        if self.subscriptions.has_aliases(space) {
            self.deliver_by_aliases(space, message, delivery);
        }
    }

    /// Gives the message to those who read it through aliases: one copy for each alias name that they asked for.
    fn deliver_by_aliases(
        &mut self,
        space: u32,
        message: &Message<'_>,
        delivery: &mut LocalDelivery,
    ) {
        let (Some(topic), Some(table)) =
            (DeviceTopic::read(message.topic), self.cluster.table.clone())
        else {
            return;
        };
        let mut name = std::mem::take(&mut self.encoder.alias_name);
        for parts in topic.names(&table.catalog) {
            name.clear();
            parts.iter().for_each(|part| name.push_str(part));
            self.subscriptions.match_alias(
                &mut self.connections,
                space,
                &name,
                topic.reader(),
                delivery.source.publisher,
            );
            self.exclude_unreadable(message.topic);
            self.deliver_to_receivers(space, delivery, message, &name);
        }
        self.encoder.alias_name = name;
    }

    /// Gives the message to the sessions that were just matched.
    #[inline]
    pub(super) fn deliver_to_receivers(
        &mut self,
        space: u32,
        delivery: &mut LocalDelivery,
        message: &Message<'_>,
        alias: &str,
    ) {
        if self.subscriptions.receivers.is_empty() {
            return;
        }
        let receivers = std::mem::take(&mut self.subscriptions.receivers);
        delivery.sessions += receivers.len();
        let is_large = message.body.payload.len() > COPY_BYTES;
        if is_large && delivery.payload.is_none() {
            delivery.payload = Some(Bytes::copy_from_slice(message.body.payload));
        }
        let payload = delivery.payload.as_ref().filter(|_| is_large);
        let sent = self.counters.sent_messages();
        for slot in &receivers {
            let is_slow = self.deliver_to_session(
                delivery.now,
                *slot,
                (message, &delivery.source),
                alias,
                payload,
            );
            if is_slow && delivery.is_confirmed {
                self.hold_confirmation(delivery.now, *slot, &mut delivery.held);
            }
        }
        self.subscriptions
            .count_sent(space, self.counters.sent_messages() - sent);
        self.encoder.clear();
        self.subscriptions.receivers = receivers;
    }

    /// Delivers a message that came by the log. Nobody waits for it to be confirmed.
    pub(super) fn deliver_logged(&mut self, now: Moment, delivery: &Delivery) {
        self.cluster.handle_logged_message(delivery.at);
        let Some(space) = self.subscriptions.space_number(&delivery.space) else {
            return;
        };
        let time = self.cluster.message_time(now);
        if delivery.body.is_expired(time) {
            // A queue may still send it, since the estimate of the clock can go back.
            if delivery.is_retained && delivery.qos != QoS::AtMostOnce {
                self.schedule.expired_until = now + Duration::from_secs(1);
            }
            return self.counters.dropped(DropReason::Expired, 1);
        }
        let message = Message {
            space: delivery.space,
            topic: delivery.topic.as_str(),
            body: delivery.body.at(time),
            qos: delivery.qos,
            token: None,
            as_of: delivery.at,
        };
        let mut here = LocalDelivery {
            now,
            payload: Some(delivery.body.payload.clone()),
            source: MessageSource {
                publisher: delivery.publisher,
                is_retained: delivery.is_retained,
                last_message: match delivery.is_retained || delivery.publisher.is_none() {
                    true => delivery.last_message,
                    false => 0,
                },
                // The same entry may have queued the last messages of a will's client.
                must_follow: delivery.publisher.is_none() && delivery.client.is_some()
                    || delivery.is_retained && self.schedule.expired_until > now,
                is_due: false,
            },
            ..LocalDelivery::default()
        };
        self.deliver(space, &message, &mut here);
    }

    /// Gives a matched session its copies, each at the lower QoS of message and subscription [MQTT-3.8.4-6].
    /// `payload` is there only if it is large: the copies then share it.
    ///
    /// Whether the publisher has to wait for this session: it got a copy at QoS 1 or 2, its queue is above the soft
    /// bound, and its client is not one that nobody waits for ([`super::publisher_waits`]).
    #[inline(always)]
    pub(super) fn deliver_to_session(
        &mut self,
        now: Moment,
        slot: u32,
        (message, source): (&Message<'_>, &MessageSource),
        alias: &str,
        payload: Option<&Bytes>,
    ) -> bool {
        let Some(connection) = self.connections.get_mut(slot) else {
            return false;
        };
        let (mut best_qos_plus_one, mut max_qos) = (connection.best_qos_plus_one, message.qos);
        if connection.persistent.is_some() {
            let source = *source;
            max_qos = QoS::AtMostOnce;
            match connection.send_time(
                (message, source),
                alias,
                self.cluster.known(),
                &mut best_qos_plus_one,
            ) {
                SendTime::Now => {}
                SendTime::Soon => {
                    return self.delay_message(now, slot, (message, source), alias, payload);
                }
                SendTime::After(last_message) => {
                    let source = MessageSource {
                        last_message,
                        is_due: true,
                        ..source
                    };
                    self.park_message(now, slot, (message, source), alias, payload);
                    return false;
                }
            }
        }
        let limits = &self.settings.limits;
        let is_blocked = connection.has(Flag::Blocked);
        // A write buffer that never empties would starve a queue, a group and the responses to pings.
        let is_backed_up = is_blocked
            && connection.outbound.writer.len()
                >= match connection.persistent.is_some() || connection.is_member() {
                    true => PUMP_BYTES,
                    false => limits.soft_bytes,
                };
        let outbound = &mut connection.outbound;
        let was_idle = outbound.is_idle();
        let is_mqtt5 = outbound.writer.is_mqtt5();
        let matched = self.subscriptions.options_of(slot);
        let mut needs_ack = false;
        for form in TopicForm::ALL {
            let best = best_qos_plus_one[form as usize].checked_sub(1);
            let Some(best) = best.and_then(QoS::from_bits) else {
                continue;
            };
            let qos = best.min(max_qos);
            if qos != QoS::AtMostOnce {
                needs_ack = true;
            } else if outbound.is_above_soft_bound(limits)
                && self.settings.drops_qos0(
                    (outbound, is_blocked),
                    &message.space,
                    self.unread.of_node(),
                )
            {
                self.counters.dropped(DropReason::Qos0Slow, 1);
                continue;
            }
            let outgoing = |retain| OutgoingPublish {
                topic: match form {
                    TopicForm::Alias => ["", alias],
                    _ => form.name(message.topic),
                },
                body: message.body,
                qos,
                retain,
                dup: false,
                subscription_ids: &[],
            };
            let packet = if matched.is_empty() {
                self.encoder
                    .shared((form, qos, is_mqtt5), || outgoing(false))
            } else {
                let matched = matched.iter().filter(|matched| matched.form == form);
                self.encoder
                    .with_options(matched, is_mqtt5, &outgoing(source.is_retained))
            };
            let expiry = message.body.expiry;
            let encoded = EncodedPublish {
                qos,
                head: &packet.head,
                id_at: packet.id_at as usize,
                payload,
                expiry: expiry.map(|seconds| Expiry::new(self.cluster.message_time(now), seconds)),
            };
            // Nothing expires in the write buffer, which waits for the lease or for a client that does not read.
            let awaits_lease = expiry.is_some() && self.cluster.is_paused(now);
            if awaits_lease {
                self.schedule.was_paused = true;
            }
            let outcome = match is_backed_up || awaits_lease || is_blocked && expiry.is_some() {
                true => outbound.send_later(&encoded, &mut packet.shared_head),
                false => outbound.send(&encoded, &mut packet.shared_head, &mut self.buffers),
            };
            match outcome {
                SendOutcome::Written => self.counters.delivered(qos as usize, 1),
                SendOutcome::Waiting => {
                    if let Some(queue) = &connection.persistent {
                        outbound.order_last_after(queue.order.last_before(source.last_message));
                    }
                }
                SendOutcome::TooLarge => self.counters.dropped(DropReason::TooLarge, 1),
            }
        }
        if !outbound.is_flushed() {
            self.outbox.mark_dirty(slot, connection);
        }
        self.handle_new_output(now, slot, was_idle);
        needs_ack
            && self.connections.get(slot).is_some_and(|connection| {
                let limits = &self.settings.limits;
                connection.outbound.is_above_soft_bound(limits) && connection.is_waited_for()
            })
    }
}
