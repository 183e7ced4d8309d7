//! Sends the queue of a persistent session to its client, and tells the log what the client has acknowledged.
//!
//! The shard has one for each connection with a persistent session. The queue itself is in the replicated state. The
//! send window must move only when the log has an acknowledgement: so the next connection of the session, maybe on
//! another node, leaves out no message and repeats none at QoS 2.

use crate::{
    ids::LogPosition,
    protocol::{
        body::{Expiry, Remaining},
        codec::{PacketId, QoS, ReasonCode},
    },
    session::{
        Contents, ControlPacket, MissingContents, OutgoingPublish, PacketWriter, Pool, SessionBug,
        SkippedCounts, Subscription, UnackedMessages,
        fetched_contents::FetchedContents,
        packet_writer::PUMP_BYTES,
        queue_order::{QueueOrder, SendTime},
        sent_window::{DeliveryStep, SentWindow},
        suspension::{ReadAccess, Suspension, Widening},
        withheld_messages::WithheldMessages,
    },
    state::{
        catalog::TopicForm,
        injected_bug::InjectedBug,
        persistent_sessions::{
            Backlog, Content, QueueEntry, SessionFilters, UNKNOWN_POSITION, WINDOW,
        },
        replica::SessionUpdate,
    },
    time::{ClusterTime, MessageTime, Moment},
};

/// The highest packet identifier of the queue in a connection with groups, so that a late acknowledgement of a group's message
/// cannot count for a queued one. It is above the largest window. It also leaves a gap below [`super::unacked::FIRST_GROUP_ID`], since
/// after a node's failure the whole window counts as sent and keeps its identifiers.
const LAST_ID_BESIDE_GROUPS: u16 = 24_576;

/// How much of the queue one connection has sent, and what was acknowledged.
///
/// - `sent` are positions in order, all below `next`, within the window of the queue.
/// - A position leaves `sent` only when the log has consumed it.
#[derive(Debug)]
pub(crate) struct QueueDelivery {
    /// The newest state of the queue; `None` while there is nothing left to send.
    backlog: Option<Box<Backlog>>,
    /// Whether the client was told that there is a session [MQTT-3.2.2-2].
    pub session_present: bool,
    /// Since when the socket is not read, because the client publishes to a full queue.
    pub held_since: Option<Moment>,
    /// How many SUBSCRIBEs and UNSUBSCRIBEs were sent to the log, and how many of them it has applied.
    changes: u64,
    /// UNSUBSCRIBEs that have no UNSUBACK yet, and what it will say.
    pub(crate) unsubscribes: Vec<(PacketId, Vec<ReasonCode>)>,
    /// Whether a subscription of this connection has had a Subscription Identifier.
    pub(crate) has_subscription_ids: bool,
    /// How many messages the client may leave unacknowledged.
    window: u16,
    answered: u64,
    /// Since when the messages that it publishes are skipped, because its own queue is full.
    pub passed_over_since: Option<Moment>,
    /// See [`Backlog::is_short`].
    is_short: bool,
    /// Whether the shard has scheduled the next `Consume` for later.
    pub(crate) is_deferred: bool,
    /// The next `Consume` must not be deferred.
    is_urgent: bool,
    /// Whether the queue is full.
    is_full: bool,
    /// Whether the queue was full when the client came, and has not been short since. Publishers refill it many times meanwhile.
    came_to_full: bool,
    /// The position from which on nothing was sent by this connection.
    next: u64,
    /// Below this position, an earlier connection may have sent the messages.
    sent_before: u64,
    /// See [`Backlog::begun`].
    begun_before: u64,
    /// Below this position, the messages were queued before this connection came.
    queued_before: u64,
    sent: SentWindow,
    /// Below this position the client has acknowledged everything, and the log was asked to remove it.
    consume_requested: u64,
    /// Below this position the log has removed everything.
    consumed: u64,
    /// The end of the queue in the newest state.
    seen: u64,
    /// While a SUBSCRIBE waits for its SUBACK, messages from this position on are sent only if another subscription
    /// takes them.
    held_from: Option<u64>,
    /// Positions of QoS 2 messages that the client has received. The log has to be told.
    received: Vec<u64>,
    /// A position of the `Receive` that is on its way to the log.
    receive_requested: Option<u64>,
    /// The last position of the `Forget` that is on its way.
    forget_requested: Option<u64>,
    /// Nothing more is sent until the log has this `Renumber`; and whether it was requested.
    renumbering: Option<(u64, PacketId, bool)>,
    pub(crate) order: QueueOrder,
    /// Contents that were read back from disk.
    fetched: FetchedContents,
    /// Which messages the queue takes; see [`Backlog::filters`].
    filters: Option<SessionFilters>,
    suspension: Option<Box<Suspension>>,
    withheld: Option<Box<WithheldMessages>>,
    planted: InjectedBug<SessionBug>,
}

