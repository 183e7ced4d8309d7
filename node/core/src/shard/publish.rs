//! Handles a client's PUBLISH: checks rights and quotas, and chooses whether the message goes by the links or by the
//! log.
//!
//! [`super::send_to_receivers`] sends it by the links, and through the log too if a persistent session takes it. [`super::confirmations`] then decides when its PUBACK or
//! PUBREC may leave; by the log alone, [`Shard::handle_publish_result`] does. [`super::publisher_acks`] writes them.

use std::{sync::Arc, time::Duration};

use crate::{
    access::{LastPermit, Permit, Retention},
    cluster::{
        link::Message,
        shard_messages::{ControlRequest, RequestId},
    },
    ids::Principal,
    limits::{PROPERTY_BYTES, TOPIC_ALIASES, TOPIC_BYTES},
    protocol::{
        body::BodyRef,
        codec::{PacketId, PropertyId, Publish, QoS},
        origin::{self, MessageKind, SiteOrigin},
        reason::{CloseReason, DropReason},
        topic::{self, TopicName},
    },
    session::{ControlPacket, MessageContent, PublishRefusal, PublishWait, Reply},
    shard::{
        ClientActivity, ProtocolViolation, Shard,
        appends::{Origin, PublishSource},
        cluster_view::{GroupMatch, RemoteReceivers},
        confirmations::Requester,
        connection::{Connection, Flag, ReadPause},
        input::PacketOutcome,
        paths::PublishPath,
        pending_requests::PendingRequest,
        send_to_receivers::LinkPublish,
    },
    state::catalog::PacketFlags,
    state::{
        catalog::Catalog,
        replica::{DeliveryPath, LoggedPublish, Outcome, Publisher, Refusal, SessionUpdate},
    },
    time::Moment,
};

/// A PUBLISH whose topic alias is resolved.
struct IncomingPublish<'a> {
    topic: &'a str,
    body: BodyRef<'a>,
    qos: QoS,
    retain: bool,
    packet_id: Option<PacketId>,
    site: Option<&'a SiteOrigin>,
    /// The seconds that [`Self::age`] has taken from the expiry.
    age: u32,
    /// The message has expired while its publisher was held, or on its way from a site.
    is_late: bool,
}

impl<'a> IncomingPublish<'a> {
    #[inline]
    fn new(packet: &Publish<'_>, topic: &'a str, body: BodyRef<'a>) -> Self {
        Self {
            topic,
            body,
            qos: packet.qos,
            retain: packet.retain,
            packet_id: packet.packet_id,
            site: None,
            age: 0,
            is_late: false,
        }
    }

    /// `waited` is the whole wait, so the longest of several counts.
    fn age(&mut self, waited: Duration) {
        let waited = u32::try_from(waited.as_secs()).unwrap_or(u32::MAX);
        if let Some(seconds) = &mut self.body.expiry {
            let whole = *seconds + self.age;
            self.is_late |= waited >= whole.max(1);
            self.age = self.age.max(waited.min(whole));
            *seconds = whole - self.age;
        }
    }

    #[inline]
    fn is_expired(&self) -> bool {
        self.is_late
            || self
                .site
                .is_some_and(|site| site.kind == MessageKind::Expired)
    }

    #[inline]
    fn reply(&self) -> Reply {
        Reply::to(self.qos, self.packet_id)
    }

    #[inline]
    fn content(&self) -> MessageContent<'a> {
        MessageContent {
            topic: self.topic,
            retain: self.retain,
            // A resend has the expiry that the client wrote.
            body: BodyRef {
                expiry: self.body.expiry.map(|seconds| seconds + self.age),
                ..self.body
            },
        }
    }

    /// Whether a reason code can refuse it.
    fn can_be_refused(&self, publisher: &Connection) -> bool {
        self.qos != QoS::AtMostOnce && publisher.outbound.writer.is_mqtt5()
    }
}

