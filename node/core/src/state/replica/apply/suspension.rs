//! Edits of the catalog suspend members of groups, and never discard a backlog.
//!
//! A suspended member has no connection in its group, so it gets nothing. Its shard joins again once the rules allow it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    ids::{Actor, Principal, SessionKey},
    state::{
        catalog::{Reservations, RevokedAccess, Status},
        groups::{Group, LoginKind},
        replica::{ApplyBug, Effect, FeatureLevel, Replica, apply::CommandContext},
        spools::SpoolId,
    },
};

impl Replica {
    /// Whether the rules, or a disabled login, keep a member from getting the messages of its group.
    pub fn is_suspended(&self, group: &Group, key: &SessionKey) -> bool {
        self.catalog.is_disabled(&key.principal) || self.admit(&group.name, key).is_err()
    }

    pub(super) fn suspends_members(&self) -> bool {
        self.level >= FeatureLevel::RELEASE_0_4 && !self.bug.has(ApplyBug::DeniedMemberLeaves)
    }

    /// Follows an edit, whose effects start at `first_effect`. `reserved` is from before it.
    pub(super) fn review_members(
        &mut self,
        step: &mut CommandContext<'_>,
        first_effect: usize,
        reserved: &Reservations,
    ) {
        if self.groups.is_empty() || !self.suspends_members() {
            return;
        }
        let spaces: BTreeSet<_> = self
            .catalog
            .reservations()
            .changed_spaces(reserved)
            .collect();
        step.effects
            .extend(spaces.into_iter().map(|space| Effect::Catalog {
                revoked: Some(RevokedAccess::Recheck(space, None)),
            }));
        let scope = |effect: &Effect| match *effect {
            Effect::Catalog { revoked } => Some(match revoked? {
                RevokedAccess::Recheck(space, actor) => (space, actor),
                RevokedAccess::Space(space) => (space, None),
                RevokedAccess::Principal(login) | RevokedAccess::Credential(login, _) => {
                    (login.space, Some(login.actor))
                }
            }),
            _ => None,
        };
        let scopes: BTreeSet<_> = step.effects[first_effect..]
            .iter()
            .filter_map(scope)
            .collect();
        // The order of the groups reaches the relays of data groups, so it must stay that of `Groups::of_space`.
        let mut affected = BTreeMap::new();
        for (space, actor) in scopes {
            let mut groups = match actor {
                Some(actor) => Vec::from_iter(self.groups.of_login(Principal { space, actor })),
                None => Vec::from_iter(self.groups.of_space(&space)),
            };
            groups.retain(|(_, group)| !group.members.is_empty());
            for (spool, group) in groups {
                let entry = affected.entry((space, group.kind, Arc::clone(&group.name)));
                let (.., actors) = entry.or_insert_with(|| (spool, Arc::clone(group), Vec::new()));
                actors.push(actor);
            }
        }
        for (spool, group, actors) in affected.into_values() {
            self.review_group(step, (spool, &group), &actors);
        }
    }

    /// At feature level 8, a group belongs to the most trusted kind of login among its members. The others move to groups
    /// of their own when their shards join again.
    pub(super) fn separate_groups(&mut self, step: &mut CommandContext<'_>) {
        let groups = self.groups.clone();
        for (spool, group) in groups.iter() {
            let kind_of = |key: &Arc<SessionKey>| {
                (
                    LoginKind::of(&key.principal, &self.catalog),
                    Arc::clone(key),
                )
            };
            let members: Vec<_> = group.members.keys().map(kind_of).collect();
            let Some(kind) = members.iter().map(|(kind, _)| *kind).min() else {
                continue;
            };
            self.groups.set_kind(spool, kind);
            for (_, key) in members.into_iter().filter(|(own, _)| *own != kind) {
                self.groups.disconnect_member(spool, &key);
                let login = key.principal;
                let revoked = Some(RevokedAccess::Recheck(login.space, Some(login.actor)));
                step.effects.push(Effect::Catalog { revoked });
            }
            step.effects.push(Effect::GroupChanged(spool));
        }
    }

    /// Whether the credential of a session's connection is no longer valid.
    pub(super) fn is_revoked(&self, key: &SessionKey) -> bool {
        let owner = self.owners.get(key);
        owner.is_some_and(|owner| {
            !self
                .catalog
                .is_login_allowed(&key.principal, owner.credential)
        })
    }

    fn is_active(&self, group: &Group, key: &SessionKey) -> bool {
        !self.is_revoked(key) && !self.is_suspended(group, key)
    }

    /// `actors` are the logins that an edit concerns; `None` stands for all. Below feature level 11, all members are reviewed.
    fn review_group(
        &mut self,
        step: &mut CommandContext<'_>,
        (spool, group): (SpoolId, &Group),
        actors: &[Option<Actor>],
    ) {
        let space = group.space;
        let members = match actors.contains(&None) || self.level < FeatureLevel::RELEASE_0_7 {
            true => Vec::from_iter(&group.members),
            false => Vec::from_iter(
                actors
                    .iter()
                    .flatten()
                    .flat_map(|&actor| group.members_of(Principal { space, actor })),
            ),
        };
        for (key, member) in members {
            if member.connection.is_some() && !self.is_active(group, key) {
                self.groups.disconnect_member(spool, key);
                step.effects.push(Effect::GroupChanged(spool));
            }
        }
        // From feature level 11 on, the departure of the last member decides whether a group is kept.
        if self.level >= FeatureLevel::RELEASE_0_7 {
            return;
        }
        if group.members.keys().all(|key| self.is_deleted(key)) {
            self.stop_keeping(step, spool);
        } else if !group.members.keys().any(|key| self.is_active(group, key))
            && (group.kind == LoginKind::Backend || self.staying_members(group).next().is_none())
        {
            // The edit may end the sessions: a clean one with its connection, and any by a reconnect with Clean Start.
            let until = self.time_of(None) + self.keep_duration();
            self.groups.keep(spool, until);
            step.effects.push(Effect::DeadlineStored);
        }
    }

    pub(in crate::state::replica) fn is_deleted(&self, key: &SessionKey) -> bool {
        let ids = [key.principal.resource_id(), key.principal.space.id()];
        ids.iter().any(|id| {
            let resource = self.catalog.get(id);
            resource.is_none_or(|resource| resource.status == Status::Deleting)
        })
    }
}
