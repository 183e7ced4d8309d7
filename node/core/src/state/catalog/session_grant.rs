//! The rules and attributes that a login gives its session. Other sessions of the same user do not get them.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::state::catalog::{Identity, LoginGrant, Rule, RuleCondition};

type Attributes = BTreeMap<Arc<str>, Arc<str>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredGrant", into = "StoredGrant")]
pub struct SessionGrant {
    /// They replace the user's own rules.
    pub(super) rules: Option<Vec<Rule>>,
    pub(super) attributes: Attributes,
    /// Otherwise the user's other attributes apply too.
    pub(super) replaces_attributes: bool,
}

/// A [`Rule`] is stored without its condition.
#[derive(Serialize, Deserialize)]
struct StoredGrant(Option<Vec<(Rule, RuleCondition)>>, Attributes, bool);

impl SessionGrant {
    /// `mapped` are the attributes that the issuer reads from a certificate or token. `None` if the login brings nothing.
    pub fn new(user: &Identity, mapped: &Attributes, grant: Option<&LoginGrant>) -> Option<Self> {
        let mut new = Self::default();
        // Below feature level 9 a grant was stored in the user, where even an empty one has to hide it.
        if let Some(grant) = grant {
            if !grant.rules.is_empty() || user.granted.has_rules {
                new.rules = Some(grant.rules.clone());
            }
            new.replaces_attributes = !grant.attributes.is_empty() || user.granted.has_attributes;
            new.attributes.clone_from(&grant.attributes);
        }
        // Also if the user has the same now: another login may change those.
        new.attributes.extend(mapped.clone());
        (new != Self::default()).then_some(new)
    }

    pub fn rules(&self) -> &[Rule] {
        self.rules.as_deref().unwrap_or_default()
    }

    /// Whether it has rules or attributes from a login service, or from the `acl` of a token.
    pub(crate) fn replaces_settings(&self) -> bool {
        self.rules.is_some() || self.replaces_attributes
    }

    pub fn attributes(&self) -> &BTreeMap<Arc<str>, Arc<str>> {
        &self.attributes
    }

    /// Whether a rule depends on the QoS or the retain flag.
    pub(crate) fn has_conditions(&self) -> bool {
        self.rules().iter().any(Rule::has_condition)
    }

    /// About how many bytes it takes in an entry.
    pub(crate) fn bytes(&self) -> usize {
        let rules = self.rules().iter().map(|rule| rule.filter.as_str().len());
        let attributes = self.attributes.iter();
        let attributes = attributes.map(|(name, value)| name.len() + value.len());
        rules.chain(attributes).map(|bytes| bytes + 8).sum()
    }
}

impl From<StoredGrant> for SessionGrant {
    fn from(StoredGrant(rules, attributes, replaces_attributes): StoredGrant) -> Self {
        let rule = |(rule, condition): (Rule, _)| rule.with_condition(condition);
        Self {
            rules: rules.map(|rules| rules.into_iter().map(rule).collect()),
            attributes,
            replaces_attributes,
        }
    }
}

impl From<SessionGrant> for StoredGrant {
    fn from(grant: SessionGrant) -> Self {
        let stored = |rule: Rule| {
            let condition = rule.condition();
            (rule, condition)
        };
        let rules = grant
            .rules
            .map(|rules| rules.into_iter().map(stored).collect());
        Self(rules, grant.attributes, grant.replaces_attributes)
    }
}
