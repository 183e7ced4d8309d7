//! Clients with a persistent session: clean session 0, or a Session Expiry Interval.
//!
//! The session and its queue are part of the replicated state ([`crate::state::persistent_sessions`]). Messages at QoS
//! 1 and 2 come from that queue, in the order of the log; those at QoS 0 come by links, as for every client. This file restores a
//! session on its connection, sends what is in its queue, and asks the log for each change of it. The log ends the session:
//! `state/replica/apply/sessions.rs` when the client connects with clean session 1, `apply/clock.rs` when it was away too long.

use std::cell::LazyCell;

use crate::{
    cluster::shard_messages::{ControlRequest, KeptSubscriptions, RequestId, ResumedSession},
    ids::ConnId,
    protocol::{
        codec::{Kind, PacketId, QoS, ReasonCode, SubackCode},
        reason::CloseReason,
        topic::TopicFilter,
    },
    session::{Contents, ControlPacket, PendingFilter, QueueDelivery, ReadAccess, Subscription},
    shard::{
        Fetch, Shard,
        confirmations::Requester,
        connection::{ConnectionRef, Flag, Phase, ReadPause},
        pending_requests::PendingRequest,
    },
    state::{
        catalog::other_devices::{PRESENCE, is_of_other},
        groups::GroupSubscription,
        persistent_sessions::{Backlog, PersistentSubscription},
        replica::{Outcome, SessionUpdate},
    },
    time::Moment,
};

impl Shard {
    /// Enters the subscriptions of a session that a connection has got. The CONNACK waits for that, so that the client
    /// also gets what is published at QoS 0 after it.
    pub(super) fn restore_session(&mut self, now: Moment, conn: ConnId, resumed: ResumedSession) {
        let Some(connection) = self.connections.get_mut(conn.slot) else {
            return;
        };
        // The former owner can still end the session by its DISCONNECT, or leave a group that this connection would join again.
        // Neither can be corrected after the CONNACK.
        if connection.pause == ReadPause::Handover
            && resumed.session_present
            && (connection.outbound.writer.is_mqtt5() || !resumed.groups.is_empty())
        {
            connection.phase = Phase::Restoring;
            return;
        }
        let window = self
            .settings
            .backend_window(&connection.key.principal, self.cluster.has_mqtt5());
        let mut window = window.unwrap_or(u16::MAX);
        if let Some(mqtt5) = connection.outbound.writer.mqtt5() {
            mqtt5.session_expiry = resumed.expiry_secs;
            window = window.min(mqtt5.options.receive_maximum);
        }
        // A later connection has the session.
        if connection.has(Flag::SkipsQos2) {
            return self.start_serving_client(now, conn.slot, resumed.session_present);
        }
        connection.persistent = Some(Box::new(QueueDelivery::new(
            resumed.backlog,
            resumed.session_present,
            window,
            self.settings.injected_bug,
        )));
        connection.phase = Phase::Restoring;
        self.subscriptions.count(connection.space, |counts| {
            counts.persistent_connections += 1
        });
        self.restore_subscriptions(now, conn.slot, resumed.subscriptions, resumed.groups);
    }

    pub(super) fn restore_subscriptions(
        &mut self,
        now: Moment,
        slot: u32,
        subscriptions: Vec<PersistentSubscription>,
        groups: Vec<GroupSubscription>,
    ) {
        let asks = subscriptions.into_iter().enumerate();
        let asks = asks.map(|(at, kept)| PendingFilter {
            reader: None,
            asked: kept.asked,
            form: kept.form,
            qos: kept.qos,
            options: kept.options,
            canonical: kept.canonical,
            aliased: kept.aliased,
            group: None,
            at,
            is_new: true,
            ended: false,
        });
        let mut asks: Vec<_> = asks.collect();
        for subscription in groups {
            asks.push(PendingFilter::of_group(subscription, asks.len()));
        }
        let codes = vec![SubackCode::Failure; asks.len()];
        self.request_filters(now, slot, None, (codes, ""), asks);
    }

