//! Applies changes of users, roles, issuers and routes, and writes and reads their snapshot records.

use std::{collections::BTreeMap, sync::Arc};

use imbl::OrdSet;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{Actor, LogPosition, Principal, ResourceId, SpaceId},
    limits::{
        ISSUER_REVOCATIONS, LOGIN_ROUTES, MAX_PASSWORDS, MAX_RULES, SPACE_ISSUERS, SPACE_ROLES,
        USER_ATTRIBUTES, USER_ROLES,
    },
    state::catalog::{
        AccessEdit, Catalog, Conflict, Credential, GrantedSettings, Identity, IdentitySettings,
        IdentityUpdate, Issuer, IssuerOptions, IssuerSettings, LoginGrant, LoginRoute, Password,
        Resource, ResourceParent, RevokedAccess, RouteKey, SerialHash, UserLimits, UserRole,
        access::{RoleChange, SpaceAccess},
    },
    time::WallTime,
};

/// What an edit did.
#[derive(Debug, Default)]
pub(crate) struct AccessChange {
    pub is_changed: bool,
    pub revoked: Vec<RevokedAccess>,
    /// New resources.
    pub created: Vec<ResourceId>,
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AccessRecord {
    Identity(ResourceId, Arc<Identity>),
    Role(SpaceId, Arc<UserRole>),
    Issuer(SpaceId, Arc<Issuer>),
    Revoked(SpaceId, ResourceId, SerialHash),
    Route(RouteKey, LoginRoute),
    /// From feature level 8 on, as all that follow.
    RoleLimits(SpaceId, Arc<str>, UserLimits),
    IssuerOptions(SpaceId, ResourceId, IssuerOptions),
    RouteForAnyLogin(RouteKey, SpaceId),
    Granted(ResourceId, GrantedSettings),
    /// From feature level 11 on, as all that follow.
    OwnRoles(ResourceId),
    /// The space and issuer, the position of the change, and the roles before and after it.
    RoleChange(
        (SpaceId, ResourceId),
        LogPosition,
        Vec<Arc<str>>,
        Vec<Arc<str>>,
    ),
    /// A user that the preceding `RoleChange` has not reached.
    AwaitsRoles((SpaceId, ResourceId), ResourceId),
}

impl Catalog {
    /// Applies an edit at a log position: all of it, or nothing.
    ///
    /// # Errors
    /// What it names is missing, taken, in use or stale, or a limit is reached.
    pub(crate) fn edit_access(
        &mut self,
        edit: &AccessEdit,
        version: LogPosition,
        at: WallTime,
    ) -> Result<AccessChange, Conflict> {
        let mut editor = Editor {
            catalog: self.clone(),
            version,
            at,
            change: AccessChange::default(),
        };
        editor.apply(edit)?;
        if editor.change.is_changed {
            *self = editor.catalog;
        }
        Ok(editor.change)
    }

    pub(crate) fn access_records(&self) -> impl Iterator<Item = AccessRecord> {
        let identities = self.access.identities.iter();
        let identities = identities.flat_map(|(id, identity)| {
            let granted =
                Some(identity.granted).filter(|granted| *granted != GrantedSettings::default());
            let granted = granted.map(|granted| AccessRecord::Granted(*id, granted));
            let own_roles = identity
                .has_own_roles
                .then_some(AccessRecord::OwnRoles(*id));
            std::iter::once(AccessRecord::Identity(*id, Arc::clone(identity)))
                .chain(granted)
                .chain(own_roles)
        });
        let spaces = self.access.spaces.iter().flat_map(|(space, own)| {
            let roles = own
                .roles
                .values()
                .map(|role| AccessRecord::Role(*space, Arc::clone(role)));
            let issuers = own
                .issuers
                .values()
                .map(|issuer| AccessRecord::Issuer(*space, Arc::clone(issuer)));
            let revoked = own.revoked.iter().flat_map(|(issuer, serials)| {
                serials
                    .iter()
                    .map(|serial| AccessRecord::Revoked(*space, *issuer, *serial))
            });
            let limits = own.role_limits.iter();
            let limits = limits
                .map(|(role, limits)| AccessRecord::RoleLimits(*space, Arc::clone(role), *limits));
            let options = own.issuers.values().filter(|one| !one.options.is_default());
            let options =
                options.map(|one| AccessRecord::IssuerOptions(*space, one.id, one.options.clone()));
            roles
                .chain(issuers)
                .chain(revoked)
                .chain(limits)
                .chain(options)
        });
        let routes = self
            .routes()
            .map(|(key, route)| match route.allows_any_login {
                true => AccessRecord::RouteForAnyLogin(key.clone(), route.space),
                false => AccessRecord::Route(key.clone(), route),
            });
        let changes = self.access.role_changes.iter().flat_map(|(&key, changes)| {
            changes.iter().flat_map(move |change| {
                let head = AccessRecord::RoleChange(
                    key,
                    change.position,
                    change.old.clone(),
                    change.new.clone(),
                );
                let users = change
                    .users
                    .iter()
                    .map(move |id| AccessRecord::AwaitsRoles(key, *id));
                std::iter::once(head).chain(users)
            })
        });
        identities.chain(spaces).chain(routes).chain(changes)
    }

