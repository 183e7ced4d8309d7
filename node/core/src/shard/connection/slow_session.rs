//! What a connection remembers while its session is above its soft bound or stalled ([`crate::shard::publisher_waits`]).

use std::time::Duration;

use super::{Connection, ReadPause};
use crate::{
    limits::{IDLE_READER_DELAY, SLOW_READER_DELAY},
    time::Moment,
};

/// A session above its soft bound, or one whose client has taken nothing for a while.
#[derive(Debug, Default)]
pub(in crate::shard) struct SlowSession {
    /// The messages that are not confirmed until it is below, by their keys in [`crate::shard::confirmations`].
    pub(in crate::shard) held: Vec<u64>,
    /// Since when the first of them waits.
    pub(in crate::shard) since: Moment,
    /// How many messages its client has to take before publishers wait for it (again).
    pub(in crate::shard) must_take: usize,
    /// The backlog when the client began to take the messages of `must_take`.
    pub(in crate::shard) initial_backlog: Option<usize>,
    /// The least backlog in a further round, which the client gets if its backlog shrank in the previous one.
    pub(in crate::shard) least_backlog: Option<usize>,
    /// Once no answer waits for it: what it adds to the shard's unread bytes, and since when its client has read
    /// nothing.
    pub(in crate::shard) unread: Option<(Moment, usize)>,
    /// The bytes on their way to the client at the last check for a stall.
    pub(in crate::shard) unsent: Option<usize>,
}

impl SlowSession {
    /// When its publishers have waited long enough.
    pub(in crate::shard) fn due(&self, last_progress: Moment) -> Moment {
        let idle = self.since.max(last_progress) + IDLE_READER_DELAY;
        idle.min(self.since + SLOW_READER_DELAY)
    }
}

impl Connection {
    /// Whether publishers wait for this session while it is above its soft bound.
    #[inline]
    pub(in crate::shard) fn is_waited_for(&self) -> bool {
        self.pause == ReadPause::None && self.slow.as_ref().is_none_or(|slow| slow.must_take == 0)
    }

    /// The client acknowledged a message.
    #[inline]
    pub(in crate::shard) fn handle_acknowledged(&mut self, now: Moment) {
        self.last_progress = now;
        self.outbound.unacked().restart_waiting(now);
        let Some(slow) = self.slow.as_mut().filter(|slow| slow.must_take > 0) else {
            return;
        };
        let backlog = || self.outbound.unacknowledged();
        let initial = *slow.initial_backlog.get_or_insert_with(backlog);
        slow.must_take -= 1;
        slow.least_backlog = slow.least_backlog.map(|least| least.min(backlog()));
        // A burst would fill the backlog before the round ends, so growth ends it at once.
        let has_grown = (slow.least_backlog).is_some_and(|least| backlog() > least + least / 8);
        if slow.must_take == 0 || has_grown {
            // A client that is catching up goes on without delaying its publishers.
            slow.initial_backlog =
                Some(backlog()).filter(|left| !has_grown && (1..initial).contains(left));
            slow.must_take = slow.initial_backlog.unwrap_or(0);
            slow.least_backlog = slow.initial_backlog;
        }
    }

    /// Takes the messages that this session has not let be confirmed.
    pub(in crate::shard) fn take_held(&mut self) -> Vec<u64> {
        let slow = self.slow.as_mut();
        slow.map(|slow| std::mem::take(&mut slow.held))
            .unwrap_or_default()
    }

    /// The node stood still for so long, up to now.
    pub(in crate::shard) fn handle_suspension(&mut self, now: Moment, span: Duration) {
        let later = |moment: &mut Moment| *moment = (*moment + span).min(now);
        later(&mut self.last_input);
        later(&mut self.last_progress);
        if let Some(slow) = &mut self.slow {
            later(&mut slow.since);
        }
        if let Some(persistent) = &mut self.persistent {
            let since = [
                &mut persistent.held_since,
                &mut persistent.passed_over_since,
            ];
            since.into_iter().flatten().for_each(later);
        }
    }
}
