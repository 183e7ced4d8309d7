//! Connections take sessions over and give them up.
//!
//! A will is part of the entry that says who owns the session. Whatever removes the entry has to decide what becomes of
//! the will: so it is never published twice, and never forgotten.

use std::sync::Arc;

use crate::{
    ids::{Actor, Epoch, Principal, SessionKey},
    limits::{CLOCK_STEP, DEADLINE_RESOLUTION, is_user_share_used},
    protocol::reason::{CloseReason, DropReason},
    state::{
        catalog::SessionGrant,
        discards::Discard,
        integrations::{ClientPeer, ConnectionChange, DisconnectReason},
        persistent_sessions::SessionNumber,
        replica::{
            ApplyBug, Claim, Effect, FeatureLevel, Outcome, Refusal, ReleaseTerms, Replica,
            SessionExpiry, SessionOwner, SessionRequest, SessionTerms, SpaceLimits,
            apply::{CommandContext, group_lifetime::EndCause, queues::add_filter_effects},
            former_owners::FormerOwner,
        },
    },
    time::{ClusterTime, WallTime},
};

impl Replica {
    /// `Unchanged`: the session's previous handover has not ended, and the claim has to be proposed again.
    pub(super) fn claim(
        &mut self,
        step: &mut CommandContext<'_>,
        claim: &Claim,
        peer: Option<ClientPeer>,
        grant: Option<&Arc<SessionGrant>>,
    ) -> Outcome {
        if !self
            .catalog
            .is_login_allowed(&claim.key.principal, claim.credential)
        {
            return Outcome::Refused(Refusal::CredentialGone);
        }
        let previous = self.owners.entry(&claim.key);
        let needs_handover = previous.is_some_and(|(_, owner)| self.needs_handover(owner));
        // The appends of a former owner can outlast its successor, and must precede those of this connection too.
        if (needs_handover || self.fences_appends()) && self.former_owners.get(&claim.key).is_some()
        {
            return Outcome::Unchanged;
        }
        let (stored_key, existing) = self.persistent_sessions.entry(&claim.key).unzip();
        let received = needs_handover.then(|| self.received_ids(existing));
        let key = previous.map(|(key, _)| key).or(stored_key);
        let key = key.map_or_else(|| Arc::new(claim.key.clone()), Arc::clone);
        let (terms, now) = match &claim.session {
            SessionRequest::Clean => (None, self.time_of(None)),
            SessionRequest::Persistent(limits) => {
                let terms = SessionTerms {
                    clean_start: false,
                    expiry: SessionExpiry::Limit,
                    limits: *limits,
                    window: 0,
                    at: self.clock.time,
                };
                (Some(terms), self.time_of(None))
            }
            SessionRequest::Negotiated(terms) => (Some(**terms), self.time_of(Some(terms.at))),
        };
        let (number, is_resumed) = match self.open_session(step, (&key, existing), terms, now) {
            Ok(opened) => opened,
            Err(refusal) => return Outcome::Refused(refusal),
        };

        match is_resumed {
            true => self.disconnect_from_groups(step, &key, EndCause::Other),
            false => self.leave_all_groups(step, &key, EndCause::Other),
        }
        self.record_connect(step, &key, now);
        let owner = SessionOwner {
            incarnation: step.incarnation,
            epoch: Epoch(step.position),
            conn: claim.conn,
            credential: claim.credential,
            will: claim.will.clone(),
        };
        if let Some(number) = number {
            let connection = Some((step.incarnation, claim.conn));
            self.persistent_sessions.set_connection(number, connection);
        }
        if let Some(mut before) = self.owners.insert(Arc::clone(&key), owner) {
            // [MQTT-3.1.4-2]. The older connection may belong to a node that has ended.
            before.will.take_if(|will| {
                // The rules of its own login decide, and this claim replaces them.
                let is_denied =
                    self.level >= FeatureLevel::RELEASE_0_5 && !self.allows_will(&key, will);
                is_resumed && will.delay_secs > 0
                    || is_denied
                    || self.bug.has(ApplyBug::WillLostAtTakeover)
            });
            if let Some(received) = received {
                self.former_owners.insert(FormerOwner {
                    key: Arc::clone(&key),
                    owner: before.clone(),
                    received,
                    later_retained: None,
                });
            } else if let Some(will) = &before.will {
                self.publish_will(step, &key, before.credential, will, now);
            }
            self.evict(step, &key, &before, CloseReason::Takeover, now);
        }
        self.set_grant(&key, grant);
        if let Some(number) = number {
            // Its queue may have expired, and then no acknowledgement would come.
            self.continue_retained_copies(step, number, false);
        }
        self.record_last_grant(&key.principal, grant);
        self.forward_event(
            step,
            (&key, Epoch(step.position)),
            ConnectionChange::Connected(peer),
            now,
        );
        Outcome::Done(step.position)
    }

