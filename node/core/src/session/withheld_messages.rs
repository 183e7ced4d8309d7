//! Decides what becomes of the messages in a persistent session's queue that only the wall clock calls expired.
//!
//! The queue stops at the first one, and the rest of it is searched for a deliverable message, also beyond the send window and on
//! disk. Such a message overtakes those before it. No position is searched twice unless the wall clock goes back.

use crate::{
    protocol::body::{Expiry, Remaining, WithheldBound},
    session::fetched_contents::FetchedContents,
    state::persistent_sessions::{Backlog, QueueEntry},
    time::MessageTime,
};

/// How many messages one pump searches, so that a long queue cannot occupy the shard.
const SEARCH_BUDGET: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct WithheldMessages {
    /// The message at which the queue has stopped.
    first: Option<(u64, Expiry)>,
    /// No message between the first and this position is deliverable.
    pub(super) searched_below: u64,
    bound: WithheldBound,
    overtaken_below: u64,
    /// The last search stopped at its budget.
    pub(super) is_searching: bool,
}

impl WithheldMessages {
    pub(super) fn first(&self) -> Option<(u64, Expiry)> {
        self.first
    }

    /// Returns the first message's position and expiry if it is still withheld, so that its content need not be read again.
    pub(super) fn resume(&mut self, now: MessageTime) -> Option<(u64, Expiry)> {
        if self.bound.is_outdated(now) {
            (self.searched_below, self.bound) = Default::default();
        }
        self.is_searching = false;
        (self.first.take()).filter(|(_, expiry)| expiry.remaining(now) == Remaining::Withheld)
    }

    /// Whether a later message overtakes the withheld one at `position`. If none is known yet, the queue has to stop there.
    /// `is_over` names the entries that are never sent.
    pub(super) fn is_overtaken(
        &mut self,
        (position, expiry): (u64, Expiry),
        (backlog, fetched): (&Backlog, &mut FetchedContents),
        now: MessageTime,
        is_over: impl Fn(u64, &QueueEntry) -> bool,
    ) -> bool {
        if position < self.overtaken_below {
            return true;
        }
        self.searched_below = self.searched_below.max(position + 1);
        for searched in 0.. {
            let Some((later, entry)) = backlog.at_or_beyond_window(self.searched_below) else {
                break;
            };
            if searched == SEARCH_BUDGET {
                self.is_searching = true;
                break;
            }
            if entry.is_received {
                self.overtaken_below = later;
                return true;
            }
            if !is_over(later, &entry) {
                let Some(content) = entry.message.content().or_else(|| fetched.take(later)) else {
                    fetched.miss();
                    break;
                };
                match content.body.expiry().filter(|one| one.is_over(now)) {
                    Some(expiry) => self.bound.add(expiry, now),
                    None => {
                        self.overtaken_below = later;
                        return true;
                    }
                }
            }
            self.searched_below = later + 1;
        }
        self.first = Some((position, expiry));
        false
    }
}
