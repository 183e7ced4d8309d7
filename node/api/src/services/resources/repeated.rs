//! Whether a creation or an update that has the idempotency key of a kept operation asks for the same.

use mainstay_core::state::{
    catalog::{Operation, Password, Resource},
    replica::Replica,
};
use prost_types::FieldMask;
use tonic::Status;

use crate::{
    context::{
        change_method,
        repeated_request::{self, Comparison},
    },
    mqtt::auth::new_certificate,
    services::resources::{
        public_resource::PublicResource,
        settings::{NewResource, RequestedSettings, paths_of},
    },
};

/// Compares with what the operation returned, which an update since has not changed.
pub(super) fn creation<'a, R: PublicResource>(
    state: &Replica,
    kept: &Operation,
    asked: &NewResource<'a>,
) -> Result<Comparison<'a>, Status> {
    let made: R = repeated_request::response(kept)?;
    let (field, parent) = made.parent();
    if parent != asked.parent {
        return Ok(Comparison::Differs(field));
    }
    let settings = asked
        .settings
        .differs_from(&made.settings(), kept.resource, R::FIELDS);
    if let Some(field) = settings {
        return Ok(Comparison::Differs(field));
    }
    // All others of the resource came later, though the clocks of nodes may say something else.
    let (creation, since): (Vec<&Operation>, Vec<&Operation>) = state
        .operations()
        .list(kept.resource, None)
        .map(|one| &**one)
        .partition(|one| one.id == kept.id);
    // Another resource may have got the ID.
    let is_there = !creation.is_empty();
    let resource = state.catalog().get(&kept.resource);
    Ok(match resource.filter(|_| is_there) {
        Some(resource) => credentials(resource, &since, asked),
        None => Comparison::Same,
    })
}

/// Compares certificates and the password with those that the resource has now. Credentials that it was created with
/// have its own time; what was removed since is in `since`.
fn credentials<'a>(
    resource: &Resource,
    since: &[&Operation],
    asked: &NewResource<'a>,
) -> Comparison<'a> {
    let mut given = Vec::new();
    for text in &asked.certificates {
        match new_certificate::check(text.as_bytes()) {
            Ok(certificate) => given.push(certificate.shown),
            Err(_) => return Comparison::Differs("certificate"),
        }
    }
    let present = &resource.certificates;
    let is_known = |shown: &_| {
        let removed = |one: &&Operation| {
            change_method::part_of(one).eq_ignore_ascii_case(&format!("{shown}"))
        };
        present.iter().any(|one| one.shown == *shown) || since.iter().any(removed)
    };
    let mut first = present
        .iter()
        .filter(|one| one.created_at == resource.created_at);
    if !given.iter().all(is_known) || !first.all(|one| given.contains(&one.shown)) {
        return Comparison::Differs("certificate");
    }
    let is_first = |one: &&Password| one.created_at == resource.created_at;
    let first: Vec<Password> = resource
        .passwords
        .iter()
        .filter(is_first)
        .cloned()
        .collect();
    let is_removal = |one: &&Operation| {
        one.description.starts_with("Delete") && one.description.ends_with("password")
    };
    match (asked.password, first.is_empty()) {
        ("", is_same) => Comparison::of("password", is_same),
        (password, false) => Comparison::ByPassword(vec![password.as_bytes()], first),
        // It was removed since, or an earlier release gave it a time of its own.
        (_, true) if since.iter().any(is_removal) => Comparison::Same,
        (password, true) => {
            Comparison::ByPassword(vec![password.as_bytes()], resource.passwords.clone())
        }
    }
}

/// Compares what the mask names with what the operation returned.
pub(super) fn update<'a, R: PublicResource>(
    kept: &Operation,
    mask: Option<&'a FieldMask>,
    asked: &RequestedSettings<'_>,
) -> Result<Comparison<'a>, Status> {
    let after: R = repeated_request::response(kept)?;
    let paths = paths_of(mask, R::FIELDS);
    let other = asked.differs_from(&after.settings(), kept.resource, &paths);
    Ok(other.map_or(Comparison::Same, Comparison::Differs))
}