    /// Returns `None` if the record comes twice, or what it belongs to is missing.
    pub(crate) fn restore_access(&mut self, record: AccessRecord) -> Option<()> {
        let is_new = match record {
            AccessRecord::Identity(id, identity) => {
                let resource = self
                    .get(&id)
                    .filter(|resource| resource.space().is_none())?;
                let principal = resource.principal();
                self.identity(&id).is_none() && self.set_identity(&principal, identity).is_ok()
            }
            AccessRecord::Role(space, role) => {
                self.access.reservations.add(space, &role.rules);
                let own = self.space_access(space).ok()?;
                own.roles.insert(Arc::clone(&role.name), role).is_none()
            }
            AccessRecord::Issuer(space, issuer) => self
                .space_access(space)
                .ok()?
                .issuers
                .insert(issuer.id, issuer)
                .is_none(),
            AccessRecord::Revoked(space, issuer, serial) => {
                self.issuer(&space, &issuer)?;
                let own = self.space_access(space).ok()?;
                own.revoked
                    .entry(issuer)
                    .or_default()
                    .insert(serial)
                    .is_none()
            }
            AccessRecord::Route(key, route) => {
                self.route(&key).is_none() && self.insert_route(key, route).is_ok()
            }
            AccessRecord::RouteForAnyLogin(key, space) => {
                let route = LoginRoute::for_any_login(space);
                self.route(&key).is_none() && self.insert_route(key, route).is_ok()
            }
            AccessRecord::RoleLimits(space, role, limits) => {
                let own = self.space_access(space).ok()?;
                own.roles.contains_key(&role) && own.role_limits.insert(role, limits).is_none()
            }
            AccessRecord::IssuerOptions(space, id, options) => {
                let issuer = self.space_access(space).ok()?.issuers.get_mut(&id)?;
                std::mem::replace(&mut Arc::make_mut(issuer).options, options).is_default()
            }
            AccessRecord::Granted(id, granted) => {
                let identity = Arc::make_mut(self.access.identities.get_mut(&id)?);
                std::mem::replace(&mut identity.granted, granted) == GrantedSettings::default()
            }
            AccessRecord::OwnRoles(id) => {
                let identity = Arc::make_mut(self.access.identities.get_mut(&id)?);
                !std::mem::replace(&mut identity.has_own_roles, true)
            }
            AccessRecord::RoleChange(key, position, old, new) => {
                let changes = self.access.role_changes.entry(key).or_default();
                changes.push(RoleChange {
                    position,
                    old,
                    new,
                    users: OrdSet::new(),
                });
                true
            }
            AccessRecord::AwaitsRoles(key, id) => {
                let change = self.access.role_changes.get_mut(&key)?.last_mut()?;
                change.users.insert(id).is_none()
            }
        };
        is_new.then_some(())
    }

    /// Frees the login name of a user or device, or removes the roles, issuers and routes of a space.
    pub(super) fn remove_access(&mut self, resource: &Resource) {
        let Some(space) = resource.space() else {
            return self.remove_identity(&resource.principal());
        };
        if let Some(own) = self.access.spaces.remove(&space) {
            self.access.reservations.remove_space(space);
            for key in &own.routes {
                self.access.routes.remove(key);
            }
        }
    }

