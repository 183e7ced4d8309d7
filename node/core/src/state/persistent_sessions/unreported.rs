//! The part of a queue of which nobody knows whether it was sent, from feature level 11 on.
//!
//! A connection reports how far it has sent when it releases its session. Without that report, as after the failure of its node,
//! the whole send window may have been sent. Such messages carry DUP and keep their packet identifiers, but they still expire:
//! most of them may never have left, and a late command is worse than an expired one that is not repeated.

use std::sync::Arc;

use crate::state::persistent_sessions::{
    PersistentSessions, SessionNumber, UNKNOWN_POSITION, tick::Tick,
};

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