/// The last message, so that rights and receivers of a burst on one topic are looked up once.
#[derive(Debug, Default)]
pub(super) struct LastPublish {
    /// Boxed, since it is taken and put back for each message.
    permit: Option<Box<LastPermit>>,
    /// None once the topic is another.
    route: Option<LastRoute>,
    /// Memory for properties of which some were removed.
    properties: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
struct LastRoute {
    receivers: RemoteReceivers,
    /// That of [`super::subscription_index`] after the delivery: as long as it is the same, the same sessions match.
    version: u64,
}

impl LastPublish {
    /// Called when the next message may be another client's, or the rights may have changed.
    pub(super) fn forget(&mut self) {
        if let Some(permit) = &mut self.permit {
            permit.forget();
        }
    }

    /// As [`crate::access::publish`], for a message that is not part of a burst.
    pub(super) fn permit<'t>(
        &'t mut self,
        principal: &Principal,
        topic: &'t str,
        catalog: &Catalog,
    ) -> Option<Permit<'t>> {
        self.forget();
        let last = self.permit.get_or_insert_default();
        let (permit, _) = last.publish(principal, topic, catalog)?;
        Some(permit)
    }
}

impl Shard {
    /// Handles a PUBLISH, section 3.3.
    #[inline]
    pub(super) fn publish(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Publish<'_>,
    ) -> PacketOutcome {
        if packet.properties.has_any(BodyRef::NOT_FORWARDED)
            || packet.properties.has_any(PropertyId::UserProperty.bit()) && self.is_site(slot)
        {
            return self.publish_resolved(now, slot, packet);
        }
        let body = BodyRef {
            payload: packet.payload,
            properties: packet.properties.as_bytes(),
            expiry: None,
        };
        self.publish_message(now, slot, &IncomingPublish::new(packet, packet.topic, body))
    }

    /// Handles a PUBLISH with properties that are meant for the broker.
    #[inline(never)]
    fn publish_resolved(&mut self, now: Moment, slot: u32, packet: &Publish<'_>) -> PacketOutcome {
        if packet.properties.has_any(PropertyId::SubscriptionId.bit()) {
            return self.refuse(slot, ProtocolViolation::SubscriptionId);
        }
        let aliased = match self.resolve_alias(slot, packet) {
            Ok(topic) => topic,
            Err(breach) => return self.refuse(slot, breach),
        };
        let topic = aliased.as_deref().unwrap_or(packet.topic);
        let mut scratch = std::mem::take(&mut self.last_publish.properties);
        let dated = self
            .is_site(slot)
            .then(|| packet.properties.split_last(origin::PROPERTY))
            .flatten();
        let properties = dated.map_or(packet.properties, |(others, _)| others);
        let body = BodyRef::new(packet.payload, properties, &mut scratch);
        let mut publish = IncomingPublish::new(packet, topic, body);
        // Earlier releases would deliver a message that is only history.
        if self.cluster.has_level_11() {
            publish.age(self.read_ahead.waited);
        }
        let outcome = match dated {
            None => self.publish_message(now, slot, &publish),
            Some((_, origin)) => self.publish_from_site(now, slot, &publish, origin),
        };
        self.last_publish.properties = scratch;
        outcome
    }

    fn publish_from_site(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &IncomingPublish<'_>,
        origin: &str,
    ) -> PacketOutcome {
        // The bridge reconnects, and learns that its rules have changed.
        if !self.may_date_messages(slot) {
            return PacketOutcome::Close(CloseReason::AuthRevoked);
        }
        let Some((origin, is_future)) = self.read_origin(now, slot, origin) else {
            self.note_publish(now, slot, publish.body.bytes());
            return match self.refuse_by_code(now, slot, publish, PublishRefusal::MalformedOrigin) {
                true => PacketOutcome::Done,
                false => self.refuse(slot, ProtocolViolation::MalformedOrigin),
            };
        };
        let mut publish = IncomingPublish {
            site: Some(&origin),
            ..*publish
        };
        if let Some((sent, site)) = origin.sent.zip(self.site_mut(slot)) {
            publish.age(site.transit(now, sent));
        }
        let outcome = self.publish_message(now, slot, &publish);
        self.counters.future_origins += u64::from(is_future && outcome == PacketOutcome::Done);
        outcome
    }

