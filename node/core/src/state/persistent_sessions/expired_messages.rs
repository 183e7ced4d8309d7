//! Removes expired messages from a queue that needs their space or whose space is half full, from feature level 10 on.
//!
//! A message that may have been sent stays, since the client may hold its packet identifier [MQTT-4.3.3-7]. Elsewhere an expired message costs only
//! memory, and the connection skips it.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    limits::SWEEP_BATCH,
    state::persistent_sessions::{
        PersistentSessions, SessionLimits, SessionNumber, SessionQueue,
        held_messages::HeldMessages,
        reference::Reference,
        session_queue::{SharedQueue, Usage, WindowUnit},
        tick::Tick,
    },
    time::ClusterTime,
};

impl PersistentSessions {
    /// From feature level 10 on, at each step of the cluster clock.
    pub(crate) fn set_time(&mut self, now: ClusterTime) {
        self.now = Tick::of_time(now);
        self.window_unit = WindowUnit::Messages;
    }

    /// When the clock has to take a step, so that apply knows that another message has expired. Its queue can then reuse the
    /// space, and the message stays expired after a restart with any wall clock.
    pub(crate) fn next_message_expiry(&self) -> Option<ClusterTime> {
        let next = self.held.expiry_after(self.now)?;
        (self.window_unit == WindowUnit::Messages).then_some(next.time())
    }

    /// Whether expired messages may take space that other sessions will soon need.
    pub(crate) fn needs_sweep(&self, limits: &SessionLimits) -> bool {
        self.held.has_expired(self.now)
            && (self.spaces.values()).any(|usage| is_half_full(*usage, limits))
    }

    /// Removes the expired messages of offline sessions in half-full spaces, among some sessions. A connection skips its own.
    /// Returns the next session if it stopped early, after queues with `max_messages`.
    pub(crate) fn sweep(
        &mut self,
        from: SessionNumber,
        sessions: usize,
        max_messages: usize,
        limits: &SessionLimits,
    ) -> Option<SessionNumber> {
        let is_due = |number: &SessionNumber| {
            (self.get(*number)).is_some_and(|session| {
                is_half_full(self.usage(&session.key.principal.space), limits)
            })
        };
        let due = (self.queues.range(from..).take(sessions))
            .filter(|(_, shared)| shared.queue.is_away && shared.queue.earliest_expiry <= self.now)
            .map(|(number, _)| *number)
            .filter(is_due);
        let mut expired = ExpiredMessages::default();
        let (mut messages, mut next) = (0, None);
        for number in Vec::from_iter(due) {
            let length = |sessions: &Self| sessions.queue(number).map_or(0, |queue| queue.messages);
            let before = length(self);
            self.remove_expired(number, &mut expired);
            // Whether a queue is due or shared can differ between nodes; whether it shrinks cannot.
            if length(self) < before {
                messages += before as usize;
            }
            if messages >= max_messages {
                next = self.queues.range(number..).nth(1).map(|(next, _)| *next);
                break;
            }
        }
        self.count_expired(expired);
        next
    }

    /// The length of a queue, without the expired ones among its first [`SWEEP_BATCH`] messages.
    pub(crate) fn unexpired_messages(&self, number: SessionNumber) -> u64 {
        let Some(queue) = self.queue(number) else {
            return 0;
        };
        let mut messages = u64::from(queue.messages);
        if messages > 0 && self.held.has_expired(self.now) {
            let first = queue.references(0..u64::MAX).take(SWEEP_BATCH);
            let expired = first.filter(|(_, one)| self.held.expiry(*one) <= self.now);
            messages -= expired.count() as u64;
        }
        messages
    }

    /// [`Self::count_expired`] must follow the last call.
    pub(super) fn remove_expired(&mut self, number: SessionNumber, expired: &mut ExpiredMessages) {
        if self.held.has_expired(self.now)
            && let Some((session, shared)) =
                self.sessions.get(&number).zip(self.queues.get_mut(&number))
            && let Some(usage) = self.spaces.get_mut(&session.key.principal.space)
        {
            usage.bytes -= expired.remove(shared, session.sent, self.now, &self.held);
        }
    }

