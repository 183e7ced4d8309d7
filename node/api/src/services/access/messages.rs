//! Users, device logins, roles and routes as messages. None has a password's hash, which only `users::list` adds.

use std::sync::Arc;

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    state::catalog::{
        Catalog, Identity, LoginRoute, Resource, RouteKey, Rule, RuleAction, SessionGrant,
        UserLimits, UserRole,
    },
};
use mainstay_proto::mainstay::v1::{
    self as proto,
    rule::{Action, Effect},
};

use crate::context::to_proto;

pub(super) fn user(catalog: &Catalog, resource: &Resource, identity: &Identity) -> proto::User {
    let passwords = resource.passwords.iter().map(|one| proto::UserPassword {
        id: one.id.to_string(),
        created_at: Some(to_proto::time(one.created_at)),
        hash: String::new(),
    });
    let settings = &identity.settings;
    let space = resource.principal().space;
    let roles = catalog.roles_of(&resource.principal(), identity);
    proto::User {
        id: resource.id.to_string(),
        space_id: space.id().to_string(),
        created_at: Some(to_proto::time(resource.created_at)),
        name: settings.login.to_string(),
        description: resource.settings.description.to_string(),
        rules: settings.rules.iter().map(rule).collect(),
        roles: names(roles),
        attributes: to_proto::labels(&settings.attributes),
        disabled: settings.is_disabled,
        passwords: passwords.collect(),
        limits: limits(catalog.limits_of_roles(&space, roles)),
        issuer_id: issuer_id(identity),
        from_last_login: None,
    }
}

/// Adds the grant of the user's last login. It hides no stored setting, which an export would then lose.
pub(super) fn add_last_login(user: &mut proto::User, grant: &SessionGrant) {
    let mut added = proto::FromLastLogin::default();
    // The API's rules have no conditions, and without those the list would be wrong.
    if user.rules.is_empty() && !grant.rules().iter().any(Rule::has_condition) {
        user.rules = grant.rules().iter().map(rule).collect();
        added.rules = !user.rules.is_empty();
    }
    let mut attributes = to_proto::labels(grant.attributes());
    attributes.retain(|name, _| !user.attributes.contains_key(name));
    added.attributes = attributes.keys().cloned().collect();
    user.attributes.extend(attributes);
    user.from_last_login = Some(added).filter(|added| *added != proto::FromLastLogin::default());
}

pub(super) fn device_login(device: ResourceId, identity: &Identity) -> proto::DeviceLogin {
    proto::DeviceLogin {
        device_id: device.to_string(),
        name: identity.settings.login.to_string(),
        disabled: identity.settings.is_disabled,
        issuer_id: issuer_id(identity),
    }
}

pub(super) fn role(space: SpaceId, role: &UserRole, role_limits: UserLimits) -> proto::Role {
    let built_in = UserRole::built_in(&space);
    proto::Role {
        name: role.name.to_string(),
        description: role.description.to_string(),
        rules: role.rules.iter().map(rule).collect(),
        built_in: built_in.iter().any(|one| one.name == role.name),
        limits: limits(role_limits),
    }
}

fn limits(limits: UserLimits) -> Option<proto::UserLimits> {
    (!limits.is_empty()).then(|| proto::UserLimits {
        max_connections: limits.max_connections.map(i64::from),
        messages_per_second: limits.messages_per_second.map(i64::from),
        bytes_per_second: limits.bytes_per_second.map(i64::from),
    })
}

pub(super) fn rule(rule: &Rule) -> proto::Rule {
    let effect = if rule.is_allowed {
        Effect::Allow
    } else {
        Effect::Deny
    };
    let action = match rule.action {
        RuleAction::Publish => Action::Publish,
        RuleAction::Read => Action::Read,
        RuleAction::All => Action::All,
        RuleAction::Join => Action::Join,
    };
    proto::Rule {
        effect: effect.into(),
        action: action.into(),
        filter: rule.filter.as_str().to_owned(),
    }
}

pub(super) fn route(key: &RouteKey, route: LoginRoute) -> proto::Route {
    let (server_name, listener) = match key {
        RouteKey::ServerName(name) => (&**name, ""),
        RouteKey::Listener(name) => ("", &**name),
        RouteKey::Default => ("", ""),
    };
    proto::Route {
        server_name: server_name.to_owned(),
        listener: listener.to_owned(),
        space_id: route.space.id().to_string(),
        allow_anonymous: route.allows_anonymous,
        allow_any_login: route.allows_any_login,
    }
}

pub(super) fn names(names: &[Arc<str>]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

fn issuer_id(identity: &Identity) -> String {
    let id = identity.created_by.map(|id| id.to_string());
    id.unwrap_or_default()
}