    /// The restored subscriptions are live: the client is told, and gets what waited for it.
    pub(super) fn finish_restoring(&mut self, now: Moment, slot: u32) {
        let connection = self.connections.get(slot);
        let restored =
            connection.filter(|one| one.phase == Phase::Restoring && one.subscribing.is_empty());
        let persistent = restored.and_then(|connection| connection.persistent.as_ref());
        if let Some(session_present) = persistent.map(|persistent| persistent.session_present) {
            self.start_serving_client(now, slot, session_present);
        }
        self.fill_output(now, slot);
    }

    /// The subscriptions that a persistent session keeps of a SUBSCRIBE.
    pub(super) fn subscriptions_to_keep(
        &self,
        slot: u32,
        asks: &[PendingFilter],
    ) -> Option<KeptSubscriptions> {
        let connection = self.connections.get(slot)?;
        connection.persistent.as_ref()?;
        let is_kept =
            |ask: &PendingFilter| !ask.is_new && ask.group.is_none() && ask.aliased.is_empty();
        let subscriptions =
            asks.iter()
                .filter(|ask| ask.group.is_none())
                .map(|ask| PersistentSubscription {
                    asked: ask.asked.clone(),
                    form: ask.form,
                    qos: ask.qos,
                    options: ask.options,
                    canonical: ask.canonical.clone(),
                    aliased: ask.aliased.clone(),
                });
        Some(KeptSubscriptions {
            epoch: connection.epoch,
            subscriptions: subscriptions.collect(),
            is_repeated: !connection.is_changing() && asks.iter().all(is_kept),
        })
    }

    /// The log will not count this SUBSCRIBE.
    pub(super) fn handle_subscriptions_unchanged(&mut self, id: RequestId) {
        if let Some(PendingRequest::Subscribe(of)) = self.requests.get(id)
            && let Some(connection) = self.connections.find(of)
            && let Some(persistent) = &mut connection.persistent
        {
            persistent.withdraw_change();
        }
    }

    /// Ends subscriptions of a persistent session in the log; the UNSUBACK with these codes waits for all nodes.
    pub(super) fn unsubscribe_in_log(
        &mut self,
        slot: u32,
        id: PacketId,
        filters: Vec<TopicFilter>,
        codes: Vec<ReasonCode>,
    ) {
        let request = PendingRequest::Unsubscribe(self.connections.reference(slot), id);
        if let Some(persistent) =
            self.update_session(slot, SessionUpdate::Unsubscribe(filters), request)
        {
            persistent.count_change();
            persistent.unsubscribes.push((id, codes));
        }
    }

    /// Releases an identifier in the log; PUBCOMP follows its answer. `false`: the session is not persistent.
    pub(super) fn release_in_log(&mut self, slot: u32, id: PacketId) -> bool {
        let of = self.connections.reference(slot);
        let request = PendingRequest::ReleasePacketId(of, id);
        self.update_session(slot, SessionUpdate::ReleasePacketId(id), request)
            .is_some()
    }

    fn update_session(
        &mut self,
        slot: u32,
        update: SessionUpdate,
        request: PendingRequest,
    ) -> Option<&mut QueueDelivery> {
        let connection = self.connections.get_mut(slot)?;
        let persistent = connection.persistent.as_deref_mut()?;
        let epoch = connection.epoch;
        let id = Some(self.requests.add(request));
        self.outbox
            .requests
            .push(ControlRequest::UpdateSession { id, epoch, update });
        Some(persistent)
    }

