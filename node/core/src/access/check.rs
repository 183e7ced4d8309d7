//! Explains whether a user may publish to a topic or read it, for operators.

use std::sync::Arc;

use crate::{
    access::{StreamFilter, publish::publish, subscribe::subscribe},
    ids::{Principal, SpaceId},
    protocol::topic::{self, TopicFilter, TopicName},
    state::catalog::{AllowedSlashes, Catalog, Decision, Permissions, Rule, RuleAction},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessCheck {
    pub is_allowed: bool,
    /// The rule that decides, after its role (`None`: the user's own) and its index there.
    pub rule: Option<(Option<Arc<str>>, usize, Rule)>,
    pub reason: String,
}

impl AccessCheck {
    fn denied(reason: &str) -> Self {
        Self {
            is_allowed: false,
            rule: None,
            reason: reason.to_owned(),
        }
    }

    fn of(decision: Option<Decision<'_>>) -> Self {
        let Some(Decision { role, index, rule }) = decision else {
            return Self::denied("no rule matches");
        };
        let owner = role.map_or_else(|| "the user".to_owned(), |role| format!("role {role}"));
        Self {
            is_allowed: rule.is_allowed,
            rule: Some((role.cloned(), index, rule.clone())),
            reason: format!("rule {} of {owner}: {rule}", index + 1),
        }
    }
}

/// Decides as a shard does. For reading, `topic` may be a filter, a shared subscription or one to a stream.
///
/// # Errors
/// `topic` is not a valid topic name or filter.
pub fn check(
    catalog: &Catalog,
    principal: &Principal,
    permissions: Option<Permissions>,
    action: RuleAction,
    topic: &str,
) -> Result<AccessCheck, topic::Error> {
    let Some(permissions) = permissions else {
        return Ok(AccessCheck::denied("only users have rules"));
    };
    let check = check_action(catalog, principal, &permissions, action, topic)?;
    Ok(match (check, principal.space) {
        _ if catalog.is_disabled(principal) => {
            AccessCheck::denied("the user or its registry is disabled")
        }
        (Some(mut check), _) => {
            if permissions.has_granted_rules() && matches!(check.rule, Some((None, ..))) {
                check.reason = check.reason.replacen("of the user", "of the login", 1);
            }
            if !check.is_allowed {
                let lenient = permissions.with_slashes(AllowedSlashes::All);
                let other = check_action(catalog, principal, &lenient, action, topic)?;
                if let Some((_, _, rule)) = other.and_then(|other| other.rule)
                    && rule.is_allowed
                    && let Some(name) = lenient.placeholder_with_slash(&rule)
                {
                    check.reason = format!(
                        "{}; {rule} is skipped, since the value of ${{{name}}} contains /",
                        check.reason
                    );
                }
            }
            check
        }
        (None, SpaceId::Broker(_)) => AccessCheck::denied("the topic is reserved"),
        (None, SpaceId::Registry(_)) => AccessCheck::denied(
            "a registry's user is limited to the topics of the registry's own login",
        ),
    })
}

/// `None` if no rule could allow it.
fn check_action(
    catalog: &Catalog,
    principal: &Principal,
    permissions: &Permissions,
    action: RuleAction,
    topic: &str,
) -> Result<Option<AccessCheck>, topic::Error> {
    Ok(match action {
        RuleAction::Read => check_read(catalog, principal, permissions, &TopicFilter::new(topic)?),
        RuleAction::Join => Some(check_join(catalog, principal, permissions, topic)),
        RuleAction::Publish | RuleAction::All => {
            let (topic, mut scratch) = (TopicName::new(topic)?, String::new());
            let permit = publish(principal, topic.as_str(), catalog, &mut scratch);
            permit.map(|permit| {
                AccessCheck::of(permissions.decide(RuleAction::Publish, permit.topic()))
            })
        }
    })
}

fn check_join(
    catalog: &Catalog,
    principal: &Principal,
    permissions: &Permissions,
    group: &str,
) -> AccessCheck {
    match permissions.decide_join(group) {
        None if catalog.reservations().contains(principal.space, group) => AccessCheck::denied(
            &format!("the group is reserved for users with the rule: allow join {group}"),
        ),
        None => AccessCheck {
            is_allowed: true,
            rule: None,
            reason: "the group is not reserved".to_owned(),
        },
        decision => AccessCheck::of(decision),
    }
}

/// `None` if no rule could allow it.
fn check_read(
    catalog: &Catalog,
    principal: &Principal,
    permissions: &Permissions,
    asked: &TopicFilter,
) -> Option<AccessCheck> {
    if let Some(stream) = StreamFilter::parse(asked.as_str()) {
        return check_stream(
            permissions,
            stream.name,
            &stream.canonical(principal, catalog).ok()?,
        );
    }
    let shared = TopicFilter::of_shared(asked.as_str());
    let filter = shared.as_ref().unwrap_or(asked);
    let mut granted = subscribe(principal, filter, catalog).ok()?;
    if shared.is_some() {
        granted.narrow_for_group(principal, filter, permissions, catalog);
        let join = check_join(catalog, principal, permissions, asked.levels().nth(1)?);
        if !join.is_allowed {
            return Some(join);
        }
    }
    if shared.is_none()
        && !filter.has_wildcard()
        && let Some(aliased) = catalog.resolve(&principal.space.id(), filter.as_str())
    {
        let canonical = TopicFilter::new(&[aliased.prefix, aliased.rest].concat()).ok()?;
        return check_read(catalog, principal, permissions, &canonical);
    }
    check_filters(
        permissions,
        &Vec::from_iter(granted.filters()),
        shared.is_some(),
    )
}

fn check_stream(
    permissions: &Permissions,
    name: &str,
    filters: &[TopicFilter],
) -> Option<AccessCheck> {
    let denial = |filter: &TopicFilter| permissions.history_denial(name, filter.as_str());
    let open = Vec::from_iter(filters.iter().filter(|one| denial(one).is_none()));
    match open.is_empty() {
        true => Some(AccessCheck::of(denial(filters.first()?))),
        false => check_filters(permissions, &open, false),
    }
}

fn check_filters(
    permissions: &Permissions,
    filters: &[&TopicFilter],
    is_shared: bool,
) -> Option<AccessCheck> {
    let all = filters
        .iter()
        .map(|filter| AccessCheck::of(permissions.decide_all(filter)));
    let mut all = all.min_by_key(|check| check.is_allowed)?;
    if all.is_allowed {
        return Some(all);
    }
    let any = filters
        .iter()
        .map(|filter| AccessCheck::of(permissions.decide_any(filter)));
    let mut any = any.max_by_key(|check| check.is_allowed)?;
    if any.is_allowed && is_shared {
        all.reason.insert_str(
            0,
            "a shared subscription needs one rule that allows its whole filter; ",
        );
        return Some(all);
    }
    if any.is_allowed {
        any.reason
            .push_str("; only some topics of the filter are delivered");
    }
    Some(any)
}