    /// Tells the node of a removed owner to close the connection. Returns why it ended: that node may have failed.
    pub(super) fn evict(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        owner: &SessionOwner,
        why: CloseReason,
        now: ClusterTime,
    ) -> DisconnectReason {
        let reason = match self.nodes.running_slot(owner.incarnation) {
            Some(_) => DisconnectReason::Closed(why),
            None => DisconnectReason::NodeDown,
        };
        let change = ConnectionChange::Disconnected(reason);
        self.forward_event(step, (key, owner.epoch), change, now);
        self.forget_if_empty(owner.incarnation);
        step.effects.push(Effect::SessionLost {
            incarnation: owner.incarnation,
            conn: owner.conn,
            epoch: owner.epoch,
            why,
        });
        reason
    }

    /// Resumes, replaces, begins or ends the persistent session of a name; `terms` are `None` for clean session 1. Returns
    /// the session that it has now, and whether that was resumed. A refusal changes nothing.
    fn open_session(
        &mut self,
        step: &mut CommandContext<'_>,
        (key, existing): (&Arc<SessionKey>, Option<SessionNumber>),
        terms: Option<SessionTerms>,
        now: ClusterTime,
    ) -> Result<(Option<SessionNumber>, bool), Refusal> {
        let may_resume = terms.is_some_and(|terms| !terms.clean_start);
        let resumed = existing.filter(|number| may_resume && !self.ends_with_connection(*number));
        if let (Some(number), None) = (existing, resumed) {
            self.end_session(step, number, now, EndCause::Other);
        }
        let Some(terms) = terms else {
            return Ok((None, false));
        };

        let session = resumed.and_then(|number| self.persistent_sessions.get(number));
        let expiry_secs = match terms.expiry {
            SessionExpiry::Limit => None,
            SessionExpiry::Unspecified
                if session.is_some_and(|session| session.expiry_secs.is_none()) =>
            {
                None
            }
            SessionExpiry::Unspecified => Some(0),
            SessionExpiry::Seconds(seconds) => Some(seconds),
        };
        let limits = self.session_limits.current.unwrap_or(terms.limits);
        let number = match (existing, resumed) {
            (_, None) if expiry_secs == Some(0) => return Ok((None, false)),
            (_, Some(number)) => {
                self.persistent_sessions.resume(number, limits);
                number
            }
            (Some(_), None) => self.persistent_sessions.begin(key, limits, step.position),
            (None, _) if self.is_at_session_limit(&key.principal, limits.space_sessions) => {
                return Err(Refusal::NoRoom);
            }
            _ => {
                let opened = self.persistent_sessions.open(key, limits, step.position);
                opened.map_err(|_| Refusal::NoRoom)?.number
            }
        };
        self.delayed_wills.remove(number);
        self.persistent_sessions
            .set_expiry_secs(number, expiry_secs);
        self.persistent_sessions.set_window(number, terms.window);
        Ok((Some(number), resumed.is_some()))
    }

    /// Whether a device or user has used its share of the persistent sessions of its space, whose limit is `space_sessions`.
    fn is_at_session_limit(&self, principal: &Principal, space_sessions: u32) -> bool {
        let has = |count| self.persistent_sessions.has_sessions(principal, count);
        match principal.actor {
            Actor::Device(_) if self.space_limits != SpaceLimits::UNLIMITED => {
                has(usize::try_from(self.space_limits.device_sessions).unwrap_or(usize::MAX))
            }
            Actor::User(_) if self.level >= FeatureLevel::RELEASE_0_4 => {
                let used = self.persistent_sessions.usage(&principal.space).sessions;
                is_user_share_used(space_sessions as usize, used as usize, |count| {
                    self.has_share(principal) && has(count)
                })
            }
            _ => false,
        }
    }

    /// Whether a user gets only a share of the groups and sessions of its space. At feature level 8 it always does.
    pub(super) fn has_share(&self, user: &Principal) -> bool {
        self.level < FeatureLevel::RELEASE_0_5 || self.catalog.has_other_login(user)
    }

