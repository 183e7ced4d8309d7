//! The users that an issuer has created follow its roles, until they are given others.

use std::sync::Arc;

use crate::{
    ids::{LogPosition, SpaceId},
    limits::MAX_RULES,
    state::catalog::{Catalog, Conflict, RevokedAccess},
};

impl Catalog {
    /// Gives the issuer's new roles to its users that have the roles it had in `before`.
    ///
    /// # Errors
    /// A user would have too many rules. The caller discards the catalog, in which other users may have changed.
    pub(crate) fn pass_on_roles(
        &mut self,
        before: &Self,
        (space, name): (SpaceId, &str),
        version: LogPosition,
    ) -> Result<Option<RevokedAccess>, Conflict> {
        let [old, new] = [before, &*self].map(|catalog| {
            let mut issuers = catalog.issuers(&space);
            issuers.find(|issuer| *issuer.name == *name).cloned()
        });
        let (Some(old), Some(new), Some(own)) = (old, new, before.access.spaces.get(&space)) else {
            return Ok(None);
        };
        let (issuer, old, new) = (new.id, &old.settings.roles, &new.settings.roles);
        if old == new {
            return Ok(None);
        }
        let roles = new.iter().filter_map(|role| self.role(&space, role));
        let rules: usize = roles.map(|role| role.rules.len()).sum();
        let mut revoked = None;
        for id in own.logins.values() {
            let created = before
                .identity(id)
                .filter(|identity| identity.created_by == Some(issuer) && !identity.has_own_roles);
            let Some(identity) = created.filter(|_| before.device_registry(id).is_none()) else {
                continue;
            };
            let mut identity = Arc::clone(identity);
            if identity.settings.roles == *old {
                if identity.settings.rules.len() + rules > MAX_RULES {
                    return Err(Conflict::TooManyRules { by: *id });
                }
                Arc::make_mut(&mut identity).settings.roles.clone_from(new);
                // An update of the user that has read the old roles must be planned again.
                self.change(*id, |user| user.version = version);
                revoked = Some(RevokedAccess::Recheck(space, None));
            } else if identity.settings.roles == *new {
                Arc::make_mut(&mut identity).has_own_roles = true;
            } else {
                continue;
            }
            self.access.identities.insert(*id, identity);
        }
        Ok(revoked)
    }
}
