//! All persistent sessions with their subscriptions and queues.
//!
//! Only apply changes them. No call may take long: what an ended session leaves is removed in pieces by later calls.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::{
    ids::{ConnId, Incarnation, LogPosition, Principal, SessionKey, SpaceId},
    protocol::codec::PacketId,
    state::persistent_sessions::{
        Backlog, Content, Counts, DeliveryState, Message, PersistentSession, QueueEntry,
        QueuedFilter, SessionLimits, SessionNumber, SessionQueue, UNKNOWN_POSITION,
        block::ExtendedBlocks,
        entry::bytes_of,
        held_messages::{HeldMessages, RemovedReferences},
        message_counts::Overflows,
        persistent_session::{DeliveryPaths, NOT_BEGUN},
        queued_filters::Subscribers,
        reference::Reference,
        session_queue::{SharedQueue, Usage, WindowUnit},
        subscription_changes::Changes,
        tick::Tick,
    },
    time::WallTime,
};

/// The persistent sessions of all spaces; a clone is O(1).
///
/// - `numbers`, `sessions` and `queues` name the same sessions; `spaces` sums them up.
/// - `held` counts the references of `queues` and of `ended`.
/// - `offline` holds the sessions that have an end.
#[derive(Clone, Debug, Default)]
pub struct PersistentSessions {
    pub(super) numbers: OrdMap<Arc<SessionKey>, SessionNumber>,
    pub(super) sessions: OrdMap<SessionNumber, Arc<PersistentSession>>,
    pub(super) queues: OrdMap<SessionNumber, SharedQueue>,
    /// The empty queue of the sessions that were left last: they share it, until they get something else.
    pub(super) empty: Option<Arc<SessionQueue>>,
    pub(super) held: HeldMessages,
    pub(super) subscribers: Subscribers,
    pub(super) changes: Changes,
    pub(super) spaces: OrdMap<SpaceId, Usage>,
    pub(super) offline: OrdSet<(WallTime, SessionNumber)>,
    /// The queues of ended sessions with messages that are still to be removed.
    pub(super) ended: OrdMap<SessionNumber, SharedQueue>,
    pub(super) next_message: u64,
    pub(super) counts: Counts,
    pub(super) shares_by_login: bool,
    pub(super) deliveries: OrdMap<SessionNumber, Arc<DeliveryState>>,
    pub(super) window_unit: WindowUnit,
    /// From feature level 11 on; see [`super::Unreported`].
    pub(super) tracks_unreported: bool,
    /// Messages that expire by this time may be removed.
    pub(super) now: Tick,
    /// How many copies were removed for that since the state was loaded.
    pub(crate) expired: u64,
    pub(crate) overflows: Overflows,
}

/// A session that a connection took over or began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenedSession {
    pub number: SessionNumber,
    /// Whether it was there before.
    pub began: SessionStart,
}

/// Whether a session is new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionStart {
    Now,
    Before,
}

/// The space has as many persistent sessions as it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the registry or broker has reached its persistent session limit")]
pub(crate) struct TooManySessions;

impl PersistentSessions {
    /// Opens a session for a new owner: the one of this name, or a new one, whose number `at` is.
    ///
    /// # Errors
    /// [`TooManySessions`]: the space has as many persistent sessions as it may.
    pub(crate) fn open(
        &mut self,
        key: &Arc<SessionKey>,
        limits: SessionLimits,
        at: LogPosition,
    ) -> Result<OpenedSession, TooManySessions> {
        if let Some(number) = self.numbers.get(key).copied() {
            self.resume(number, limits);
            return Ok(OpenedSession {
                number,
                began: SessionStart::Before,
            });
        }
        if self.usage(&key.principal.space).sessions >= limits.space_sessions {
            return Err(TooManySessions);
        }
        Ok(OpenedSession {
            number: self.begin(key, limits, at),
            began: SessionStart::Now,
        })
    }

