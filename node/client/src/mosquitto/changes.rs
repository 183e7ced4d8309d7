//! Compares a plan with the cluster, and finds what must be written. It only reads.

use std::collections::BTreeMap;

use mainstay_proto::mainstay::v1::{
    Issuer, IssuerSpec, ListUsersRequest, Role, Route, Rule, User, UserLimits, UserSpec,
    issuer_spec::Trust,
};

use super::{
    Error, Options,
    diagnostics::{Diagnostics, abridge},
    plan::{DESCRIPTION, NAME, Plan},
    summary::Summary,
};
use crate::{
    access::DEFAULT_CREATE_LIMIT,
    fleet::{Comparison, OnConflict, user_spec},
    iot::{Session, Space},
};

/// What the cluster has before the import.
#[derive(Debug, Default)]
pub(super) struct Existing {
    /// Empty if the broker is new.
    broker_id: String,
    users: Vec<User>,
    role: Option<Role>,
    issuer: Option<Issuer>,
    /// Of all registries and brokers.
    routes: Vec<Route>,
    /// The targets of the default route and the listeners' routes, by ID.
    targets: BTreeMap<String, Space>,
}

impl Existing {
    pub(super) async fn read(
        session: &Session<'_>,
        broker_id: Option<&str>,
    ) -> Result<Self, Error> {
        let api = session.api();
        let routes = api.routes().await?;
        let mut targets = BTreeMap::new();
        for route in routes.iter().filter(|route| route.server_name.is_empty()) {
            let space = Box::pin(Space::with_id(session, &route.space_id)).await?;
            targets.insert(route.space_id.clone(), space);
        }
        let Some(id) = broker_id else {
            return Ok(Self {
                routes,
                targets,
                ..Self::default()
            });
        };
        let request = ListUsersRequest {
            space_id: id.to_owned(),
            ..Default::default()
        };
        Ok(Self {
            broker_id: id.to_owned(),
            users: api.users(request).await?,
            role: api
                .roles(id)
                .await?
                .into_iter()
                .find(|role| role.name == NAME),
            issuer: api
                .issuers(id)
                .await?
                .into_iter()
                .find(|issuer| issuer.name == NAME),
            routes,
            targets,
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The rules of the role, if they differ.
    pub(super) role: Option<Vec<Rule>>,
    /// An import keeps the limits that an operator has given the role.
    pub(super) role_limits: Option<UserLimits>,
    pub(super) issuer: Option<IssuerSpec>,
    /// What the issuer is restored to if a CRL is rejected.
    pub(super) previous_issuer: Option<IssuerSpec>,
    pub(super) is_issuer_obsolete: bool,
    pub(super) crls: Vec<Vec<u8>>,
    /// All users of the files: only the server can compare passwords.
    pub(super) users: Vec<UserSpec>,
    /// Users of an earlier import, without their password and rules.
    pub(super) unlisted_users: Vec<UserSpec>,
    /// The ID of the anonymous user of an earlier import.
    pub(super) obsolete_anonymous: Option<String>,
    /// By listener, or the empty name for the default route; and whether it allows anonymous clients.
    pub(super) routes: Vec<(String, bool)>,
    /// Of the users it counts only the removed ones.
    pub(super) summary: Summary,
}

impl Changes {
    pub(super) fn find(
        plan: Plan,
        existing: &Existing,
        options: &Options,
        diagnostics: &mut Diagnostics,
    ) -> Self {
        let mut changes = Self::default();
        let is_equal = existing
            .role
            .as_ref()
            .map(|role| role.rules == plan.patterns);
        changes.role = changes
            .summary
            .roles
            .count(is_equal)
            .then(|| plan.patterns.clone());
        changes.role_limits = existing.role.as_ref().and_then(|role| role.limits);
        changes.find_issuer(&plan, existing);
        changes.find_routes(&plan, existing, options, diagnostics);
        check_anonymous_routes(&plan, existing, options, diagnostics);
        changes.find_users(plan, existing, diagnostics);
        let role = existing
            .role
            .as_ref()
            .map(|role| ("role", &role.description));
        let issuer = existing
            .issuer
            .as_ref()
            .filter(|_| changes.issuer.is_some());
        let issuer = issuer.and_then(|issuer| Some(("issuer", &issuer.spec.as_ref()?.description)));
        for (kind, description) in role.into_iter().chain(issuer) {
            if description != DESCRIPTION {
                let text = format!(
                    "its {kind} {NAME:?} is not from an import, and would be replaced; delete it first"
                );
                diagnostics.problem("--broker", text);
            }
        }
        changes
    }

    fn find_issuer(&mut self, plan: &Plan, existing: &Existing) {
        let stored = existing
            .issuer
            .as_ref()
            .and_then(|issuer| issuer.spec.as_ref());
        let Some(authority) = &plan.authority else {
            self.is_issuer_obsolete = stored.is_some_and(|spec| spec.description == DESCRIPTION);
            self.summary.issuers.removed = self.is_issuer_obsolete.into();
            return;
        };
        let spec = IssuerSpec {
            description: DESCRIPTION.to_owned(),
            trust: Some(Trust::Ca(authority.trust.clone())),
            login_field: "cn".to_owned(),
            create_limit: stored.map_or(DEFAULT_CREATE_LIMIT, |spec| spec.create_limit),
            strict_attributes: stored.is_some_and(|spec| spec.strict_attributes),
            roles: vec![NAME.to_owned()],
            ..IssuerSpec::default()
        };
        let is_equal = stored.map(|stored| *stored == spec);
        self.issuer = self.summary.issuers.count(is_equal).then_some(spec);
        self.previous_issuer = stored.cloned();
        self.crls.clone_from(&authority.crls);
    }

    fn find_routes(
        &mut self,
        plan: &Plan,
        existing: &Existing,
        options: &Options,
        diagnostics: &mut Diagnostics,
    ) {
        let mut listeners: Vec<_> = options.anonymous_on.iter().map(String::as_str).collect();
        listeners.extend(options.default.then_some(""));
        listeners.sort_unstable();
        listeners.dedup();
        for &listener in &listeners {
            let is_anonymous = !listener.is_empty();
            let mut routes = existing.routes.iter();
            let route =
                routes.find(|route| route.server_name.is_empty() && route.listener == listener);
            let other = route.filter(|route| route.space_id != existing.broker_id);
            if let Some((id, space)) =
                other.and_then(|route| existing.targets.get_key_value(&route.space_id))
            {
                let alternative = if space.is_broker() {
                    format!("import into it with `{}`, or ", space.flag())
                } else {
                    String::new()
                };
                let (flag, key) = if is_anonymous {
                    ("--anonymous-on", format!("--listener {listener}"))
                } else {
                    ("--default", "--default".to_owned())
                };
                let text = format!(
                    "this route leads to {space} ({id}), whose users would be locked out; \
                     {alternative}run `mainstay route delete {key}` first"
                );
                diagnostics.problem(flag, text);
            } else if self
                .summary
                .routes
                .count(route.map(|route| route.allow_anonymous || !is_anonymous))
            {
                self.routes.push((listener.to_owned(), is_anonymous));
            }
        }
        let mut own = existing
            .routes
            .iter()
            .filter(|route| route.space_id == existing.broker_id);
        if listeners.is_empty() && own.clone().next().is_none() {
            let text = "no route leads to it, so user names need the prefix BROKER_ID/; add --default to keep them unchanged";
            diagnostics.warning("--broker", text);
        }
        if plan.users.contains_key("")
            && options.anonymous_on.is_empty()
            && !own.any(|route| route.allow_anonymous)
        {
            let text = "anonymous clients are refused unless you name their listener, as in --anonymous-on mqtt";
            diagnostics.warning("allow_anonymous", text);
        }
    }

    fn find_users(&mut self, mut plan: Plan, existing: &Existing, diagnostics: &mut Diagnostics) {
        let (mut replaced, mut disabled) = (Vec::new(), Vec::new());
        let replace = |spec: &mut UserSpec, user: &User| {
            OnConflict::Replace.compare(spec, &user_spec(user.clone()))
        };
        for user in &existing.users {
            let is_imported = user.description == DESCRIPTION;
            if let Some(spec) = plan.users.get_mut(&user.name) {
                replace(spec, user);
                replaced.extend((!is_imported).then_some(&user.name));
                disabled.extend(user.disabled.then_some(&user.name));
            } else if is_imported && user.name.is_empty() {
                self.obsolete_anonymous = Some(user.id.clone());
                self.summary.users.removed += 1;
                diagnostics.warning(
                    "allow_anonymous",
                    "it is no longer true, so the anonymous user is deleted",
                );
            } else if is_imported {
                let mut spec = plan.unlisted_user(&user.name);
                if replace(&mut spec, user) == Comparison::Write {
                    self.summary.users.removed += 1;
                    self.unlisted_users.push(spec);
                }
            }
        }
        let unlisted: Vec<_> = self.unlisted_users.iter().map(|user| &user.name).collect();
        for (names, text) in [
            (
                replaced,
                "existing users get the password, rules and role from the files",
            ),
            (disabled, "these users stay disabled"),
            (
                unlisted,
                "users that are no longer in the files lose their password and rules, but are not deleted",
            ),
        ] {
            if !names.is_empty() {
                diagnostics.warning(text, abridge(&names));
            }
        }
        self.users = plan.users.into_values().collect();
    }
}

/// A route from before the import must not give Mosquitto's anonymous rules to clients that the flag does not name.
fn check_anonymous_routes(
    plan: &Plan,
    existing: &Existing,
    options: &Options,
    diagnostics: &mut Diagnostics,
) {
    let mut users = existing.users.iter();
    if !plan.users.contains_key("")
        || users.any(|user| user.name.is_empty() && user.description == DESCRIPTION)
    {
        return;
    }
    for route in &existing.routes {
        let is_open = route.space_id == existing.broker_id && route.allow_anonymous;
        if !is_open || options.anonymous_on.contains(&route.listener) {
            continue;
        }
        let key = match (route.server_name.as_str(), route.listener.as_str()) {
            ("", "") => "--default".to_owned(),
            ("", listener) => format!("--listener {listener}"),
            (name, _) => format!("--server-name {name}"),
        };
        let text = format!(
            "the route {key} accepts anonymous clients, which would get Mosquitto's rules; \
             name its listener with --anonymous-on, or set the route without --allow-anonymous first"
        );
        diagnostics.problem("allow_anonymous", text);
    }
}