    fn space_access(&mut self, space: SpaceId) -> Result<&mut SpaceAccess, Conflict> {
        if self.live(space.id())?.space() != Some(space) {
            return Err(Conflict::NotFound);
        }
        Ok(self.access.spaces.entry(space).or_default())
    }

    pub(super) fn set_identity(
        &mut self,
        principal: &Principal,
        identity: Arc<Identity>,
    ) -> Result<(), Conflict> {
        self.remove_identity(principal);
        let (id, login) = (principal.resource_id(), &identity.settings.login);
        let has_login = !login.is_empty() || matches!(principal.actor, Actor::User(_));
        if has_login && let Ok(own) = self.space_access(principal.space) {
            if let Some(by) = own.logins.insert(Arc::clone(login), id) {
                return Err(Conflict::LoginTaken { by });
            }
            if principal.is_user() {
                own.users.add(id, &identity);
            }
        }
        if let Some(issuer) = identity.created_by {
            *self.access.created.entry(issuer).or_default() += 1;
        }
        if self.access.spaces.contains_key(&principal.space) {
            let rules = &identity.settings.rules;
            self.access.reservations.add(principal.space, rules);
        }
        self.access.identities.insert(id, identity);
        Ok(())
    }

    fn remove_identity(&mut self, principal: &Principal) {
        let id = principal.resource_id();
        let Some(identity) = self.identity(&id).cloned() else {
            return;
        };
        self.access.identities.remove(&id);
        let rules = &identity.settings.rules;
        self.access.reservations.remove(principal.space, rules);
        if let Some(own) = self.access.spaces.get_mut(&principal.space)
            && own.logins.get(&identity.settings.login) == Some(&id)
        {
            own.logins.remove(&identity.settings.login);
            own.users.remove(id, &identity);
        }
        if let Some(issuer) = identity.created_by {
            match self.created_by(&issuer) {
                0 | 1 => self.access.created.remove(&issuer),
                count => self.access.created.insert(issuer, count - 1),
            };
        }
    }

