//! Grants the filters of a SUBSCRIBE ([`super::subscribe_packet`]), begins their subscriptions, and handles UNSUBSCRIBE.
//!
//! The shard asks control for the filters of a SUBSCRIBE. Control answers once every node and shard routes by them, and
//! this node has applied all retained messages that were acknowledged before. Then the filters enter the shard's index,
//! the SUBACK leaves, and the retained messages follow.
//!
//! Control counts each filter of each request. So the shard releases each exactly once: when its subscription ends or
//! is replaced, before control's answer or after it.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    access::{self, StreamFilter},
    cluster::shard_messages::{ControlRequest, RequestId},
    limits::STEP_WORK,
    protocol::{
        codec::{PacketId, QoS, Reason, ReasonCode, SubackCode, SubscriptionOptions, Unsubscribe},
        reason::CloseReason,
        topic::{self, TopicFilter},
    },
    session::{
        ControlPacket, Cursor, FilterAliases, PendingFilter, Subscription, UnansweredSubscribe,
    },
    shard::{
        ClientActivity, ProtocolViolation, Shard,
        connection::{ConnectionRef, Phase, ReadPause},
        input::PacketOutcome,
        pending_requests::PendingRequest,
        streams::StreamRefusal,
    },
    state::{
        catalog::TopicForm,
        groups::{GroupName, JoinDenial},
        retained::RetainedMatches,
    },
    time::Moment,
};

/// How many SUBSCRIBEs, or UNSUBSCRIBEs, of one client may wait for control; a client with so many is not read. With the bound
/// on packets this bounds the memory of their filters.
pub(super) const SUBSCRIBES_IN_FLIGHT: usize = 16;

/// Why a filter is refused.
#[derive(Clone, Copy)]
pub(super) enum Ungranted {
    NoRight,
    /// Before feature level 7.
    SharedUnavailable,
    MalformedShare,
    ReservedGroup,
    TooManyGroups,
    TooLong,
    /// The client has as many subscriptions as it may.
    TooMany,
    /// Before feature level 10: the queue of a persistent session cannot take the retained messages.
    NoRoom,
    Stream(StreamRefusal),
    /// The connection has ended, or the shard has no table.
    Gone,
}

impl From<JoinDenial> for Ungranted {
    fn from(denial: JoinDenial) -> Self {
        match denial {
            JoinDenial::Unreadable => Self::NoRight,
            JoinDenial::Reserved => Self::ReservedGroup,
        }
    }
}

impl Ungranted {
    pub(super) fn reason(self) -> Reason<'static> {
        match self {
            Self::NoRight => {
                ReasonCode::NOT_AUTHORIZED.because("no permission to subscribe to this filter")
            }
            Self::SharedUnavailable => ReasonCode::SHARED_SUBSCRIPTIONS_NOT_SUPPORTED
                .because("shared subscriptions need a finalized upgrade"),
            Self::MalformedShare => ReasonCode::TOPIC_FILTER_INVALID
                .because("expected $share/GROUP/FILTER, without wildcards in GROUP"),
            Self::ReservedGroup => ReasonCode::NOT_AUTHORIZED.because("no permission to join this group"),
            Self::TooManyGroups => ReasonCode::QUOTA_EXCEEDED
                .because("limit of shared subscription groups reached (1000; 500 for devices; a share for each user)"),
            Self::TooLong => {
                ReasonCode::TOPIC_FILTER_INVALID.because("the filter exceeds 1024 bytes")
            }
            Self::TooMany => ReasonCode::QUOTA_EXCEEDED
                .because("subscription limit reached (limits.session_subscriptions, limits.user_subscriptions)"),
            Self::NoRoom => ReasonCode::QUOTA_EXCEEDED
                .because("the retained messages do not fit into the session's queue"),
            Self::Stream(refusal) => refusal.reason(),
            Self::Gone => ReasonCode::UNSPECIFIED_ERROR.because("the node is not serving"),
        }
    }
}

impl Shard {
    /// A SUBACK of MQTT 3.1.1 has no reason, so only the connection log can tell it.
    pub(super) fn note_unusable(&mut self, slot: u32, filter: &str, reason: &'static str) {
        self.outbox.notes.push(ClientActivity::FilterUnusable {
            slot,
            filter: filter.to_owned(),
            reason,
        });
    }

