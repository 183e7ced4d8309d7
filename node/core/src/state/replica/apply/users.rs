//! The rules of users, where apply decides: queues of persistent sessions, wills and groups.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    ids::{Principal, SessionKey},
    protocol::codec::QoS,
    state::{
        catalog::{
            AccessEdit, Conflict, Permissions, RevokedAccess, RuleAction,
            other_devices::{PRESENCE, is_of_other},
        },
        persistent_sessions::{Match, PersistentSession, PersistentSubscription},
        replica::{
            Effect, FeatureLevel, Replica,
            apply::{CommandContext, group_lifetime::EndCause},
        },
    },
    time::WallTime,
};

impl Replica {
    /// Returns whether anything changed.
    pub(super) fn edit_access(
        &mut self,
        step: &mut CommandContext<'_>,
        at: WallTime,
        edit: &AccessEdit,
    ) -> Result<bool, Conflict> {
        let before = self.catalog.clone();
        let mut change = self.catalog.edit_access(edit, step.position, at)?;
        if let AccessEdit::SetIssuer { space, name, .. }
        | AccessEdit::SetIssuerWithOptions { space, name, .. } = edit
            && self.level >= FeatureLevel::RELEASE_0_7
        {
            match self
                .catalog
                .pass_on_roles(&before, (*space, name), step.position)
            {
                Ok(revoked) => change.revoked.extend(revoked),
                Err(conflict) => {
                    self.catalog = before;
                    return Err(conflict);
                }
            }
        }
        self.forget_edited_last_grants(&before, &change.revoked);
        for id in change.created {
            self.catalog.set_made(id, at);
        }
        if !self.suspends_members() {
            self.remove_denied_members(step, &change.revoked);
        }
        let revoked = change.revoked.into_iter();
        step.effects.extend(revoked.map(|revoked| Effect::Catalog {
            revoked: Some(revoked),
        }));
        Ok(change.is_changed)
    }

    /// Below feature level 8. `revoked` is of one edit, and so of one space.
    fn remove_denied_members(&mut self, step: &mut CommandContext<'_>, revoked: &[RevokedAccess]) {
        let (mut space, mut actors) = (None, BTreeSet::new());
        for revoked in revoked {
            let (of, actor) = match *revoked {
                RevokedAccess::Recheck(space, actor) => (space, actor),
                RevokedAccess::Principal(principal) => (principal.space, Some(principal.actor)),
                RevokedAccess::Credential(..) | RevokedAccess::Space(_) => continue,
            };
            space = Some(of);
            actors.insert(actor);
        }
        let is_affected = |key: &SessionKey| {
            actors.contains(&None) || actors.contains(&Some(key.principal.actor))
        };
        let mut denied = Vec::new();
        for (spool, group) in space.iter().flat_map(|space| self.groups.of_space(space)) {
            let is_denied = |key: &SessionKey| {
                let rules = self.at_level(self.catalog.session_permissions(key, None));
                group
                    .name
                    .admit_by_rules(key, rules, &self.catalog)
                    .is_err()
            };
            let members = group.members.keys();
            let members = members.filter(|key| is_affected(key) && is_denied(key));
            denied.extend(members.map(|key| (spool, Arc::clone(key))));
        }
        for (spool, key) in denied {
            self.remove_group_member(step, spool, &key, EndCause::Deletion);
        }
    }

    /// Removes the sessions that may not read a canonical topic, so that it fills no queue of theirs, unless their subscription is
    /// suspended. `name` is the topic, or its name by an alias.
    pub(super) fn exclude_unreadable(&self, receivers: &mut Vec<Match>, topic: &str, name: &str) {
        let mut last: Option<(Principal, Permissions)> = None;
        let checks_devices = self.level >= FeatureLevel::RELEASE_0_7 && topic.starts_with(PRESENCE);
        receivers.retain(|receiver| {
            if !receiver.is_user && !checks_devices {
                return true;
            }
            let Some(session) = self.persistent_sessions.get(receiver.session) else {
                return false;
            };
            let SessionKey {
                principal,
                client_id,
            } = &*session.key;
            if !receiver.is_user {
                return !is_of_other(principal, PRESENCE, topic);
            }
            match &mut last {
                Some((user, permissions)) if user == principal => {
                    permissions.set_client_id(client_id)
                }
                _ => {
                    last = self
                        .at_level(self.catalog.permissions(principal, client_id))
                        .map(|found| (*principal, found))
                }
            }
            last.as_mut().is_some_and(|(_, permissions)| {
                permissions.set_grant(self.grant_of(&session.key));
                permissions.allows(RuleAction::Read, topic)
                    || self.collects_while_suspended((receiver, session), name, permissions)
            })
        });
    }

    /// Whether a queue takes a message although the rules would now refuse its subscription. The connection sends the message only
    /// if the rules allow that again. Such messages must leave room for those of other subscriptions.
    fn collects_while_suspended(
        &self,
        (receiver, session): (&Match, &PersistentSession),
        name: &str,
        permissions: &Permissions,
    ) -> bool {
        let is_refused = |one: &PersistentSubscription| {
            !permissions.reads_any(one.canonical.iter().chain(&one.aliased))
        };
        let queued = || (session.subscriptions.iter()).filter(|one| one.qos != QoS::AtMostOnce);
        let has_room = || {
            let queue = self.persistent_sessions.queue(receiver.session);
            queue.is_some_and(|queue| queue.is_far_from_withholding_limit())
        };
        // Where denied subscriptions are granted, one may never have been allowed.
        self.level >= FeatureLevel::RELEASE_0_7
            && queued().any(|one| one.matches(receiver.form, name) && is_refused(one))
            && !self.catalog.ignores_denied(&session.key.principal)
            && (has_room() || queued().all(is_refused))
    }
}
