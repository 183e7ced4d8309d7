//! The roles, users, issuers, routes and device logins of a seed file. They have the rules of the API's requests, and are
//! created as by an admin of all folders. Those that exist are left as they are, but `crl` and a device's `disabled` always
//! apply, so that repeating an interrupted run leaves no revoked access.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_client::access::parse_rule;
use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::{
        catalog::{
            AccessEdit, Change, Edit, IdentitySettings, IdentityUpdate, IssuerOptions,
            IssuerSettings, LoginRoute, RouteKey, SerialHash, Trust, UserLimits, UserRole,
        },
        replica::{Outcome, Refusal, Replica},
    },
};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::{
    internal::v1::Seeded,
    mainstay::v1::{
        self as proto, CreateUserRequest, NewPassword, Rule, SetIssuerRequest, SetRoleRequest,
        SetRouteRequest, UserSpec, new_password::Value,
    },
};
use tonic::Status;

use crate::{
    api::{
        ClusterState,
        context::api_context::new_id,
        identity::passwords::Hasher,
        services::access::{self, NewUser},
        transport::request_reader::RequestReader,
    },
    commands::socket::seed_file::{AccessTables, RequestTable, Role, Route, SeedFile, User, at},
    mqtt::auth::ca::Revocations,
};

/// Checked before anything of the file is created. Registries and brokers are in the file's order.
pub(super) struct SeedAccess {
    pub(super) of_registries: Vec<SpaceAccess>,
    pub(super) of_brokers: Vec<SpaceAccess>,
}

/// Each entry has the key by which an existing one is found.
pub(super) struct SpaceAccess {
    roles: Vec<(String, (UserRole, UserLimits))>,
    users: Vec<(String, NewUser)>,
    issuers: Vec<(String, NewIssuer)>,
    /// Their space is set when they are created.
    routes: Vec<(RouteKey, LoginRoute)>,
}

struct NewIssuer {
    settings: IssuerSettings,
    options: IssuerOptions,
    crl: Option<Revocations>,
}

impl SeedAccess {
    pub(super) fn check(seed: &SeedFile, state: &Replica) -> Result<Self, Status> {
        if seed.needs_access_level() {
            access::check_level(state)?;
        }
        let mut checker = Checker {
            state,
            reader: RequestReader::new().map_err(|error| Status::internal(error.to_string()))?,
            id: new_id()?,
            routes: BTreeSet::new(),
        };
        let (registry, broker) = (SpaceId::Registry(checker.id), SpaceId::Broker(checker.id));
        let registries = (1..).zip(&seed.registry).map(|(number, one)| {
            checker.space(registry, &format!("registry {number}"), &one.access())
        });
        let of_registries = registries.collect::<Result<_, _>>()?;
        let brokers = (1..)
            .zip(&seed.broker)
            .map(|(number, one)| checker.space(broker, &format!("broker {number}"), &one.access()));
        Ok(Self {
            of_registries,
            of_brokers: brokers.collect::<Result<_, _>>()?,
        })
    }
}

/// Creates the access of one registry or broker.
pub(super) struct SpaceSeeder<'a> {
    pub(super) cluster: &'a dyn ClusterState,
    pub(super) space: SpaceId,
    /// That of the registry, broker or device in the file.
    pub(super) place: &'a str,
    pub(super) seeded: &'a mut Vec<Seeded>,
}