    /// Gives an existing session to a new connection.
    pub(crate) fn resume(&mut self, number: SessionNumber, limits: SessionLimits) {
        // The session still has a connection, which reports only at the end of the handover how much it has sent.
        if self
            .get(number)
            .is_some_and(|session| session.expires_at.is_none())
        {
            self.disconnect(number, None);
        }
        if let Some((session, queue)) =
            (self.sessions.get_mut(&number)).zip(self.queues.get_mut(&number))
        {
            move_end(&mut self.offline, (number, Arc::make_mut(session)), None);
            let queue = queue.own();
            (queue.is_away, queue.limits) = (false, limits);
        }
    }

    /// Begins a session whose name is not in use, even above the limit of its space.
    pub fn begin(
        &mut self,
        key: &Arc<SessionKey>,
        limits: SessionLimits,
        at: LogPosition,
    ) -> SessionNumber {
        self.count_session(&key.principal);
        let number = SessionNumber(at);
        let session = PersistentSession {
            key: Arc::clone(key),
            subscriptions: Arc::default(),
            answered: 0,
            paths: DeliveryPaths::default(),
            changes: OrdMap::new(),
            sent: 0,
            unreported: None,
            received: OrdSet::new(),
            expires_at: None,
            expiry_secs: None,
        };
        self.numbers.insert(Arc::clone(key), number);
        self.sessions.insert(number, Arc::new(session));
        let queue = Arc::new(SessionQueue::new(limits, false, 0));
        self.queues.insert(number, SharedQueue::new(0, queue));
        number
    }

    /// Before the session is in `numbers`.
    pub(super) fn count_session(&mut self, principal: &Principal) {
        let is_first = !self.has_sessions(principal, 1);
        let usage = self.spaces.entry(principal.space).or_default();
        usage.sessions += 1;
        usage.logins += u32::from(is_first);
    }

    /// The send window; 0 if there is no such session.
    pub(crate) fn window(&self, number: SessionNumber) -> u16 {
        self.queue(number).map_or(0, |queue| queue.window)
    }

    /// Sets the send window. It is at least [`super::WINDOW`], covers all that earlier connections may have sent, and otherwise
    /// leaves half of a full queue that can be dropped.
    pub(crate) fn set_window(&mut self, number: SessionNumber, asked: u16) {
        if let Some((session, queue)) = self.sessions.get(&number).zip(self.queues.get_mut(&number))
        {
            queue.fit_window(asked, session.sent, self.window_unit);
        }
    }

    /// Lets the send window cover the most messages that a connection withholds, and [`super::WINDOW`] further ones. It never
    /// shrinks, since the connection may have sent all of it.
    pub(crate) fn widen_window(&mut self, number: SessionNumber) {
        if let Some(shared) = self.queues.get_mut(&number) {
            let limits = shared.queue.limits;
            let wanted = u64::from(limits.max_withheld().0) + super::WINDOW;
            let allowed = wanted.min((limits.messages / 2).into()) as u16;
            if allowed > shared.queue.window {
                shared.own().set_window(allowed);
            }
        }
    }

    /// The session has no connection from now on. `sent`: the connection has sent the messages below this position;
    /// `None` if nobody can say, and then it may have sent all that the window allowed.
    pub(crate) fn disconnect(&mut self, number: SessionNumber, sent: Option<u64>) {
        let Some((session, queue)) =
            (self.sessions.get_mut(&number)).zip(self.queues.get_mut(&number))
        else {
            return;
        };
        let (session, max) = (Arc::make_mut(session), queue.window_end(self.window_unit));
        let reported = sent.filter(|sent| *sent != UNKNOWN_POSITION);
        let reported = reported.map(|sent| sent.min(max));
        let (begun, sent_before) = (session.begun().max(queue.first()), session.sent);
        session.sent = sent_before.max(reported.unwrap_or(max));
        if self.tracks_unreported {
            session.set_unreported(begun.max(reported.unwrap_or(0)), sent_before);
        }
        move_end(&mut self.offline, (number, session), Some(NOT_BEGUN));
        queue.fit_window(0, session.sent, self.window_unit);
        if queue.first() == queue.next() {
            let empty = shared_empty(&mut self.empty, queue.queue.limits);
            *queue = SharedQueue::new(queue.next(), empty);
        } else {
            queue.connection = None;
            queue.own().is_away = true;
            // The part of the send window that was not sent can expire again.
            queue.own().earliest_expiry = Tick::default();
            if queue.first() < session.sent {
                self.count_unacknowledged(number, |oldest| {
                    oldest.connections = oldest.connections.saturating_add(1)
                });
            }
        }
        self.trim_delivery(number);
    }