    fn insert_route(&mut self, key: RouteKey, route: LoginRoute) -> Result<(), Conflict> {
        let own = self.space_access(route.space)?;
        own.anonymous_routes += u32::from(route.allows_anonymous);
        own.any_login_routes += u32::from(route.allows_any_login);
        own.routes.insert(key.clone());
        self.access.routes.insert(key, route);
        Ok(())
    }
}

/// Changes a copy of the catalog, which is discarded at a conflict.
struct Editor {
    catalog: Catalog,
    version: LogPosition,
    at: WallTime,
    change: AccessChange,
}

impl Editor {
    fn apply(&mut self, edit: &AccessEdit) -> Result<(), Conflict> {
        match edit {
            AccessEdit::CreateUser { space, user } => {
                match self.catalog.login_named(space, &user.settings.login) {
                    Some(id) if id == user.id => Ok(()),
                    _ => self.create_user(*space, user),
                }
            }
            AccessEdit::ImportUsers { space, users } => {
                users.iter().try_for_each(|user| {
                    match self.catalog.login_named(space, &user.settings.login) {
                        Some(by) if self.catalog.device_registry(&by).is_some() => {
                            Err(Conflict::LoginTaken { by })
                        }
                        Some(id) => {
                            let stored = self.catalog.identity(&id).cloned().unwrap_or_default();
                            let user = IdentityUpdate {
                                settings: user.settings.imported_over(&stored.settings),
                                ..user.clone()
                            };
                            self.update(id, &user, None)
                        }
                        None => self.create_user(*space, user),
                    }
                })
            }
            AccessEdit::UpdateIdentity { update, expected } => {
                self.update(update.id, update, *expected)
            }
            AccessEdit::Enroll {
                space,
                issuer,
                id,
                login,
                device_name,
                attributes,
            } => {
                let issuer = self.issuer(space, issuer)?;
                match self.catalog.login_named(space, login) {
                    Some(known) => self.log_in(&issuer, known, attributes, None),
                    None => self.enroll(
                        (*space, &issuer),
                        *id,
                        (login, device_name),
                        attributes,
                        None,
                    ),
                }
            }
            AccessEdit::EnrollUser {
                space,
                issuer,
                id,
                login,
                attributes,
                grant,
                password,
            } => {
                let (issuer, grant) = (self.issuer(space, issuer)?, grant.as_ref());
                if issuer.settings.is_for_devices {
                    return Err(Conflict::Stale);
                }
                let known = self.catalog.login_named(space, login);
                match known {
                    Some(known) => self.log_in(&issuer, known, attributes, grant)?,
                    None => self.enroll((*space, &issuer), *id, (login, ""), attributes, grant)?,
                }
                password.as_ref().map_or(Ok(()), |password| {
                    self.set_first_password(known.unwrap_or(*id), password)
                })
            }
            AccessEdit::EnrollSession {
                space,
                issuer,
                id,
                login,
                attributes,
            } => {
                let issuer = self.issuer(space, issuer)?;
                match self.catalog.login_named(space, login) {
                    Some(known) => self.set_login_attributes(known, attributes),
                    None => self.enroll((*space, &issuer), *id, (login, ""), attributes, None),
                }
            }
            AccessEdit::SetRole { space, role } => {
                self.set_role(*space, role, UserLimits::default())
            }
            AccessEdit::SetRoleWithLimits {
                space,
                role,
                limits,
            } => self.set_role(*space, role, *limits),
            AccessEdit::DeleteRole { space, name } => self.delete_role(*space, name),
            AccessEdit::SetIssuer {
                space,
                id,
                name,
                expected,
                settings,
            } => self.set_issuer(
                *space,
                (*id, name),
                *expected,
                settings,
                &IssuerOptions::default(),
            ),
            AccessEdit::SetIssuerWithOptions {
                space,
                id,
                name,
                expected,
                settings,
                options,
            } => self.set_issuer(*space, (*id, name), *expected, settings, options),
            AccessEdit::DeleteIssuer { space, id } => {
                let own = self.catalog.space_access(*space)?;
                own.issuers.remove(id).ok_or(Conflict::NotFound)?;
                own.revoked.remove(id);
                self.revoke(RevokedAccess::Recheck(*space, None));
                Ok(())
            }
            AccessEdit::Revoke {
                space,
                issuer,
                serials,
                next_update,
            } => self.revoke_certificates(*space, issuer, serials, *next_update),
            AccessEdit::SetFetchedKeys {
                space,
                issuer,
                url,
                keys,
            } => {
                let issuer = self.issuer(space, issuer)?;
                if issuer.settings.jwks_url() != Some(url) {
                    return Err(Conflict::Stale);
                }
                self.store_issuer(
                    *space,
                    Issuer {
                        fetched_keys: keys.clone(),
                        ..(*issuer).clone()
                    },
                )
            }
            AccessEdit::SetRoute { key, route } => self.set_route(key, *route),
            AccessEdit::SetRouteForAnyLogin { key, space } => {
                self.set_route(key, LoginRoute::for_any_login(*space))
            }
            AccessEdit::DeleteRoute { key } => {
                let old = self.remove_route(key).ok_or(Conflict::NotFound)?;
                self.revoke_anonymous(old, None);
                Ok(())
            }
        }
    }

    fn revoke(&mut self, revoked: RevokedAccess) {
        self.change.is_changed = true;
        self.change.revoked.push(revoked);
    }

    fn create_user(&mut self, space: SpaceId, user: &IdentityUpdate) -> Result<(), Conflict> {
        let mut resource = Resource::new(user.id, ResourceParent::User(space), "");
        resource.settings.description = user.description.clone().unwrap_or_default();
        resource.passwords = user.passwords.clone().unwrap_or_default();
        self.create(
            resource,
            Identity {
                settings: user.settings.clone(),
                ..Identity::default()
            },
        )
    }

    fn create(&mut self, mut resource: Resource, identity: Identity) -> Result<(), Conflict> {
        let principal = resource.principal();
        self.catalog.space_access(principal.space)?;
        self.check_settings(&principal, &identity.settings)?;
        (resource.created_at, resource.version) = (self.at, self.version);
        self.change.created.push(resource.id);
        self.change.is_changed = true;
        self.catalog.restore(resource)?;
        self.catalog.set_identity(&principal, Arc::new(identity))
    }