impl SpaceSeeder<'_> {
    /// Roles come first, since users and issuers name them; routes last, since they let clients in.
    pub(super) async fn create(&mut self, access: SpaceAccess) -> Result<(), Status> {
        let (place, hasher) = (self.place, Hasher::new());
        let failed = |kind: &str, number: usize, status: Status| {
            at(&format!("{place}, {kind} {number}"), &status)
        };
        for (number, (name, role)) in (1..).zip(access.roles) {
            let created = self.role(&name, role).await;
            created.map_err(|status| failed("role", number, status))?;
        }
        for (number, (name, user)) in (1..).zip(access.users) {
            let created = self.user(&name, user, &hasher).await;
            created.map_err(|status| failed("user", number, status))?;
        }
        for (number, (name, issuer)) in (1..).zip(access.issuers) {
            let created = self.issuer(&name, issuer).await;
            created.map_err(|status| failed("issuer", number, status))?;
        }
        for (number, (key, route)) in (1..).zip(access.routes) {
            let route = LoginRoute {
                space: self.space,
                ..route
            };
            let created = self.route(key, route).await;
            created.map_err(|status| failed("route", number, status))?;
        }
        Ok(())
    }

    /// Sets the login name of a device that has none.
    pub(super) async fn login_name(
        &mut self,
        device: ResourceId,
        name: &str,
    ) -> Result<(), Status> {
        access::check_no_prefix(self.space, name).map_err(|status| at(self.place, &status))?;
        let mut login: Arc<str> = name.into();
        let is_new = self
            .update_device(device, |settings| {
                if settings.login.is_empty() {
                    settings.login = Arc::clone(&login);
                } else {
                    login = Arc::clone(&settings.login);
                }
            })
            .await?;
        self.row("login_name", &login, Some(device), is_new);
        Ok(())
    }

    pub(super) async fn disable(&mut self, device: ResourceId, name: &str) -> Result<(), Status> {
        let is_new = self
            .update_device(device, |settings| settings.is_disabled = true)
            .await?;
        self.row("disabled", name, Some(device), is_new);
        Ok(())
    }

    /// Returns whether anything changed.
    async fn update_device(
        &self,
        device: ResourceId,
        change: impl FnOnce(&mut IdentitySettings),
    ) -> Result<bool, Status> {
        let state = self.cluster.newest();
        let stored = state
            .catalog()
            .identity(&device)
            .cloned()
            .unwrap_or_default();
        let mut settings = stored.settings.clone();
        change(&mut settings);
        if settings == stored.settings {
            return Ok(false);
        }
        let edit = AccessEdit::UpdateIdentity {
            update: IdentityUpdate {
                id: device,
                settings,
                description: None,
                passwords: None,
            },
            expected: state.catalog().get(&device).map(|one| one.version),
        };
        self.propose(edit)
            .await
            .map_err(|status| at(self.place, &status))?;
        Ok(true)
    }

    async fn role(
        &mut self,
        name: &str,
        (role, limits): (UserRole, UserLimits),
    ) -> Result<(), Status> {
        let is_built_in = UserRole::built_in(&self.space)
            .iter()
            .any(|one| *one.name == *name);
        // Setting a built-in role is refused, rather than reported as done before.
        let is_new = is_built_in
            || self
                .cluster
                .newest()
                .catalog()
                .role(&self.space, name)
                .is_none();
        if is_new {
            self.propose(AccessEdit::set_role(self.space, role, limits))
                .await?;
        }
        self.row("role", name, None, is_new);
        Ok(())
    }

    async fn user(&mut self, name: &str, user: NewUser, hasher: &Hasher) -> Result<(), Status> {
        access::check_no_prefix(self.space, name)?;
        let state = self.cluster.newest();
        let known = state.catalog().login_named(&self.space, name);
        // A device with this login name is a conflict, which apply reports.
        let known = known.filter(|id| state.catalog().device_registry(id).is_none());
        if known.is_some() {
            self.row("user", name, known, false);
            return Ok(());
        }
        let user = user.into_update(hasher, None, self.cluster.now()).await?;
        let id = user.id;
        self.propose(AccessEdit::CreateUser {
            space: self.space,
            user,
        })
        .await?;
        self.row("user", name, Some(id), true);
        Ok(())
    }

    async fn issuer(&mut self, name: &str, issuer: NewIssuer) -> Result<(), Status> {
        let NewIssuer {
            settings,
            options,
            crl,
        } = issuer;
        let state = self.cluster.newest();
        let known = state
            .catalog()
            .issuers(&self.space)
            .find(|one| *one.name == *name)
            .map(|one| one.id);
        let id = known.map_or_else(new_id, Ok)?;
        if known.is_none() {
            let edit =
                AccessEdit::set_issuer(self.space, (id, name.into()), None, settings, options);
            self.propose(edit).await?;
        }
        self.row("issuer", name, Some(id), known.is_none());
        match crl {
            Some(crl) => self.revoke(id, crl).await,
            None => Ok(()),
        }
    }

    async fn revoke(&mut self, id: ResourceId, crl: Revocations) -> Result<(), Status> {
        let (state, space) = (self.cluster.newest(), self.space);
        let issuer = state.catalog().issuer(&space, &id);
        let issuer = issuer.filter(|issuer| matches!(issuer.settings.trust, Trust::Ca(_)));
        let issuer = issuer.ok_or_else(|| {
            Status::failed_precondition("crl: the cluster's issuer of this name is not a CA")
        })?;
        let added = access::new_revocations(&state, space, issuer, crl.serials)?;
        let is_new = !added.is_empty() || crl.next_update > issuer.crl_next_update;
        if is_new {
            let (leading, last) =
                added.split_at(added.len().saturating_sub(access::SERIALS_PER_EDIT));
            let edit = |serials: &[SerialHash], next_update| AccessEdit::Revoke {
                space,
                issuer: id,
                serials: serials.to_vec(),
                next_update,
            };
            for serials in leading.chunks(access::SERIALS_PER_EDIT) {
                self.propose(edit(serials, None)).await?;
            }
            self.propose(edit(last, crl.next_update)).await?;
        }
        self.row("crl", &issuer.name, Some(id), is_new);
        Ok(())
    }

    async fn route(&mut self, key: RouteKey, route: LoginRoute) -> Result<(), Status> {
        let known = self
            .cluster
            .newest()
            .catalog()
            .route(&key)
            .map(|one| one.space);
        let name = match &key {
            RouteKey::ServerName(name) | RouteKey::Listener(name) => Arc::clone(name),
            RouteKey::Default => "default".into(),
        };
        if known.is_none() {
            self.propose(AccessEdit::set_route(key, route)).await?;
        }
        self.row(
            "route",
            &name,
            Some(known.unwrap_or(route.space).id()),
            known.is_none(),
        );
        Ok(())
    }

    async fn propose(&self, edit: AccessEdit) -> Result<(), Status> {
        let change = Change {
            at: self.cluster.now(),
            edit: Edit::Access(Box::new(edit.clone())),
            operation: None,
        };
        match self.cluster.propose(change).await? {
            Outcome::Done(_) | Outcome::Unchanged => Ok(()),
            Outcome::Refused(Refusal::Conflict(conflict)) => Err(access::conflict_status(
                conflict,
                &edit,
                self.cluster.newest().catalog(),
            )),
            Outcome::Refused(refusal) => Err(Status::failed_precondition(refusal.to_string())),
        }
    }

    fn row(&mut self, kind: &str, name: &str, id: Option<ResourceId>, created: bool) {
        self.seeded.push(Seeded {
            kind: kind.into(),
            name: name.into(),
            id: id.map(|id| id.to_string()).unwrap_or_default(),
            created,
        });
    }
}