    pub(crate) fn set_connection(
        &mut self,
        number: SessionNumber,
        connection: Option<(Incarnation, ConnId)>,
    ) {
        if let Some(queue) = self.queues.get_mut(&number) {
            queue.connection = connection;
        }
    }

    /// `None` also if it is not known.
    pub(crate) fn connection(&self, number: SessionNumber) -> Option<(Incarnation, ConnId)> {
        self.queues.get(&number)?.connection
    }

    /// An empty queue of a session without a connection.
    pub(super) fn empty(&mut self, limits: SessionLimits) -> Arc<SessionQueue> {
        shared_empty(&mut self.empty, limits)
    }

    /// Ends a session with all that it has; its entries go with later calls of [`PersistentSessions::remove_ended`].
    pub fn end(&mut self, number: SessionNumber, routes: &mut Vec<QueuedFilter>) {
        self.set_expiry(number, None);
        let (Some(session), Some(queue)) =
            (self.sessions.remove(&number), self.queues.remove(&number))
        else {
            return;
        };
        let space = session.key.principal.space;
        self.numbers.remove(&session.key);
        self.deliveries.remove(&number);
        for subscription in session.subscriptions.iter() {
            self.subscribers
                .remove(session.key.principal, number, subscription, routes);
        }
        self.forget_changes(number, &session);
        let was_last = !self.has_sessions(&session.key.principal, 1);
        if let Some(usage) = self.spaces.get_mut(&space) {
            usage.sessions -= 1;
            usage.logins -= u32::from(was_last);
            usage.bytes -= queue.queue.bytes;
            if *usage == Usage::default() {
                self.spaces.remove(&space);
            }
        }
        if queue.queue.messages > 0 {
            self.ended.insert(number, queue);
        }
    }

    /// Removes up to `max` messages of ended sessions.
    pub(crate) fn remove_ended(&mut self, max: usize) {
        let (mut left, mut removed) = (max, RemovedReferences::default());
        while left > 0
            && let Some((number, queue)) = self.ended.get_min()
        {
            let (number, mut queue) = (*number, queue.clone());
            let gone: Vec<_> = queue.references(0..u64::MAX).take(left).collect();
            for (_, reference) in &gone {
                removed.add(reference.number(), &mut self.held);
            }
            self.counts.ended += gone.len() as u64;
            if gone.len() < left {
                self.ended.remove(&number);
            } else if let Some((last, _)) = gone.last() {
                let first = last + 1 - queue.start;
                queue.own().advance_to(first);
                self.ended.insert(number, queue);
            }
            left -= gone.len();
        }
        removed.flush(&mut self.held);
    }

    /// Whether [`PersistentSessions::remove_ended`] has anything to do.
    pub(crate) fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    /// A message for queues.
    pub fn message(&mut self, content: Content) -> Arc<Message> {
        self.next_message += 1;
        Arc::new(Message::new(self.next_message, content))
    }

    /// Whether a message of so many bytes finds room in a session's queue, and its space's, if they were so many times
    /// as large.
    pub fn has_room(&self, number: SessionNumber, bytes: u64, times: u32) -> bool {
        let session = self.get(number);
        let usage = session.map(|session| self.usage(&session.key.principal.space));
        usage.is_some_and(|usage| self.has_room_within(number, usage, bytes, times))
    }