    fn check_settings(
        &self,
        principal: &Principal,
        settings: &IdentitySettings,
    ) -> Result<(), Conflict> {
        let IdentitySettings {
            rules,
            roles,
            attributes,
            ..
        } = settings;
        match principal.actor {
            Actor::User(_) => {
                within(attributes.len(), USER_ATTRIBUTES)?;
                self.check_roles(
                    &principal.space,
                    principal.resource_id(),
                    rules.len(),
                    roles,
                )
            }
            Actor::Device(_) => within(rules.len() + roles.len() + attributes.len(), 0),
            Actor::Registry | Actor::Broker => Err(Conflict::NotFound),
        }
    }

    /// `by` is a user with so many rules of its own, or an issuer.
    fn check_roles(
        &self,
        space: &SpaceId,
        by: ResourceId,
        own_rules: usize,
        roles: &[Arc<str>],
    ) -> Result<(), Conflict> {
        within(roles.len(), USER_ROLES)?;
        let rules = roles
            .iter()
            .map(|name| Some(self.catalog.role(space, name)?.rules.len()));
        let rules = rules.sum::<Option<usize>>().ok_or(Conflict::UnknownRole)?;
        within(own_rules + rules, MAX_RULES).map_err(|_| Conflict::TooManyRules { by })
    }

    /// The issuers and users that have a role, each with the number of its own rules and with all its roles. One user stands for all
    /// that agree in both. An issuer also has the roles that it is still passing on.
    fn holders<'a>(
        &'a self,
        space: &SpaceId,
        role: &'a Arc<str>,
    ) -> impl Iterator<Item = (ResourceId, usize, &'a [Arc<str>])> {
        let issuers = self
            .catalog
            .issuers(space)
            .map(|issuer| (issuer.id, 0, &*issuer.settings.roles));
        let changes = self
            .catalog
            .access
            .role_changes
            .range((*space, ResourceId::LOWEST)..=(*space, ResourceId::HIGHEST));
        let passed = changes.flat_map(|((_, issuer), changes)| {
            changes.iter().map(|change| (*issuer, 0, &*change.new))
        });
        let own = self.catalog.access.spaces.get(space).into_iter();
        let ids = own.flat_map(|own| {
            own.users
                .holders(role)
                .into_iter()
                .filter_map(|login| own.logins.get(login))
        });
        let users = ids.filter_map(|id| {
            let settings = &self.catalog.identity(id)?.settings;
            Some((*id, settings.rules.len(), &*settings.roles))
        });
        issuers
            .chain(passed)
            .chain(users)
            .filter(|(.., roles)| roles.contains(role))
    }

    fn update(
        &mut self,
        id: ResourceId,
        update: &IdentityUpdate,
        expected: Option<LogPosition>,
    ) -> Result<(), Conflict> {
        let before = self.catalog.live(id)?;
        if expected.is_some_and(|expected| expected != before.version) {
            return Err(Conflict::Stale);
        }
        let (principal, mut resource) = (before.principal(), (*before).clone());
        self.check_settings(&principal, &update.settings)?;
        if let Some(description) = &update.description {
            resource.settings.description = Arc::clone(description);
        }
        if let Some(passwords) = &update.passwords {
            within(passwords.len(), MAX_PASSWORDS)?;
            let kept = |new: &Password| before.passwords.iter().find(|old| old.phc == new.phc);
            resource.passwords = passwords
                .iter()
                .map(|new| kept(new).unwrap_or(new).clone())
                .collect();
            for removed in before
                .passwords
                .iter()
                .filter(|old| !resource.passwords.contains(old))
            {
                self.revoke(RevokedAccess::Credential(
                    principal,
                    Credential::Password(removed.id),
                ));
            }
        }
        let identity = self.catalog.identity(&id).cloned().unwrap_or_default();
        let (old, new) = (&identity.settings, &update.settings);
        // An update that repeats the stored roles leaves them to the issuer. In the issuer's own command, a file says that they stay.
        if let Some(issuer) = identity.created_by
            && let Some(changes) = self
                .catalog
                .access
                .role_changes
                .get_mut(&(principal.space, issuer))
        {
            for change in changes {
                if old.roles != new.roles || change.position == self.version {
                    self.change.is_changed |= change.users.remove(&id).is_some();
                }
            }
        }
        if old != new {
            // A client that logged in by the old name is no longer this identity.
            let is_renamed = old.login != new.login
                && (!old.login.is_empty() || principal.actor.device().is_none());
            self.revoke(match new.is_disabled || is_renamed {
                true => RevokedAccess::Principal(principal),
                false => RevokedAccess::Recheck(principal.space, Some(principal.actor)),
            });
            let identity = Identity {
                settings: new.clone(),
                granted: identity.granted_after_edit(new),
                has_own_roles: identity.has_own_roles && old.roles == new.roles,
                ..*identity
            };
            self.catalog.set_identity(&principal, Arc::new(identity))?;
        } else if resource == *before {
            return Ok(());
        }
        resource.version = self.version;
        self.catalog.resources.insert(id, Arc::new(resource));
        self.change.is_changed = true;
        Ok(())
    }

