//! The part of a queue of which nobody knows whether it was sent, from feature level 11 on.
//!
//! A connection reports how far it has sent when it releases its session. Without that report, as after the failure of its node,
//! the whole send window may have been sent. Such messages carry DUP and keep their packet identifiers, but they still expire:
//! most of them may never have left, and a late command is worse than an expired one that is not repeated.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::state::persistent_sessions::{
    PersistentSession, PersistentSessions, SessionNumber, tick::Tick,
};

/// The position in the release of a connection that has passed over messages without sending them.
pub(crate) const UNKNOWN_POSITION: u64 = u64::MAX;

/// The positions from `from` to below [`PersistentSession::sent`]. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreported {
    pub(super) from: u64,
    /// [`PersistentSession::sent`] without the last connection, whose report can still come in a handover.
    sent_before: u64,
}

impl PersistentSession {
    /// Below this position, the delivery of the messages is known to have begun.
    pub(super) fn begun(&self) -> u64 {
        self.unreported.as_ref().map_or(self.sent, |one| one.from)
    }

    /// To be called after `sent` has changed.
    pub(super) fn set_unreported(&mut self, from: u64, sent_before: u64) {
        self.unreported = (from < self.sent).then(|| Box::new(Unreported { from, sent_before }));
    }
}

impl PersistentSessions {
    pub(crate) fn track_unreported(&mut self) {
        self.tracks_unreported = true;
    }

    /// Takes the report of a connection that was taken over. Its successor has sent nothing yet.
    pub(crate) fn report_sent(&mut self, number: SessionNumber, sent: u64) {
        // A handover that ends by a timeout reports 0.
        if !self.tracks_unreported || sent == 0 || sent == UNKNOWN_POSITION {
            return;
        }
        let Some((session, queue)) =
            (self.sessions.get_mut(&number)).zip(self.queues.get_mut(&number))
        else {
            return;
        };
        let session = Arc::make_mut(session);
        let reported = sent.min(queue.window_end(self.window_unit));
        let begun = session.begun().max(reported);
        let earlier = (session.unreported.as_ref()).map_or(session.sent, |one| one.sent_before);
        session.sent = earlier.max(reported);
        session.set_unreported(begun, session.sent);
        if queue.queue.is_away && queue.queue.messages > 0 {
            // What was not sent can be removed when it has expired.
            queue.own().earliest_expiry = Tick::default();
        }
    }
}