    pub(super) fn release(
        &mut self,
        step: &mut CommandContext<'_>,
        (key, epoch): (&SessionKey, Epoch),
        publishes_will: bool,
        sent: u64,
        terms: Option<ReleaseTerms>,
        cause: Option<(WallTime, CloseReason)>,
    ) -> Outcome {
        if self
            .former_owner(key)
            .is_some_and(|former| former.epoch == epoch)
        {
            let now = self.time_of(terms.map(|terms| terms.at));
            if let Some((at, _)) = cause.filter(|_| self.level >= FeatureLevel::RELEASE_0_7) {
                self.integrations.set_wall_clock(at);
            }
            let former = self.former_owners.get(key);
            if let Some(number) = former.and_then(|former| self.inherited_session(former)) {
                self.persistent_sessions.report_sent(number, sent);
            }
            if terms.is_some_and(|terms| terms.expiry_secs == Some(0)) {
                self.end_inherited_session(step, key, now);
            }
            self.end_handover(step, key, publishes_will, now);
            return Outcome::Done(step.position);
        }
        if self.owners.owned(step.incarnation, epoch) != Some(key) {
            return Outcome::Refused(Refusal::StaleEpoch);
        }
        if let Some((at, _)) = cause {
            self.integrations.set_wall_clock(at);
        }
        let owner = self.owners.remove(key);
        let now = self.time_of(terms.map(|terms| terms.at));
        if let Some(seconds) = terms.and_then(|terms| terms.expiry_secs)
            && let Some(number) = self.persistent_sessions.number(key)
        {
            self.persistent_sessions
                .set_expiry_secs(number, Some(seconds));
        }
        // Control gives the cause for every member of a group.
        let end = match cause {
            Some((_, CloseReason::ClientDisconnect)) if !publishes_will => EndCause::Client,
            Some((_, CloseReason::AuthRevoked)) => EndCause::Lockout,
            _ => EndCause::Other,
        };
        let kept = self.disconnect_session(step, key, Some(sent), now, end);
        if let (Some(number), Some(_)) = (kept, terms) {
            self.persistent_sessions
                .start_expiry_of(number, now.round_up(DEADLINE_RESOLUTION));
            step.effects.push(Effect::DeadlineStored);
        }
        if publishes_will && let Some(owner) = owner {
            self.publish_or_delay_will(step, key, &owner, kept, now);
        }
        let reason = cause.map_or(DisconnectReason::Unknown, |(_, why)| {
            DisconnectReason::Closed(why)
        });
        self.forward_event(
            step,
            (key, epoch),
            ConnectionChange::Disconnected(reason),
            now,
        );
        self.record_disconnect(step, key, reason, now);
        self.remove_unused_grant(key);
        Outcome::Done(step.position)
    }

    /// A connection has ended. Returns its persistent session, if that outlasts it.
    pub(super) fn disconnect_session(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        sent: Option<u64>,
        now: ClusterTime,
        cause: EndCause,
    ) -> Option<SessionNumber> {
        let Some(number) = self.persistent_sessions.number(key) else {
            self.leave_all_groups(step, key, cause);
            return None;
        };
        if self.ends_with_connection(number) {
            self.remove_session(step, number, now, cause);
            return None;
        }
        self.persistent_sessions.disconnect(number, sent);
        self.disconnect_from_groups(step, key, cause);
        Some(number)
    }

    fn ends_with_connection(&self, number: SessionNumber) -> bool {
        let session = self.persistent_sessions.get(number);
        session.is_some_and(|session| session.expiry_secs == Some(0))
    }

    /// Ends a persistent session, which publishes its delayed will [MQTT-3.1.2-8].
    pub(super) fn end_session(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        now: ClusterTime,
        cause: EndCause,
    ) {
        if let Some(key) = self.remove_session(step, number, now, cause) {
            self.remove_unused_grant(&key);
        }
    }

    /// Keeps the grant, for the will of a connection that ends with the session.
    fn remove_session(
        &mut self,
        step: &mut CommandContext<'_>,
        number: SessionNumber,
        now: ClusterTime,
        cause: EndCause,
    ) -> Option<Arc<SessionKey>> {
        let key = self
            .persistent_sessions
            .get(number)
            .map(|session| Arc::clone(&session.key));
        let lost = self.persistent_sessions.unexpired_messages(number);
        let mut routes = Vec::new();
        self.persistent_sessions.end(number, &mut routes);
        add_filter_effects(routes, step.effects);
        if let Some(key) = &key {
            let reason = DropReason::SessionEnded;
            step.count_dropped(reason, lost);
            if lost > 0
                && cause != EndCause::Deletion
                && !self.is_deleted(key)
                && !self.bug.has(ApplyBug::SilentDrop)
            {
                step.report_discard(Discard::of_login(reason, key.principal), lost);
            }
            self.leave_all_groups(step, key, cause);
        }
        if let (Some(key), Some(delayed)) = (&key, self.delayed_wills.remove(number)) {
            self.publish_will(step, key, delayed.credential, &delayed.will, now);
        }
        key
    }

    /// The time of a command, given its proposer's estimate. Without one it is the latest possible, so that nothing
    /// expires early.
    pub(super) fn time_of(&self, estimate: Option<ClusterTime>) -> ClusterTime {
        estimate.map_or(self.clock.time + CLOCK_STEP, |at| at.max(self.clock.time))
    }
}
