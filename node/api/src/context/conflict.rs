//! Conflicts of the catalog as statuses: field, value and rule, in one place.
//!
//! A limit on what one resource has is FAILED_PRECONDITION, for asking again does not help; the service's clients ask
//! again after RESOURCE_EXHAUSTED, which is kept for limits of the whole cluster.

use std::fmt::Write;

use mainstay_core::{
    ids::{FolderId, ResourceId, SpaceId},
    limits::{
        LOGIN_POSITIONS, MAX_ALIASES, MAX_CERTIFICATES, MAX_EXPORTS, MAX_PASSWORDS,
        SPACE_INTEGRATIONS, SPACE_STREAMS, STREAM_POSITIONS,
    },
    state::{
        catalog::{Alias, Conflict, Edit, Resource, ResourceParent},
        integrations::IntegrationEdit,
        replica::Replica,
        streams::StreamEdit,
    },
};
use tonic::Status;

use crate::{
    context::{access_conflict, to_proto::quoted},
    identity::caller::TokenIdentity,
};

/// Said of an ID or certificate that a resource in another folder has. It names neither.
pub(crate) const FOREIGN: &str = "it belongs to another resource of this cluster, in a folder that the token cannot access; an administrator can look up the owner";

pub(crate) fn status(
    conflict: Conflict,
    edit: &Edit,
    state: &Replica,
    caller: &TokenIdentity,
) -> Status {
    let edit = &*edit.without_texts();
    match edit {
        Edit::Integration(edit) => return of_integration(conflict, edit),
        Edit::Stream(edit) => return of_stream(conflict, edit),
        Edit::Access(edit) => return access_conflict::status(conflict, edit, state.catalog()),
        _ => {}
    }
    match conflict {
        Conflict::IdTaken => Status::already_exists("id: the ID belongs to another resource"),
        Conflict::NameTaken { by } => Status::already_exists(name_taken(edit, state, by)),
        Conflict::NoParent => Status::not_found("registry_id: the registry does not exist"),
        Conflict::NotFound => Status::not_found(not_found(edit)),
        Conflict::Deleting => Status::failed_precondition(deleting(edit)),
        Conflict::Stale => Status::aborted("the resource was modified concurrently; try again"),
        Conflict::BadAlias => Status::invalid_argument(
            "topic_aliases: an alias must map to $devices/<own ID> or a topic below it, and must not begin with $",
        ),
        Conflict::AliasTaken { by } => Status::already_exists(alias_taken(edit, state, by)),
        Conflict::CertificateTaken { by } => {
            Status::already_exists(certificate_taken(edit, state, caller, by))
        }
        Conflict::TooMany => Status::failed_precondition(too_many(edit)),
        Conflict::LoginTaken { .. }
        | Conflict::UnknownRole
        | Conflict::RoleInUse { .. }
        | Conflict::BuiltInRole
        | Conflict::TooManyRules { .. }
        | Conflict::CreateLimit => Status::failed_precondition(conflict.to_string()),
    }
}

pub(crate) fn no_connection(folder: &FolderId, database: &str) -> Status {
    let database = quoted(database);
    Status::not_found(format!(
        "database: folder {folder} has no stream connection for {database}"
    ))
}

fn of_integration(conflict: Conflict, edit: &IntegrationEdit) -> Status {
    use IntegrationEdit::{Create, DeleteConnection, Update};
    match (conflict, edit) {
        (Conflict::NameTaken { by }, Create { settings, .. } | Update { settings, .. }) => {
            Status::already_exists(format!(
                "name: {} belongs to integration {by}; an integration's name is unique in its registry or broker",
                quoted(&settings.name)
            ))
        }
        (_, Create { space, .. }) => {
            let (kind, id) = match space {
                SpaceId::Registry(id) => ("registry", id),
                SpaceId::Broker(id) => ("broker", id),
            };
            match conflict {
                Conflict::TooMany => Status::failed_precondition(format!(
                    "{kind}_id: {kind} {id} has reached its limit: at most {SPACE_INTEGRATIONS} integrations"
                )),
                Conflict::NoParent => {
                    Status::not_found(format!("{kind}_id: the {kind} does not exist"))
                }
                _ => Status::failed_precondition(format!("{kind}_id: {kind} {id}: {conflict}")),
            }
        }
        (Conflict::NotFound, DeleteConnection { folder, database }) => {
            no_connection(folder, database)
        }
        (Conflict::NotFound, _) => {
            Status::not_found("integration_id: the integration does not exist")
        }
        _ => Status::aborted(conflict.to_string()),
    }
}

