//! Conflicts of edits of users, roles, issuers and routes as statuses.

use std::sync::Arc;

use mainstay_core::{
    ids::{ResourceId, SpaceId},
    limits::{ISSUER_REVOCATIONS, LOGIN_ROUTES, MAX_RULES, SPACE_ISSUERS, SPACE_ROLES},
    state::catalog::{AccessEdit, Catalog, Conflict, IdentityUpdate},
};
use tonic::Status;

use crate::context::to_proto::quoted;

pub(crate) fn status(conflict: Conflict, edit: &AccessEdit, catalog: &Catalog) -> Status {
    let limit = |what: String| Status::failed_precondition(format!("limit reached: {what}"));
    match (conflict, edit) {
        (Conflict::LoginTaken { by }, _) => login_taken(catalog, by),
        (Conflict::UnknownRole, _) => {
            let message = unknown_role(edit, catalog);
            Status::failed_precondition(message.unwrap_or_else(|| format!("roles: {conflict}")))
        }
        (Conflict::RoleInUse { by }, AccessEdit::DeleteRole { space, name }) => {
            let holder = match (catalog.issuer(space, &by), catalog.identity(&by)) {
                (Some(issuer), _) => format!("issuer {}", quoted(&issuer.name)),
                (None, Some(identity)) => describe_user(&identity.settings.login),
                (None, None) => format!("user {by}"),
            };
            Status::failed_precondition(format!(
                "name: {holder} has the role {}; remove it from all users and issuers first",
                quoted(name)
            ))
        }
        (Conflict::BuiltInRole, _) => Status::failed_precondition(
            "name: the built-in roles readonly and readwrite cannot be changed or deleted",
        ),
        (Conflict::TooMany, AccessEdit::SetRole { .. } | AccessEdit::SetRoleWithLimits { .. }) => {
            limit(format!(
                "a registry or broker has at most {SPACE_ROLES} roles"
            ))
        }
        (Conflict::TooManyRules { by }, _) => {
            let users = match edit {
                AccessEdit::ImportUsers { users, .. } => &users[..],
                _ => &[],
            };
            let imported = users
                .iter()
                .find(|user| user.id == by)
                .map(|user| &user.settings);
            let user = imported.or(catalog.identity(&by).map(|user| &user.settings));
            let name = user.map_or_else(String::new, |user| {
                format!("; {} would have more", describe_user(&user.login))
            });
            limit(format!(
                "a user has at most {MAX_RULES} rules, counting those of its roles{name}"
            ))
        }
        (
            Conflict::TooMany,
            AccessEdit::SetIssuer {
                space,
                name,
                settings,
                ..
            }
            | AccessEdit::SetIssuerWithOptions {
                space,
                name,
                settings,
                ..
            },
        ) => {
            let mut others = catalog.issuers(space).filter(|other| other.name != *name);
            limit(
                match settings
                    .service()
                    .and(others.find(|other| other.settings.service().is_some()))
                {
                    Some(other) => format!(
                        "a registry or broker has at most one HTTP or MQTT issuer; change or delete {}",
                        quoted(&other.name)
                    ),
                    None => format!("a registry or broker has at most {SPACE_ISSUERS} issuers"),
                },
            )
        }
        (Conflict::TooMany, AccessEdit::Revoke { .. }) => limit(format!(
            "an issuer has at most {ISSUER_REVOCATIONS} revoked certificates"
        )),
        (
            Conflict::TooMany,
            AccessEdit::SetRoute { .. } | AccessEdit::SetRouteForAnyLogin { .. },
        ) => limit(format!("a cluster has at most {LOGIN_ROUTES} routes")),
        (Conflict::NoParent, _) => {
            Status::not_found("space_id: the registry or broker does not exist")
        }
        (Conflict::NotFound, _) => Status::not_found("it was deleted during the request"),
        (Conflict::Deleting, _) => {
            Status::failed_precondition("it, or its registry or broker, is being deleted")
        }
        (Conflict::Stale, _) => Status::aborted("it was changed during the request; try again"),
        _ => Status::failed_precondition(conflict.to_string()),
    }
}

pub(crate) fn login_taken(catalog: &Catalog, by: ResourceId) -> Status {
    let kind = catalog.get(&by).map_or("user", |one| one.parent.kind());
    let name = catalog.identity(&by).map(|one| &*one.settings.login);
    Status::already_exists(match name {
        Some("") => {
            format!("anonymous: the registry or broker already has the anonymous user {by}")
        }
        Some(name) => format!(
            "name: {} belongs to {kind} {by}; a login name is unique in its registry or broker",
            quoted(name)
        ),
        None => format!("name: it belongs to {kind} {by}"),
    })
}

fn unknown_role(edit: &AccessEdit, catalog: &Catalog) -> Option<String> {
    let among = |space: &SpaceId, roles: &[Arc<str>]| {
        let is_unknown = |name: &&Arc<str>| catalog.role(space, name).is_none();
        roles.iter().find(is_unknown).map(|name| quoted(name))
    };
    let of_user = |space: &SpaceId, user: &IdentityUpdate| {
        let role = among(space, &user.settings.roles)?;
        Some((role, describe_user(&user.settings.login)))
    };
    let (role, holder) = match edit {
        AccessEdit::CreateUser { space, user } => of_user(space, user)?,
        AccessEdit::ImportUsers { space, users } => {
            users.iter().find_map(|user| of_user(space, user))?
        }
        AccessEdit::UpdateIdentity { update, .. } => {
            of_user(&catalog.get(&update.id)?.principal().space, update)?
        }
        AccessEdit::SetIssuer {
            space,
            name,
            settings,
            ..
        }
        | AccessEdit::SetIssuerWithOptions {
            space,
            name,
            settings,
            ..
        } => {
            let role = among(space, &settings.roles)?;
            (role, format!("issuer {}", quoted(name)))
        }
        _ => return None,
    };
    Some(format!(
        "roles: the role {role} of {holder} does not exist; create it first"
    ))
}

fn describe_user(name: &str) -> String {
    match name {
        "" => "the anonymous user".to_owned(),
        name => format!("user {}", quoted(name)),
    }
}
