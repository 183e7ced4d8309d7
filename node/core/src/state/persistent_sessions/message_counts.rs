//! How many messages were put into queues, and how they left them.
//!
//! Nothing may leave a queue without being counted here.

use serde::{Deserialize, Serialize};

use crate::state::persistent_sessions::SessionNumber;

/// How many full queues one command names. A broadcast can overflow thousands, and each name costs a lookup.
const NAMED_OVERFLOWS: usize = 8;

/// Counts since the cluster was founded. A message counts once for each queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Put into a queue.
    pub queued: u64,
    /// Acknowledged by their client, or not sent because they had expired or were not for it.
    pub consumed: u64,
    /// Dropped from a full queue, or not put into it.
    pub dropped: u64,
    /// Removed with their session.
    pub ended: u64,
}

impl Counts {
    /// Copies that are in queues now.
    pub fn present(&self) -> u64 {
        self.queued - self.consumed - self.dropped - self.ended
    }
}

/// The first queues that have dropped messages during the present command, and how many each. Empty between commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overflows(Vec<(SessionNumber, u64)>);

impl Overflows {
    #[inline]
    pub(super) fn add(&mut self, session: SessionNumber, messages: u64) {
        if messages > 0 && self.0.len() < NAMED_OVERFLOWS {
            self.0.push((session, messages));
        }
    }

    pub(crate) fn take(&mut self) -> Vec<(SessionNumber, u64)> {
        std::mem::take(&mut self.0)
    }
}
