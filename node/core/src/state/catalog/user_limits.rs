//! The limits that roles set for each of their users. Nodes enforce them, each for its own connections.

use serde::{Deserialize, Serialize};

use crate::{
    ids::{Actor, Principal, SpaceId},
    state::catalog::Catalog,
};

/// `None` leaves a limit to the user's later roles, and 0 is no limit. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLimits {
    pub max_connections: Option<u32>,
    pub messages_per_second: Option<u32>,
    pub bytes_per_second: Option<u32>,
}

impl UserLimits {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn or(self, later: Self) -> Self {
        Self {
            max_connections: self.max_connections.or(later.max_connections),
            messages_per_second: self.messages_per_second.or(later.messages_per_second),
            bytes_per_second: self.bytes_per_second.or(later.bytes_per_second),
        }
    }
}

impl Catalog {
    pub fn role_limits(&self, space: &SpaceId, role: &str) -> UserLimits {
        let own = self.access.spaces.get(space);
        let limits = own.and_then(|own| own.role_limits.get(role));
        limits.copied().unwrap_or_default()
    }

    /// Each limit is that of the first role that sets it.
    pub fn limits_of_roles(&self, space: &SpaceId, roles: &[impl AsRef<str>]) -> UserLimits {
        let limits = roles
            .iter()
            .map(|role| self.role_limits(space, role.as_ref()));
        limits.fold(UserLimits::default(), UserLimits::or)
    }

    /// Empty unless the principal is a user.
    pub fn user_limits(&self, principal: &Principal) -> UserLimits {
        let Actor::User(id) = &principal.actor else {
            return UserLimits::default();
        };
        self.identity(id).map_or_else(UserLimits::default, |user| {
            self.limits_of_roles(&principal.space, &user.settings.roles)
        })
    }
}
