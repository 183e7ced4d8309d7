//! The rule matcher against a naive one, which builds each rule's levels and compares them one by one.

use std::{collections::BTreeMap, sync::Arc};

use proptest::prelude::*;

use super::*;
use crate::{
    ids::{Actor, ClientId, LogPosition, Principal, ResourceId, SpaceId},
    protocol::{
        codec::QoS,
        topic::{HashKey, TopicFilter, TopicName},
    },
    state::retained::{RetainedMessage, SpaceRetained},
    time::WallTime,
};

const LEVELS: [&str; 7] = ["a", "b", "ab", "", "$s", "é", "x-a"];
const RULE_LEVELS: [&str; 15] = [
    "a",
    "a",
    "b",
    "ab",
    "",
    "$s",
    "é",
    "+",
    "+",
    "${username}",
    "${clientid}",
    "${attr.site}",
    "x-${clientid}",
    "${username}${attr.site}",
    "${$}s",
];
const VALUES: [&str; 11] = [
    "a",
    "a",
    "b",
    "",
    "+",
    "#",
    "a/b",
    "a/#",
    "$s",
    "é",
    "${clientid}",
];

#[derive(Clone, Debug)]
struct Client {
    username: &'static str,
    client_id: &'static str,
    site: &'static str,
    own: Vec<Rule>,
    roles: Vec<Vec<Rule>>,
}

fn path(levels: &'static [&'static str], may_end_with_hash: bool) -> impl Strategy<Value = String> {
    (
        prop::collection::vec(prop::sample::select(levels), 0..4),
        any::<bool>(),
    )
        .prop_map(move |(mut levels, has_hash)| {
            levels.extend((has_hash && may_end_with_hash).then_some("#"));
            levels.join("/")
        })
        .prop_filter("a topic is not empty", |path| !path.is_empty())
}

fn rules() -> impl Strategy<Value = Vec<Rule>> {
    let action =
        prop::sample::select(&[RuleAction::Publish, RuleAction::Read, RuleAction::All][..]);
    let rule = (prop::bool::weighted(0.6), action, path(&RULE_LEVELS, true));
    let rule = rule.prop_map(|(is_allowed, action, text)| Rule {
        is_allowed,
        action,
        filter: RuleFilter::new(&text).unwrap(),
    });
    prop::collection::vec(rule, 0..5)
}

fn client() -> impl Strategy<Value = Client> {
    let value = || prop::sample::select(&VALUES[..]);
    (
        value(),
        value(),
        value(),
        rules(),
        prop::collection::vec(rules(), 0..3),
    )
        .prop_map(|(username, client_id, site, own, roles)| Client {
            username,
            client_id,
            site,
            own,
            roles,
        })
}

/// Every topic of up to three levels.
fn topics() -> Vec<String> {
    let mut all: Vec<String> = LEVELS.map(str::to_owned).into();
    for parent in 0..LEVELS.len() * (1 + LEVELS.len()) {
        all.extend(LEVELS.map(|level| format!("{}/{level}", all[parent])));
    }
    all.retain(|topic| !topic.is_empty());
    all
}

impl Client {
    fn permissions(&self) -> Permissions {
        let (broker, user) = (
            ResourceId::from_random([1; 17]),
            ResourceId::from_random([2; 17]),
        );
        let (space, mut catalog) = (SpaceId::Broker(broker), Catalog::default());
        catalog
            .create(Resource::broker(
                broker,
                "folder".parse().unwrap(),
                "broker",
            ))
            .unwrap();
        let mut settings = IdentitySettings {
            login: self.username.into(),
            rules: self.own.clone(),
            attributes: BTreeMap::from([("site".into(), self.site.into())]),
            ..IdentitySettings::default()
        };
        let mut edit = |edit| {
            catalog
                .edit_access(&edit, LogPosition(1), WallTime(0))
                .unwrap()
        };
        for (number, rules) in self.roles.iter().enumerate() {
            // Against the order of their names.
            let name: Arc<str> = format!("role-{}", 9 - number).into();
            settings.roles.push(name.clone());
            edit(AccessEdit::SetRole {
                space,
                role: UserRole {
                    name,
                    description: "".into(),
                    rules: rules.clone(),
                },
            });
        }
        edit(AccessEdit::CreateUser {
            space,
            user: IdentityUpdate {
                id: user,
                settings,
                description: None,
                passwords: None,
            },
        });
        let principal = Principal {
            space,
            actor: Actor::User(user),
        };
        catalog
            .permissions(&principal, &ClientId(self.client_id.into()))
            .unwrap()
    }