    /// Returns the topic of a packet that has only an alias, and remembers that of one with both.
    fn resolve_alias(
        &mut self,
        slot: u32,
        packet: &Publish<'_>,
    ) -> Result<Option<Arc<str>>, ProtocolViolation> {
        let alias = packet.properties.number(PropertyId::TopicAlias);
        let connection = self.connections.get_mut(slot);
        let mqtt5 = connection.and_then(|connection| connection.outbound.writer.mqtt5());
        let (Some(alias), Some(mqtt5)) = (alias.and_then(|alias| u16::try_from(alias).ok()), mqtt5)
        else {
            return Ok(None);
        };
        if !(1..=TOPIC_ALIASES).contains(&alias) {
            return Err(ProtocolViolation::TopicAliasRange(alias));
        }
        if packet.topic.is_empty() {
            let topic = mqtt5.incoming_aliases.get(alias).cloned();
            return topic
                .map(Some)
                .ok_or(ProtocolViolation::TopicAliasUnknown(alias));
        }
        let topic = Some(packet.topic).filter(|topic| topic.len() <= TOPIC_BYTES);
        mqtt5.incoming_aliases.set(alias, topic);
        Ok(None)
    }

    fn publish_message(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &IncomingPublish<'_>,
    ) -> PacketOutcome {
        if let Err(outcome) = self.check_publish(now, slot, publish) {
            return outcome;
        }
        let (Some(catalog), Some(connection)) =
            (self.cluster.catalog(), self.connections.get(slot))
        else {
            return PacketOutcome::Close(CloseReason::Fence);
        };
        let is_persistent = connection.persistent.is_some();
        let mut last = self.last_publish.permit.take().unwrap_or_default();
        let mut is_reusable = true;
        let outcome = match last.publish(&connection.key.principal, publish.topic, catalog) {
            None => self.deny_publish(now, slot, publish),
            Some((permit, false))
                if connection.key.principal.is_user()
                    && !self.access.may_publish(
                        slot,
                        permit.topic(),
                        PacketFlags::publish(publish.qos, publish.retain),
                    ) =>
            {
                last.forget();
                self.deny_publish(now, slot, publish)
            }
            Some((permit, is_same)) => {
                if !is_same {
                    self.last_publish.route = None;
                    is_reusable = !self.access.has_conditions(slot);
                }
                if permit.is_retained(publish.retain) {
                    self.publish_with_log_delivery(
                        now,
                        slot,
                        &permit,
                        publish,
                        DeliveryPath::Retain,
                    )
                } else if publish.qos == QoS::ExactlyOnce && is_persistent || publish.is_expired() {
                    // The client may repeat QoS 2 to another node, which learns from the log that it was published. Links would deliver
                    // an expired message to subscribers.
                    self.publish_with_log_delivery(now, slot, &permit, publish, DeliveryPath::Log)
                } else {
                    self.publish_with_direct_delivery(now, slot, &permit, publish)
                }
            }
        };
        if !is_reusable {
            last.forget();
        }
        self.last_publish.permit = Some(last);
        if outcome == PacketOutcome::Done {
            self.note_publish(now, slot, publish.body.bytes());
        }
        outcome
    }

