//! The users of one space by their roles and by their issuer, so that an edit of a role or an issuer need not look at each user.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::{ids::ResourceId, state::catalog::Identity};

/// All roles of a user, and the number of its own rules. Users that agree in both have equally many rules.
type RuleSources = (Vec<Arc<str>>, usize);

/// A clone is O(1). No inner map or set is empty, except `with_rules`.
#[derive(Clone, Debug, Default)]
pub(super) struct UserIndex {
    /// The login names of each role's users.
    by_role: OrdMap<Arc<str>, OrdMap<RuleSources, OrdSet<Arc<str>>>>,
    by_issuer: OrdMap<ResourceId, CreatedUsers>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct CreatedUsers {
    pub(super) all: OrdSet<ResourceId>,
    /// The users that have rules of their own, by the number of these.
    pub(super) with_rules: OrdSet<(usize, ResourceId)>,
}

impl UserIndex {
    pub(super) fn add(&mut self, id: ResourceId, user: &Identity) {
        let (settings, rules) = (&user.settings, user.settings.rules.len());
        for role in &settings.roles {
            let holders = self.by_role.entry(Arc::clone(role)).or_default();
            let logins = holders.entry((settings.roles.clone(), rules)).or_default();
            logins.insert(Arc::clone(&settings.login));
        }
        if let Some(issuer) = user.created_by {
            let created = self.by_issuer.entry(issuer).or_default();
            created.all.insert(id);
            created
                .with_rules
                .extend((rules > 0).then_some((rules, id)));
        }
    }

    pub(super) fn remove(&mut self, id: ResourceId, user: &Identity) {
        let (settings, rules) = (&user.settings, user.settings.rules.len());
        let sources = (settings.roles.clone(), rules);
        for role in &settings.roles {
            if let Some(holders) = self.by_role.get_mut(role)
                && let Some(logins) = holders.get_mut(&sources)
            {
                logins.remove(&settings.login);
                if logins.is_empty() {
                    holders.remove(&sources);
                }
                if holders.is_empty() {
                    self.by_role.remove(role);
                }
            }
        }
        if let Some(issuer) = user.created_by
            && let Some(created) = self.by_issuer.get_mut(&issuer)
        {
            created.all.remove(&id);
            created.with_rules.remove(&(rules, id));
            if created.all.is_empty() {
                self.by_issuer.remove(&issuer);
            }
        }
    }

    /// The first login name of each [`RuleSources`] that has this role, in order.
    pub(super) fn holders(&self, role: &str) -> Vec<&Arc<str>> {
        let holders = self.by_role.get(role).into_iter().flat_map(OrdMap::values);
        let mut logins = Vec::from_iter(holders.filter_map(OrdSet::get_min));
        logins.sort_unstable();
        logins
    }

    pub(super) fn created_by(&self, issuer: &ResourceId) -> Option<&CreatedUsers> {
        self.by_issuer.get(issuer)
    }
}
