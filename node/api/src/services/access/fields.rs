//! Validates the fields that users, devices, roles and issuers share. Errors begin with the field's name.
//!
//! The limits that `.proto` options state were checked before.

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use mainstay_core::{
    ids::SpaceId,
    protocol::login_text,
    state::{
        catalog::{Rule, RuleAction, RuleFilter, is_attribute_name},
        replica::FeatureLevel,
    },
};
use mainstay_proto::mainstay::v1::{
    self as proto,
    rule::{Action, Effect},
};
use prost_types::FieldMask;
use tonic::Status;

use crate::{context::to_proto::quoted, services::access::lookup};

pub(super) fn invalid(field: impl Display, problem: impl Display) -> Status {
    Status::invalid_argument(format!("{field}: {problem}"))
}

/// The error of a nested message, as its parent names the field.
pub(super) fn within(parent: impl Display, status: &Status) -> Status {
    Status::new(status.code(), format!("{parent}.{}", status.message()))
}

pub(super) fn check_login_name(name: &str) -> Result<(), Status> {
    login_text::check_login_name(name).map_err(|problem| invalid("name", problem))
}

/// A login removes this prefix, so it would never find the name. The IDs of other spaces have the same effect, but
/// refusing those would tell a tenant which IDs exist.
pub(crate) fn check_no_prefix(space: SpaceId, name: &str) -> Result<(), Status> {
    let id = space.id();
    match name.split_once('/') {
        Some((prefix, _)) if prefix == id.as_str() => Err(invalid(
            "name",
            format!("expected the name without the prefix \"{id}/\", which only clients add"),
        )),
        _ => Ok(()),
    }
}

pub(super) fn rules(level: FeatureLevel, requested: &[proto::Rule]) -> Result<Vec<Rule>, Status> {
    let rules = requested.iter().enumerate();
    rules
        .map(|(at, one)| {
            rule(level, one).map_err(|error| within(format_args!("rules[{at}]"), &error))
        })
        .collect()
}

fn rule(level: FeatureLevel, requested: &proto::Rule) -> Result<Rule, Status> {
    let is_allowed = match requested.effect() {
        Effect::Allow => true,
        Effect::Deny => false,
        Effect::Unspecified => return Err(invalid("effect", "expected ALLOW or DENY")),
    };
    let action = match requested.action() {
        Action::Publish => RuleAction::Publish,
        Action::Read => RuleAction::Read,
        Action::All => RuleAction::All,
        Action::Join => {
            lookup::check_release_0_4(level, "action")?;
            RuleAction::Join
        }
        Action::Unspecified => {
            return Err(invalid("action", "expected PUBLISH, READ, ALL or JOIN"));
        }
    };
    let filter = RuleFilter::new(&requested.filter);
    if action == RuleAction::Join && !filter.as_ref().is_ok_and(RuleFilter::is_group_name) {
        let problem = "expected GROUP of $share/GROUP/FILTER, without /, wildcards or placeholders";
        return Err(invalid(
            "filter",
            format!("{}: {problem}", quoted(&requested.filter)),
        ));
    }
    let filter = filter
        .map_err(|error| invalid("filter", format!("{}: {error}", quoted(&requested.filter))))?;
    Ok(Rule {
        is_allowed,
        action,
        filter,
    })
}

pub(super) fn names(requested: &[String]) -> Vec<Arc<str>> {
    requested.iter().map(|name| name.as_str().into()).collect()
}

pub(super) fn attributes(
    requested: &BTreeMap<String, String>,
) -> Result<BTreeMap<Arc<str>, Arc<str>>, Status> {
    attribute_map("attributes", requested, login_text::check_attribute_value)
}

/// A map from the names of attributes to values that `check` accepts.
pub(super) fn attribute_map<E: Display>(
    field: &str,
    requested: &BTreeMap<String, String>,
    check: impl Fn(&str) -> Result<(), E>,
) -> Result<BTreeMap<Arc<str>, Arc<str>>, Status> {
    let mut map = BTreeMap::new();
    for (name, value) in requested {
        let place = || format!("{field}[{}]", quoted(name));
        if !is_attribute_name(name) {
            let problem = "expected a name of 1 to 64 characters from a-z, A-Z, 0-9, _, . and -";
            return Err(invalid(place(), problem));
        }
        check(value).map_err(|problem| invalid(place(), problem))?;
        map.insert(name.as_str().into(), value.as_str().into());
    }
    Ok(map)
}

/// The fields that an update replaces: those of the mask, or without one those that the request sets. `fields` has the
/// name of each, and whether it is set.
pub(super) fn masked(
    mask: Option<&FieldMask>,
    fields: &[(&'static str, bool)],
) -> Result<Vec<&'static str>, Status> {
    let paths = mask.map_or(&[][..], |mask| &mask.paths[..]);
    let known: Vec<&str> = fields.iter().map(|(name, _)| *name).collect();
    if let Some(unknown) = paths.iter().find(|path| !known.contains(&path.as_str())) {
        let (unknown, known) = (quoted(unknown), known.join(", "));
        let problem = format!("{unknown} cannot be updated; expected any of {known}");
        return Err(invalid("update_mask", problem));
    }
    let selected = fields.iter().filter(|(name, is_set)| match paths {
        [] => *is_set,
        _ => paths.iter().any(|path| path == name),
    });
    Ok(selected.map(|(name, _)| *name).collect())
}
