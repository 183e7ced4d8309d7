//! An administrator disconnects a client or deletes its session.
//!
//! As in a takeover, the owner is removed here and its node closes the connection afterwards, so that node need not be
//! reachable.

use crate::{
    limits::DEADLINE_RESOLUTION,
    protocol::reason::CloseReason,
    state::replica::{
        Effect, FeatureLevel, Outcome, Refusal, Replica, SessionEnd, SessionEndKind,
        apply::{CommandContext, group_lifetime::EndCause},
    },
};

impl Replica {
    pub(super) fn end_by_administrator(
        &mut self,
        step: &mut CommandContext<'_>,
        end: &SessionEnd,
    ) -> Outcome {
        let key = &end.key;
        let claimed = self.owners.get(key).map(|owner| owner.epoch.0);
        let deleted = self.persistent_sessions.number(key);
        let deleted = deleted.filter(|_| end.kind == SessionEndKind::Delete);
        // A session has the number of the claim that began it.
        let newest = claimed.max(deleted.map(|number| number.0));
        match newest.filter(|_| self.level >= FeatureLevel::MQTT5) {
            None => return Outcome::Unchanged,
            Some(claim) if claim.index() > end.as_of => {
                return Outcome::Refused(Refusal::StaleEpoch);
            }
            Some(_) => {}
        }
        self.integrations.set_wall_clock(end.wall_time);
        let now = self.time_of(end.at);
        if let Some(incarnation) = self.owners.get(key).map(|owner| owner.incarnation) {
            self.fence_appends(step, incarnation);
        }
        let cause = match end.kind {
            SessionEndKind::Delete => EndCause::Deletion,
            SessionEndKind::Disconnect => EndCause::Other,
        };
        if cause == EndCause::Deletion {
            for spool in self.groups.memberships(key) {
                self.stop_keeping_if_last(step, spool);
            }
        }
        if let Some(number) = deleted {
            self.end_session(step, number, now, cause);
        }
        let Some(owner) = self.owners.remove(key) else {
            return Outcome::Done(step.position);
        };
        let kept = self.disconnect_session(step, key, None, now, cause);
        if let Some(number) = kept {
            self.persistent_sessions
                .start_expiry_of(number, now.round_up(DEADLINE_RESOLUTION));
            step.effects.push(Effect::DeadlineStored);
        }
        self.publish_or_delay_will(step, key, &owner, kept, now);
        let reason = self.evict(step, key, &owner, CloseReason::AdminAction, now);
        self.record_disconnect(step, key, reason, now);
        self.remove_unused_grant(key);
        Outcome::Done(step.position)
    }
}