struct Checker<'a> {
    state: &'a Replica,
    reader: RequestReader,
    /// Stands for the IDs that are not chosen yet. No rule depends on them.
    id: ResourceId,
    /// Of all spaces so far.
    routes: BTreeSet<RouteKey>,
}

impl Checker<'_> {
    fn space(
        &mut self,
        space: SpaceId,
        place: &str,
        tables: &AccessTables<'_>,
    ) -> Result<SpaceAccess, Status> {
        let place = |kind| format!("{place}, {kind}");
        Ok(SpaceAccess {
            roles: check_each(&place("role"), tables.roles, &mut BTreeSet::new(), |one| {
                self.role(one)
            })?,
            users: check_each(&place("user"), tables.users, &mut BTreeSet::new(), |one| {
                self.user(one)
            })?,
            issuers: check_each(
                &place("issuer"),
                tables.issuers,
                &mut BTreeSet::new(),
                |one| self.issuer(space, one),
            )?,
            routes: check_each(&place("route"), tables.routes, &mut self.routes, |one| {
                route(self.state, space, one)
            })?,
        })
    }

    fn role(&self, role: &Role) -> Result<(String, (UserRole, UserLimits)), Status> {
        let request = SetRoleRequest {
            space_id: self.id.to_string(),
            name: role.name.clone(),
            description: role.description.clone(),
            rules: rules(&role.rules)?,
            limits: Some(proto::UserLimits {
                max_connections: role.max_connections,
                messages_per_second: role.messages_per_second,
                bytes_per_second: role.bytes_per_second,
            }),
        };
        self.reader.check(&request)?;
        Ok((role.name.clone(), access::role(self.state, &request)?))
    }

    fn user(&self, user: &User) -> Result<(String, NewUser), Status> {
        let roles = match (&user.roles, &user.rules) {
            (None, None) => vec![UserRole::READ_WRITE.to_owned()],
            (roles, _) => roles.clone().unwrap_or_default(),
        };
        let password = user.password.clone().map(Value::Text);
        let password = password.or_else(|| user.password_hash.clone().map(Value::Hash));
        let spec = UserSpec {
            name: user.name.clone(),
            anonymous: user.anonymous,
            description: user.description.clone(),
            rules: rules(user.rules.as_deref().unwrap_or_default())?,
            roles,
            attributes: user.attributes.clone(),
            disabled: user.disabled,
            passwords: Vec::from_iter(password.map(|value| NewPassword { value: Some(value) })),
        };
        let checked = NewUser::check(self.state.level(), &spec)?;
        self.reader.check(&CreateUserRequest {
            space_id: self.id.to_string(),
            user: Some(spec),
        })?;
        Ok((user.name.clone(), checked))
    }

    fn issuer(&self, space: SpaceId, table: &RequestTable) -> Result<(String, NewIssuer), Status> {
        let (mut spec, mut request) = (table.clone(), RequestTable::new());
        let crl = spec.remove("crl");
        if crl.as_ref().is_some_and(|crl| !crl.is_string()) {
            return Err(Status::invalid_argument("crl: expected a string with PEM"));
        }
        request.extend(spec.remove_entry("name"));
        request.insert("space_id".into(), self.id.as_str().into());
        request.insert("spec".into(), spec.into());
        let request: SetIssuerRequest = self.reader.read(&request)?;
        let spec = request.spec.unwrap_or_default();
        let settings =
            access::issuer_settings(space, &spec, None, true, &|_| AddressPolicy::admin())?;
        let crl = match (crl.as_ref().and_then(|crl| crl.as_str()), &settings.trust) {
            (None, _) => None,
            (Some(crl), Trust::Ca(trust)) => Some(
                Revocations::read(crl.as_bytes(), trust)
                    .map_err(|why| Status::invalid_argument(format!("crl: {why}")))?,
            ),
            (Some(_), Trust::Jwt(_)) => {
                return Err(Status::invalid_argument(
                    "crl: only an issuer with ca has a CRL",
                ));
            }
        };
        let options = access::issuer_options(self.state, &spec)?;
        Ok((
            request.name,
            NewIssuer {
                settings,
                options,
                crl,
            },
        ))
    }
}

