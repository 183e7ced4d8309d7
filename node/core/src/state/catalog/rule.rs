//! A rule of a user or role, and the topics that it matches for one client.
//!
//! Placeholders are compared while matching, as literal text. So a value cannot act as a wildcard, and all connections
//! share one copy of a rule.

use std::{borrow::Cow, collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    protocol::topic::{self, TopicFilter},
    state::catalog::{PacketFlags, RuleCondition},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RuleAction {
    Publish,
    /// Subscribing and receiving.
    Read,
    /// Publishing and reading.
    All,
    /// Joining the group of shared subscriptions that the rule's filter names. From feature level 8 on.
    Join,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub is_allowed: bool,
    pub action: RuleAction,
    pub filter: RuleFilter,
}

/// A topic filter that may contain `${username}`, `${clientid}` and `${attr.NAME}`. `${$}` is a dollar sign.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Arc<str>", into = "Arc<str>")]
pub struct RuleFilter {
    text: Arc<str>,
    /// The [`LevelBits`] that every matching topic has.
    required: LevelBits,
    /// Only in a [`super::SessionGrant`], which stores it.
    condition: RuleCondition,
}

/// A Bloom filter of levels and their positions. It rules out most rules for a topic without reading their text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LevelBits(u64);

impl LevelBits {
    #[inline]
    pub(super) fn of_topic(topic: &str) -> Self {
        Self::of(topic.as_bytes().split(|byte| *byte == b'/').enumerate())
    }

    /// The value in a `deny` may contain `/`, so the positions after a placeholder are unknown.
    fn of_filter(filter: &TopicFilter) -> Self {
        let known = filter.levels().take_while(|level| !level.contains("${"));
        let known = known.map(str::as_bytes).enumerate();
        Self::of(known.filter(|(_, level)| !matches!(level, [b'+' | b'#'])))
    }

    #[inline]
    fn of<'a>(levels: impl Iterator<Item = (usize, &'a [u8])>) -> Self {
        Self(levels.fold(0, |bits, (position, level)| {
            let hash = level.iter().fold(position as u64, |hash, byte| {
                hash.rotate_left(7) ^ u64::from(*byte)
            });
            bits | 1 << (hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58)
        }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleFilterError {
    #[error(transparent)]
    Filter(#[from] topic::Error),
    #[error(
        "invalid placeholder at byte {0}: expected ${{username}}, ${{clientid}} or ${{attr.NAME}}, or ${{$}} for a dollar sign"
    )]
    Placeholder(usize),
    #[error("a rule names the topics of a shared subscription without the prefix $share/GROUP/")]
    Shared,
}

/// The values of the placeholders for one client. An empty one is missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlaceholderValues<'a> {
    pub username: &'a str,
    pub client_id: &'a str,
    pub attributes: &'a BTreeMap<Arc<str>, Arc<str>>,
    pub slashes: AllowedSlashes,
}

/// The values that may contain `/` in an `allow`. A `deny` takes any value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllowedSlashes {
    /// A `/` adds a level, so `ann/door` would reach the topics of `ann`.
    None,
    /// For apply below feature level 11, whose results must be those of 0.6.0. Shards still refuse what only this allows.
    NameAndAttributes,
    /// For the explanation of a denial.
    All,
}

impl<'a> PlaceholderValues<'a> {
    fn get(&self, placeholder: &str) -> Option<&'a str> {
        let value = match placeholder {
            "$" => "$",
            "username" => self.username,
            "clientid" => self.client_id,
            _ => self.attributes.get(placeholder.strip_prefix("attr.")?)?,
        };
        (!value.is_empty()).then_some(value)
    }
}

/// Whether `${attr.NAME}` can have this name: 1 to 64 characters of `a-zA-Z0-9_.-`.
pub fn is_attribute_name(name: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (1..=64).contains(&name.len()) && name.bytes().all(is_valid)
}

impl RuleFilter {
    /// # Errors
    /// The text is not a topic filter, or has an unknown placeholder.
    pub fn new(text: &str) -> Result<Self, RuleFilterError> {
        Self::try_from(Arc::from(text))
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it can be the group of a `join` rule: a literal name, as in `$share/GROUP/FILTER`.
    pub fn is_group_name(&self) -> bool {
        !self.text.contains(['/', '+', '#']) && !self.text.contains("${")
    }

    /// Only a rule that is written with a leading `$` matches topics that have one.
    fn is_for_dollar_topics(&self) -> bool {
        self.text.starts_with('$')
            && split_placeholder(&self.text).is_none_or(|(name, _)| name == "$")
    }
}

impl TryFrom<Arc<str>> for RuleFilter {
    type Error = RuleFilterError;

