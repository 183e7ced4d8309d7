//! Mosquitto's `acl_file`, as rules in the order in which Mosquitto checks them.
//!
//! It checks a user's denies, its allows, the denying patterns and the allowing patterns. So patterns become a role.

use std::collections::BTreeMap;

use mainstay_core::{
    limits::{MAX_RULES, TOPIC_BYTES},
    protocol::topic::TopicFilter,
};
use mainstay_proto::mainstay::v1::{
    Rule,
    rule::{Action, Effect},
};

use super::{
    diagnostics::Diagnostics,
    password_file::check_name,
    source::{Place, Source, split_word},
};

#[derive(Debug, Default)]
pub(super) struct Acl {
    /// The `topic` lines before the first `user`.
    pub(super) anonymous: Vec<Rule>,
    pub(super) users: BTreeMap<String, Vec<Rule>>,
    pub(super) patterns: Vec<Rule>,
    /// The first line that depends on a user name.
    pub(super) first_name: Option<Place>,
}

impl Acl {
    pub(super) fn parse(source: &Source, diagnostics: &mut Diagnostics) -> Self {
        let mut acl = Self::default();
        let mut user = None;
        let (mut most_topics, mut is_over_limit) = (0, false);
        for (place, line) in source.lines(diagnostics) {
            let (keyword, rest) = split_word(line);
            if keyword == "user" || keyword == "pattern" && rest.contains("%u") {
                acl.first_name.get_or_insert_with(|| place.clone());
            }
            let result = match keyword {
                "user" if rest.is_empty() => Err("expected a name after `user`".to_owned()),
                "user" => {
                    user = Some(rest);
                    check_name(rest)
                }
                "topic" | "pattern" => match parse_rule(keyword, rest) {
                    Ok(Some(rule)) => {
                        let rules = match user {
                            _ if keyword == "pattern" => &mut acl.patterns,
                            Some(name) => acl.users.entry(name.to_owned()).or_default(),
                            None => &mut acl.anonymous,
                        };
                        insert(rules, rule);
                        if keyword == "topic" {
                            most_topics = most_topics.max(rules.len());
                        }
                        // Only the first line over the limit is reported.
                        if most_topics + acl.patterns.len() > MAX_RULES && !is_over_limit {
                            is_over_limit = true;
                            let text = format!("the limit is {MAX_RULES} topics of one user and patterns together");
                            diagnostics.problem(&place, text);
                        }
                        Ok(())
                    }
                    Ok(None) => {
                        diagnostics.warning(&place, "the rule has no effect in Mosquitto and is skipped");
                        Ok(())
                    }
                    Err(text) => Err(text),
                },
                _ => Err("expected `user`, `topic` or `pattern` followed by a space, or # in the first column".to_owned()),
            };
            if let Err(text) = result {
                diagnostics.problem(place, text);
            }
        }
        acl
    }

    /// For a configuration without an ACL file.
    pub(super) fn allow_all() -> Self {
        let rules = [
            (Action::All, "#"),
            (Action::Read, "$SYS/#"),
            (Action::Publish, "$SYS/broker/connection/+/state"),
        ];
        let patterns = rules.map(|(action, filter)| rule(Effect::Allow, action, filter.to_owned()));
        Self {
            patterns: patterns.into(),
            ..Self::default()
        }
    }
}

/// `None` for a rule without effect.
fn parse_rule(keyword: &str, text: &str) -> Result<Option<Rule>, String> {
    let (effect, action, topic) = match split_word(text) {
        ("", _) => return Err(format!("expected a topic after `{keyword}`")),
        // Even `topic read` names a topic.
        (topic, "") | ("readwrite", topic) => (Effect::Allow, Action::All, topic),
        ("read", topic) => (Effect::Allow, Action::Read, topic),
        ("write", topic) => (Effect::Allow, Action::Publish, topic),
        ("deny", topic) => (Effect::Deny, Action::All, topic),
        (access, _) => {
            return Err(format!(
                "invalid access type {access:?}: expected read, write, readwrite or deny"
            ));
        }
    };
    // Mosquitto reserves these two as prefixes, Mainstay only as whole levels.
    let resembles_sys = topic.starts_with("$SYS") && topic.split('/').next() != Some("$SYS");
    let action = match (effect, action) {
        _ if topic.starts_with("$share") => return Ok(None),
        (Effect::Allow, Action::Publish) if resembles_sys => return Ok(None),
        (Effect::Allow, _) if resembles_sys => Action::Read,
        _ => action,
    };
    let mut filter = topic.replace("${", "${$}{");
    if keyword == "pattern" {
        filter = filter
            .replace("%u", "${username}")
            .replace("%c", "${clientid}");
    }
    if filter.len() > TOPIC_BYTES {
        return Err(format!(
            "the topic has {} bytes; the limit is {TOPIC_BYTES}",
            filter.len()
        ));
    }
    TopicFilter::new(&filter).map_err(|error| format!("invalid topic {topic:?}: {error}"))?;
    Ok(Some(rule(effect, action, filter)))
}

fn rule(effect: Effect, action: Action, filter: String) -> Rule {
    Rule {
        effect: effect.into(),
        action: action.into(),
        filter,
    }
}

fn insert(rules: &mut Vec<Rule>, rule: Rule) {
    let position = match rule.effect() {
        Effect::Deny => rules.partition_point(|rule| rule.effect() == Effect::Deny),
        _ => rules.len(),
    };
    rules.insert(position, rule);
}