fn route(state: &Replica, space: SpaceId, route: &Route) -> Result<(RouteKey, LoginRoute), Status> {
    let key = access::route_key(&route.server_name, &route.listener)?;
    let request = SetRouteRequest {
        allow_anonymous: route.allow_anonymous,
        allow_any_login: route.allow_any_login,
        ..Default::default()
    };
    Ok((key, access::login_route(state, space, &request)?))
}

fn rules(texts: &[String]) -> Result<Vec<Rule>, Status> {
    let parse = |(index, text): (usize, &String)| {
        parse_rule(text)
            .map_err(|error| Status::invalid_argument(format!("rules[{index}]: {error}")))
    };
    texts.iter().enumerate().map(parse).collect()
}

/// A repeated key is refused, because its second table would be ignored.
fn check_each<T, K: Ord + Clone, V>(
    place: &str,
    tables: &[T],
    earlier: &mut BTreeSet<K>,
    check: impl Fn(&T) -> Result<(K, V), Status>,
) -> Result<Vec<(K, V)>, Status> {
    let mut all = Vec::new();
    for (number, table) in (1..).zip(tables) {
        let failed = |status| at(&format!("{place} {number}"), &status);
        let (key, value) = check(table).map_err(failed)?;
        if !earlier.insert(key.clone()) {
            return Err(failed(Status::invalid_argument(
                "an earlier table already defines it",
            )));
        }
        all.push((key, value));
    }
    Ok(all)
}