    /// Handles the log's answer to an UNSUBSCRIBE, PUBREL or DISCONNECT.
    pub(super) fn handle_session_updated(&mut self, now: Moment, id: RequestId, outcome: Outcome) {
        let (of, id) = match self.requests.take(id) {
            Some(PendingRequest::Unsubscribe(of, id)) => match outcome {
                // A node that has not applied the change would still publish by the old subscriptions.
                Outcome::Done(position) => {
                    let id = self.requests.add(PendingRequest::Unsubscribe(of, id));
                    let index = position.index();
                    return self.request(ControlRequest::WaitForAllNodes { id, index });
                }
                Outcome::Unchanged => return self.acknowledge_unsubscribe(now, of, id),
                Outcome::Refused(_) => (of, id),
            },
            Some(PendingRequest::ReleasePacketId(of, id)) => (of, id),
            Some(PendingRequest::RefusedPublish(of, number)) => {
                return match (outcome, self.connections.find(of)) {
                    (Outcome::Refused(refusal), Some(_)) => {
                        self.close_refused(now, of.slot, refusal)
                    }
                    _ => self.notify(now, Some(Requester::Publish(of, number))),
                };
            }
            Some(PendingRequest::Disconnect(of)) if self.connections.find(of).is_some() => {
                return self.close_without_output(of.slot);
            }
            _ => return,
        };
        if self
            .connections
            .find(of)
            .is_none_or(|connection| connection.is_closing())
        {
            return;
        }
        if let Outcome::Refused(refusal) = outcome {
            return self.close_refused(now, of.slot, refusal);
        }
        self.send_packet(now, of.slot, &ControlPacket::Pubcomp(id));
    }

    /// Acknowledges an UNSUBSCRIBE that all nodes have applied.
    pub(super) fn acknowledge_unsubscribe(&mut self, now: Moment, of: ConnectionRef, id: PacketId) {
        let connection = self.connections.find(of);
        let Some(connection) = connection.filter(|connection| !connection.is_closing()) else {
            return;
        };
        let waiting = connection
            .persistent
            .as_mut()
            .map(|persistent| &mut persistent.unsubscribes);
        let Some((_, codes)) =
            waiting.and_then(|waiting| waiting.extract_if(.., |(of, _)| *of == id).next())
        else {
            return;
        };
        self.send_packet(now, of.slot, &ControlPacket::Unsuback(id, &codes));
        self.resume(now, of.slot, ReadPause::Subscribe);
    }

    /// Handles a change of a client's queue.
    pub(super) fn handle_backlog(&mut self, now: Moment, conn: ConnId, backlog: Backlog) {
        let Some(connection) = self.connections.find(conn.into()) else {
            return;
        };
        let Some(persistent) = &mut connection.persistent else {
            return;
        };
        let (before, was_full) = (persistent.unacked(), persistent.is_full());
        let has_let_fill = persistent.handle_backlog(backlog);
        self.counters.inflight_out -= before.saturating_sub(persistent.unacked()) as u64;
        if connection.phase != Phase::Live {
            return self.fill_output(now, conn.slot);
        }
        // Where publishers wait for full queues, a slow client loses nothing.
        if has_let_fill && !self.holds_publishers(conn.slot) {
            return self.close(now, conn.slot, CloseReason::SlowConsumer);
        }
        if !was_full {
            self.break_deadlock(now, conn.slot);
        }
        self.fill_output(now, conn.slot);
        self.close_if_worked_off(now, conn.slot);
    }

    /// Tells the log what a client has acknowledged, now or with the next [`Self::send_deferred_acks`].
    pub(super) fn send_session_updates(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let Some(persistent) = &mut connection.persistent else {
            return;
        };
        if persistent.may_defer_update() {
            if !std::mem::replace(&mut persistent.is_deferred, true) {
                self.schedule.deferred_acks.defer(now, slot);
            }
            return;
        }
        while let Some(update) = persistent.poll_update() {
            self.outbox.push_session_update(connection.epoch, update);
        }
    }

    pub(super) fn send_deferred_acks(&mut self, now: Moment) {
        // Commands for a spool may go to the log of a data group.
        let makes_entry = |request: &ControlRequest| {
            request.only_proposes()
                && !matches!(
                    request,
                    ControlRequest::Append { .. } | ControlRequest::Progress { .. }
                )
        };
        let has_command = || self.outbox.requests.iter().any(makes_entry);
        for slot in self.schedule.deferred_acks.take_due(now, has_command) {
            if let Some(connection) = self.connections.get_mut(slot)
                && let Some(persistent) = &mut connection.persistent
            {
                persistent.end_deferral();
                while let Some(update) = persistent.poll_update() {
                    self.outbox.push_session_update(connection.epoch, update);
                }
            }
        }
    }

