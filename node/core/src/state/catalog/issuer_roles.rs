//! The users that an issuer has created follow its roles, until they are given others.
//!
//! A change takes effect for all users at once, because permissions use [`Catalog::roles_of`]. Storing it in each user takes steps:
//! the edit makes the first one, and the leader's `Expire` commands make the others.

use std::sync::Arc;

use crate::{
    ids::{Actor, LogPosition, Principal, ResourceId, SpaceId},
    limits::{MAX_RULES, SWEEP_BATCH},
    state::catalog::{Catalog, Conflict, Identity, RevokedAccess, access::RoleChange},
};

/// The roles of a user, and [`Identity::has_own_roles`].
type UserRoles<'a> = (&'a [Arc<str>], bool);

impl Catalog {
    /// The roles of a user, including a change by its issuer that `identity` does not have yet.
    pub fn roles_of<'a>(&'a self, user: &Principal, identity: &'a Identity) -> &'a [Arc<str>] {
        self.current_roles((user.space, user.resource_id()), identity)
            .0
    }

    /// Gives the issuer's new roles to its users that have the roles it had in `before`.
    ///
    /// # Errors
    /// A user would have too many rules.
    pub(crate) fn pass_on_roles(
        &mut self,
        before: &Self,
        (space, name): (SpaceId, &str),
        position: LogPosition,
    ) -> Result<Option<RevokedAccess>, Conflict> {
        let [old, new] = [before, &*self].map(|catalog| {
            let mut issuers = catalog.issuers(&space);
            issuers.find(|issuer| *issuer.name == *name).cloned()
        });
        let (Some(old), Some(new), Some(own)) = (old, new, before.access.spaces.get(&space)) else {
            return Ok(None);
        };
        let (issuer, old, new) = (new.id, &old.settings.roles, &new.settings.roles);
        let Some(users) = own.users.created_by(&issuer).filter(|_| old != new) else {
            return Ok(None);
        };
        let roles = new.iter().filter_map(|role| self.role(&space, role));
        let rules: usize = roles.map(|role| role.rules.len()).sum();
        let follows = |id: &ResourceId| {
            before
                .identity(id)
                .is_some_and(|user| before.current_roles((space, *id), user) == (&old[..], false))
        };
        let excessive = users
            .with_rules
            .iter()
            .rev()
            .take_while(|(own, _)| own + rules > MAX_RULES);
        if let Some(by) = excessive.map(|(_, id)| *id).find(follows) {
            return Err(Conflict::TooManyRules { by });
        }
        let key = (space, issuer);
        self.access
            .role_changes
            .entry(key)
            .or_default()
            .push(RoleChange {
                position,
                old: old.clone(),
                new: new.clone(),
                users: users.all.clone(),
            });
        let is_changed =
            self.store_roles(key, position) || self.access.role_changes.contains_key(&key);
        Ok(is_changed.then_some(RevokedAccess::Recheck(space, None)))
    }

    /// Whether [`Self::continue_passing_roles`] has anything to do.
    pub(crate) fn is_passing_roles(&self) -> bool {
        !self.access.role_changes.is_empty()
    }

    /// Changes no permission, so shards need not know.
    pub(crate) fn continue_passing_roles(&mut self, position: LogPosition) {
        if let Some(key) = self.access.role_changes.get_min().map(|(key, _)| *key) {
            self.store_roles(key, position);
        }
    }

    fn current_roles<'a>(
        &'a self,
        (space, id): (SpaceId, ResourceId),
        user: &'a Identity,
    ) -> UserRoles<'a> {
        let changes = user
            .created_by
            .and_then(|issuer| self.access.role_changes.get(&(space, issuer)));
        let pending = changes
            .into_iter()
            .flatten()
            .filter(|change| change.users.contains(&id));
        pending.fold(stored_roles(user), after_change)
    }

    /// Stores an issuer's oldest change in up to [`SWEEP_BATCH`] users. Returns whether any of them got other roles.
    fn store_roles(
        &mut self,
        (space, issuer): (SpaceId, ResourceId),
        position: LogPosition,
    ) -> bool {
        let Some(mut changes) = self.access.role_changes.remove(&(space, issuer)) else {
            return false;
        };
        let (change, mut is_changed) = (&mut changes[0], false);
        for id in Vec::from_iter(std::iter::from_fn(|| change.users.remove_min()).take(SWEEP_BATCH))
        {
            let Some(user) = self
                .identity(&id)
                .filter(|user| user.created_by == Some(issuer))
                .cloned()
            else {
                continue;
            };
            let (roles, has_own_roles) = after_change(stored_roles(&user), change);
            if (roles, has_own_roles) == stored_roles(&user) {
                continue;
            }
            if user.settings.roles != roles {
                // An update of the user that has read the old roles must be planned again.
                self.change(id, |user| user.version = position);
                is_changed = true;
            }
            let mut identity = Identity {
                has_own_roles,
                ..Identity::clone(&user)
            };
            identity.settings.roles = roles.to_vec();
            let principal = Principal {
                space,
                actor: Actor::User(id),
            };
            // The user keeps its login name, so there is no conflict.
            _ = self.set_identity(&principal, Arc::new(identity));
        }
        if change.users.is_empty() {
            changes.remove(0);
        }
        if !changes.is_empty() {
            self.access.role_changes.insert((space, issuer), changes);
        }
        is_changed
    }
}

fn stored_roles(user: &Identity) -> UserRoles<'_> {
    (&user.settings.roles, user.has_own_roles)
}

fn after_change<'a>((roles, has_own): UserRoles<'a>, change: &'a RoleChange) -> UserRoles<'a> {
    match !has_own && change.old == roles {
        true => (&change.new, false),
        false => (roles, has_own || change.new == roles),
    }
}