    /// Checks the limits for sizes and rates, and repetition; not rights.
    ///
    /// # Errors
    /// What becomes of the connection if the message is not published, or not yet.
    #[inline]
    fn check_publish(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &IncomingPublish<'_>,
    ) -> Result<(), PacketOutcome> {
        let Some(connection) = self.connections.get_mut(slot) else {
            return Err(PacketOutcome::Close(CloseReason::Fence));
        };
        let max = self
            .settings
            .max_payload(&connection.key.principal.space, self.cluster.has_mqtt5());
        let body = &publish.body;
        let is_large = body.payload.len() > max
            || publish.topic.len() > TOPIC_BYTES
            || body.properties.len() > PROPERTY_BYTES;
        if is_large && !publish.can_be_refused(connection) {
            return Err(self.refuse_large(now, slot, publish, max));
        }
        if let (QoS::AtLeastOnce, Some(id)) = (publish.qos, publish.packet_id)
            && (connection.unanswered).is_resend(id, publish.content(), &self.fingerprints)
        {
            return Err(PacketOutcome::Done);
        }
        if publish.qos == QoS::ExactlyOnce
            && let Some(id) = publish.packet_id
        {
            if connection.unanswered.is_repeated(id) {
                return Err(self.answer_repeated(now, slot, id));
            }
            // At QoS 1 the client is not read at this limit. Here that would keep its PUBRELs out too.
            let max = self.settings.limits.max_inbound_inflight;
            if connection.outbound.writer.is_mqtt5()
                && connection.unanswered.unreleased() >= max.into()
            {
                return Err(self.refuse(slot, ProtocolViolation::ReceiveMaximum(max)));
            }
        }
        if Self::skips_publishes(connection, &self.groups, slot)
            || publish.qos == QoS::ExactlyOnce && connection.has(Flag::SkipsQos2)
        {
            self.drop_unread_publish(publish.qos);
            return Err(PacketOutcome::Done);
        }
        if !connection.subscribing.is_empty() && !connection.has_lost_clean_session() {
            // The client does not wait for its SUBACK. It may subscribe to what it publishes now, and has to get that.
            self.pause(now, slot, ReadPause::Subscribe);
            return Err(PacketOutcome::Stop);
        }
        let silence = connection.max_silence_ms;
        if let Some(quota) = &mut connection.quota
            && let Err((until, scope)) = quota.check(now, body.bytes(), silence)
        {
            if quota.is_to_be_noted(now) {
                let note = ClientActivity::Throttled { slot, scope };
                self.outbox.notes.push(note);
            }
            self.counters.rate_limited[scope as usize] += 1;
            self.schedule.timers.arm(now, slot, until);
            self.pause(now, slot, ReadPause::Rate);
            return Err(PacketOutcome::Stop);
        }
        if is_large {
            // The connection stays, so the message counts towards its rate limit.
            self.note_publish(now, slot, body.bytes());
            return Err(self.refuse_large(now, slot, publish, max));
        }
        Ok(())
    }

    #[cold]
    fn deny_publish(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &IncomingPublish<'_>,
    ) -> PacketOutcome {
        self.counters.denied_publish += 1;
        if self.refuse_by_code(now, slot, publish, PublishRefusal::NotAuthorized) {
            return PacketOutcome::Done;
        }
        let topic = publish.topic.to_owned();
        let is_ignored = self
            .principal(slot)
            .zip(self.cluster.catalog())
            .is_some_and(|(principal, catalog)| catalog.ignores_denied(&principal));
        if is_ignored {
            self.outbox
                .notes
                .push(ClientActivity::PublishIgnored { slot, topic });
            if publish.qos != QoS::AtMostOnce {
                let state = PublishWait::EarlierAnswers;
                self.answer_in_order(now, slot, (publish, publish.reply()), state);
            }
            return PacketOutcome::Done;
        }
        self.outbox
            .notes
            .push(ClientActivity::PublishDenied { slot, topic });
        PacketOutcome::Close(CloseReason::NotAuthorized)
    }

    /// Handles a PUBLISH for this topic if it repeats a message that the connection has published. Returns whether it does.
    pub(super) fn absorb_resend(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Publish<'_>,
        topic: &str,
    ) -> bool {
        let (Some(connection), Some(id)) = (self.connections.get(slot), packet.packet_id) else {
            return false;
        };
        if packet.qos == QoS::ExactlyOnce {
            let is_repeated = connection.unanswered.is_repeated(id);
            if is_repeated {
                self.answer_repeated(now, slot, id);
            }
            return is_repeated;
        }
        let mut scratch = Vec::new();
        let body = BodyRef::new(packet.payload, packet.properties, &mut scratch);
        let content = IncomingPublish::new(packet, topic, body).content();
        (connection.unanswered).is_resend(id, content, &self.fingerprints)
    }

    /// Answers a publish that came before [MQTT-4.3.3-2].
    #[cold]
    fn answer_repeated(&mut self, now: Moment, slot: u32, id: PacketId) -> PacketOutcome {
        let connection = self.connections.get_mut(slot);
        if !connection.is_some_and(|connection| connection.unanswered.repeat(id)) {
            self.send_packet(now, slot, &ControlPacket::Pubrec(id));
        }
        PacketOutcome::Done
    }

