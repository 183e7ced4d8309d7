//! Compares a plan with the cluster, and finds what must be written. It only reads.

use mainstay_proto::mainstay::v1::{
    IssuerSpec, Rule, User, UserLimits, UserSpec, issuer_spec::Trust, rule::Effect,
};

use super::{
    Options,
    diagnostics::{Diagnostics, abridge},
    existing::Existing,
    listener_config,
    plan::{DESCRIPTION, NAME, Plan},
    routes::{Routes, route_of},
    summary::Summary,
};
use crate::access::DEFAULT_ROLE;
use crate::{
    access::DEFAULT_CREATE_LIMIT,
    fleet::{Comparison, OnConflict, user_spec},
};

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
    /// Users of an earlier import, without their password and allow rules.
    pub(super) unlisted_users: Vec<UserSpec>,
    /// The ID of the anonymous user of an earlier import.
    pub(super) obsolete_anonymous: Option<String>,
    pub(super) routes: Routes,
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
        changes.routes = Routes::find(
            &plan,
            existing,
            options,
            &mut changes.summary.routes,
            diagnostics,
        );
        let is_open = |listener: &str| accepts_anonymous(listener, &plan, existing);
        changes.summary.listener_config =
            listener_config::of(&plan.listeners, is_open, diagnostics);
        if let Some(role) = &existing.role
            && role.description == DESCRIPTION
            && loses_deny(&role.rules, &plan.patterns)
        {
            let text = format!(
                "the role {NAME:?} has a deny rule that the files lack; add it as a pattern, or remove it with `mainstay role set`"
            );
            diagnostics.problem("acl_file", text);
        }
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
        let new = || IssuerSpec {
            description: DESCRIPTION.to_owned(),
            login_field: "cn".to_owned(),
            create_limit: DEFAULT_CREATE_LIMIT,
            roles: vec![NAME.to_owned()],
            ..IssuerSpec::default()
        };
        // The files name only the CAs, so the operator's other settings stay.
        let spec = IssuerSpec {
            trust: Some(Trust::Ca(authority.trust.clone())),
            ..stored.cloned().unwrap_or_else(new)
        };
        let is_equal = stored.map(|stored| *stored == spec);
        self.issuer = self.summary.issuers.count(is_equal).then_some(spec);
        self.previous_issuer = stored.cloned();
        self.crls.clone_from(&authority.crls);
    }

    fn find_users(&mut self, mut plan: Plan, existing: &Existing, diagnostics: &mut Diagnostics) {
        let (mut replaced, mut disabled) = (Vec::new(), Vec::new());
        let (mut restricted, mut denied) = (Vec::new(), Vec::new());
        let mut replace = |spec: &mut UserSpec, user: &User| {
            if user.description == DESCRIPTION {
                // The files name no roles, so those that an operator has chosen stay.
                let has_patterns = !spec.roles.is_empty();
                spec.roles.clone_from(&user.roles);
                spec.roles.retain(|role| has_patterns || role != NAME);
            }
            if loses_deny(&user.rules, &spec.rules) {
                denied.push(user.name.clone());
            }
            OnConflict::Replace.compare(spec, &user_spec(user.clone()))
        };
        for user in &existing.users {
            let is_imported = user.description == DESCRIPTION;
            if let Some(spec) = plan.users.get_mut(&user.name) {
                // `--anonymous-on` confirms the change of the anonymous user.
                let is_confirmed = user.name.is_empty() && !plan.anonymous_on.is_empty();
                if !is_imported && !is_confirmed && has_own_permissions(user) {
                    restricted.push(user.name.clone());
                    continue;
                }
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
                // A certificate may still log in, with the permissions of the role.
                spec.rules
                    .extend(user.rules.iter().filter(|rule| is_deny(rule)).cloned());
                if replace(&mut spec, user) == Comparison::Write {
                    self.summary.users.removed += 1;
                    self.unlisted_users.push(spec);
                }
            }
        }
        for (names, text) in [
            (
                restricted,
                "these users are not from an import, and would lose their own permissions; delete them, or remove them from the files",
            ),
            (
                denied,
                "these users have a deny rule that the files lack; add it there, or run `mainstay user update NAME --clear-rules`",
            ),
        ] {
            if !names.is_empty() {
                diagnostics.problem(text, abridge(&names));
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
                "users that are no longer in the files lose their password and allow rules, but are not deleted",
            ),
        ] {
            if !names.is_empty() {
                diagnostics.warning(text, abridge(&names));
            }
        }
        self.users = plan.users.into_values().collect();
    }
}

/// Whether a listener of the node accepts anonymous clients after the import, also by a route of an earlier one.
fn accepts_anonymous(listener: &str, plan: &Plan, existing: &Existing) -> bool {
    let route = route_of(existing, listener).or_else(|| route_of(existing, ""));
    let is_routed =
        route.is_some_and(|route| route.space_id == existing.broker_id && route.allow_anonymous);
    plan.anonymous_on.iter().any(|open| open == listener)
        || is_routed && plan.users.contains_key("")
}

/// Whether the user's permissions are neither the default of `user add` nor those that the import's issuer gives.
fn has_own_permissions(user: &User) -> bool {
    !user.rules.is_empty() || user.roles != [DEFAULT_ROLE] && user.roles != [NAME]
}

/// The cluster does not record whether a deny rule came from a file or from an operator, so an import removes none.
fn loses_deny(stored: &[Rule], new: &[Rule]) -> bool {
    stored
        .iter()
        .any(|rule| is_deny(rule) && !new.contains(rule))
}

fn is_deny(rule: &Rule) -> bool {
    rule.effect() == Effect::Deny
}