    /// The space of expired messages counts as free.
    pub(super) fn has_room_within(
        &self,
        number: SessionNumber,
        usage: Usage,
        bytes: u64,
        times: u32,
    ) -> bool {
        let has_room = |queue: &SessionQueue, usage| {
            self.login_shares()
                .has_room((number, queue), usage, bytes, times)
        };
        self.queue(number)
            .is_some_and(|queue| has_room(queue, usage))
            || (self.without_expired(number, usage))
                .is_some_and(|(queue, usage)| has_room(&queue, usage))
    }

    /// How many more messages fit into a session's queue; any number if there is no such session.
    pub(crate) fn free_messages(&self, number: SessionNumber) -> u32 {
        let Some((session, queue)) = self.get(number).zip(self.queue(number)) else {
            return u32::MAX;
        };
        let usage = self.usage(&session.key.principal.space);
        let live = self.without_expired(number, usage);
        let (queue, usage) = live
            .as_ref()
            .map_or((queue, usage), |(queue, usage)| (queue, *usage));
        match self.login_shares().has_room((number, queue), usage, 0, 1) {
            true => queue.limits.messages - queue.messages,
            false => 0,
        }
    }

    /// Counts a message that did not come into a queue, since there was no room.
    pub(crate) fn count_refused(&mut self, number: SessionNumber) {
        self.overflows.add(number, 1);
        self.counts.queued += 1;
        self.counts.dropped += 1;
    }

    /// Puts an entry behind the others of a session, also where there is no room.
    pub(crate) fn push(&mut self, number: SessionNumber, entry: &QueueEntry) {
        let (Some(session), Some(queue)) =
            (self.sessions.get(&number), self.queues.get_mut(&number))
        else {
            return;
        };
        let bytes = bytes_of(&entry.message);
        let queue = queue.own();
        queue.push(
            Reference::of(entry),
            &entry.message,
            &mut ExtendedBlocks::new(1),
        );
        let space = session.key.principal.space;
        self.spaces.entry(space).or_default().bytes += bytes;
        self.held.add(&entry.message, 1);
        self.counts.queued += 1;
    }

    /// The client has acknowledged everything below a position.
    pub(crate) fn consume(&mut self, number: SessionNumber, below: u64) {
        let Some(queue) = self.queues.get(&number) else {
            return;
        };
        let expected = below
            .saturating_sub(queue.first())
            .min(queue.queue.messages.into());
        let mut gone = Vec::with_capacity(usize::try_from(expected).unwrap_or_default());
        let mut first = queue.next();
        // Behind a gap that dropped entries left, the window goes on with the next one.
        for (position, reference) in queue.references(0..u64::MAX) {
            if position >= below {
                first = position;
                break;
            }
            gone.push(reference);
        }
        self.counts.consumed += gone.len() as u64;
        self.remove(number, &gone);
        if let Some(queue) = self.queues.get_mut(&number) {
            let first = first - queue.start;
            queue.own().advance_to(first);
        }
        self.trim_delivery(number);
    }

    /// The client has acknowledged these messages, but not one before them.
    pub(crate) fn forget(&mut self, number: SessionNumber, positions: &[u64]) {
        let mut positions = positions.to_vec();
        positions.sort_unstable();
        let (Some(queue), Some(&from), Some(&last)) = (
            self.queues.get_mut(&number),
            positions.first(),
            positions.last(),
        ) else {
            return;
        };
        let found = queue.references(from..last.saturating_add(1));
        let (positions, gone): (Vec<_>, Vec<_>) = found
            .filter(|(position, _)| positions.binary_search(position).is_ok())
            .map(|(position, reference)| (position - queue.start, reference))
            .unzip();
        if gone.is_empty() {
            return;
        }
        queue.own().clear(&positions);
        self.remove(number, &gone);
        self.counts.consumed += gone.len() as u64;
        self.count_unacknowledged(number, |oldest| oldest.later_messages += gone.len() as u64);
    }

    /// The client has these QoS 2 messages (PUBREC).
    pub(crate) fn receive(&mut self, number: SessionNumber, positions: &[u64]) {
        for position in positions {
            if self.reference(number, *position).is_some() {
                self.change(number, *position, Reference::receive);
            }
        }
    }