    fn naive_allows(&self, action: RuleAction, topic: &str) -> bool {
        let mut rules = self.own.iter().chain(self.roles.iter().flatten());
        let first = rules.find(|rule| {
            [action, RuleAction::All].contains(&rule.action) && self.naive_matches(rule, topic)
        });
        first.is_some_and(|rule| rule.is_allowed)
    }

    fn naive_matches(&self, rule: &Rule, topic: &str) -> bool {
        // Control characters stand for wildcards and placeholders, so that no value can be taken for one.
        let mut text = rule
            .filter
            .as_str()
            .replace('+', "\x01")
            .replace('#', "\x02");
        let values = [
            ("${username}", "\x03", self.username),
            ("${clientid}", "\x04", self.client_id),
            ("${attr.site}", "\x05", self.site),
        ];
        for (placeholder, mark, _) in values {
            text = text.replace(placeholder, mark);
        }
        text = text.replace("${$}", "$");
        if topic.starts_with('$') && !text.starts_with('$') {
            return false;
        }
        for (_, mark, value) in values {
            if text.contains(mark) && (value.is_empty() || rule.is_allowed && value.contains('/')) {
                return false;
            }
            text = text.replace(mark, value);
        }
        let (mut wanted, mut found): (Vec<_>, Vec<_>) =
            (text.split('/').collect(), topic.split('/').collect());
        if wanted.pop_if(|level| *level == "\x02").is_some() {
            found.truncate(wanted.len());
        }
        wanted.len() == found.len()
            && wanted
                .iter()
                .zip(found)
                .all(|(wanted, found)| *wanted == "\x01" || *wanted == found)
    }
}

/// `text` is `allow FILTER` or `deny FILTER`.
fn read_rule(text: &str) -> Rule {
    let (effect, filter) = text.split_once(' ').unwrap();
    Rule {
        is_allowed: effect == "allow",
        action: RuleAction::Read,
        filter: RuleFilter::new(filter).unwrap(),
    }
}

fn read_class(permissions: &Permissions) -> u64 {
    use std::hash::{BuildHasher, Hasher};
    let mut hasher = HashKey::new(1, 2).build_hasher();
    permissions.hash_read_rules(&mut hasher);
    hasher.finish()
}

fn retained(topics: impl IntoIterator<Item = String>) -> SpaceRetained {
    let mut retained = SpaceRetained::default();
    for topic in topics {
        let message = RetainedMessage {
            body: bytes::Bytes::from_static(b"x").into(),
            qos: QoS::AtLeastOnce,
        };
        retained.set(&TopicName::new(&topic).unwrap(), message);
    }
    retained
}