    /// Moves messages from a client's queue into its write buffer.
    #[inline(never)]
    pub(super) fn fill_output_from_queue(&mut self, now: Moment, slot: u32) {
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let Some(persistent) = &mut connection.persistent else {
            return;
        };
        if connection.phase != Phase::Live {
            return;
        }
        let idle = connection.outbound.is_idle();
        let delayed = connection
            .delayed_messages
            .as_ref()
            .and_then(|delayed| delayed.last_message());
        persistent
            .order
            .hold(delayed, connection.outbound.last_message());
        let live = &connection.subscriptions;
        let (output, time) = (
            connection.outbound.writer_and_unacked(),
            self.cluster.message_time(now),
        );
        let (principal, rules) = (
            connection.key.principal,
            self.access.permissions(slot).zip(self.cluster.catalog()),
        );
        let is_granted = |one: &Subscription| {
            let filters = one.routes.iter().map(|route| &route.filter);
            rules.is_none_or(|(rules, _)| rules.reads_any(filters))
        };
        // Below feature level 11, the send window cannot grow for withheld messages.
        let has_others = LazyCell::new(|| {
            self.cluster.has_level_11()
                && (live.iter()).any(|one| one.qos != QoS::AtMostOnce && is_granted(one))
        });
        let access = |form, name: &str| {
            let is_readable = match rules {
                Some((rules, catalog)) => rules.allows_name(&principal.space, name, catalog),
                None => !is_of_other(&principal, PRESENCE, name),
            };
            if is_readable {
                ReadAccess::Allowed
            } else if !(live.iter()).any(|one| one.takes(form, name) && !is_granted(one)) {
                ReadAccess::Denied
            } else if *has_others {
                ReadAccess::SuspendedBesideOthers
            } else {
                ReadAccess::Suspended
            }
        };
        let pumped = persistent.pump(output, &mut self.buffers, live, time, access);
        self.counters.skipped_stored(pumped.skipped, &principal);
        if let Some(expiry) = persistent.withheld_expiry() {
            self.schedule.withheld.insert(slot, expiry);
            if persistent.is_searching() {
                self.schedule.reading_retained.push(slot);
            }
        }
        let wanted = persistent.poll_fetch();
        for (qos, messages) in pumped.published.into_iter().enumerate() {
            self.counters.delivered(qos, messages);
        }
        self.subscriptions
            .count_sent(connection.space, pumped.published.iter().sum());
        self.counters.inflight_out += pumped.taken_up;
        (0..pumped.released).for_each(|_| self.counters.packet_out(Kind::Pubrel));
        if pumped != Default::default() {
            self.outbox.mark_dirty(slot, connection);
            self.handle_new_output(now, slot, idle);
        }
        if let Some(messages) = wanted {
            let conn = self.connections.reference(slot);
            let conn = conn.in_shard(self.settings.id);
            self.outbox.fetches.push(Fetch { conn, messages });
        }
        // Messages that were sent at QoS 0 count as acknowledged.
        self.send_session_updates(now, slot);
    }

    /// Handles contents of a client's queue that were read from disk. The connection may have ended.
    pub fn handle_fetched(&mut self, now: Moment, conn: ConnId, contents: Contents) {
        let connection = self.connections.find(conn.into());
        if let Some(persistent) = connection.and_then(|c| c.persistent.as_mut()) {
            persistent.handle_fetched(contents);
            self.fill_output(now, conn.slot);
            self.close_slow_consumers(now);
        }
    }

    /// Handles the log's answer to a message that also went by the links.
    pub(super) fn handle_enqueue_result(&mut self, now: Moment, key: u64, outcome: Outcome) {
        let Outcome::Refused(refusal) = outcome else {
            let requester = self.confirmations.confirm_log(key);
            return self.notify(now, requester);
        };
        match self.confirmations.cancel(key).0 {
            Some(Requester::Publish(of, _)) => {
                if self.connections.find(of).is_some() {
                    self.close_refused(now, of.slot, refusal);
                }
            }
            Some(Requester::Api(number)) => self.answer_api_publish(number, outcome),
            // Only a publisher's own shard puts its message into the log.
            Some(Requester::Relay(..) | Requester::PathChange(_)) | None => {}
        }
    }
}