    /// Notes that the client has published a message at QoS 2; `false` if it did so before [MQTT-4.3.3-2].
    pub(crate) fn add_received(&mut self, number: SessionNumber, id: PacketId) -> bool {
        let mut is_new = false;
        self.update(number, |session| {
            is_new = session.received.insert(id).is_none();
        });
        is_new
    }

    /// The client released a message that was taken: the identifier may name another one from now on.
    pub fn release(&mut self, number: SessionNumber, id: PacketId) {
        self.update(number, |session| {
            session.received.remove(&id);
        });
        self.set_checksum(number, id, None);
    }

    pub fn get(&self, number: SessionNumber) -> Option<&PersistentSession> {
        self.sessions.get(&number).map(|session| &**session)
    }

    /// The queue of a session.
    pub fn queue(&self, number: SessionNumber) -> Option<&SessionQueue> {
        self.queues.get(&number).map(|queue| &*queue.queue)
    }

    /// The first position that the client of a session has not acknowledged.
    pub(crate) fn first_unacked(&self, number: SessionNumber) -> Option<u64> {
        self.queues.get(&number).map(SharedQueue::first)
    }

    /// The session of a name.
    pub fn number(&self, key: &SessionKey) -> Option<SessionNumber> {
        self.numbers.get(key).copied()
    }

    /// As [`Self::number`], with the name as it is stored.
    pub(crate) fn entry(&self, key: &SessionKey) -> Option<(&Arc<SessionKey>, SessionNumber)> {
        let (key, number) = self.numbers.get_key_value(key)?;
        Some((key, *number))
    }

    /// The sessions of a space, or of one principal there, `max` at most.
    pub fn sessions_of(
        &self,
        space: SpaceId,
        of: Option<Principal>,
        max: usize,
    ) -> Vec<SessionNumber> {
        let from = SessionKey::first_of(space, of);
        let names = self.numbers.range(from..);
        let is_in = |key: &SessionKey| match &of {
            Some(principal) => key.principal == *principal,
            None => key.principal.space == space,
        };
        let own = names.take_while(|(key, _)| is_in(key)).take(max);
        own.map(|(_, number)| *number).collect()
    }