    fn enroll(
        &mut self,
        (space, issuer): (SpaceId, &Issuer),
        id: ResourceId,
        (login, device_name): (&Arc<str>, &str),
        attributes: &BTreeMap<Arc<str>, Arc<str>>,
        grant: Option<&LoginGrant>,
    ) -> Result<(), Conflict> {
        if self.catalog.created_by(&issuer.id) >= issuer.settings.create_limit {
            return Err(Conflict::CreateLimit);
        }
        let mut identity = Identity {
            created_by: Some(issuer.id),
            ..Identity::default()
        };
        identity.settings.login = Arc::clone(login);
        let resource = if issuer.settings.is_for_devices {
            let parent = ResourceParent::Device(space.id());
            let is_free = self.catalog.named(&parent, device_name).is_none();
            Resource::new(id, parent, if is_free { device_name } else { "" })
        } else {
            identity = identity.after_login(attributes, grant);
            identity.settings.roles.clone_from(&issuer.settings.roles);
            Resource::new(id, ResourceParent::User(space), "")
        };
        self.create(resource, identity)
    }

    fn set_first_password(&mut self, id: ResourceId, password: &Password) -> Result<(), Conflict> {
        if self.catalog.live(id)?.passwords.is_empty() {
            let version = self.version;
            self.catalog.change(id, |resource| {
                resource.passwords.push(password.clone());
                resource.version = version;
            });
            self.change.is_changed = true;
        }
        Ok(())
    }

    /// Replaces the attributes and rules that the login brings. The user's other connections must not inherit the new ones.
    fn log_in(
        &mut self,
        issuer: &Issuer,
        id: ResourceId,
        attributes: &BTreeMap<Arc<str>, Arc<str>>,
        grant: Option<&LoginGrant>,
    ) -> Result<(), Conflict> {
        let principal = self.catalog.live(id)?.principal();
        if principal.actor.device().is_some() != issuer.settings.is_for_devices {
            return Err(Conflict::LoginTaken { by: id });
        }
        let before = self.catalog.identity(&id).cloned().unwrap_or_default();
        let mut identity = before.after_login(attributes, grant);
        if issuer.settings.is_for_devices || identity == *before {
            return Ok(());
        }
        self.check_settings(&principal, &identity.settings)?;
        identity.generation = identity.generation.wrapping_add(1);
        let version = self.version;
        self.catalog
            .change(id, |resource| resource.version = version);
        self.revoke(RevokedAccess::Principal(principal));
        self.catalog.set_identity(&principal, Arc::new(identity))
    }

    fn set_login_attributes(
        &mut self,
        id: ResourceId,
        attributes: &BTreeMap<Arc<str>, Arc<str>>,
    ) -> Result<(), Conflict> {
        let principal = self.catalog.live(id)?.principal();
        let before = self.catalog.identity(&id).filter(|_| principal.is_user());
        let identity = before
            .ok_or(Conflict::LoginTaken { by: id })?
            .after_login(attributes, None);
        self.check_settings(&principal, &identity.settings)?;
        let version = self.version;
        self.catalog
            .change(id, |resource| resource.version = version);
        self.revoke(RevokedAccess::Recheck(
            principal.space,
            Some(principal.actor),
        ));
        self.catalog.set_identity(&principal, Arc::new(identity))
    }

