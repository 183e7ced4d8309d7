//! How a message is put into the queues of persistent sessions, and what happens to a full queue.
//!
//! Called by apply. Thousands of the sessions may belong to clients that never come back, so work that is the same for
//! many queues is done once, and sessions without a connection cause no effects.

use std::sync::Arc;

use crate::{
    ids::SpaceId,
    protocol::codec::QoS,
    state::persistent_sessions::{
        Match, Message, PersistentSessions, SessionNumber, block::ExtendedBlocks, entry::bytes_of,
        expired_messages::ExpiredMessages, held_messages::RemovedReferences,
        login_share::LoginShares, reference::Reference, shared_queues::RepeatedChanges,
    },
};

/// At most so many messages are dropped for one new message: several small ones may have to make room for a large one.
const MAX_DROPS: usize = 64;

/// A connected session that got a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReceivingSession {
    pub session: SessionNumber,
    /// Whether its queue is long: see [`super::SessionQueue::is_slow`].
    pub is_slow: bool,
}

impl PersistentSessions {
    /// Puts a message into the queues of sessions of one space. Returns those that are connected.
    ///
    /// A full queue loses its expired messages, and then its oldest, unless publishers are held in the space.
    /// That of a connected session may grow to twice its bounds first. Usually the shard closes such a client, since it lets its queue fill up. But a
    /// client that came back to a full queue stays connected, and at twice the bounds it loses its oldest messages too.
    pub(crate) fn enqueue(
        &mut self,
        space: &SpaceId,
        message: &Arc<Message>,
        qos: QoS,
        subscribers: &[Match],
        holds_publishers: bool,
    ) -> Vec<ReceivingSession> {
        let (bytes, mut usage) = (bytes_of(message), self.usage(space));
        let (mut changes, mut extended) = (
            RepeatedChanges::new(subscribers.len()),
            ExtendedBlocks::new(subscribers.len()),
        );
        let mut removed = RemovedReferences::default();
        let mut receiving = Vec::new();
        let (mut expired, unit) = (ExpiredMessages::default(), self.window_unit);
        self.held.add(
            message,
            u32::try_from(subscribers.len()).unwrap_or(u32::MAX),
        );
        let shares = LoginShares {
            is_enabled: self.shares_by_login,
            numbers: &self.numbers,
            sessions: &self.sessions,
        };
        for subscriber in subscribers {
            self.counts.queued += 1;
            let Some(shared) = self.queues.get_mut(&subscriber.session) else {
                self.counts.dropped += 1;
                removed.add(message.number(), &mut self.held);
                continue;
            };
            // Also before the last place is taken, which would close a connection.
            if shared.queue.earliest_expiry <= self.now
                && self.held.has_expired(self.now)
                && (shared.queue.messages + 1 >= shared.queue.limits.messages
                    || !shares.has_room((subscriber.session, &shared.queue), usage, bytes, 1))
                && let Some(session) = self.sessions.get(&subscriber.session)
            {
                usage.bytes -= expired.remove(shared, session.sent, self.now, &self.held);
            }
            let queue = &mut shared.queue;
            let times = if queue.is_away { 1 } else { 2 };
            let mut dropped = 0;
            let is_in = loop {
                // There may still be no room: the new message may be large, or the queue far above its bounds since a
                // connection let it grow. The message is then put in up to twice the bounds. Each further one drops
                // several, until the queue fits again.
                if dropped == MAX_DROPS {
                    break shares.has_room((subscriber.session, queue), usage, bytes, 2);
                }
                if holds_publishers
                    || shares.has_room((subscriber.session, queue), usage, bytes, times)
                {
                    break true;
                }
                if !queue.is_beyond_window(unit) {
                    break false;
                }
                let before = queue.bytes;
                let oldest = changes.apply(queue, Reference::NONE, |queue| {
                    queue.drop_oldest(&self.held, unit)
                });
                let Some(oldest) = oldest else { break false };
                usage.bytes -= before - queue.bytes;
                removed.add(oldest.number(), &mut self.held);
                self.counts.dropped += 1;
                dropped += 1;
            };
            if is_in {
                let reference = Reference::new(
                    message,
                    subscriber.qos.min(qos),
                    subscriber.form,
                    subscriber.retain,
                );
                changes.apply(queue, reference, |queue| {
                    queue.push(reference, message, &mut extended);
                    None
                });
                usage.bytes += bytes;
            } else {
                self.counts.dropped += 1;
                removed.add(message.number(), &mut self.held);
            }
            self.overflows
                .add(subscriber.session, dropped as u64 + u64::from(!is_in));
            if !queue.is_away {
                receiving.push(ReceivingSession {
                    session: subscriber.session,
                    is_slow: queue.is_slow(),
                });
            }
        }
        removed.flush(&mut self.held);
        self.count_expired(expired);
        if let Some(before) = self.spaces.get_mut(space) {
            *before = usage;
        }
        receiving
    }

    /// The first of these sessions whose queue has no room for a message of so many bytes.
    pub(crate) fn first_full(
        &self,
        space: &SpaceId,
        subscribers: &[Match],
        bytes: u64,
    ) -> Option<SessionNumber> {
        let usage = self.usage(space);
        let mut sessions = subscribers.iter().map(|subscriber| subscriber.session);
        sessions.find(|session| !self.has_room_within(*session, usage, bytes, 1))
    }
}
