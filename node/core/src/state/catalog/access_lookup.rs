//! What others read of users, roles, issuers and routes.

use std::sync::Arc;

use imbl::OrdSet;

use crate::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    state::catalog::{
        Catalog, IGNORE_DENIED, Identity, Issuance, Issuer, LoginRoute, ON_DENIED_LABEL,
        Reservations, RouteKey, SerialHash, Trust, UserLimits, UserRole,
    },
};

impl Catalog {
    pub fn reservations(&self) -> &Reservations {
        &self.access.reservations
    }

    /// The registry or broker with this ID, unless it is being deleted.
    pub fn space(&self, id: &ResourceId) -> Option<SpaceId> {
        self.get(id)
            .filter(|resource| !self.is_deleting(resource))?
            .space()
    }

    /// Of a user or a device.
    pub fn identity(&self, id: &ResourceId) -> Option<&Arc<Identity>> {
        self.access.identities.get(id)
    }

    /// Empty for the anonymous user, a deleted one, and any other kind of login.
    pub fn username(&self, actor: Actor) -> &str {
        match actor {
            Actor::User(id) => self.identity(&id).map_or("", |user| &user.settings.login),
            _ => "",
        }
    }

    /// Whether a login was renamed in a later catalog, or has another hash under the same password ID. A credential
    /// that was checked against this catalog reveals neither.
    pub fn is_login_replaced_in(&self, later: &Self, id: &ResourceId) -> bool {
        let Some(((_, old), (_, new))) = self.login(id).zip(later.login(id)) else {
            return false;
        };
        let mut pairs = old.iter().flat_map(|a| new.iter().map(move |b| (a, b)));
        self.login_name(id)
            .is_some_and(|name| later.login_name(id) != Some(name))
            || pairs.any(|(a, b)| a.id == b.id && a.phc != b.phc)
    }

    /// The login name of a user or device, unless it is empty.
    pub fn login_name(&self, id: &ResourceId) -> Option<&str> {
        Some(&*self.identity(id)?.settings.login).filter(|name| !name.is_empty())
    }

    /// The user or device with this login name. The empty name is that of the anonymous user.
    pub fn login_named(&self, space: &SpaceId, name: &str) -> Option<ResourceId> {
        self.access.spaces.get(space)?.logins.get(name).copied()
    }

    pub fn role(&self, space: &SpaceId, name: &str) -> Option<&Arc<UserRole>> {
        let built_in = UserRole::built_in(space)
            .iter()
            .find(|role| *role.name == *name);
        built_in.or_else(|| self.access.spaces.get(space)?.roles.get(name))
    }

    /// The built-in roles, then the others by name.
    pub fn roles<'a>(
        &'a self,
        space: &SpaceId,
    ) -> impl Iterator<Item = &'a Arc<UserRole>> + use<'a> {
        let own = self.access.spaces.get(space).into_iter();
        UserRole::built_in(space)
            .iter()
            .chain(own.flat_map(|own| own.roles.values()))
    }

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
            self.limits_of_roles(&principal.space, self.roles_of(principal, user))
        })
    }

    /// In the order of their IDs.
    pub fn issuers<'a>(
        &'a self,
        space: &SpaceId,
    ) -> impl Iterator<Item = &'a Arc<Issuer>> + use<'a> {
        let own = self.access.spaces.get(space).into_iter();
        own.flat_map(|own| own.issuers.values())
    }

    pub fn all_issuers(&self) -> impl Iterator<Item = (SpaceId, &Arc<Issuer>)> {
        let spaces = self.access.spaces.iter();
        spaces.flat_map(|(space, own)| own.issuers.values().map(|issuer| (*space, issuer)))
    }

    /// Whether any certificate is registered, or any CA trusted.
    pub fn has_certificate_logins(&self) -> bool {
        let mut trusted = self.all_issuers().map(|(_, issuer)| &issuer.settings.trust);
        !self.certificates.is_empty() || trusted.any(|trust| matches!(trust, Trust::Ca(_)))
    }

    pub fn issuer(&self, space: &SpaceId, id: &ResourceId) -> Option<&Arc<Issuer>> {
        self.access.spaces.get(space)?.issuers.get(id)
    }

    pub fn revoked(&self, space: &SpaceId, issuer: &ResourceId) -> Option<&OrdSet<SerialHash>> {
        self.access.spaces.get(space)?.revoked.get(issuer)
    }

    pub fn is_revoked(&self, space: &SpaceId, issuer: &ResourceId, serial: &SerialHash) -> bool {
        self.revoked(space, issuer)
            .is_some_and(|revoked| revoked.contains(serial))
    }

    /// Whether any issuer of the space has revoked it: several may trust one CA, and a connection names only one of them.
    pub fn is_revoked_in(&self, space: &SpaceId, serial: &SerialHash) -> bool {
        let own = self.access.spaces.get(space);
        own.is_some_and(|own| own.revoked.values().any(|revoked| revoked.contains(serial)))
    }

    /// How many of the users and devices that an issuer has created exist.
    pub fn created_by(&self, issuer: &ResourceId) -> u32 {
        self.access.created.get(issuer).copied().unwrap_or(0)
    }

    /// For the credential of a login that was checked against this catalog.
    pub fn issuance(&self, issuer: &Issuer, owner: &ResourceId) -> Issuance {
        Issuance {
            issuer: issuer.id,
            revision: issuer.revision,
            generation: self
                .identity(owner)
                .map_or(0, |identity| identity.generation),
        }
    }

    pub fn route(&self, key: &RouteKey) -> Option<LoginRoute> {
        self.access.routes.get(key).copied()
    }

    pub fn routes(&self) -> impl Iterator<Item = (&RouteKey, LoginRoute)> {
        self.access.routes.iter().map(|(key, route)| (key, *route))
    }

    /// The route of a connection: that of its TLS server name, else that of its listener, else the default one.
    pub fn route_for(&self, server_name: Option<&str>, listener: &str) -> Option<LoginRoute> {
        if self.access.routes.is_empty() {
            return None;
        }
        server_name
            .and_then(|name| self.route(&RouteKey::ServerName(name.to_ascii_lowercase().into())))
            .or_else(|| self.route(&RouteKey::Listener(listener.into())))
            .or_else(|| self.route(&RouteKey::Default))
    }

    /// Whether a denied publish of this principal is acknowledged and dropped, and any subscription granted.
    pub fn ignores_denied(&self, principal: &Principal) -> bool {
        let label = || {
            self.get(&principal.space.id())?
                .settings
                .labels
                .get(ON_DENIED_LABEL)
        };
        matches!(principal.actor, Actor::User(_))
            && label().is_some_and(|value| &**value == IGNORE_DENIED)
    }

    pub(super) fn is_current(&self, principal: &Principal, issuance: Issuance) -> bool {
        self.issuer(&principal.space, &issuance.issuer)
            .is_some_and(|issuer| self.issuance(issuer, &principal.resource_id()) == issuance)
    }

    pub(super) fn admits_any_login(&self, principal: &Principal) -> bool {
        let own = self.access.spaces.get(&principal.space);
        own.is_some_and(|own| own.any_login_routes > 0) && self.admits_anonymous(principal)
    }

    pub(super) fn admits_anonymous(&self, principal: &Principal) -> bool {
        let own = self.access.spaces.get(&principal.space);
        own.is_some_and(|own| {
            own.anonymous_routes > 0 && own.logins.get("") == Some(&principal.resource_id())
        })
    }
}