/// What [`QueueDelivery::pump`] has written: messages by QoS, and PUBRELs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentCounts {
    pub published: [u64; 3],
    pub released: u64,
    /// PUBRELs for messages that an earlier connection had sent.
    pub taken_up: u64,
    pub skipped: SkippedCounts,
}

impl QueueDelivery {
    /// Begins with a queue as its new connection finds it.
    pub(crate) fn new(
        mut backlog: Backlog,
        session_present: bool,
        window: u16,
        planted: InjectedBug<SessionBug>,
    ) -> Self {
        let mut order = QueueOrder::default();
        order.handle_backlog(&backlog);
        Self {
            session_present,
            held_since: None,
            changes: backlog.answered,
            unsubscribes: Vec::new(),
            has_subscription_ids: false,
            window,
            answered: backlog.answered,
            passed_over_since: None,
            is_short: backlog.is_short,
            is_deferred: false,
            is_urgent: false,
            is_full: backlog.is_full,
            came_to_full: backlog.is_full,
            next: backlog.first,
            sent_before: backlog.sent,
            begun_before: backlog.begun,
            queued_before: backlog.next,
            sent: SentWindow::default(),
            consume_requested: backlog.first,
            consumed: backlog.first,
            received: Vec::new(),
            receive_requested: None,
            forget_requested: None,
            renumbering: None,
            order,
            seen: backlog.next,
            held_from: None,
            fetched: FetchedContents::default(),
            filters: backlog.filters.take(),
            suspension: None,
            withheld: None,
            planted,
            backlog: Some(Box::new(backlog)),
        }
    }

    /// This connection has sent nothing from this position on.
    pub(crate) fn sent_below(&self) -> u64 {
        let passed = self.suspension.as_ref().map_or(0, |one| one.passed_below);
        self.next.max(passed)
    }

    /// The position for the release of the session. The messages below it no longer expire, so none of them may be unsent.
    pub(crate) fn reported_position(&self) -> u64 {
        match self.sent.has_withheld() || self.sent_below() > self.next {
            true => UNKNOWN_POSITION,
            false => self.next,
        }
    }

    /// Takes what the former owner has reported as sent. Nothing was sent during the handover.
    pub(crate) fn handle_handover_ended(&mut self, backlog: &Backlog) {
        (self.sent_before, self.begun_before) = (backlog.sent, backlog.begun);
    }

    /// How many messages the client has not acknowledged.
    pub(crate) fn unacked(&self) -> usize {
        self.sent.unacked()
    }

    /// Whether the window has room, beside the unacknowledged messages of groups.
    #[inline]
    pub(super) fn has_room(&self, shared: &UnackedMessages) -> bool {
        self.sent.unacked() + shared.len() < usize::from(self.window)
    }

    /// Whether a message of the queue has this identifier.
    pub(super) fn uses(&self, id: PacketId) -> bool {
        self.sent.find(id).is_some()
    }

    /// Whether the queue has no room for more.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Whether the last [`Self::pump`] left anything to send.
    pub(crate) fn has_unsent(&self) -> bool {
        self.backlog.is_some()
    }

    /// The expiry of the withheld message at which the last [`Self::pump`] stopped.
    #[inline]
    pub(crate) fn withheld_expiry(&self) -> Option<Expiry> {
        Some(self.withheld.as_ref()?.first()?.1)
    }

    /// Whether [`Self::pump`] has to be called again, to search on behind a withheld message.
    pub(crate) fn is_searching(&self) -> bool {
        self.withheld.as_ref().is_some_and(|one| one.is_searching)
    }

    /// Whether the client has acknowledged all that it can get.
    pub(crate) fn is_drained(&self) -> bool {
        (self.backlog.is_none() || self.withheld_expiry().is_some()) && self.sent.is_empty()
    }