    fn try_from(text: Arc<str>) -> Result<Self, RuleFilterError> {
        let filter = TopicFilter::new(&text)?;
        if text.starts_with(TopicFilter::SHARE_PREFIX) {
            return Err(RuleFilterError::Shared);
        }
        for (at, _) in text.match_indices("${") {
            let is_known = split_placeholder(&text[at..]).is_some_and(|(name, _)| {
                matches!(name, "username" | "clientid" | "$")
                    || name.strip_prefix("attr.").is_some_and(is_attribute_name)
            });
            if !is_known {
                return Err(RuleFilterError::Placeholder(at));
            }
        }
        let required = LevelBits::of_filter(&filter);
        Ok(Self {
            text,
            required,
            condition: RuleCondition::default(),
        })
    }
}

impl From<RuleFilter> for Arc<str> {
    fn from(filter: RuleFilter) -> Self {
        filter.text
    }
}

impl Rule {
    #[must_use]
    pub fn with_condition(mut self, condition: RuleCondition) -> Self {
        self.filter.condition = condition;
        self
    }

    pub fn has_condition(&self) -> bool {
        self.filter.condition != RuleCondition::default()
    }

    pub(crate) fn condition(&self) -> RuleCondition {
        self.filter.condition
    }

    #[inline]
    pub(super) fn applies_with(&self, flags: PacketFlags) -> bool {
        self.filter.condition.applies(flags, self.is_allowed)
    }

    #[inline]
    pub(super) fn applies_to(&self, action: RuleAction) -> bool {
        self.action == action || self.action == RuleAction::All && action != RuleAction::Join
    }

    /// Whether its filter matches a topic name, whose bits are `levels`.
    #[inline]
    pub(super) fn matches(
        &self,
        topic: &str,
        levels: LevelBits,
        values: &PlaceholderValues<'_>,
    ) -> bool {
        self.filter.required.0 & !levels.0 == 0 && self.walk(topic.as_bytes(), values)
    }

    fn walk(&self, mut topic: &[u8], values: &PlaceholderValues<'_>) -> bool {
        if topic.first() == Some(&b'$') && !self.filter.is_for_dollar_topics() {
            return false;
        }
        let text = self.filter.as_str();
        let mut rest = text.as_bytes();
        loop {
            (rest, topic) = match (rest, topic) {
                ([], _) => return topic.is_empty(),
                ([b'#'], _) | ([b'/', b'#'], []) => return true,
                ([b'+', rest @ ..], _) => {
                    let level = topic.iter().take_while(|byte| **byte != b'/').count();
                    (rest, &topic[level..])
                }
                ([b'$', b'{', ..], _) => {
                    let placeholder = split_placeholder(&text[text.len() - rest.len()..]);
                    let next = placeholder.and_then(|(name, rest)| {
                        let topic = topic.strip_prefix(self.value(name, values)?.as_bytes())?;
                        Some((rest.as_bytes(), topic))
                    });
                    let Some(next) = next else { return false };
                    next
                }
                ([expected, rest @ ..], [found, topic @ ..]) if expected == found => (rest, topic),
                _ => return false,
            };
        }
    }

    /// Its filter with the values inserted; `None` if it matches no topic for this client.
    pub(super) fn resolve(&self, values: &PlaceholderValues<'_>) -> Option<Cow<'_, str>> {
        let (mut resolved, mut rest) = (String::new(), self.filter.as_str());
        if !rest.contains("${") {
            return Some(rest.into());
        }
        while let Some(at) = rest.find("${") {
            let (name, after) = split_placeholder(&rest[at..])?;
            // No topic name contains these, and in a filter they would be wildcards.
            let value = self
                .value(name, values)
                .filter(|value| !value.contains(['+', '#']))?;
            resolved.extend([&rest[..at], value]);
            rest = after;
        }
        resolved.push_str(rest);
        (!resolved.starts_with('$') || self.filter.is_for_dollar_topics())
            .then_some(resolved.into())
    }

    /// The first of its placeholders whose value contains `/`.
    pub(super) fn placeholder_with_slash(&self, values: &PlaceholderValues<'_>) -> Option<&str> {
        let text = self.filter.as_str();
        text.match_indices("${")
            .filter_map(|(at, _)| Some(split_placeholder(&text[at..])?.0))
            .find(|name| values.get(name).is_some_and(|value| value.contains('/')))
    }

    fn value<'a>(&self, placeholder: &str, values: &PlaceholderValues<'a>) -> Option<&'a str> {
        let may_have_slash = match values.slashes {
            _ if !self.is_allowed => true,
            AllowedSlashes::None => false,
            AllowedSlashes::NameAndAttributes => placeholder != "clientid",
            AllowedSlashes::All => true,
        };
        let value = values.get(placeholder)?;
        (may_have_slash || !value.contains('/')).then_some(value)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let effect = if self.is_allowed { "allow" } else { "deny" };
        let action = match self.action {
            RuleAction::Publish => "publish",
            RuleAction::Read => "read",
            RuleAction::All => "all",
            RuleAction::Join => "join",
        };
        let RuleFilter {
            text, condition, ..
        } = &self.filter;
        write!(f, "{effect} {action} {text}{condition}")
    }
}

/// `${NAME}REST` as `NAME` and `REST`.
fn split_placeholder(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix("${")?.split_once('}')
}