    #[cold]
    fn refuse_large(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &IncomingPublish<'_>,
        max: usize,
    ) -> PacketOutcome {
        let (why, breach) = match (publish.body.payload.len(), publish.topic.len()) {
            (len, _) if len > max => (
                PublishRefusal::PayloadTooLarge,
                ProtocolViolation::Payload { len, max },
            ),
            (_, len) if len > TOPIC_BYTES => (
                PublishRefusal::TopicTooLong,
                ProtocolViolation::Topic(topic::Error::TooLong { len }),
            ),
            _ => (
                PublishRefusal::PropertiesTooLarge,
                ProtocolViolation::Properties {
                    len: publish.body.properties.len(),
                },
            ),
        };
        if self.refuse_by_code(now, slot, publish, why) {
            return PacketOutcome::Done;
        }
        self.refuse(slot, breach)
    }

    /// Refuses a message in its PUBACK or PUBREC. Returns `false` at QoS 0 and before MQTT 5, where only closing the
    /// connection tells the client.
    fn refuse_by_code(
        &mut self,
        now: Moment,
        slot: u32,
        publish: &IncomingPublish<'_>,
        why: PublishRefusal,
    ) -> bool {
        let connection = self.connections.get(slot);
        let Some(connection) = connection.filter(|connection| publish.can_be_refused(connection))
        else {
            return false;
        };
        let mut state = PublishWait::EarlierAnswers;
        if let (Reply::Pubrec(packet_id, _), Some(_)) = (publish.reply(), &connection.persistent) {
            // An earlier connection may have published it. No PUBREL will follow, so its identifier is released now.
            let (epoch, number) = (connection.epoch, connection.unanswered.next_number());
            let id = self.requests.add(PendingRequest::RefusedPublish(
                self.connections.reference(slot),
                number,
            ));
            let update = SessionUpdate::ReleasePacketId(packet_id);
            self.request(ControlRequest::UpdateSession {
                id: Some(id),
                epoch,
                update,
            });
            state = PublishWait::Log(id.0);
        }
        let topic = publish.topic.to_owned();
        self.outbox
            .notes
            .push(ClientActivity::PublishRefused { slot, topic, why });
        self.answer_in_order(now, slot, (publish, publish.reply().refused(why)), state);
        true
    }

    #[inline(always)]
    fn note_publish(&mut self, now: Moment, slot: u32, bytes: usize) {
        let Some(connection) = self.connections.get(slot) else {
            return;
        };
        if let Some(quota) = &connection.quota {
            quota.charge(now, bytes);
        }
        if !connection.has(Flag::Published) {
            self.note_activity(now, slot, true);
        }
    }