proptest! {
    #[test]
    fn a_search_of_retained_messages_skips_no_readable_topic(
        mut client in client(),
        allows_rest in any::<bool>(),
        filters in prop::collection::vec(path(&["a", "b", "", "$s", "+", "+"], true), 4),
    ) {
        client.roles.extend(allows_rest.then(|| vec![read_rule("allow #")]));
        let before_slash = ["!", "!/a", "a!", "a!/a", "a/a!", "a/a/a/a"].map(str::to_owned);
        let (permissions, retained) = (client.permissions(), retained(topics().into_iter().chain(before_slash)));
        let all = retained.iter().map(|(topic, _)| topic.as_str());
        let readable = Vec::from_iter(all.filter(|topic| client.naive_allows(RuleAction::Read, topic)));
        for filter in filters.iter().map(|text| TopicFilter::new(text).ok()).chain([None]) {
            let search = retained.search(filter.as_ref(), Some(&permissions), None);
            let found = Vec::from_iter(search.filter_map(|(topic, message)| message.map(|_| topic.as_str())));
            let expected = readable.iter().filter(|topic| filter.as_ref().is_none_or(|filter| filter.matches(topic)));
            prop_assert_eq!(found, Vec::from_iter(expected.copied()), "{:?}", filter);
        }
    }

    #[test]
    fn the_matcher_agrees_with_a_naive_one(client in client()) {
        let permissions = client.permissions();
        for topic in topics() {
            for action in [RuleAction::Publish, RuleAction::Read] {
                prop_assert_eq!(permissions.allows(action, &topic), client.naive_allows(action, &topic), "{:?} {}", action, topic);
            }
        }
    }

    /// Shards skip the check of deliveries on the first promise, and refuse a subscription on the second.
    #[test]
    fn decisions_about_filters_hold_for_each_of_their_topics(
        client in client(),
        filters in prop::collection::vec(path(&["a", "b", "", "$s", "+", "+"], true), 8),
    ) {
        let permissions = client.permissions();
        let (readable, unreadable): (Vec<_>, Vec<_>) = topics().into_iter().partition(|topic| client.naive_allows(RuleAction::Read, topic));
        for filter in filters {
            let filter = TopicFilter::new(&filter).unwrap();
            let (all, any) = (permissions.reads_all([&filter].into_iter()), permissions.reads_any([&filter].into_iter()));
            prop_assert!(!all || !unreadable.iter().any(|topic| filter.matches(topic)), "{}", filter);
            prop_assert!(any || !readable.iter().any(|topic| filter.matches(topic)), "{}", filter);
            prop_assert!(filter.has_wildcard() || all == any, "{}", filter);
        }
    }

    #[test]
    fn clients_of_one_read_class_read_the_same(one in client(), client_id in prop::sample::select(&VALUES[..])) {
        let other = Client { client_id, ..one.clone() };
        if read_class(&one.permissions()) == read_class(&other.permissions()) {
            for topic in topics() {
                prop_assert_eq!(one.naive_allows(RuleAction::Read, &topic), other.naive_allows(RuleAction::Read, &topic), "{}", topic);
            }
        }
    }
}

#[test]
fn a_search_of_retained_messages_skips_what_the_rules_exclude() {
    let retained = retained((0..5_000).map(|n| format!("site/s{}/d{}/state", n % 5, n / 5)));
    for (rules, filter, expected) in [
        (&["allow site/+/${clientid}/#"][..], "site/#", 5),
        (&["allow site/+/${clientid}/#"], "site/+/+/cmd", 0),
        (
            &["allow site/${attr.site}/${clientid}/#", "allow all/#"],
            "#",
            1,
        ),
        (&["deny site/#", "allow #"], "#", 0),
        (
            &["allow site/+/${clientid}/#", "deny site/+/#", "allow #"],
            "site/#",
            5,
        ),
    ] {
        let client = Client {
            username: "fleet",
            client_id: "d500",
            site: "s3",
            own: rules.iter().copied().map(read_rule).collect(),
            roles: Vec::new(),
        };
        let (permissions, filter) = (client.permissions(), TopicFilter::new(filter).unwrap());
        let visits = Vec::from_iter(retained.search(Some(&filter), Some(&permissions), None));
        let found = visits.iter().filter(|(_, message)| message.is_some());
        assert_eq!(found.count(), expected, "{rules:?}");
        assert!(visits.len() <= 20, "{rules:?}: {}", visits.len());
    }
}

#[test]
fn invalid_filters_and_placeholders_are_refused() {
    for text in [
        "",
        "a/#/b",
        "a+",
        "${user}",
        "a/${clientid",
        "${attr.}",
        "${attr.a b}",
        "${}",
        "$share/g/a",
    ] {
        assert!(RuleFilter::new(text).is_err(), "{text}");
    }
    assert_eq!(
        RuleFilter::new("a/${u}"),
        Err(RuleFilterError::Placeholder(2))
    );
    assert!(RuleFilter::new("${$}{u}/$/{}").is_ok());
}