    /// The keys of the sessions from this one on, in order.
    pub fn keys_from<'a>(
        &'a self,
        from: &SessionKey,
    ) -> impl Iterator<Item = &'a SessionKey> + use<'a> {
        self.numbers.range(from.clone()..).map(|(key, _)| &**key)
    }

    /// The entries of a session's queue from a position on, with their positions.
    pub fn entries(
        &self,
        number: SessionNumber,
        from: u64,
    ) -> impl Iterator<Item = (u64, QueueEntry)> {
        let queue = self.queues.get(&number).into_iter();
        queue
            .flat_map(move |queue| queue.references(from.min(queue.next())..queue.next()))
            .filter_map(|(position, reference)| Some((position, self.held.entry(reference)?)))
    }

    /// The number of the newest message; 0 before the first.
    pub fn last_message(&self) -> u64 {
        self.next_message
    }

    /// Whether a principal has at least so many sessions.
    pub(crate) fn has_sessions(&self, principal: &Principal, count: usize) -> bool {
        let from = SessionKey::first_of(principal.space, Some(*principal));
        let own = self.numbers.range(from..);
        let mut own = own.take_while(|(key, _)| key.principal == *principal);
        count == 0 || own.nth(count - 1).is_some()
    }

    /// What the shard of a session's client reads.
    pub fn backlog(&self, number: SessionNumber) -> Option<Backlog> {
        let (session, queue) = (self.get(number)?, self.queues.get(&number)?);
        Some(Backlog {
            queue: queue.clone(),
            held: self.held.clone(),
            session: number,
            delivery: self.deliveries.get(&number).cloned(),
            window_end: queue.window_end(self.window_unit),
            can_renumber: self.window_unit == WindowUnit::Messages,
            last_message: self.next_message,
            held_after: None,
            is_full: queue.queue.is_full(),
            is_short: queue
                .queue
                .is_short(self.usage(&session.key.principal.space), self.window_unit),
            first: queue.first(),
            sent: session.sent,
            begun: session.begun(),
            next: queue.next(),
            answered: session.answered,
            filters: session.paths.are_both().then(|| session.takes()),
        })
    }

    /// How many persistent sessions there are.
    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    /// How many of them have no connection.
    pub fn offline(&self) -> usize {
        self.offline.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Bytes in all queues.
    pub fn bytes(&self) -> u64 {
        self.spaces.values().map(|usage| usage.bytes).sum()
    }

    /// Bytes of the topics and payloads of all messages, each once however many queues it is in; O(1).
    pub fn content_bytes(&self) -> u64 {
        self.held.total()
    }

    /// What became of what was put into queues.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// The sessions whose queues were full and have lost messages that their clients have not noticed yet. It looks at all
    /// sessions.
    pub fn with_dropped_messages(&self) -> impl Iterator<Item = (SessionNumber, &Arc<SessionKey>)> {
        let queues = self.queues.iter();
        let with_dropped = queues.filter(|(_, shared)| shared.queue.has_dropped());
        with_dropped.filter_map(|(number, _)| Some((*number, &self.sessions.get(number)?.key)))
    }

    /// The queues that are not empty. It looks at all sessions.
    pub fn queues_with_messages(&self) -> impl Iterator<Item = (SessionNumber, &SessionQueue)> {
        let queues = self
            .queues
            .iter()
            .map(|(number, shared)| (*number, &*shared.queue));
        queues.filter(|(_, queue)| queue.messages > 0)
    }

    /// What the sessions of a space use.
    pub fn usage(&self, space: &SpaceId) -> Usage {
        self.spaces.get(space).copied().unwrap_or_default()
    }

    fn reference(&self, number: SessionNumber, position: u64) -> Option<Reference> {
        let positions = position..position.checked_add(1)?;
        let queue = self.queues.get(&number)?;
        let found = queue.references(positions).next();
        found.map(|(_, reference)| reference)
    }

    fn change(&mut self, number: SessionNumber, position: u64, change: impl Fn(&mut Reference)) {
        if let Some(queue) = self.queues.get_mut(&number) {
            let position = position - queue.start;
            queue
                .own()
                .change(position..position + 1, |_, reference| change(reference));
        }
    }

    /// Updates the counts for messages that have left a session's queue.
    fn remove(&mut self, number: SessionNumber, gone: &[Reference]) {
        let bytes = self.held.remove_all(gone);
        if let Some(queue) = self.queues.get_mut(&number) {
            let queue = queue.own();
            queue.messages -= u32::try_from(gone.len()).unwrap_or(u32::MAX);
            queue.bytes -= bytes;
        }
        let space = self.get(number).map(|session| session.key.principal.space);
        if let Some(usage) = space.and_then(|space| self.spaces.get_mut(&space)) {
            usage.bytes -= bytes;
        }
    }

    pub(super) fn update(
        &mut self,
        number: SessionNumber,
        change: impl FnOnce(&mut PersistentSession),
    ) {
        if let Some(session) = self.sessions.get_mut(&number) {
            change(Arc::make_mut(session));
        }
    }
}

/// Keeps `offline` in step with the end of a session.
pub(super) fn move_end(
    offline: &mut OrdSet<(WallTime, SessionNumber)>,
    (number, session): (SessionNumber, &mut PersistentSession),
    until: Option<WallTime>,
) {
    if let Some(before) = std::mem::replace(&mut session.expires_at, until) {
        offline.remove(&(before, number));
    }
    if let Some(until) = until {
        offline.insert((until, number));
    }
}

fn shared_empty(last: &mut Option<Arc<SessionQueue>>, limits: SessionLimits) -> Arc<SessionQueue> {
    let known = last.take().filter(|queue| queue.limits == limits);
    let known = known.unwrap_or_else(|| Arc::new(SessionQueue::new(limits, true, 0)));
    Arc::clone(last.insert(known))
}