    /// Checks a client's rights and limits for one filter, and returns the canonical filters that it may read by it.
    /// `in_packet` filters of its SUBSCRIBE are granted already, and `new` subscriptions of the client are pending.
    pub(super) fn grant(
        &mut self,
        slot: u32,
        (in_packet, new): (usize, usize),
        asked: TopicFilter,
        (qos, options): (QoS, SubscriptionOptions),
        at: usize,
    ) -> Result<PendingFilter, Ungranted> {
        let connection = self.connections.get(slot).ok_or(Ungranted::Gone)?;
        let catalog = self.cluster.catalog().ok_or(Ungranted::Gone)?;
        let principal = &connection.key.principal;
        let shared = match asked.as_str().starts_with(TopicFilter::SHARE_PREFIX) {
            true if !self.cluster.has_mqtt5() => return Err(Ungranted::SharedUnavailable),
            true => Some(TopicFilter::of_shared(asked.as_str()).ok_or(Ungranted::MalformedShare)?),
            false => None,
        };
        let mut granted = access::subscribe(principal, shared.as_ref().unwrap_or(&asked), catalog)
            .map_err(|_| Ungranted::NoRight)?;
        let permissions = self.access.permissions(slot);
        if permissions.is_some_and(|rules| rules.denies_qos(granted.filters(), qos)) {
            return Err(Ungranted::NoRight);
        }
        let group = shared.map(|filter| {
            if let Some(permissions) = permissions {
                granted.narrow_for_group(principal, &filter, permissions, catalog);
            }
            let name = GroupName {
                asked: asked.clone(),
                filter,
                form: granted.form,
                canonical: std::mem::take(&mut granted.canonical),
                aliased: std::mem::take(&mut granted.aliased),
            };
            // Changed rules must not move a member to another group, which could end the first.
            let joined = self.joined_group(&connection.key, &asked);
            let joined = joined.filter(|joined| joined.name.canonical == name.canonical);
            joined.map_or_else(|| Arc::new(name), |joined| Arc::clone(&joined.name))
        });
        match (&group, permissions) {
            (Some(group), _) => group.admit(&connection.key, self.access.grant(slot), catalog)?,
            (None, Some(rules))
                if !rules.reads_any(granted.filters()) && !catalog.ignores_denied(principal) =>
            {
                return Err(Ungranted::NoRight);
            }
            (None, _) => {}
        }
        let is_new = self.check_room(slot, (in_packet, new), &asked)?;
        // A message at QoS 2 could not move to another member [MQTT-4.8.2-4].
        let qos = if group.is_some() {
            qos.min(QoS::AtLeastOnce)
        } else {
            qos
        };
        Ok(PendingFilter {
            asked,
            form: granted.form,
            qos,
            group,
            reader: None,
            options,
            canonical: granted.canonical,
            aliased: granted.aliased,
            at,
            is_new,
            ended: false,
        })
    }

    /// As [`Self::grant`], for a stream. `start` is the packet's.
    pub(super) fn grant_stream(
        &mut self,
        now: Moment,
        slot: u32,
        (in_packet, new, at): (usize, usize, usize),
        (asked, start): (TopicFilter, Option<&str>),
        (qos, options): (QoS, SubscriptionOptions),
    ) -> Result<PendingFilter, Ungranted> {
        let is_new = self.check_room(slot, (in_packet, new), &asked)?;
        let qos = qos.min(QoS::AtLeastOnce);
        let reader = self.add_reader(now, slot, (&asked, start), (qos, options));
        Ok(PendingFilter {
            reader: Some(reader.map_err(Ungranted::Stream)?),
            asked,
            form: TopicForm::Canonical,
            qos,
            group: None,
            options,
            canonical: Vec::new(),
            aliased: Vec::new(),
            at,
            is_new,
            ended: false,
        })
    }

    /// Checks a client's limit of subscriptions. Returns whether the filter is new to it.
    fn check_room(
        &mut self,
        slot: u32,
        (in_packet, new): (usize, usize),
        asked: &TopicFilter,
    ) -> Result<bool, Ungranted> {
        let connection = self.connections.get(slot).ok_or(Ungranted::Gone)?;
        let is_new = self
            .subscription_lookup
            .position(slot, &connection.subscriptions, asked.as_str())
            .is_none();
        let (max, live) = (
            self.settings.max_subscriptions(connection),
            connection.subscriptions.len(),
        );
        // A session may have more than a bound that was lowered. It keeps them, and may subscribe to them again.
        if in_packet >= max.max(live) || (is_new && new + live >= max) {
            return Err(Ungranted::TooMany);
        }
        Ok(is_new)
    }