pub(crate) fn no_stream(space: SpaceId, name: &str) -> Status {
    Status::not_found(format!("name: {space} has no stream {}", quoted(name)))
}

pub(crate) fn of_stream(conflict: Conflict, edit: &StreamEdit) -> Status {
    use StreamEdit::{Create, Delete, SetPosition, SetPositionSince, Update};
    match (conflict, edit) {
        (Conflict::NameTaken { .. }, Create { space, name, .. }) => Status::already_exists(
            format!("name: {space} already has a stream {}", quoted(name)),
        ),
        (Conflict::TooMany, Create { space, .. }) => Status::failed_precondition(format!(
            "space_id: {space} has reached its limit: at most {SPACE_STREAMS} streams"
        )),
        (_, Create { space, .. }) => {
            Status::failed_precondition(format!("space_id: {space}: {conflict}"))
        }
        (Conflict::NotFound, Update { space, name, .. } | Delete { space, name }) => {
            no_stream(*space, name)
        }
        (Conflict::NotFound, SetPosition { name, .. } | SetPositionSince { name, .. }) => {
            no_position(name)
        }
        (Conflict::TooMany, SetPosition { .. } | SetPositionSince { .. }) => {
            Status::failed_precondition(format!(
                "reader: limit reached: at most {STREAM_POSITIONS} stored positions for a stream, and {LOGIN_POSITIONS} for a login"
            ))
        }
        (Conflict::NotFound, _) => {
            Status::not_found("integration_id: the integration or its replay does not exist")
        }
        _ => Status::aborted(conflict.to_string()),
    }
}

pub(crate) fn no_position(name: &str) -> Status {
    Status::not_found(format!(
        "reader: no stored position has the name {}; see `mainstay stream reader list`",
        quoted(name)
    ))
}

fn name_taken(edit: &Edit, state: &Replica, by: ResourceId) -> String {
    let (name, place) = match edit {
        Edit::Create(resource) => (resource.name(), Some(&resource.parent)),
        Edit::Update { id, settings, .. } => {
            let resource = state.catalog().get(id);
            (&settings.name, resource.map(|resource| &resource.parent))
        }
        _ => return format!("name: it belongs to {by}"),
    };
    let scope = match place {
        Some(ResourceParent::Registry(folder)) => {
            format!("registry {by}; a registry's name is unique in its folder {folder}")
        }
        Some(ResourceParent::Broker(folder)) => {
            format!("broker {by}; a broker's name is unique in its folder {folder}")
        }
        Some(ResourceParent::Device(registry)) => {
            format!("device {by}; a device's name is unique in its registry {registry}")
        }
        Some(ResourceParent::User(_)) | None => by.to_string(),
    };
    format!("name: {} belongs to {scope}", quoted(name))
}

fn not_found(edit: &Edit) -> String {
    match edit {
        Edit::RemovePassword { owner, password } => {
            format!("password_id: {owner} has no password with the ID {password}")
        }
        Edit::RemoveCertificate { owner, .. } => {
            format!("fingerprint: {owner} has no such certificate")
        }
        Edit::RemoveExport { registry, export } => {
            format!("data_stream_export_id: {registry} has no export with the ID {export}")
        }
        _ => format!("{} does not exist", target(edit)),
    }
}

fn deleting(edit: &Edit) -> String {
    match edit {
        Edit::Create(resource) => match &resource.parent {
            ResourceParent::Device(registry) => {
                format!("registry_id: registry {registry} is being deleted")
            }
            _ => "the resource is being deleted".to_owned(),
        },
        _ => format!("{} is being deleted", target(edit)),
    }
}

