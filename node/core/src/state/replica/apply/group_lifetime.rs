//! When a group ends, and when it outlasts its last member.
//!
//! Section 4.8.2 of MQTT 5 ends a group with its last session. But the broker itself ends sessions, by a restart or a timeout,
//! and that must delete no backlog. A group without members is *kept*: it collects messages until a client joins or it expires.

use std::time::Duration;

use crate::{
    ids::{Principal, SessionKey, SpaceId},
    limits::EXPIRY_BATCH,
    protocol::reason::DropReason,
    state::{
        discards::Discard,
        groups::Group,
        replica::{ApplyBug, Effect, FeatureLevel, Outcome, Replica, apply::CommandContext},
        spools::SpoolId,
    },
};

/// How long a group is kept if the nodes have not agreed on the expiry of sessions yet: its default.
const DEFAULT_KEEP_SECS: u32 = 7 * 24 * 60 * 60;

/// What has ended a connection, a session or a membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndCause {
    /// The client sent UNSUBSCRIBE, or DISCONNECT with the reason code 0.
    Client,
    /// The credential or the rules no longer admit the client.
    Lockout,
    /// An operator deleted the session or its login.
    Deletion,
    /// Any other cause, such as a failure, a timeout, a drain, a takeover or an expiry.
    Other,
}

impl Replica {
    pub(super) fn remove_group_member(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
        key: &SessionKey,
        cause: EndCause,
    ) {
        match self.groups.get(spool) {
            Some(group) if group.members.len() == 1 => {
                let cause = self.cause_of_leaving(group, key, cause);
                self.remove_last_member(step, spool, key, cause);
            }
            _ => _ = self.groups.remove_member(spool, key),
        }
        step.effects.push(Effect::GroupChanged(spool));
    }

    /// A group that has members stays.
    pub(super) fn delete_group(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
    ) -> Outcome {
        if self.level < FeatureLevel::RELEASE_0_7 || !self.is_memberless(spool) {
            return Outcome::Unchanged;
        }
        self.stop_keeping(step, spool);
        Outcome::Done(step.position)
    }

    /// Ends the oldest unreserved group that a login has left behind, and returns whether there was one. A client that invents a
    /// group for each connection would otherwise be refused at the limit of groups until they expire.
    pub(super) fn evict_kept_group(
        &mut self,
        step: &mut CommandContext<'_>,
        login: Principal,
    ) -> bool {
        let oldest = self
            .groups
            .left_by(login)
            .find(|spool| !self.counts_as_reserved(*spool));
        if let Some(spool) = oldest {
            self.give_up_group(step, spool);
        }
        oldest.is_some()
    }

    pub(super) fn expire_kept_groups(&mut self, step: &mut CommandContext<'_>) {
        let max = if self.level >= FeatureLevel::RELEASE_0_7 {
            EXPIRY_BATCH
        } else {
            usize::MAX
        };
        for spool in self.groups.expired(self.clock.time, max) {
            self.give_up_group(step, spool);
        }
    }

    pub(super) fn delete_kept_groups_of(&mut self, step: &mut CommandContext<'_>, space: &SpaceId) {
        let own = self.groups.of_space(space).map(|(spool, _)| spool);
        for spool in own.collect::<Vec<_>>() {
            self.stop_keeping(step, spool);
        }
    }

    /// How long a group outlasts its members.
    pub(super) fn keep_duration(&self) -> Duration {
        let limits = self.session_limits.current;
        let seconds = limits.map_or(DEFAULT_KEEP_SECS, |limits| limits.expiry_secs);
        Duration::from_secs(seconds.into())
    }

    /// Ends the group if it has no member.
    pub(super) fn stop_keeping(&mut self, step: &mut CommandContext<'_>, spool: SpoolId) {
        if self.groups.stop_keeping(spool) {
            self.discard_backlog(step, spool);
            step.effects.push(Effect::GroupChanged(spool));
        }
    }

    /// The last member of a group leaves on purpose, which undoes what an edit below feature level 11 has kept.
    pub(super) fn stop_keeping_if_last(&mut self, step: &mut CommandContext<'_>, spool: SpoolId) {
        if self
            .groups
            .get(spool)
            .is_some_and(|group| group.members.len() == 1)
        {
            self.stop_keeping(step, spool);
        }
    }

    fn cause_of_leaving(&self, group: &Group, key: &SessionKey, cause: EndCause) -> EndCause {
        if cause == EndCause::Deletion || self.is_deleted(key) {
            EndCause::Deletion
        } else if self.is_suspended(group, key) {
            EndCause::Lockout
        } else if group.disconnected.contains(key) {
            EndCause::Client
        } else {
            cause
        }
    }

    fn remove_last_member(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
        key: &SessionKey,
        cause: EndCause,
    ) {
        if self.level >= FeatureLevel::RELEASE_0_7 {
            if self.outlasts_last_member(spool, cause) {
                self.groups.keep_from_next_step(spool);
                self.groups.remove_member(spool, key);
                return self.groups.set_last_login(spool, Some(key.principal));
            }
            self.groups.stop_keeping(spool);
        }
        // The acknowledgements of a client that leaves can reach the log after it has left, so a backlog within its send window
        // may be processed already.
        let member = self.groups.get(spool).and_then(|one| one.members.get(key));
        let in_flight = member
            .and_then(|member| member.connection)
            .filter(|_| cause == EndCause::Client)
            .map_or(0, |connection| connection.window.into());
        // A data group may have stored messages since its last report.
        let is_partitioned = self.level >= FeatureLevel::RELEASE_0_7 && self.is_partitioned(spool);
        if self.groups.remove_member(spool, key) {
            let lost = self.backlog(spool).messages;
            if cause != EndCause::Deletion && lost > in_flight {
                let discard = Discard {
                    spool: Some(spool),
                    ..Discard::of_login(DropReason::SessionEnded, key.principal)
                };
                step.report_discard(discard, lost);
            } else if cause == EndCause::Client && (lost > 0 || is_partitioned) {
                let login = key.principal;
                step.effects.push(Effect::GroupLeft { spool, login });
            }
            self.discard_backlog(step, spool);
        }
    }

    fn outlasts_last_member(&self, spool: SpoolId, cause: EndCause) -> bool {
        let is_reserved = self.counts_as_reserved(spool);
        // A data group may have stored messages since its last report.
        let may_have_backlog = || self.is_partitioned(spool) || self.backlog(spool).messages > 0;
        match cause {
            EndCause::Deletion => false,
            EndCause::Lockout => true,
            EndCause::Client => is_reserved,
            EndCause::Other if self.bug.has(ApplyBug::GroupEndsWithConnection) => false,
            EndCause::Other => is_reserved || may_have_backlog(),
        }
    }

    /// Ends a kept group and reports its backlog, since no operator has asked for that.
    fn give_up_group(&mut self, step: &mut CommandContext<'_>, spool: SpoolId) {
        if self.is_memberless(spool) {
            let discard = self.discard_of_spool(DropReason::SessionEnded, spool);
            step.report_discard(discard, self.backlog(spool).messages);
        }
        self.stop_keeping(step, spool);
    }

    /// A group that has lost its reservation still counts, since the rule may be mistyped.
    fn counts_as_reserved(&self, spool: SpoolId) -> bool {
        let group = self.groups.get(spool);
        self.groups.was_reserved(spool)
            || group.is_some_and(|group| group.is_reserved(&self.catalog))
    }

    fn is_memberless(&self, spool: SpoolId) -> bool {
        let group = self.groups.get(spool);
        group.is_some_and(|group| group.members.is_empty())
    }
}
