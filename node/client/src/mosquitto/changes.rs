//! Compares a plan with the cluster, and finds what must be written. It only reads.

use mainstay_proto::mainstay::v1::{
    IssuerSpec, Rule, User, UserLimits, UserSpec, issuer_spec::Trust,
};

use super::{
    Options,
    diagnostics::{Diagnostics, abridge},
    existing::Existing,
    plan::{DESCRIPTION, NAME, Plan},
    routes::Routes,
    summary::Summary,
};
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
    /// Users of an earlier import, without their password and rules.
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
        changes
            .summary
            .listener_config
            .clone_from(&plan.listener_config);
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