    fn set_role(
        &mut self,
        space: SpaceId,
        role: &UserRole,
        limits: UserLimits,
    ) -> Result<(), Conflict> {
        check_custom(&space, &role.name)?;
        within(role.rules.len(), MAX_RULES)?;
        let own = self.catalog.space_access(space)?;
        let before = own
            .roles
            .insert(Arc::clone(&role.name), Arc::new(role.clone()));
        within(own.roles.len(), SPACE_ROLES)?;
        let earlier_limits = if limits.is_empty() {
            own.role_limits.remove(&role.name)
        } else {
            own.role_limits.insert(Arc::clone(&role.name), limits)
        };
        let has_new_limits = earlier_limits.unwrap_or_default() != limits;
        let reservations = &mut self.catalog.access.reservations;
        reservations.add(space, &role.rules);
        reservations.remove(space, before.as_ref().map_or(&[], |before| &before.rules));
        if before
            .as_ref()
            .is_some_and(|before| before.rules.len() < role.rules.len())
        {
            self.holders(&space, &role.name)
                .try_for_each(|(by, own_rules, roles)| {
                    self.check_roles(&space, by, own_rules, roles)
                })?;
        }
        self.change.is_changed = before.as_deref() != Some(role);
        if before.is_some_and(|before| before.rules != role.rules || has_new_limits) {
            self.revoke(RevokedAccess::Recheck(space, None));
        }
        Ok(())
    }

    /// A role in use stays: without its deny rules, its users could gain permissions.
    fn delete_role(&mut self, space: SpaceId, name: &Arc<str>) -> Result<(), Conflict> {
        check_custom(&space, name)?;
        let own = self.catalog.space_access(space)?;
        let role = own.roles.remove(name).ok_or(Conflict::NotFound)?;
        own.role_limits.remove(name);
        self.catalog.access.reservations.remove(space, &role.rules);
        if let Some((by, ..)) = self.holders(&space, name).next() {
            return Err(Conflict::RoleInUse { by });
        }
        self.change.is_changed = true;
        Ok(())
    }

    fn issuer(&self, space: &SpaceId, id: &ResourceId) -> Result<Arc<Issuer>, Conflict> {
        self.catalog
            .issuer(space, id)
            .cloned()
            .ok_or(Conflict::NotFound)
    }

    fn store_issuer(&mut self, space: SpaceId, issuer: Issuer) -> Result<(), Conflict> {
        self.change.is_changed |= self
            .catalog
            .issuer(&space, &issuer.id)
            .is_none_or(|before| **before != issuer);
        let own = self.catalog.space_access(space)?;
        own.issuers.insert(issuer.id, Arc::new(issuer));
        let services = own
            .issuers
            .values()
            .filter_map(|one| one.settings.service());
        within(services.count(), 1)?;
        within(own.issuers.len(), SPACE_ISSUERS)
    }

    fn set_issuer(
        &mut self,
        space: SpaceId,
        (id, name): (ResourceId, &Arc<str>),
        expected: Option<LogPosition>,
        settings: &IssuerSettings,
        options: &IssuerOptions,
    ) -> Result<(), Conflict> {
        let before = self
            .catalog
            .issuers(&space)
            .find(|issuer| issuer.name == *name)
            .cloned();
        if expected.is_some() && expected != before.as_ref().map(|before| before.version) {
            return Err(Conflict::Stale);
        }
        let mut issuer = Issuer {
            id,
            name: Arc::clone(name),
            created_at: self.at,
            version: self.version,
            revision: 0,
            settings: settings.clone(),
            fetched_keys: Vec::new(),
            crl_next_update: None,
            options: options.clone(),
        };
        match before {
            None if self.catalog.issuer(&space, &id).is_some() => return Err(Conflict::IdTaken),
            None => {}
            Some(before) if before.settings == *settings && before.options == *options => {
                return Ok(());
            }
            Some(before) => {
                issuer = Issuer {
                    version: self.version,
                    settings: issuer.settings,
                    options: issuer.options,
                    ..(*before).clone()
                };
                if settings.jwks_url() != before.settings.jwks_url() {
                    issuer.fetched_keys.clear();
                }
                if !settings.keeps_logins_of(&before.settings)
                    || !options.keeps_logins_of(&before.options)
                {
                    issuer.revision = issuer.revision.wrapping_add(1);
                    self.revoke(RevokedAccess::Recheck(space, None));
                }
            }
        }
        self.check_roles(&space, issuer.id, 0, &settings.roles)?;
        self.store_issuer(space, issuer)
    }