    /// Asks control for the filters of a SUBSCRIBE, or without a packet of a session that is restored or rejoins a group. Answers at once
    /// where there are none.
    pub(super) fn request_filters(
        &mut self,
        now: Moment,
        slot: u32,
        packet_id: Option<PacketId>,
        (codes, reason_string): (Vec<SubackCode>, &'static str),
        asks: Vec<PendingFilter>,
    ) {
        let filters: Vec<TopicFilter> = asks
            .iter()
            .flat_map(|ask| ask.interest().cloned())
            .collect();
        let of = self.connections.reference(slot);
        let keep = packet_id.and_then(|_| self.subscriptions_to_keep(slot, &asks));
        let mut joins = self.join_groups(slot, &asks);
        joins.extend(self.open_positions(now, slot, &asks));
        let has_reader = asks.iter().any(|ask| ask.reader.is_some());
        let waits = !filters.is_empty() || !joins.is_empty() || has_reader;
        let id = if waits {
            self.requests.add(PendingRequest::Subscribe(of))
        } else {
            RequestId(0)
        };
        let subscribing = UnansweredSubscribe {
            request: id.0,
            packet_id,
            codes,
            reason_string,
            asks,
        };
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        if waits {
            let space = connection.key.principal.space;
            connection.subscribing.push(subscribing);
            if let Some(persistent) = &mut connection.persistent
                && packet_id.is_some()
            {
                persistent.hold_new();
                persistent.count_change();
            }
            self.request(ControlRequest::Subscribe {
                id,
                space,
                filters,
                keep,
                joins,
            });
        } else {
            self.finish_subscribe(now, slot, subscribing, &[]);
        }
    }

    /// Handles control's answer: from now on the client gets what is published.
    pub(super) fn handle_subscribed(
        &mut self,
        now: Moment,
        id: RequestId,
        views: &[RetainedMatches],
    ) {
        let Some((of, subscribing)) = self.take_subscribing(id) else {
            return;
        };
        self.finish_subscribe(now, of.slot, subscribing, views);
        self.suspend_or_rejoin(now, of.slot);
        self.resume(now, of.slot, ReadPause::Subscribe);
        self.finish_drain(now, of.slot);
    }

    /// Handles that the queue of a persistent session has no room for the retained messages of a SUBSCRIBE: the SUBACK has
    /// 0x80 for each filter.
    pub(super) fn handle_no_room_for_retained(&mut self, now: Moment, id: RequestId) {
        let Some((of, mut refused)) = self.take_subscribing(id) else {
            return;
        };
        let mut live = std::mem::take(&mut refused.asks);
        live.retain(|ask| !ask.ended);
        let filters = live.iter().flat_map(|ask| ask.interest().cloned());
        self.release_filters(of.slot, filters.collect());
        for ask in live.iter().filter(|ask| ask.is_new) {
            self.leave_group(of.slot, ask.asked.as_str());
        }
        let reason = Ungranted::NoRoom.reason();
        if let Some(ask) = live.first() {
            self.note_unusable(of.slot, ask.asked.as_str(), reason.text);
        }
        refused.codes.fill(SubackCode::Refused(reason.code));
        refused.reason_string = reason.text;
        self.finish_subscribe(now, of.slot, refused, &[]);
        self.suspend_or_rejoin(now, of.slot);
        self.resume(now, of.slot, ReadPause::Subscribe);
        self.finish_drain(now, of.slot);
    }

    /// The connection and the SUBSCRIBE that a request was for, unless the connection has ended.
    pub(super) fn take_subscribing(
        &mut self,
        id: RequestId,
    ) -> Option<(ConnectionRef, UnansweredSubscribe)> {
        let Some(PendingRequest::Subscribe(of)) = self.requests.take(id) else {
            return None;
        };
        let connection = self.connections.find(of)?;
        let mut waiting = connection.subscribing.iter();
        let at = waiting.position(|waiting| waiting.request == id.0)?;
        Some((of, connection.subscribing.remove(at)?))
    }

    /// Closes a connection whose SUBSCRIBE control could not carry out.
    pub(super) fn handle_subscribe_failed(&mut self, now: Moment, id: RequestId, why: CloseReason) {
        let Some(PendingRequest::Subscribe(of)) = self.requests.take(id) else {
            return;
        };
        match self.connections.find(of) {
            Some(connection) if connection.phase == Phase::Restoring => {
                self.accept_and_close(now, of.slot, why);
            }
            Some(_) => self.close(now, of.slot, why),
            None => {}
        }
    }

    fn finish_subscribe(
        &mut self,
        now: Moment,
        slot: u32,
        subscribing: UnansweredSubscribe,
        mut views: &[RetainedMatches],
    ) {
        let (mut codes, mut reason_string) = (subscribing.codes, subscribing.reason_string);
        let (mut cursors, mut replaced) = (Vec::new(), BTreeSet::new());
        let (mut released, mut unusable) = (Vec::new(), None);
        for ask in subscribing.asks {
            let own;
            (own, views) = views.split_at(ask.interest().count().min(views.len()));
            if ask.ended {
                continue;
            }
            let at = ask.at;
            // The session has it from before its registry or broker had a stream.
            if subscribing.packet_id.is_none() && self.names_stream(slot, &ask.asked) {
                unusable
                    .get_or_insert((ask.asked.clone(), StreamRefusal::Persistent.reason().text));
            }
            if ask.group.is_some() && !self.finish_join(slot, &ask) {
                let reason = self.why_not_joined(slot, &ask).reason();
                (codes[at], reason_string) = (SubackCode::Refused(reason.code), reason.text);
                self.unsubscribe_one(slot, ask.asked.as_str(), &mut released);
                unusable.get_or_insert((ask.asked, reason.text));
                continue;
            }
            match ask
                .reader
                .map(|number| self.start_reader(now, (slot, number)))
            {
                Some(Ok(Some(gap))) if reason_string.is_empty() => reason_string = gap,
                Some(Err(refusal)) => {
                    let reason = refusal.reason();
                    (codes[at], reason_string) = (SubackCode::Refused(reason.code), reason.text);
                    self.remove_readers(slot, |number, _| Some(number) == ask.reader);
                    unusable.get_or_insert((ask.asked, reason.text));
                    continue;
                }
                Some(Ok(_)) | None => {}
            }
            match self.install_subscription(slot, &ask, &mut replaced, &mut released) {
                Some((subscription, true)) => {
                    self.add_cursors(slot, subscription, ask, own, &mut cursors)
                }
                Some((_, false)) => {}
                None => codes[at] = SubackCode::Refused(Ungranted::TooMany.reason().code),
            }
        }
        if let Some((filter, reason)) = unusable {
            self.note_unusable(slot, filter.as_str(), reason);
        }
        self.release_filters(slot, released);
        let Some(packet_id) = subscribing.packet_id else {
            return self.finish_restoring(now, slot);
        };
        self.send_packet(
            now,
            slot,
            &ControlPacket::Suback(packet_id, &codes, reason_string),
        );
        cursors.retain(|cursor| !replaced.contains(&cursor.subscription));
        let skipped = (!cursors.is_empty())
            .then(|| self.delayed_retained_topics(slot))
            .flatten();
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        match &mut connection.persistent {
            Some(persistent) if connection.subscribing.is_empty() => persistent.release_new(),
            Some(_) => {}
            None if cursors.is_empty() && !connection.outbound.has_groups() => return,
            None => {}
        }
        for mut cursor in cursors {
            cursor.skipped.clone_from(&skipped);
            connection.outbound.send_retained(cursor);
        }
        self.fill_output(now, slot);
    }

    fn why_not_joined(&self, slot: u32, ask: &PendingFilter) -> Ungranted {
        let denial = || {
            let (key, catalog) = (&self.connections.get(slot)?.key, self.cluster.catalog()?);
            ask.group
                .as_ref()?
                .admit(key, self.access.grant(slot), catalog)
                .err()
        };
        denial().map_or(Ungranted::TooManyGroups, Ungranted::from)
    }

    /// Adds the retained messages of a new subscription: a cursor for each canonical filter, and one for all aliases.
    fn add_cursors(
        &self,
        slot: u32,
        subscription: u32,
        ask: PendingFilter,
        views: &[RetainedMatches],
        cursors: &mut Vec<Cursor>,
    ) {
        let Some(connection) = self.connections.get(slot) else {
            return;
        };
        let cursor = |view, form, through| Cursor {
            subscription,
            subscription_id: ask.options.id.map(u32::from),
            principal: connection.key.principal,
            view,
            after: None,
            qos: ask.qos,
            form,
            through,
            skipped: None,
            last_message: (connection.persistent.as_ref())
                .map_or(u64::MAX, |queue| queue.order.last_before(0)),
        };
        // A persistent session has retained messages at QoS 1 and 2 in its queue.
        if connection.persistent.is_some() && ask.qos != QoS::AtMostOnce {
            return;
        }
        if views.iter().all(RetainedMatches::is_space_empty) {
            return;
        }
        let mut views = views.iter().cloned();
        let canonical = views.by_ref().take(ask.canonical.len());
        cursors.extend(canonical.map(|view| cursor(view, ask.form, None)));
        // Each of the remaining views, those for aliases, has all retained messages of the space.
        if let Some(view) = views.next() {
            let through = Some(FilterAliases::new(ask.asked));
            cursors.push(cursor(view, TopicForm::Alias, through));
        }
    }

    /// Enters a subscription in place of one of the same filter [MQTT-3.8.4-3]. Returns its number and whether it gets
    /// the retained messages, or none if there is no room.
    /// Adds the filters that are no longer needed to `released`, and to `replaced` the number of a subscription whose
    /// retained messages are no longer wanted.
    fn install_subscription(
        &mut self,
        slot: u32,
        ask: &PendingFilter,
        replaced: &mut BTreeSet<u32>,
        released: &mut Vec<TopicFilter>,
    ) -> Option<(u32, bool)> {
        self.check_reads_of(slot, ask.interest());
        let connection = self.connections.get_mut(slot)?;
        let space = connection.space;
        let Some((routes, aliases)) = self.subscriptions.add(space, slot, ask) else {
            released.extend(ask.interest().cloned());
            return None;
        };
        if let Some(persistent) = &mut connection.persistent {
            persistent.has_subscription_ids |= ask.options.id.is_some();
        }
        let at =
            self.subscription_lookup
                .position(slot, &connection.subscriptions, ask.asked.as_str());
        let gets_retained = ask.options.retain_handling.sends(at.is_none());
        let number = match at {
            // What the replaced one was still to get goes on.
            Some(at) if !gets_retained => connection.subscriptions[at].number,
            _ => {
                connection.next_number = connection.next_number.wrapping_add(1);
                connection.next_number
            }
        };
        let installed = Subscription {
            asked: ask.asked.clone(),
            form: ask.form,
            number,
            qos: ask.qos,
            options: ask.options,
            routes,
            aliases,
        };
        match at {
            Some(at) => {
                let old = std::mem::replace(&mut connection.subscriptions[at], installed);
                if gets_retained {
                    connection.outbound.stop_retained(old.number);
                    replaced.insert(old.number);
                }
                released.extend(self.subscriptions.remove(space, old));
            }
            None => {
                self.subscription_lookup
                    .push(slot, &mut connection.subscriptions, installed);
                self.counters.subscriptions += 1;
                self.subscriptions
                    .count(space, |counts| counts.subscriptions += 1);
            }
        }
        self.request_statistics(slot, ask, (number, gets_retained));
        Some((number, gets_retained))
    }

    /// Handles an UNSUBSCRIBE, section 3.10: it is answered also where nothing matched [MQTT-3.10.4-5]; of a persistent
    /// session once all nodes have applied it.
    pub(super) fn unsubscribe(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Unsubscribe<'_>,
    ) -> PacketOutcome {
        let persistent = self
            .connections
            .get(slot)
            .and_then(|connection| connection.persistent.as_ref());
        let is_persistent = persistent.is_some();
        // Each filter is compared with all that wait for their SUBACK.
        let subscribing = self
            .connections
            .get(slot)
            .into_iter()
            .flat_map(|connection| connection.subscribing.iter());
        let waiting: usize = subscribing.map(|one| one.asks.len()).sum();
        if waiting > self.settings.limits.max_subscriptions
            || waiting * packet.filters().count() > STEP_WORK
            || persistent
                .is_some_and(|persistent| persistent.unsubscribes.len() >= SUBSCRIBES_IN_FLIGHT)
        {
            self.pause(now, slot, ReadPause::Subscribe);
            return PacketOutcome::Stop;
        }
        // A filter that is too long, or a malformed shared one, was refused alone.
        let malformed = packet
            .filters()
            .filter(|text| !text.starts_with(TopicFilter::SHARE_PREFIX))
            .filter_map(|text| TopicFilter::new(text).err())
            .find(|error| !matches!(error, topic::Error::TooLong { .. }));
        if let Some(error) = malformed {
            return self.refuse(slot, ProtocolViolation::Topic(error));
        }
        self.note_activity(now, slot, false);
        let mut released = Vec::new();
        let codes = packet.filters().map(|text| {
            if !self.has_subscription(slot, text) {
                return ReasonCode::NO_SUBSCRIPTION_EXISTED;
            }
            self.unsubscribe_one(slot, text, &mut released);
            ReasonCode::SUCCESS
        });
        let codes: Vec<ReasonCode> = codes.collect();
        self.release_filters(slot, released);
        let id = packet.packet_id;
        if is_persistent {
            let filters = packet
                .filters()
                .filter_map(|text| TopicFilter::new(text).ok());
            self.unsubscribe_in_log(slot, id, filters.collect(), codes);
        } else {
            self.send_packet(now, slot, &ControlPacket::Unsuback(id, &codes));
        }
        PacketOutcome::Done
    }

    /// Whether a connection has a live or waiting subscription with this filter.
    fn has_subscription(&self, slot: u32, text: &str) -> bool {
        self.connections.get(slot).is_some_and(|connection| {
            let mut waiting = connection.subscribing.iter().flat_map(|one| &one.asks);
            (self.subscription_lookup)
                .position(slot, &connection.subscriptions, text)
                .is_some()
                || waiting.any(|ask| !ask.ended && ask.asked.as_str() == text)
        })
    }

    pub(super) fn unsubscribe_one(
        &mut self,
        slot: u32,
        text: &str,
        released: &mut Vec<TopicFilter>,
    ) {
        // Each of these calls goes through all groups or readers of the connection.
        if text.starts_with(TopicFilter::SHARE_PREFIX) {
            self.leave_group(slot, text);
        } else if StreamFilter::parse(text).is_some() {
            self.remove_readers(slot, |_, asked| asked == text);
        }
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let asks = connection
            .subscribing
            .iter_mut()
            .flat_map(|waiting| &mut waiting.asks);
        for ask in asks.filter(|ask| !ask.ended && ask.asked.as_str() == text) {
            ask.ended = true;
            released.extend(ask.interest().cloned());
        }
        let Some(old) = self
            .subscription_lookup
            .remove(slot, &mut connection.subscriptions, text)
        else {
            return;
        };
        connection.outbound.stop_retained(old.number);
        self.counters.subscriptions -= 1;
        self.subscriptions
            .count(connection.space, |counts| counts.subscriptions -= 1);
        released.extend(self.subscriptions.remove(connection.space, old));
    }

    /// Ends all subscriptions of a connection, also those that wait for control.
    pub(super) fn unsubscribe_all(&mut self, slot: u32) {
        self.remove_readers(slot, |_, _| true);
        self.schedule.subscribe_steps.forget(slot);
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let mut released = Vec::new();
        let space = connection.space;
        let subscriptions = self
            .subscription_lookup
            .take(slot, &mut connection.subscriptions);
        self.counters.subscriptions -= subscriptions.len() as u64;
        self.subscriptions.count(space, |counts| {
            counts.subscriptions -= subscriptions.len() as u64
        });
        for waiting in connection.subscribing.take() {
            self.requests.take(RequestId(waiting.request));
            let live = waiting.asks.iter().filter(|ask| !ask.ended);
            released.extend(live.flat_map(|ask| ask.interest().cloned()));
        }
        for subscription in subscriptions {
            released.extend(self.subscriptions.remove(space, subscription));
        }
        self.release_filters(slot, released);
    }

    pub(super) fn release_filters(&mut self, slot: u32, filters: Vec<TopicFilter>) {
        if filters.is_empty() {
            return;
        }
        if let Some(connection) = self.connections.get(slot) {
            let space = connection.key.principal.space;
            self.request(ControlRequest::ReleaseFilters { space, filters });
        }
    }
}
