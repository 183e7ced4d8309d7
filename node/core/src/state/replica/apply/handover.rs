//! The handover of a session: the time between a takeover and the last command of the old connection.
//!
//! A client may publish, send DISCONNECT and reconnect before its old node has read that, or has brought it into the log.
//! So the claim takes the session at once, but the old connection stays its former owner: its messages,
//! acknowledgements and changes of the session still apply, and its will waits. The handover ends with the former owner's `Release`. Any node may
//! propose that one, so that a frozen node delays nothing for long.

use std::sync::Arc;

use crate::{
    ids::{Epoch, Incarnation, SessionKey},
    limits::SWEEP_BATCH,
    protocol::{codec::PacketId, reason::CloseReason},
    state::replica::apply::wills::WillBudget,
    state::{
        persistent_sessions::SessionNumber,
        replica::{
            ApplyBug, Effect, FeatureLevel, Replica, SessionOwner, SessionUpdate,
            apply::{CommandContext, group_lifetime::EndCause},
            former_owners::FormerOwner,
        },
    },
    time::ClusterTime,
};

impl Replica {
    /// Whether a claim begins a handover: the node of this owner can still process what it has received.
    pub(super) fn needs_handover(&self, owner: &SessionOwner) -> bool {
        self.level >= FeatureLevel::RELEASE_0_4
            && !self.bug.has(ApplyBug::TakeoverAtOnce)
            && self.nodes.running_slot(owner.incarnation).is_some()
    }

    /// See [`FormerOwner::received`].
    pub(super) fn received_ids(&self, number: Option<SessionNumber>) -> Vec<PacketId> {
        let session = number.and_then(|number| self.persistent_sessions.get(number));
        let ids = session.into_iter().flat_map(|session| &session.received);
        ids.copied().collect()
    }

    /// The persistent session of a former owner, unless that has ended or was replaced. A late claim has none.
    pub(super) fn session_of_former(&self, former: &FormerOwner) -> Option<SessionNumber> {
        // A session has the number of the claim that began it.
        let number = self.persistent_sessions.number(&former.key)?;
        (number.0 <= former.owner.epoch.0 && former.later_retained.is_none()).then_some(number)
    }

    /// The session that a former owner's update changes.
    pub(super) fn session_to_update(
        &self,
        former: &FormerOwner,
        update: &SessionUpdate,
    ) -> Option<SessionNumber> {
        match update {
            SessionUpdate::Subscribe(_) => self.inherited_session(former),
            _ => self.session_of_former(former),
        }
    }

    /// The session that a former owner can still subscribe, add to a group, remove from one, or end. Below feature level 11, a
    /// successor would not notice those changes.
    pub(super) fn inherited_session(&self, former: &FormerOwner) -> Option<SessionNumber> {
        self.session_of_former(former)
            .filter(|_| self.level >= FeatureLevel::RELEASE_0_7)
    }

    /// Ends the session of a former owner whose DISCONNECT had a Session Expiry Interval of 0. Its successor gets the new session
    /// that it would have begun after that DISCONNECT. Once the successor has left, the session holds its deadline and its delayed
    /// will, and stays.
    pub(super) fn end_inherited_session(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        now: ClusterTime,
    ) {
        let former = self.former_owners.get(key);
        let former = former.filter(|_| self.owners.get(key).is_some());
        let Some(number) = former.and_then(|former| self.inherited_session(former)) else {
            return;
        };
        let sessions = &self.persistent_sessions;
        // A successor with MQTT 3.1.1 sets no interval, and has been told Session Present 1 already.
        let seconds = sessions.get(number).and_then(|session| session.expiry_secs);
        let Some((seconds, queue)) = seconds.zip(sessions.queue(number)) else {
            return;
        };
        let (limits, window) = (queue.limits, sessions.window(number));
        self.end_session(step, number, now, EndCause::Client);
        if let Some((key, owner)) = self.owners.entry(key).filter(|_| seconds > 0) {
            let sessions = &mut self.persistent_sessions;
            let number = sessions.begin(key, limits, owner.epoch.0);
            sessions.set_expiry_secs(number, Some(seconds));
            sessions.set_window(number, window);
            sessions.set_connection(number, Some((owner.incarnation, owner.conn)));
        }
    }

    pub(super) fn is_former_owner(&self, incarnation: Incarnation, epoch: Epoch) -> bool {
        self.former_owners.find(incarnation, epoch).is_some()
    }

    /// Ends up to [`SWEEP_BATCH`] handovers whose former owners were on an ended incarnation; returns how many.
    pub(super) fn sweep_former_owners(
        &mut self,
        step: &mut CommandContext<'_>,
        incarnation: Incarnation,
        budget: WillBudget,
    ) -> usize {
        for swept in 0..SWEEP_BATCH {
            let first = self.former_owners.first(incarnation);
            let Some(former) = first.filter(|_| !budget.is_spent(self, step)) else {
                return swept;
            };
            let key = Arc::clone(&former.key);
            self.end_handover(step, &key, true, self.clock.time);
        }
        SWEEP_BATCH
    }

    pub(super) fn end_handover(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        publishes_will: bool,
        now: ClusterTime,
    ) {
        let Some(former) = self.former_owners.remove(key) else {
            return;
        };
        let owner = &former.owner;
        // From feature level 9 on, the claim has checked the will.
        if publishes_will
            && let Some(will) = &owner.will
            && (self.level >= FeatureLevel::RELEASE_0_5 || self.allows_will(key, will))
        {
            self.publish_allowed_will(step, key, owner.credential, will, now);
        }
        self.remove_unused_grant(key);
        self.forget_if_empty(owner.incarnation);
        step.effects.push(Effect::SessionLost {
            incarnation: owner.incarnation,
            conn: owner.conn,
            epoch: owner.epoch,
            why: CloseReason::Takeover,
        });
    }
}