    fn revoke_certificates(
        &mut self,
        space: SpaceId,
        id: &ResourceId,
        serials: &[SerialHash],
        next_update: Option<WallTime>,
    ) -> Result<(), Conflict> {
        let mut issuer = (*self.issuer(&space, id)?).clone();
        issuer.crl_next_update = issuer.crl_next_update.max(next_update);
        self.store_issuer(space, issuer)?;
        let revoked = self
            .catalog
            .space_access(space)?
            .revoked
            .entry(*id)
            .or_default();
        let before = revoked.len();
        revoked.extend(serials.iter().copied());
        within(revoked.len(), ISSUER_REVOCATIONS)?;
        if revoked.len() > before {
            self.revoke(RevokedAccess::Recheck(space, None));
        }
        Ok(())
    }

    fn set_route(&mut self, key: &RouteKey, route: LoginRoute) -> Result<(), Conflict> {
        if self.catalog.route(key) == Some(route) {
            return Ok(());
        }
        match self.remove_route(key) {
            Some(old) => self.revoke_anonymous(old, Some(route)),
            None => self.revoke_shadowed(key, route),
        }
        within(self.catalog.access.routes.len() + 1, LOGIN_ROUTES)?;
        self.change.is_changed = true;
        self.catalog.insert_route(key.clone(), route)
    }

    fn remove_route(&mut self, key: &RouteKey) -> Option<LoginRoute> {
        let route = self.catalog.access.routes.remove(key)?;
        self.change.is_changed = true;
        if let Some(own) = self.catalog.access.spaces.get_mut(&route.space) {
            own.anonymous_routes -= u32::from(route.allows_anonymous);
            own.any_login_routes -= u32::from(route.allows_any_login);
            own.routes.remove(key);
        }
        Some(route)
    }

    /// A new route takes connections from the less specific ones, which may have admitted them anonymously.
    fn revoke_shadowed(&mut self, key: &RouteKey, new: LoginRoute) {
        let first = match key {
            RouteKey::ServerName(_) => RouteKey::Listener(Arc::default()),
            RouteKey::Listener(_) | RouteKey::Default => RouteKey::Default,
        };
        let shadowed = self.catalog.access.routes.range(first..);
        for old in shadowed.map(|(_, route)| *route).collect::<Vec<_>>() {
            self.revoke_anonymous(old, Some(new));
        }
    }

    /// Revokes what `old` admitted and `new` does not. A connection does not remember its route, so all such clients of the
    /// space have to connect again.
    fn revoke_anonymous(&mut self, old: LoginRoute, new: Option<LoginRoute>) {
        let Some(id) = self.catalog.login_named(&old.space, "") else {
            return;
        };
        let principal = Principal {
            space: old.space,
            actor: Actor::User(id),
        };
        let new = new.filter(|new| new.space == old.space);
        for credential in old.anonymous_credentials() {
            if !new.is_some_and(|new| new.anonymous_credentials().any(|kept| kept == credential)) {
                self.revoke(RevokedAccess::Credential(principal, credential));
            }
        }
    }
}

fn within(count: usize, limit: usize) -> Result<(), Conflict> {
    (count <= limit).then_some(()).ok_or(Conflict::TooMany)
}

fn check_custom(space: &SpaceId, name: &str) -> Result<(), Conflict> {
    let is_custom = UserRole::built_in(space)
        .iter()
        .all(|role| *role.name != *name);
    is_custom.then_some(()).ok_or(Conflict::BuiltInRole)
}
