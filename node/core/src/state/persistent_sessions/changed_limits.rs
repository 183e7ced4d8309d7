//! Gives new limits to persistent sessions that exist already, and drops what their queues may no longer hold.
//!
//! Called by apply, for some sessions at a time. The result must depend on the sessions alone, and never on which of them
//! share a queue in memory: that differs between nodes.

use std::sync::Arc;

use crate::{
    ids::SpaceId,
    state::persistent_sessions::{
        PersistentSessions, SessionLimits, SessionNumber, SessionQueue,
        expired_messages::ExpiredMessages,
        held_messages::HeldMessages,
        reference::Reference,
        session_queue::{SharedQueue, WindowUnit},
    },
};

/// How much one call of [`PersistentSessions::change_limits`] may do.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LimitBatch {
    pub sessions: usize,
    /// Messages to drop, counted for each session that has them.
    pub drops: usize,
}

/// What new limits make of a queue.
#[derive(Debug)]
struct LimitedQueue {
    before: Arc<SessionQueue>,
    after: Arc<SessionQueue>,
    dropped: Vec<Reference>,
    /// How many sessions had the queue, and got this one.
    sessions: u32,
}

impl LimitedQueue {
    /// Drops `max` messages at most. While there are more to drop, the queue keeps its former limits.
    fn new(
        before: &Arc<SessionQueue>,
        limits: SessionLimits,
        max: usize,
        holds_publishers: bool,
        (held, unit): (&HeldMessages, WindowUnit),
    ) -> Self {
        let mut after = Arc::clone(before);
        let queue = Arc::make_mut(&mut after);
        let mut dropped = Vec::new();
        let is_done = loop {
            if holds_publishers || !queue.is_above(&limits) {
                break true;
            }
            if dropped.len() == max {
                break false;
            }
            match queue.drop_oldest(held, unit) {
                Some(oldest) => dropped.push(oldest),
                None => break true,
            }
        };
        if is_done {
            queue.limits = limits;
        }
        Self {
            before: Arc::clone(before),
            after,
            dropped,
            sessions: 0,
        }
    }
}

impl PersistentSessions {
    /// Gives these limits to sessions from `from` on. A queue above them loses its expired messages, and then its oldest
    /// unless publishers are held in its space. Returns the next session, if there is more to do.
    ///
    /// `connected` gets the sessions with a connection whose limits have changed.
    pub(crate) fn change_limits(
        &mut self,
        from: SessionNumber,
        limits: SessionLimits,
        batch: LimitBatch,
        holds_publishers: impl Fn(&SpaceId) -> bool,
        connected: &mut Vec<SessionNumber>,
    ) -> Option<SessionNumber> {
        let some = self.queues.range(from..).map(|(number, _)| *number);
        let some: Vec<_> = some.take(batch.sessions.saturating_add(1)).collect();
        let mut next = some.get(batch.sessions).copied();
        let some = &some[..some.len().min(batch.sessions)];
        let is_above = |sessions: &Self, number: SessionNumber| {
            let queue = sessions.queue(number);
            queue.is_some_and(|queue| queue.limits != limits && queue.is_above(&limits))
        };
        let mut expired = ExpiredMessages::default();
        for number in some.iter().copied() {
            if is_above(self, number) {
                self.remove_expired(number, &mut expired);
            }
        }
        self.count_expired(expired);
        // All may drop as many, so that equal queues stay equal and shared.
        let above = some
            .iter()
            .filter(|number| is_above(self, **number))
            .count();
        let drops = (batch.drops / above.max(1)).max(1);
        let mut changed = Vec::new();
        for number in some.iter().copied() {
            let queue = self.queue(number);
            if queue.is_none_or(|queue| queue.limits == limits) {
                continue;
            }
            let is_connected = queue.is_some_and(|queue| !queue.is_away);
            if !self.change_limits_of(number, limits, drops, &mut changed, &holds_publishers) {
                next = Some(from);
            } else if is_connected {
                connected.push(number);
            }
        }
        for LimitedQueue {
            dropped, sessions, ..
        } in changed
        {
            for reference in dropped {
                self.held.remove(reference.number(), sessions);
            }
        }
        next
    }

    /// Returns whether the session has its new limits. If not, there was more to drop than `drops`.
    ///
    /// Queues that were changed before are in `changed`, so that sessions which shared one go on to do so. The caller
    /// removes their dropped messages from `held`.
    fn change_limits_of(
        &mut self,
        number: SessionNumber,
        limits: SessionLimits,
        drops: usize,
        changed: &mut Vec<LimitedQueue>,
        holds_publishers: &impl Fn(&SpaceId) -> bool,
    ) -> bool {
        let (Some(session), Some(shared)) = (self.sessions.get(&number), self.queues.get(&number))
        else {
            return true;
        };
        let (space, start, before) = (
            session.key.principal.space,
            shared.start,
            Arc::clone(&shared.queue),
        );
        let seconds = before.limits.expiry_secs;
        if before.is_away && shared.first() == shared.next() {
            let start = shared.next();
            let queue = self.empty(limits);
            self.queues.insert(number, SharedQueue::new(start, queue));
            self.move_expiry(number, seconds, limits.expiry_secs);
            return true;
        }
        let is_same = |of: &LimitedQueue| Arc::ptr_eq(&of.before, &before);
        let place = changed.iter().position(is_same).unwrap_or_else(|| {
            let holds_publishers = holds_publishers(&space);
            let mut limited = LimitedQueue::new(
                &before,
                limits,
                drops,
                holds_publishers,
                (&self.held, self.window_unit),
            );
            // An earlier call may have made the same of the same queue.
            let last = self.queues.range(..number).next_back();
            if let Some((_, last)) = last.filter(|(_, last)| last.queue == limited.after) {
                limited.after = Arc::clone(&last.queue);
            }
            changed.push(limited);
            changed.len() - 1
        });
        let limited = &mut changed[place];
        limited.sessions += 1;
        self.counts.dropped += limited.dropped.len() as u64;
        self.overflows.add(number, limited.dropped.len() as u64);
        if let Some(usage) = self.spaces.get_mut(&space) {
            usage.bytes -= before.bytes - limited.after.bytes;
        }
        let queue = Arc::clone(&limited.after);
        let is_done = queue.limits == limits;
        self.queues.insert(number, SharedQueue::new(start, queue));
        if is_done {
            self.move_expiry(number, seconds, limits.expiry_secs);
        }
        is_done
    }
}
