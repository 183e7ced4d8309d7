//! Finds rules that match no topic of a registry. Its rules see only canonical topics, which all begin with `$`.

use mainstay_core::ids::ResourceId;
use mainstay_proto::mainstay::v1::{Rule, rule::Action};

const KINDS: &[&str] = &["events", "state", "commands", "config"];

/// What a level of a canonical topic can be.
#[derive(Clone, Copy)]
enum Level<'a> {
    OneOf(&'a [&'a str]),
    AnyId,
    /// Any number of further levels.
    Subtopics,
}

/// Whether a rule can match no topic of a registry. `registry` is its ID, if that is known.
pub(super) fn matches_nothing(rule: &Rule, registry: Option<&str>) -> bool {
    let is_for_topics = matches!(rule.action(), Action::Publish | Action::Read | Action::All);
    is_for_topics && !matches_any_topic(&rule.filter, registry)
}

fn matches_any_topic(filter: &str, registry: Option<&str>) -> bool {
    use Level::{AnyId, OneOf, Subtopics};

    // Neither a wildcard nor a value matches the first `$` of a topic.
    let filter = match filter.strip_prefix("${$}") {
        Some(rest) => format!("${rest}"),
        None if filter.starts_with('$') && !filter.starts_with("${") => filter.to_owned(),
        None => return false,
    };
    let own = registry.map_or(AnyId, |_| OneOf(registry.as_slice()));
    let topics: [&[Level<'_>]; 4] = [
        &[OneOf(&["$devices"]), AnyId, OneOf(KINDS), Subtopics],
        &[OneOf(&["$registries"]), own, OneOf(KINDS), Subtopics],
        &[OneOf(&["$monitoring"]), AnyId, OneOf(&["json"])],
        &[OneOf(&["$presence"]), AnyId],
    ];
    topics.iter().any(|topic| can_match(&filter, topic))
}

fn can_match(filter: &str, topic: &[Level<'_>]) -> bool {
    let mut topic = topic.iter();
    for level in filter.split('/') {
        // In a deny rule, a value may contain `/`, so nothing after a placeholder is known.
        let before_value = level.split_once("${").map(|(before, _)| before);
        let is_match = match (level, topic.next(), before_value) {
            ("#", ..) | (_, Some(Level::Subtopics), _) | (_, Some(Level::AnyId), Some(_)) => {
                return true;
            }
            (_, None, _) => false,
            (_, Some(Level::OneOf(names)), Some(before)) => {
                return names.iter().any(|name| name.starts_with(before));
            }
            ("+", ..) => true,
            (_, Some(Level::OneOf(names)), None) => names.contains(&level),
            (_, Some(Level::AnyId), None) => level.parse::<ResourceId>().is_ok(),
        };
        if !is_match {
            return false;
        }
    }
    matches!(topic.next(), None | Some(Level::Subtopics))
}
