//! What the catalog keeps of users, roles, issuers and routes.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::{
    ids::{LogPosition, ResourceId, SpaceId},
    state::catalog::{
        Identity, Issuer, LoginRoute, Reservations, RouteKey, SerialHash, UserLimits, UserRole,
        user_index::UserIndex,
    },
};

/// A clone is O(1). Nothing in it belongs to a resource that is being deleted, except the identities of a deleted space.
#[derive(Clone, Debug, Default)]
pub(super) struct Access {
    pub(super) identities: OrdMap<ResourceId, Arc<Identity>>,
    pub(super) spaces: OrdMap<SpaceId, SpaceAccess>,
    pub(super) routes: OrdMap<RouteKey, LoginRoute>,
    /// How many identities each issuer has created; an index of `identities`.
    pub(super) created: OrdMap<ResourceId, u32>,
    pub(super) reservations: Reservations,
    /// By space and issuer, oldest first. No list is empty.
    pub(super) role_changes: OrdMap<(SpaceId, ResourceId), Vec<RoleChange>>,
}

/// A change of an issuer's roles that is not yet stored in all of its users; see `issuer_roles.rs`.
#[derive(Clone, Debug)]
pub(super) struct RoleChange {
    pub(super) position: LogPosition,
    pub(super) old: Vec<Arc<str>>,
    pub(super) new: Vec<Arc<str>>,
    /// The users that it has not reached.
    pub(super) users: OrdSet<ResourceId>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SpaceAccess {
    /// An index of the identities.
    pub(super) logins: OrdMap<Arc<str>, ResourceId>,
    pub(super) users: UserIndex,
    /// The routes that lead to it.
    pub(super) routes: OrdSet<RouteKey>,
    pub(super) roles: OrdMap<Arc<str>, Arc<UserRole>>,
    /// Only of the roles that set a limit.
    pub(super) role_limits: OrdMap<Arc<str>, UserLimits>,
    pub(super) issuers: OrdMap<ResourceId, Arc<Issuer>>,
    /// By issuer.
    pub(super) revoked: OrdMap<ResourceId, OrdSet<SerialHash>>,
    /// How many routes to it allow anonymous clients.
    pub(super) anonymous_routes: u32,
    /// How many of these allow any login.
    pub(super) any_login_routes: u32,
}