    /// Delivers to connected subscribers at once. A copy for session queues or spools still goes through the log.
    #[inline]
    fn publish_with_direct_delivery(
        &mut self,
        now: Moment,
        slot: u32,
        permit: &Permit<'_>,
        publish: &IncomingPublish<'_>,
    ) -> PacketOutcome {
        let Some(connection) = self.connections.get(slot) else {
            return PacketOutcome::Stop;
        };
        let (space, space_number) = (connection.space_id(), connection.space);
        let publisher = Publisher::Session(connection.epoch);
        let number = connection.unanswered.next_number();
        let has_paths = connection.paths.is_some();
        let (topic, last) = (permit.topic(), self.last_publish.route);
        let wanted = match last {
            Some(last) => last.receivers,
            None => self.cluster.receivers(&space, topic),
        };
        let receivers = self.cluster.exclude_congested(wanted);
        if !receivers.congested.is_empty() && publish.qos != QoS::AtMostOnce {
            self.schedule.waiting_for_link.push(slot);
            self.pause(now, slot, ReadPause::Link);
            return PacketOutcome::Stop;
        }
        if let Err(outcome) = self.await_spools(now, slot, (receivers.groups, topic), publish.qos) {
            return outcome;
        }
        let is_queued = receivers.is_queued && publish.qos != QoS::AtMostOnce;
        if is_queued && let Err(outcome) = self.await_credit(now, slot) {
            return outcome;
        }
        if has_paths && let Err(outcome) = self.await_predecessor(now, slot, receivers) {
            return outcome;
        }
        let mut tail = None;
        if is_queued || receivers.groups != GroupMatch::None {
            match self.order_stored_copies(now, slot, receivers, publish.qos) {
                Ok(next) => tail = next,
                Err(outcome) => return outcome,
            }
        }
        if permit.retention() == Retention::IfRetain {
            if has_paths
                && let Err(outcome) = self.await_path_change(now, slot, topic, PublishPath::Links)
            {
                return outcome;
            }
            self.note_links(slot, topic, receivers);
        } else if publish.qos == QoS::AtMostOnce {
            // Its release waits for these receivers; see `delayed_releases`.
            self.note_links(slot, topic, receivers);
        }
        let sent = LinkPublish {
            message: Message {
                space,
                topic,
                body: publish.body,
                qos: publish.qos,
                token: None,
                as_of: self.cluster.as_of(),
            },
            payload: None,
            publisher,
            origin: Origin {
                site: publish.site,
                ..Origin::default()
            },
            requester: Requester::Publish(self.connections.reference(slot), number),
            receivers,
            same_topic: last.is_some_and(|last| last.version == self.subscriptions.version()),
            is_spooled_by_apply: tail.is_some() && receivers.groups != GroupMatch::None,
        };
        let waiting = match self.send_to_receivers(now, Some(space_number), &sent) {
            Ok(waiting) => waiting,
            Err(error) => return self.refuse(slot, ProtocolViolation::Topic(error)),
        };
        self.last_publish.route = Some(LastRoute {
            receivers: wanted,
            version: self.subscriptions.version(),
        });
        if tail.is_some()
            && let Some(connection) = self.connections.get_mut(slot)
        {
            connection.paths.get_or_insert_default().tail = tail;
        }
        if let (None, Reply::Puback(id)) = (waiting, publish.reply())
            && self
                .connections
                .get(slot)
                .is_some_and(|connection| connection.unanswered.is_empty())
        {
            self.send_puback(now, slot, id);
        } else if publish.qos != QoS::AtMostOnce || waiting.is_some() {
            let state = waiting.map_or(PublishWait::EarlierAnswers, PublishWait::Receivers);
            self.answer_in_order(now, slot, (publish, publish.reply()), state);
        }
        PacketOutcome::Done
    }

    /// Proposes the message; each node delivers it when it applies the entry.
    fn publish_with_log_delivery(
        &mut self,
        now: Moment,
        slot: u32,
        permit: &Permit<'_>,
        publish: &IncomingPublish<'_>,
        path: DeliveryPath,
    ) -> PacketOutcome {
        let space = self.connections.get(slot).map(Connection::space_id);
        let groups = space
            .map(|space| self.cluster.groups(&space, permit.topic(), None))
            .unwrap_or_default();
        if let Err(outcome) = self.await_spools(now, slot, (groups, permit.topic()), publish.qos) {
            return outcome;
        }
        if let Err(outcome) = self.await_credit(now, slot) {
            return outcome;
        }
        let changes_path = permit.retention() == Retention::IfRetain;
        if changes_path
            && let Err(outcome) =
                self.await_path_change(now, slot, permit.topic(), PublishPath::Log)
        {
            return outcome;
        }
        let topic = match TopicName::new(permit.topic()) {
            Ok(topic) => topic,
            // A permit has no such topic.
            Err(error) => return self.refuse(slot, ProtocolViolation::Topic(error)),
        };
        let of = self.connections.reference(slot);
        let tail = match self.order_logged_message(now, slot, groups) {
            Ok(tail) => tail,
            Err(outcome) => return outcome,
        };
        let Some(connection) = self.connections.get_mut(slot) else {
            return PacketOutcome::Stop;
        };
        if changes_path {
            let paths = connection.paths.get_or_insert_default();
            paths.add_logged(self.settings.topic_bits(permit.topic()));
        }
        if tail.is_some() {
            connection.paths.get_or_insert_default().tail = tail;
        }
        let number = connection.unanswered.next_number();
        let mut body = publish.body.to_body(self.cluster.message_time(now), None);
        if publish.is_expired() {
            body.make_history();
        }
        let message = LoggedPublish {
            space: connection.key.principal.space,
            publisher: Publisher::Session(connection.epoch),
            topic,
            body,
            qos: publish.qos,
            path,
            packet_id: publish
                .packet_id
                .filter(|_| publish.qos == QoS::ExactlyOnce),
            spooled_at: None,
        };
        let id = self.requests.add(PendingRequest::Publish(of, number));
        self.send_by_log(
            now,
            id,
            (PublishSource::Connection(slot, publish.site), groups),
            message,
        );
        self.answer_in_order(
            now,
            slot,
            (publish, publish.reply()),
            PublishWait::Log(id.0),
        );
        PacketOutcome::Done
    }