    pub(super) fn count_expired(&mut self, expired: ExpiredMessages) {
        for removal in expired.0.into_values() {
            let copies = removal.removed.len() as u64 * u64::from(removal.sessions);
            self.counts.consumed += copies;
            self.expired += copies;
            for reference in removal.removed {
                self.held.remove(reference.number(), removal.sessions);
            }
        }
    }

    /// The counts that a queue and its space would have without its expired messages; `None` if it has none.
    pub(super) fn without_expired(
        &self,
        number: SessionNumber,
        mut usage: Usage,
    ) -> Option<(SessionQueue, Usage)> {
        let shared = self.queues.get(&number)?;
        if shared.queue.earliest_expiry > self.now || !self.held.has_expired(self.now) {
            return None;
        }
        let from = unsent_from(shared, self.get(number)?.sent);
        let (expired, _) = find(&shared.queue, from, self.now, &self.held);
        let mut queue = (*shared.queue).clone();
        for (_, reference) in &expired {
            let bytes = self.held.bytes(reference.number());
            queue.messages -= 1;
            queue.bytes -= bytes;
            usage.bytes -= bytes;
        }
        (!expired.is_empty()).then_some((queue, usage))
    }
}

fn is_half_full(usage: Usage, limits: &SessionLimits) -> bool {
    usage.bytes >= limits.space_bytes / 2
}

/// The removals that one new message has caused, by the address of the queue and its first unsent position. Sessions that shared a
/// queue share the result.
#[derive(Debug, Default)]
pub(super) struct ExpiredMessages(BTreeMap<(usize, u64), Removal>);

#[derive(Debug)]
struct Removal {
    /// Keeps the address in use.
    before: Arc<SessionQueue>,
    after: Arc<SessionQueue>,
    removed: Vec<Reference>,
    sessions: u32,
}

impl ExpiredMessages {
    /// Returns the bytes that it has freed. `sent` is that of the session.
    #[cold]
    pub(super) fn remove(
        &mut self,
        shared: &mut SharedQueue,
        sent: u64,
        now: Tick,
        held: &HeldMessages,
    ) -> u64 {
        let from = unsent_from(shared, sent);
        let key = (Arc::as_ptr(&shared.queue).addr(), from);
        let removal = self.0.entry(key).or_insert_with(|| {
            let (expired, earliest) = find(&shared.queue, from, now, held);
            let (positions, removed): (Vec<_>, Vec<_>) = expired.into_iter().unzip();
            let mut after = (*shared.queue).clone();
            after.earliest_expiry = earliest;
            if !removed.is_empty() {
                after.clear(&positions);
                after.messages -= removed.len() as u32;
                after.bytes -= removed
                    .iter()
                    .map(|one| held.bytes(one.number()))
                    .sum::<u64>();
                let first = after.references(0..u64::MAX).next();
                after.advance_to(first.map_or(after.next, |(position, _)| position));
            }
            Removal {
                before: Arc::clone(&shared.queue),
                after: Arc::new(after),
                removed,
                sessions: 0,
            }
        });
        removal.sessions += 1;
        shared.queue = Arc::clone(&removal.after);
        removal.before.bytes - removal.after.bytes
    }
}

/// The position in the shared queue from which on no connection can have sent anything.
fn unsent_from(shared: &SharedQueue, sent: u64) -> u64 {
    let from = match shared.queue.is_away {
        true => sent.max(shared.first()),
        false => shared.window_end(WindowUnit::Messages),
    };
    from - shared.start
}

/// The expired messages from a position on, and a time before which no other expires.
fn find(
    queue: &SessionQueue,
    from: u64,
    now: Tick,
    held: &HeldMessages,
) -> (Vec<(u64, Reference)>, Tick) {
    let (mut expired, mut earliest) = (Vec::new(), Tick::NEVER);
    for (position, reference) in queue.references(from..u64::MAX) {
        match held.expiry(reference) {
            expiry if expiry <= now => expired.push((position, reference)),
            expiry if expiry.minus(queue.expiry_disorder) > now => {
                return (expired, earliest.min(expiry.minus(queue.expiry_disorder)));
            }
            expiry => earliest = earliest.min(expiry),
        }
    }
    (expired, earliest)
}
