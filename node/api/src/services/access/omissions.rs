//! Refuses a change that lifts a restriction only because a replaced list omits or reorders it.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    ids::SpaceId,
    state::catalog::{Catalog, IdentitySettings, Rule, UserLimits},
};
use tonic::Status;

use crate::context::to_proto::quoted;

type Attributes = BTreeMap<Arc<str>, Arc<str>>;

/// An import replaces a user, so it removes what it omits. That may narrow the user's permissions, but not widen them.
pub(super) fn check_import(
    catalog: &Catalog,
    space: SpaceId,
    stored: &IdentitySettings,
    new: &IdentitySettings,
) -> Result<(), Status> {
    let has_rule = |role: &Arc<str>, is_allowed: bool| {
        let role = catalog.role(&space, role);
        role.is_some_and(|role| role.rules.iter().any(|rule| rule.is_allowed == is_allowed))
    };
    let loses_limit = stored.roles.iter().any(|role| {
        !new.roles.contains(role) && catalog.role_limits(&space, role) != UserLimits::default()
    });
    let (field, restriction) = if weakens(&stored.rules, &new.rules, |rule, is_allowed| {
        rule.is_allowed == is_allowed
    }) {
        ("rules", "a deny rule")
    } else if loses_limit || weakens(&stored.roles, &new.roles, has_rule) {
        ("roles", "a role with a deny rule or a limit")
    } else if denying_attribute(
        &stored.attributes,
        &new.attributes,
        rules_of(catalog, space, new),
    )
    .is_some()
    {
        ("attributes", "an attribute that a deny rule uses")
    } else {
        return Ok(());
    };
    Err(Status::failed_precondition(format!(
        "{field}: the user {} has {restriction}, which the import omits or overrides; repeat it first, or remove it with UpdateUser",
        quoted(&new.login)
    )))
}

/// Refuses a list of attributes that omits one which a deny rule uses, since that rule would be skipped. An empty list asks for that.
pub(super) fn check_attributes<'a>(
    field: &str,
    (stored, new): (&Attributes, &Attributes),
    rules: impl Iterator<Item = &'a Rule>,
) -> Result<(), Status> {
    match denying_attribute(stored, new, rules) {
        Some(name) if !new.is_empty() => Err(Status::failed_precondition(format!(
            "{field}: a deny rule uses the attribute {}, which the new list omits; repeat it, or clear all attributes",
            quoted(name)
        ))),
        _ => Ok(()),
    }
}

/// A user's own rules, followed by those of its roles.
pub(super) fn rules_of<'a>(
    catalog: &'a Catalog,
    space: SpaceId,
    user: &'a IdentitySettings,
) -> impl Iterator<Item = &'a Rule> {
    let roles = user
        .roles
        .iter()
        .filter_map(move |name| catalog.role(&space, name));
    user.rules.iter().chain(roles.flat_map(|role| &role.rules))
}

/// Whether an item that denies is gone, or follows an item that allows and did not precede it. The first matching rule decides.
///
/// `has_rule(item, is_allowed)` says whether an item has such a rule.
fn weakens<T: PartialEq>(stored: &[T], new: &[T], has_rule: impl Fn(&T, bool) -> bool) -> bool {
    stored.iter().enumerate().any(|(before, item)| {
        let overrides = |other: &T| has_rule(other, true) && !stored[..before].contains(other);
        let position = new.iter().position(|other| other == item);
        has_rule(item, false) && position.is_none_or(|now| new[..now].iter().any(overrides))
    })
}

/// An attribute that `new` omits and a deny rule uses.
fn denying_attribute<'a, 'r>(
    stored: &'a Attributes,
    new: &Attributes,
    rules: impl Iterator<Item = &'r Rule>,
) -> Option<&'a str> {
    let denies = Vec::from_iter(rules.filter(|rule| !rule.is_allowed));
    let mut omitted = stored.keys().filter(|name| !new.contains_key(*name));
    let found = omitted.find(|name| {
        let placeholder = format!("${{attr.{name}}}");
        denies
            .iter()
            .any(|rule| rule.filter.as_str().contains(&placeholder))
    });
    found.map(|name| &**name)
}