    /// Puts a message behind those whose PUBACK or PUBREC is due before. Stops reading a client that has as many
    /// unanswered messages as it may.
    fn answer_in_order(
        &mut self,
        now: Moment,
        slot: u32,
        (publish, reply): (&IncomingPublish<'_>, Reply),
        state: PublishWait,
    ) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let fingerprint =
            matches!(reply, Reply::Puback(_)).then(|| self.fingerprints.take(publish.content()));
        connection.unanswered.push(reply, state, fingerprint);
        self.counters.inflight_in += 1;
        if state == PublishWait::EarlierAnswers {
            self.acknowledge(now, slot);
        }
        let waiting = self.connections.get(slot).map_or(0, |c| c.unanswered.len());
        if waiting >= usize::from(self.settings.limits.max_inbound_inflight) {
            self.pause(now, slot, ReadPause::Inflight);
        }
    }

    /// Handles the log's answer to a message, of a client or of the API.
    pub(super) fn handle_publish_result(&mut self, now: Moment, id: RequestId, outcome: Outcome) {
        if self.defers_publish_result(id, outcome) {
            return;
        }
        let (of, number) = match self.requests.take(id) {
            Some(PendingRequest::Publish(of, number)) => (of, number),
            Some(PendingRequest::ApiPublish(number)) => {
                return self.answer_api_publish(number, outcome);
            }
            Some(PendingRequest::ApiPublishOnAllNodes(number)) => {
                return self.answer_once_applied(number, outcome);
            }
            Some(PendingRequest::Admission(number)) => {
                return self.handle_admission(now, number, outcome);
            }
            Some(PendingRequest::Enqueue(key)) => {
                return self.handle_enqueue_result(now, key, outcome);
            }
            _ => return,
        };
        let Some(connection) = self.connections.find(of) else {
            return;
        };
        let index = match outcome {
            Outcome::Done(position) => Some(position.index()),
            Outcome::Unchanged => None,
            Outcome::Refused(Refusal::RetainedFull)
                if connection.unanswered.needs_no_answer(number) =>
            {
                self.counters.dropped(DropReason::Quota, 1);
                let note = ClientActivity::RetainedFull { slot: of.slot };
                self.outbox.notes.push(note);
                None
            }
            Outcome::Refused(Refusal::RetainedFull) if connection.outbound.writer.is_mqtt5() => {
                connection
                    .unanswered
                    .refuse(number, PublishRefusal::RetainedFull);
                let note = ClientActivity::RetainedFull { slot: of.slot };
                self.outbox.notes.push(note);
                None
            }
            Outcome::Refused(refusal) => return self.close_refused(now, of.slot, refusal),
        };
        let mut all_stored = true;
        if let Some(paths) = &mut connection.paths {
            paths.mark_logged(index);
            all_stored = paths.storing == 0;
        }
        connection.unanswered.complete(number);
        self.acknowledge(now, of.slot);
        if all_stored {
            self.resume(now, of.slot, ReadPause::LogAnswer);
        }
    }

    pub(super) fn close_refused(&mut self, now: Moment, slot: u32, refusal: Refusal) {
        let is_hurried = (self.connections.get(slot)).is_some_and(Connection::is_hurried);
        match refusal {
            // The session has another owner, so there is nothing to give up.
            Refusal::StaleEpoch => self.close_lost(now, slot, CloseReason::Takeover),
            Refusal::Overloaded if is_hurried => self.skip_remaining_publishes(now, slot),
            Refusal::Overloaded => self.close(now, slot, CloseReason::Overload),
            Refusal::DiskFull => self.close(now, slot, CloseReason::DiskFull),
            Refusal::RetainedFull => {
                self.outbox
                    .notes
                    .push(ClientActivity::RetainedFull { slot });
                self.close(now, slot, CloseReason::Quota);
            }
            _ => self.close(now, slot, CloseReason::AuthRevoked),
        }
    }
}
