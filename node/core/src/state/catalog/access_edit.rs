//! The changes of users, roles, issuers and routes that the API and logins propose.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, ResourceId, SpaceId},
    state::catalog::{
        IdentitySettings, IssuerOptions, IssuerSettings, JwtKey, LoginGrant, LoginRoute, Password,
        RouteKey, SerialHash, UserLimits, UserRole,
    },
    time::WallTime,
};

/// New variants go to the end. A user is deleted like any resource, by [`super::Edit::Delete`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessEdit {
    /// One with the same ID, space and login name is left as it is.
    CreateUser {
        space: SpaceId,
        user: IdentityUpdate,
    },
    /// Creates users, or updates those with the same login names, which keep their IDs.
    ImportUsers {
        space: SpaceId,
        users: Vec<IdentityUpdate>,
    },
    /// Of a user or a device. `expected` is the version of the resource that was read.
    UpdateIdentity {
        update: IdentityUpdate,
        expected: Option<LogPosition>,
    },
    /// A login by an issuer creates its user or device, or sets the attributes of its user.
    Enroll {
        space: SpaceId,
        issuer: ResourceId,
        /// For a new one.
        id: ResourceId,
        login: Arc<str>,
        /// The name of a new device, unless another one has it.
        device_name: Arc<str>,
        attributes: BTreeMap<Arc<str>, Arc<str>>,
    },
    SetRole {
        space: SpaceId,
        role: UserRole,
    },
    DeleteRole {
        space: SpaceId,
        name: Arc<str>,
    },
    /// Creates an issuer, or updates the one with this name, which keeps its ID.
    SetIssuer {
        space: SpaceId,
        id: ResourceId,
        name: Arc<str>,
        /// The version that was read, if the settings depend on it.
        expected: Option<LogPosition>,
        settings: IssuerSettings,
    },
    DeleteIssuer {
        space: SpaceId,
        id: ResourceId,
    },
    /// Adds to the issuer's revoked certificates.
    Revoke {
        space: SpaceId,
        issuer: ResourceId,
        serials: Vec<SerialHash>,
        next_update: Option<WallTime>,
    },
    /// Stale if the issuer has another JWKS URL by now.
    SetFetchedKeys {
        space: SpaceId,
        issuer: ResourceId,
        url: Arc<str>,
        keys: Vec<JwtKey>,
    },
    SetRoute {
        key: RouteKey,
        route: LoginRoute,
    },
    DeleteRoute {
        key: RouteKey,
    },
    /// From feature level 8 on, as all that follow. [`Self::SetRole`] removes the limits.
    SetRoleWithLimits {
        space: SpaceId,
        role: UserRole,
        limits: UserLimits,
    },
    /// [`Self::SetIssuer`] resets the options.
    SetIssuerWithOptions {
        space: SpaceId,
        id: ResourceId,
        name: Arc<str>,
        expected: Option<LogPosition>,
        settings: IssuerSettings,
        options: IssuerOptions,
    },
    /// Sets [`LoginRoute::for_any_login`].
    SetRouteForAnyLogin {
        key: RouteKey,
        space: SpaceId,
    },
    /// As [`Self::Enroll`], for a user whose login brings more than attributes.
    EnrollUser {
        space: SpaceId,
        issuer: ResourceId,
        id: ResourceId,
        login: Arc<str>,
        attributes: BTreeMap<Arc<str>, Arc<str>>,
        grant: Option<LoginGrant>,
        /// Stored unless the user has a password by now.
        password: Option<Password>,
    },
    /// As [`Self::Enroll`], for a user whose sessions have their own attributes: it closes none of them. From feature level 9 on.
    EnrollSession {
        space: SpaceId,
        issuer: ResourceId,
        id: ResourceId,
        login: Arc<str>,
        attributes: BTreeMap<Arc<str>, Arc<str>>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityUpdate {
    pub id: ResourceId,
    pub settings: IdentitySettings,
    /// `None` keeps the current one, here and below.
    pub description: Option<Arc<str>>,
    /// A password with the hash of an existing one keeps that one's ID, and its connections.
    pub passwords: Option<Vec<Password>>,
}

impl AccessEdit {
    /// Needs feature level 8 only with limits.
    pub fn set_role(space: SpaceId, role: UserRole, limits: UserLimits) -> Self {
        if limits.is_empty() {
            return Self::SetRole { space, role };
        }
        Self::SetRoleWithLimits {
            space,
            role,
            limits,
        }
    }

    /// Needs feature level 8 only with options.
    pub fn set_issuer(
        space: SpaceId,
        (id, name): (ResourceId, Arc<str>),
        expected: Option<LogPosition>,
        settings: IssuerSettings,
        options: IssuerOptions,
    ) -> Self {
        if options.is_default() {
            return Self::SetIssuer {
                space,
                id,
                name,
                expected,
                settings,
            };
        }
        Self::SetIssuerWithOptions {
            space,
            id,
            name,
            expected,
            settings,
            options,
        }
    }

    /// Needs feature level 8 only for any login.
    pub fn set_route(key: RouteKey, route: LoginRoute) -> Self {
        if route.allows_any_login {
            let space = route.space;
            return Self::SetRouteForAnyLogin { key, space };
        }
        Self::SetRoute { key, route }
    }

    /// How many bytes it takes in an entry.
    pub fn bytes(&self) -> usize {
        postcard::serialized_size(self).unwrap_or_default()
    }

    /// Access can still be restricted while the disks are full.
    pub fn grows(&self) -> bool {
        matches!(
            self,
            Self::CreateUser { .. }
                | Self::ImportUsers { .. }
                | Self::Enroll { .. }
                | Self::EnrollUser { .. }
                | Self::EnrollSession { .. }
        )
    }
}