    /// As [`Self::is_drained`], but acknowledgements may still be deferred.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_drained() || self.is_deferred && !self.has_unsent() && self.unacked() == 0
    }

    /// A SUBSCRIBE goes to the log: no messages of it may be sent before its SUBACK.
    pub(crate) fn hold_new(&mut self) {
        self.held_from.get_or_insert(self.seen);
    }

    /// Every SUBSCRIBE has its SUBACK.
    pub(crate) fn release_new(&mut self) {
        self.held_from = None;
        self.recheck_suspended();
    }

    /// The client's rules have changed. Returns whether the queue has to be pumped for that.
    pub(crate) fn handle_new_rules(&mut self) -> bool {
        let suspension = self.suspension.as_deref_mut();
        suspension.map(Suspension::handle_new_rules).is_some()
    }

    fn recheck_suspended(&mut self) {
        if let Some(suspension) = &mut self.suspension {
            suspension.recheck();
        }
    }

    /// Takes a newer state of the queue. Returns whether the client has to be closed, since it let its queue fill up. A
    /// client that came back to a full queue may empty it first.
    pub(crate) fn handle_backlog(&mut self, mut backlog: Backlog) -> bool {
        self.filters = backlog.filters.take();
        self.answered = backlog.answered;
        self.is_short = backlog.is_short;
        self.is_full = backlog.is_full;
        // Withheld messages fill the queue through no fault of the client.
        self.came_to_full |= self.withheld_expiry().is_some();
        self.came_to_full &= !backlog.is_short;
        let has_let_fill = backlog.is_full && !self.came_to_full;
        self.consumed = backlog.first;
        self.seen = backlog.next;
        self.consume_requested = self.consume_requested.max(backlog.first);
        self.receive_requested
            .take_if(|position| backlog.get(*position).is_none_or(|entry| entry.is_received));
        self.sent.remove_below(backlog.first);
        if (self.forget_requested)
            .take_if(|position| backlog.get(*position).is_none())
            .is_some()
        {
            self.sent.remove_forgotten();
        }
        self.renumbering.take_if(|(position, id, _)| {
            backlog.packet_ids().last_restart() == Some((*position, *id))
        });
        self.order.handle_backlog(&backlog);
        self.next = self.next.max(backlog.first);
        self.backlog = Some(Box::new(backlog));
        has_let_fill
    }

    /// A SUBSCRIBE or UNSUBSCRIBE goes to the log.
    pub(crate) fn count_change(&mut self) {
        self.changes += 1;
        self.recheck_suspended();
    }

    /// One of them has not gone there after all.
    pub(crate) fn withdraw_change(&mut self) {
        self.changes -= 1;
    }

    /// Whether the log has changes of subscriptions that this connection does not know to be applied.
    pub(crate) fn is_behind(&self) -> bool {
        self.answered < self.changes
    }

    /// At which QoS the session took a message when it was published; `None` if it did not. At QoS 1 and 2 the message
    /// comes from the queue, at QoS 0 by links: both ways decide by the subscriptions of that time, so that it comes
    /// once.
    ///
    /// `best` is the QoS by the present subscriptions of the shard; `is_changing` says that the log may have others.
    /// `name` is the canonical topic, or its name by an alias.
    #[inline]
    pub(crate) fn qos_when_published(
        &self,
        best: QoS,
        is_changing: bool,
        as_of: LogPosition,
        (form, name): (TopicForm, &str),
        is_own: bool,
    ) -> Option<QoS> {
        match &self.filters {
            Some(filters)
                if (is_changing || !filters.is_same_since(as_of))
                    && !self.planted.has(SessionBug::WayByTables) =>
            {
                filters.qos_at(as_of, form, name, is_own)
            }
            _ => Some(best),
        }
    }

    /// When a QoS 0 message with this topic and alias may be sent; see [`QueueOrder::send_time`].
    #[inline]
    pub(crate) fn send_time(&mut self, last_message: u64, names: [&str; 2]) -> SendTime {
        let backlog = self.backlog.as_deref().map(|backlog| (backlog, self.next));
        self.order.send_time(last_message, names, backlog)
    }

    /// The client acknowledged a message at QoS 1; whether one waited for that.
    pub(crate) fn handle_puback(&mut self, id: PacketId) -> bool {
        self.step(id, DeliveryStep::Puback, DeliveryStep::Nothing)
            .is_some()
    }

    /// The client has received a message at QoS 2. `false` if no message waited for that: the PUBREL may then leave at
    /// once.
    pub(crate) fn handle_pubrec(&mut self, id: PacketId) -> bool {
        if self.planted.has(SessionBug::PubrelBeforeLog) {
            let position = self.step(id, DeliveryStep::Pubrec, DeliveryStep::Pubcomp);
            self.received.extend(position);
            return false;
        }
        match self.step(id, DeliveryStep::Pubrec, DeliveryStep::Log) {
            Some(position) => self.received.push(position),
            // A repeated PUBREC. The PUBREL leaves when the log knows of the first one.
            None => {
                return self
                    .sent
                    .find(id)
                    .is_some_and(|at| self.sent.get(at).1 == DeliveryStep::Log);
            }
        }
        true
    }

    /// The client has refused a message at QoS 2, which ends its delivery [MQTT-4.4.0-2]; whether one waited for a PUBREC.
    pub(crate) fn handle_refusal(&mut self, id: PacketId) -> bool {
        // Reported at once: a refused message must not be resent.
        self.is_urgent = true;
        self.step(id, DeliveryStep::Pubrec, DeliveryStep::Nothing)
            .is_some()
    }

    /// The client is done with a message of QoS 2; whether one waited for that.
    pub(crate) fn handle_pubcomp(&mut self, id: PacketId) -> bool {
        self.step(id, DeliveryStep::Pubcomp, DeliveryStep::Nothing)
            .is_some()
    }

    /// Whether the next update is a `Consume` or `Forget` for which neither the client nor a publisher waits.
    pub(crate) fn may_defer_update(&self) -> bool {
        self.is_short
            && self.received.is_empty()
            && !self.is_urgent
            && self.renumbering.is_none()
            && (self.suspension.as_ref()).is_none_or(|one| one.widening != Widening::Due)
            && (self.is_deferred || self.has_unreported_acks())
    }

    /// A deferred `Consume` is due. It may still have to wait for its predecessor, but for no other interval.
    pub(crate) fn end_deferral(&mut self) {
        self.is_deferred = false;
        self.is_urgent |= self.has_unreported_acks();
    }

    /// The next update for the log, if there is one. Only one of each kind is sent at a time, so that
    /// neither a fast client nor a slow log causes many.
    pub(crate) fn poll_update(&mut self) -> Option<SessionUpdate> {
        if !self.received.is_empty() && self.receive_requested.is_none() {
            return self.poll_last_update();
        }
        if let Some((position, id, is_requested @ false)) = &mut self.renumbering {
            *is_requested = true;
            return Some(SessionUpdate::Renumber(*position, *id));
        }
        if let Some(suspension) = &mut self.suspension
            && suspension.widening == Widening::Due
        {
            suspension.widening = Widening::Requested;
            return Some(SessionUpdate::WidenWindow);
        }
        let consume = (self.consume_requested <= self.consumed).then(|| self.poll_consume());
        consume.flatten().or_else(|| self.poll_forget())
    }

    /// As [`Self::poll_update`], but does not wait for an earlier `Consume`, since the connection ends.
    pub(crate) fn poll_last_update(&mut self) -> Option<SessionUpdate> {
        if !self.received.is_empty() {
            self.receive_requested = self.received.last().copied();
            return Some(SessionUpdate::Receive(std::mem::take(&mut self.received)));
        }
        self.poll_consume()
    }

    fn poll_consume(&mut self) -> Option<SessionUpdate> {
        self.consume_requested = self.next_consume()?;
        self.is_urgent = false;
        Some(SessionUpdate::Consume(self.consume_requested))
    }

    fn poll_forget(&mut self) -> Option<SessionUpdate> {
        let positions = self.may_forget().then(|| self.sent.forget())?;
        self.forget_requested = positions.last().copied();
        self.is_urgent = false;
        Some(SessionUpdate::Forget(positions))
    }

    fn may_forget(&self) -> bool {
        self.sent.has_acked_behind_unacked() && self.forget_requested.is_none()
    }

    fn has_unreported_acks(&self) -> bool {
        self.next_consume().is_some() || self.may_forget()
    }

    fn next_consume(&self) -> Option<u64> {
        let open = self.sent.first_unacked();
        let open = open.filter(|_| !self.planted.has(SessionBug::ConsumedPastUnacked));
        let below = open.unwrap_or(self.next);
        (below > self.consume_requested && !self.sent.is_empty()).then_some(below)
    }

    /// The positions that the client has acknowledged although one before them is unacknowledged. The connection ends,
    /// and the log has to be told.
    pub(crate) fn acked_behind_unacked(&self) -> Vec<u64> {
        self.sent.acked_behind_unacked()
    }

    /// Writes as many messages as the send window and the buffer allow. `live` are the subscriptions that have their
    /// SUBACK. `shared` are the messages of groups, which count towards the window too. `access` is
    /// asked with the canonical topic of each message, or its name by an alias.
    pub(crate) fn pump(
        &mut self,
        (writer, shared): (&mut PacketWriter, &UnackedMessages),
        pool: &mut Pool,
        live: &[Subscription],
        time: MessageTime,
        access: impl Fn(TopicForm, &str) -> ReadAccess,
    ) -> SentCounts {
        let mut pumped = SentCounts::default();
        let Some(mut backlog) = self.backlog.take() else {
            return pumped;
        };
        if self.planted.has(SessionBug::WindowByAsked) {
            backlog.window_end += self.consume_requested - backlog.first;
            backlog.first = self.consume_requested;
        }
        let (planted, sent_before) = (self.planted, self.sent_before);
        self.sent.release(|position, id| {
            let is_known = backlog.get(position).is_none_or(|entry| entry.is_received);
            if is_known {
                writer.write(pool, &ControlPacket::Pubrel(id));
                pumped.released += 1;
            }
            is_known
        });
        let withheld = self.withheld.as_mut().and_then(|one| one.resume(time));
        let is_rewinding = self.suspension.is_some() && !self.rewind();
        while writer.len() < PUMP_BYTES && self.renumbering.is_none() && !is_rewinding {
            let Some((position, entry)) = backlog.at_or_after(self.next) else {
                break;
            };
            let is_held = self.held_from.is_some_and(|from| position >= from);
            if is_held && !entry.is_received && !is_of(live, &entry)
                || self.order.holds(entry.message.number())
                || (self.suspension.as_ref())
                    .is_some_and(|one| one.is_stopped_at(position, time.cluster))
            {
                break;
            }
            let Some(id) = self.packet_id(&backlog, position, shared) else {
                break;
            };
            let awaits = if entry.is_received {
                writer.write(pool, &ControlPacket::Pubrel(id));
                pumped.released += 1;
                pumped.taken_up += 1;
                DeliveryStep::Pubcomp
            } else if is_over(self.queued_before, position, &entry) {
                DeliveryStep::Nothing
            } else if let Some(first) = withheld.filter(|(first, _)| *first == position)
                && !self.drops_withheld(first, &entry, &backlog, time)
            {
                break;
            } else {
                if entry.qos != QoS::AtMostOnce && (!self.has_room(shared) || shared.contains(id)) {
                    break;
                }
                if entry.qos == QoS::ExactlyOnce && !shared.takes_qos_2(self.sent.unacked_qos_2()) {
                    break;
                }
                // A full queue cannot drop what was sent, so a large window must not cover all of it.
                if self.sent.is_above(backlog.max_bytes() / 2) && position >= sent_before {
                    break;
                }
                let content = entry.message.content();
                let Some(content) = content.or_else(|| self.fetched.take(position)) else {
                    self.fetched.miss();
                    if planted.has(SessionBug::PassedWhileFetched) {
                        self.next = position + 1;
                    }
                    break;
                };
                let dup = position < sent_before;
                let access = access(entry.form, content.topic.as_str());
                // Expiry does not apply once delivery is known to have begun [MQTT-4.3.3-7].
                if let Some(expiry) = content.body.expiry()
                    && position >= self.begun_before
                    && expiry.is_over(time)
                    && !planted.has(SessionBug::ExpiredDelivered)
                {
                    if expiry.remaining(time) == Remaining::Withheld
                        && !self.drops_withheld((position, expiry), &entry, &backlog, time)
                    {
                        break;
                    }
                    pumped.skipped.expired += 1;
                    self.skip((position, entry.qos), &mut pumped)
                } else if access != ReadAccess::Allowed {
                    let message = (position, entry.qos);
                    match self.pass_unreadable(access, &backlog, message, time.cluster, &mut pumped)
                    {
                        Some(awaits) => awaits,
                        None => break,
                    }
                } else {
                    let subscription_ids = self.subscription_ids(live, &entry, &content);
                    let message = OutgoingPublish {
                        topic: entry.form.name(content.topic.as_str()),
                        body: content.body.at(time),
                        qos: entry.qos,
                        retain: entry.retain,
                        dup,
                        subscription_ids: &subscription_ids,
                    };
                    let id = || (entry.qos != QoS::AtMostOnce).then_some(id);
                    if writer.write_message(pool, &message, &content.body.payload, id) {
                        pumped.published[usize::from(entry.qos.bits())] += 1;
                        DeliveryStep::first(entry.qos)
                    } else {
                        pumped.skipped.too_large += 1;
                        DeliveryStep::Nothing
                    }
                }
            };
            self.sent
                .push((position, id), entry.message.bytes(), awaits);
            self.next = position + 1;
        }
        // Without more to send, the old state of the queue is dropped: it would keep messages in memory that others
        // have acknowledged. A newer one comes when the send window moves.
        let unsent = backlog.next_message(self.next);
        self.order.handle_pumped(&backlog, unsent);
        let has_more = unsent.is_some_and(|(position, _)| position < backlog.window_end);
        if has_more || self.sent.awaits_log() || self.sent.has_withheld() {
            self.backlog = Some(backlog);
        }
        pumped
    }

    /// Whether a message that only the wall clock calls expired is dropped. Otherwise the queue has to stop in front of it.
    #[cold]
    fn drops_withheld(
        &mut self,
        message: (u64, Expiry),
        entry: &QueueEntry,
        backlog: &Backlog,
        time: MessageTime,
    ) -> bool {
        // A full queue may hold the publisher of the message that would overtake, so it drops its oldest one.
        let makes_room = backlog.is_full && self.sent.is_empty();
        let blocks_parked = self.order.parked_until >= Some(entry.message.number());
        let queued_before = self.queued_before;
        let is_over = |position, entry: &QueueEntry| is_over(queued_before, position, entry);
        let withheld = self.withheld.get_or_insert_default();
        makes_room
            || blocks_parked
            || withheld.is_overtaken(message, (backlog, &mut self.fetched), time, is_over)
    }

    /// Withholds or drops a message that the client may not read. `None` if the queue has to stop in front of it.
    #[cold]
    fn pass_unreadable(
        &mut self,
        access: ReadAccess,
        backlog: &Backlog,
        (position, qos): (u64, QoS),
        time: ClusterTime,
        pumped: &mut SentCounts,
    ) -> Option<DeliveryStep> {
        if access != ReadAccess::Denied {
            let suspension = self.suspension.get_or_insert_default();
            if access == ReadAccess::Suspended {
                suspension.stop_at(position);
                return None;
            }
            if self.sent.may_withhold(backlog.max_withheld()) {
                if suspension.widening == Widening::Unneeded {
                    suspension.widening = Widening::Due;
                    // The client must not get more at once than before.
                    self.window = self.window.min(backlog.window());
                }
                return Some(DeliveryStep::Withheld);
            }
            if suspension.block_at(position, time) {
                return None;
            }
        }
        pumped.skipped.unreadable += 1;
        Some(self.skip((position, qos), pumped))
    }

    /// Ends the delivery of a message that this connection does not send.
    fn skip(&mut self, (position, qos): (u64, QoS), pumped: &mut SentCounts) -> DeliveryStep {
        // The client may hold the identifier of a QoS 2 message, which only a PUBREL frees.
        if position < self.sent_before && qos == QoS::ExactlyOnce {
            self.received.push(position);
            pumped.taken_up += 1;
            return DeliveryStep::Log;
        }
        DeliveryStep::Nothing
    }

    /// Goes back to the first withheld message, if those have to be checked again. Returns `false` while that waits for the
    /// acknowledgements of later messages, since the window is ordered by position.
    #[cold]
    fn rewind(&mut self) -> bool {
        let Some(suspension) = self.suspension.as_mut().filter(|one| one.is_rewinding) else {
            return true;
        };
        if self.sent.has_withheld() {
            let Some(first) = self.sent.take_withheld() else {
                return false;
            };
            suspension.passed_below = suspension.passed_below.max(self.next);
            self.next = first;
            // Its search began behind these messages.
            self.withheld = None;
        }
        suspension.is_rewinding = false;
        true
    }

    /// The identifier of the next message, or `None` if the log has to give it another first. This is decided even for a message
    /// that is skipped: so no earlier connection can have passed a position that this one renumbers.
    #[inline]
    fn packet_id(
        &mut self,
        backlog: &Backlog,
        position: u64,
        shared: &UnackedMessages,
    ) -> Option<PacketId> {
        if self.planted.has(SessionBug::IdentifiersAnew) {
            return Some(Backlog::packet_id(
                position.saturating_sub(self.sent_before),
            ));
        }
        let ids = backlog.packet_ids();
        let id = ids.of(position);
        let is_for_groups =
            |id: PacketId| shared.has_groups() && id.value() > LAST_ID_BESIDE_GROUPS;
        let is_taken = self.sent.has_id_below(id, ids.unique_from(position))
            || is_for_groups(id) && position >= self.sent_before;
        if !is_taken || !backlog.can_renumber {
            return Some(id);
        }
        let used = self.sent.ids();
        let mut later = std::iter::successors(Some(id), |id| Some(id.next())).take(u16::MAX.into());
        let free = later.find(|id| !used.contains(id) && !is_for_groups(*id));
        self.renumbering = free.map(|id| (position, id, false));
        None
    }

    /// The identifiers of the present subscriptions that match a message. Queues do not store them, so that equal ones
    /// stay shared.
    fn subscription_ids(
        &self,
        live: &[Subscription],
        entry: &QueueEntry,
        content: &Content,
    ) -> Vec<u32> {
        if !self.has_subscription_ids {
            return Vec::new();
        }
        let matching = live.iter().filter(|one| {
            one.options.id.is_some() && one.takes(entry.form, content.topic.as_str())
        });
        matching
            .filter_map(|one| Some(one.options.id?.get()))
            .collect()
    }

    /// The messages whose contents are to be read back, if the last pump missed one.
    pub(crate) fn poll_fetch(&mut self) -> Option<MissingContents> {
        let backlog = self.backlog.as_ref()?;
        let search = self.withheld.as_ref().filter(|one| one.first().is_some());
        let mut next = search.map_or(self.next, |search| search.searched_below);
        let most = search.map_or(usize::MAX, |_| WINDOW as usize);
        let ahead = std::iter::from_fn(|| {
            let (position, entry) = match search {
                None => backlog.at_or_after(next)?,
                Some(_) => backlog.at_or_beyond_window(next)?,
            };
            next = position + 1;
            Some((position, entry))
        });
        // The first is the one that was missed. It is asked for even if its content is in memory again: only the answer
        // lets the pump go on.
        let mut is_first = true;
        let ahead = ahead
            .take(most)
            .filter(|(at, entry)| !entry.is_received && !is_over(self.queued_before, *at, entry))
            .filter(|(_, entry)| std::mem::take(&mut is_first) || entry.message.is_on_disk());
        self.fetched
            .poll(ahead.map(|(position, entry)| (position, entry.message)))
    }

    /// The contents were read back.
    pub(crate) fn handle_fetched(&mut self, contents: Contents) {
        self.fetched.handle(contents);
    }

    fn step(&mut self, id: PacketId, from: DeliveryStep, to: DeliveryStep) -> Option<u64> {
        let at = self.sent.find(id)?;
        let (position, awaits) = self.sent.get(at);
        (awaits == from).then(|| {
            self.sent.set(at, to);
            position
        })
    }
}

/// Whether a message came for one of these subscriptions; a retained message came for a new one. What is not in memory
/// may wait.
fn is_of(live: &[Subscription], entry: &QueueEntry) -> bool {
    let content = entry.message.content().filter(|_| !entry.retain);
    content.is_some_and(|content| {
        let mut live = live.iter();
        live.any(|subscription| subscription.takes(entry.form, content.topic.as_str()))
    })
}

/// Whether a message ended with the connection that it came for: at QoS 0 nothing is kept for a client that is away,
/// nor sent twice [MQTT-4.3.1-1].
fn is_over(queued_before: u64, position: u64, entry: &QueueEntry) -> bool {
    position < queued_before && entry.qos == QoS::AtMostOnce
}