fn target(edit: &Edit) -> String {
    let id = match edit {
        Edit::Update { id, .. } | Edit::Delete { id } | Edit::Purge { id } => id,
        Edit::SetDisabled { registry, .. }
        | Edit::AddExport { registry, .. }
        | Edit::RemoveExport { registry, .. } => registry,
        Edit::AddPassword { owner, .. }
        | Edit::RemovePassword { owner, .. }
        | Edit::AddCertificate { owner, .. }
        | Edit::AddCertificateWithText { owner, .. }
        | Edit::RemoveCertificate { owner, .. } => owner,
        Edit::Create(resource) | Edit::CreateWithTexts { resource, .. } => &resource.id,
        Edit::Integration(_)
        | Edit::Stream(_)
        | Edit::Access(_)
        | Edit::AccessIfUnchanged(..)
        | Edit::IntegrationIfUnchanged(..)
        | Edit::ReportFile(_)
        | Edit::AddToken(_)
        | Edit::RemoveToken { .. }
        | Edit::AddServiceAccount(_)
        | Edit::RemoveServiceAccount { .. } => return "it".to_owned(),
    };
    format!("resource {id}")
}

fn too_many(edit: &Edit) -> String {
    let (field, max, what) = match edit {
        Edit::AddPassword { .. } => ("password", MAX_PASSWORDS, "passwords"),
        Edit::AddExport { .. } => ("registry_id", MAX_EXPORTS, "export"),
        Edit::Create(resource) if resource.certificates.len() <= MAX_CERTIFICATES => {
            ("topic_aliases", MAX_ALIASES, "aliases")
        }
        Edit::Update { .. } => ("topic_aliases", MAX_ALIASES, "aliases"),
        _ => ("certificate_data", MAX_CERTIFICATES, "certificates"),
    };
    format!(
        "{field}: {} has reached its limit: at most {max} {what}",
        target(edit)
    )
}

fn alias_taken(edit: &Edit, state: &Replica, by: ResourceId) -> String {
    let aliases: &[Alias] = match edit {
        Edit::Create(resource) => &resource.settings.aliases,
        Edit::Update { settings, .. } => &settings.aliases,
        _ => &[],
    };
    let own = match edit {
        Edit::Create(resource) => Some(resource.id),
        Edit::Update { id, .. } => Some(*id),
        _ => None,
    };
    let others = if own == Some(by) {
        aliases
    } else {
        state.catalog().aliases_of(&by)
    };
    let mut text = "topic_aliases: ".to_owned();
    for (at, alias) in aliases.iter().enumerate() {
        let clash = others.iter().enumerate().find(|(other_at, other)| {
            let same = own == Some(by) && *other_at == at;
            let begins =
                other.alias.starts_with(&*alias.alias) || alias.alias.starts_with(&*other.alias);
            begins && !same
        });
        if let Some((_, other)) = clash {
            // Writing to a string cannot fail.
            let _ = write!(
                text,
                "{} and {} of device {by} overlap; ",
                quoted(&alias.alias),
                quoted(&other.alias)
            );
            break;
        }
    }
    text.push_str("no alias in a registry may be a prefix of another");
    text
}

fn certificate_taken(
    edit: &Edit,
    state: &Replica,
    caller: &TokenIdentity,
    by: ResourceId,
) -> String {
    let catalog = state.catalog();
    let owner = catalog.get(&by);
    let given: &[_] = match edit {
        Edit::AddCertificate { certificate, .. } => std::slice::from_ref(certificate),
        Edit::Create(resource) => &resource.certificates,
        _ => &[],
    };
    let twice = matches!(edit, Edit::Create(resource) if resource.id == by);
    let has = |owner: &Resource, print| owner.certificates.iter().any(|c| c.fingerprint == print);
    let taken = given
        .iter()
        .find(|given| owner.is_some_and(|owner| has(owner, given.fingerprint)))
        .or(given.first());
    let which = taken
        .map(|taken| taken.shown.to_string())
        .unwrap_or_default();
    if twice {
        return format!("certificate_data: certificate {which} is given twice");
    }
    let Some(owner) = owner.filter(|_| caller.knows(catalog, &by)) else {
        return format!("certificate_data: certificate {which}: {FOREIGN}");
    };
    let whose = format!("{} {by}", owner.parent.kind());
    format!(
        "certificate_data: certificate {which} belongs to {whose}; a certificate belongs to one principal"
    )
}
