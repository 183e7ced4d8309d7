//! Which logins may be members of a group, and which may share one.

use std::sync::Arc;

use crate::{
    ids::{Actor, Principal, SessionKey},
    state::{
        catalog::{
            Catalog, Permissions, SessionGrant,
            other_devices::{PRESENCE, is_of_other},
        },
        groups::{GroupName, LoginKind},
    },
};

impl LoginKind {
    pub fn of(principal: &Principal, catalog: &Catalog) -> Self {
        let is_nameless = |id| {
            let identity = catalog.identity(id);
            identity.is_some_and(|identity| identity.settings.login.is_empty())
        };
        match &principal.actor {
            Actor::Device(_) => Self::Device,
            Actor::User(id) if is_nameless(id) => Self::Anonymous,
            Actor::User(_) | Actor::Registry | Actor::Broker => Self::Backend,
        }
    }
}

/// Why a session may not be an active member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinDenial {
    /// A member can get any message of its group, so it must be allowed to read all of them.
    Unreadable,
    /// A `deny join` rule applies, or the group is reserved and no `allow join` rule applies.
    Reserved,
}

impl GroupName {
    /// `GROUP` of `$share/GROUP/FILTER`.
    pub fn group(&self) -> &str {
        self.asked.as_str().split('/').nth(1).unwrap_or_default()
    }

    /// `grant` is what the login has granted to the session.
    ///
    /// # Errors
    /// The rules do not let this session receive the group's messages.
    pub(crate) fn admit(
        &self,
        key: &SessionKey,
        grant: Option<&Arc<SessionGrant>>,
        catalog: &Catalog,
    ) -> Result<(), JoinDenial> {
        let mut filters = self.canonical.iter();
        if filters.any(|filter| is_of_other(&key.principal, PRESENCE, filter.as_str())) {
            return Err(JoinDenial::Unreadable);
        }
        self.admit_by_rules(key, catalog.session_permissions(key, grant), catalog)
    }

    /// Checks only the rules and reservations. `rules` is `None` unless the session is of a user.
    pub(in crate::state) fn admit_by_rules(
        &self,
        key: &SessionKey,
        rules: Option<Permissions>,
        catalog: &Catalog,
    ) -> Result<(), JoinDenial> {
        let Principal { space, actor } = key.principal;
        let is_open = || !catalog.reservations().contains(space, self.group());
        let may_join = match rules {
            Some(rules) if !rules.reads_all(self.canonical.iter().chain(&self.aliased)) => {
                return Err(JoinDenial::Unreadable);
            }
            Some(rules) => {
                let decision = rules.decide_join(self.group());
                decision.map_or_else(is_open, |decision| decision.rule.is_allowed)
            }
            None => !matches!(actor, Actor::Device(_)) || is_open(),
        };
        may_join.then_some(()).ok_or(JoinDenial::Reserved)
    }
}
