//! Finds the retained messages that a filter matches and a login may read, in the order of their topics.
//!
//! After a topic that is not a match, the search skips all that the filter or the permissions exclude. That leaves many topics for
//! a filter such as `fleet/+/config`, so the search reports each topic that it visits, and its callers limit their number.
//!
//! Apply stores where it has reached its limit. A change of the visited topics therefore needs a new feature level.

use std::ops::Bound::{Excluded, Included, Unbounded};

use crate::{
    protocol::topic::{Skip, TopicFilter, TopicName},
    state::{
        catalog::{Permissions, RuleAction},
        retained::{RetainedMessage, SpaceRetained},
    },
};

/// Topics that a skip passes one by one before it seeks, which takes as long as several such steps.
const STEPS_BEFORE_SEEK: usize = 2;
/// Comparing a topic with this many rules takes about as long as the rest of a visit.
const RULES_PER_VISIT: usize = 16;

impl SpaceRetained {
    /// Yields each visited topic after `after`, with its message if it is a match. One visit takes at most one seek. Without a filter
    /// all topics match, including those that begin with `$`.
    pub fn search<'a>(
        &'a self,
        filter: Option<&'a TopicFilter>,
        permissions: Option<&'a Permissions>,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'a TopicName, Option<&'a RetainedMessage>)> + use<'a> {
        let prefix = filter.map_or("", TopicFilter::literal_prefix);
        let start = match after {
            Some(after) if after >= prefix => Excluded(after),
            _ => Included(prefix),
        };
        let mut remaining = self.messages.range::<_, str>((start, Unbounded));
        let mut skip = Skip::None;
        std::iter::from_fn(move || {
            let (topic, message) = match &skip {
                Skip::None => remaining.next()?,
                Skip::To(target) => {
                    let mut near = remaining.by_ref().take(STEPS_BEFORE_SEEK);
                    near.find(|(topic, _)| topic.as_str() >= target.as_str())
                        .or_else(|| {
                            remaining = self
                                .messages
                                .range::<_, str>((Included(target.as_str()), Unbounded));
                            remaining.next()
                        })?
                }
                Skip::End => return None,
            };
            let name = topic.as_str();
            let is_match = filter.is_none_or(|filter| filter.matches(name))
                && permissions.is_none_or(|rules| rules.allows(RuleAction::Read, name));
            skip = match is_match {
                true => Skip::None,
                false => skip_after_miss(filter, permissions, name),
            };
            (skip != Skip::End).then_some((topic, is_match.then_some(message)))
        })
    }
}

/// What one visit of a search takes from its caller's budget.
pub(crate) fn visit_cost(permissions: Option<&Permissions>) -> usize {
    1 + permissions.map_or(0, Permissions::rule_count) / RULES_PER_VISIT
}

fn skip_after_miss(
    filter: Option<&TopicFilter>,
    permissions: Option<&Permissions>,
    topic: &str,
) -> Skip {
    let by_filter = filter.map_or(Skip::None, |filter| {
        Skip::to_next_match(filter.as_str(), topic)
    });
    match permissions {
        Some(rules) if by_filter != Skip::End => by_filter.max(rules.skip_unreadable(topic)),
        _ => by_filter,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::codec::QoS;

    /// `!`, `$` and `-` sort before `/`, and `0` is the byte after it.
    const LEVELS: [&str; 10] = ["", "a", "a!", "a-", "a0", "ab", "b", "!", "$s", "é"];

    fn stored(topics: impl IntoIterator<Item = impl AsRef<str>>) -> SpaceRetained {
        let mut retained = SpaceRetained::default();
        for topic in topics {
            let message = RetainedMessage {
                body: Bytes::from_static(b"x").into(),
                qos: QoS::AtLeastOnce,
            };
            retained.set(&TopicName::new(topic.as_ref()).unwrap(), message);
        }
        retained
    }

    fn matches<'a>(
        search: impl Iterator<Item = (&'a TopicName, Option<&'a RetainedMessage>)>,
    ) -> Vec<&'a str> {
        let found = search.filter_map(|(topic, message)| message.map(|_| topic.as_str()));
        found.collect()
    }

    fn path(level: impl Strategy<Value = &'static str>) -> impl Strategy<Value = String> {
        let path = prop::collection::vec(level, 1..5).prop_map(|levels| levels.join("/"));
        path.prop_filter("a topic is not empty", |path| !path.is_empty())
    }

    fn topic() -> impl Strategy<Value = String> {
        path(prop::sample::select(&LEVELS[..]))
    }

    fn filter() -> impl Strategy<Value = String> {
        let literal = prop::sample::select(&LEVELS[..]);
        let levels = || path(prop_oneof![literal.clone(), Just("+")]);
        prop_oneof![
            10 => levels(),
            10 => levels().prop_map(|parent| parent + "/#"),
            1 => prop::sample::select(&["#", "/#"][..]).prop_map(str::to_owned),
        ]
    }

    proptest! {
        #[test]
        fn a_search_finds_what_a_plain_scan_finds(
            topics in prop::collection::vec(topic(), 0..300),
            filters in prop::collection::vec(filter(), 20),
            after in prop::option::of(topic()),
        ) {
            let retained = stored(&topics);
            for text in filters {
                let (filter, after) = (TopicFilter::new(&text).unwrap(), after.as_deref());
                let all = retained.iter().map(|(topic, _)| topic.as_str());
                let expected = Vec::from_iter(all.filter(|name| Some(*name) > after && filter.matches(name)));
                prop_assert_eq!(&matches(retained.search(Some(&filter), None, after)), &expected, "{}", text);

                // A caller may stop after any visit, and begin a new search there.
                let (mut found, mut last) = (Vec::new(), after);
                while let Some((topic, message)) = retained.search(Some(&filter), None, last).next() {
                    found.extend(message.map(|_| topic.as_str()));
                    last = Some(topic.as_str());
                }
                prop_assert_eq!(found, expected, "{}", text);
            }
        }
    }

    #[test]
    fn a_search_skips_what_a_level_excludes() {
        let topics = (0..10_000).map(|n| format!("fleet/kind{}/device{}", n % 10, n / 10));
        let retained = stored(topics);
        for (text, expected, max_misses) in [
            ("fleet/+/device500", 10, 20),
            ("fleet/+/unknown", 0, 10),
            ("+/kind3/+", 1_000, 2),
            ("fleet/kind3/device500", 1, 0),
            ("fleet/kind3/device", 0, 0),
            ("fleet/#", 10_000, 0),
        ] {
            let filter = TopicFilter::new(text).unwrap();
            let search = || retained.search(Some(&filter), None, None);
            assert_eq!(matches(search()).len(), expected, "{text}");
            assert!(search().count() <= expected + max_misses, "{text}");
        }
    }

    #[test]
    fn a_search_without_a_filter_finds_dollar_topics() {
        let retained = stored(["$s/a", "a"]);
        assert_eq!(matches(retained.search(None, None, None)), ["$s/a", "a"]);
    }
}
