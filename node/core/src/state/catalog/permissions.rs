//! Evaluates the rules of a user: its own, then those of its roles in order. The first match decides; no match denies.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use crate::{
    ids::{Actor, ClientId, Principal, SpaceId},
    protocol::topic::TopicFilter,
    state::catalog::{
        Catalog, EVENTS, Identity, PlaceholderValues, Rule, RuleAction, STATE, UserRole,
        rule::LevelBits,
    },
};

/// The rules of one client of a user, as of one catalog. All topics and filters here are canonical.
#[derive(Clone, Debug)]
pub struct Permissions {
    identity: Arc<Identity>,
    roles: Vec<Arc<UserRole>>,
    client_id: ClientId,
}

/// The rule that decides.
#[derive(Clone, Copy, Debug)]
pub struct Decision<'a> {
    /// `None` for a rule of the user.
    pub role: Option<&'a Arc<str>>,
    pub index: usize,
    pub rule: &'a Rule,
}

impl Catalog {
    /// `None` unless the principal is a user. One that does not exist may do nothing.
    pub fn permissions(&self, principal: &Principal, client_id: &ClientId) -> Option<Permissions> {
        let Actor::User(id) = &principal.actor else {
            return None;
        };
        let identity = self.identity(id).cloned().unwrap_or_default();
        let roles = identity.settings.roles.iter();
        let roles = roles
            .filter_map(|name| self.role(&principal.space, name).cloned())
            .collect();
        Some(Permissions {
            identity,
            roles,
            client_id: client_id.clone(),
        })
    }
}

impl Permissions {
    /// Whether neither the user nor its roles have been replaced. Cheap; may be `false` for equal ones.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.identity, &other.identity)
            && self
                .roles
                .iter()
                .map(Arc::as_ptr)
                .eq(other.roles.iter().map(Arc::as_ptr))
    }

    /// For another client of the same user.
    pub fn set_client_id(&mut self, client_id: &ClientId) {
        self.client_id.clone_from(client_id);
    }

    #[inline]
    pub fn allows(&self, action: RuleAction, topic: &str) -> bool {
        is_allowed(self.decide(action, topic))
    }

    #[inline]
    pub fn decide(&self, action: RuleAction, topic: &str) -> Option<Decision<'_>> {
        let values = self.values();
        let levels = LevelBits::of_topic(topic);
        self.first(action, |rule| rule.matches(topic, levels, &values))
    }

    /// As [`Self::allows`] for reading, given the name under which the client gets a message.
    pub fn allows_name(&self, space: &SpaceId, name: &str, catalog: &Catalog) -> bool {
        let canonical = match space {
            SpaceId::Registry(registry) if !name.starts_with('$') => {
                match catalog.resolve(registry, name) {
                    Some(aliased) => [aliased.prefix, aliased.rest].concat(),
                    None if name.starts_with("devices/") || name.starts_with("registries/") => {
                        format!("${name}")
                    }
                    // The alias was deleted, so the message may be of any device.
                    None => {
                        return [EVENTS, STATE].iter().all(|kind| {
                            TopicFilter::new(&format!("$devices/+/{kind}/#"))
                                .is_ok_and(|filter| is_allowed(self.decide_all(&filter)))
                        });
                    }
                }
            }
            _ => return self.allows(RuleAction::Read, name),
        };
        self.allows(RuleAction::Read, &canonical)
    }

    /// Whether some topics of a filter may be read: an allow rule overlaps it before a deny rule covers it.
    pub fn decide_any(&self, filter: &TopicFilter) -> Option<Decision<'_>> {
        self.decide_filter(filter, true)
    }

    /// Whether all topics of a filter may be read: an allow rule covers it before a deny rule overlaps it.
    pub fn decide_all(&self, filter: &TopicFilter) -> Option<Decision<'_>> {
        self.decide_filter(filter, false)
    }

    /// The `join` rule for a group. Without one, the user may join unless the group is reserved.
    pub fn decide_join(&self, group: &str) -> Option<Decision<'_>> {
        self.first(RuleAction::Join, |rule| rule.filter.as_str() == group)
    }

    pub fn reads_any<'a>(&self, mut filters: impl Iterator<Item = &'a TopicFilter>) -> bool {
        filters.any(|filter| is_allowed(self.decide_any(filter)))
    }

    pub fn reads_all<'a>(&self, mut filters: impl Iterator<Item = &'a TopicFilter>) -> bool {
        filters.all(|filter| is_allowed(self.decide_all(filter)))
    }

    /// Clients for which this writes the same may read the same topics.
    pub fn hash_read_rules(&self, hasher: &mut impl Hasher) {
        let values = self.values();
        self.first(RuleAction::Read, |rule| {
            (rule.is_allowed, rule.resolve(&values)).hash(hasher);
            false
        });
    }

    fn decide_filter(&self, filter: &TopicFilter, is_any: bool) -> Option<Decision<'_>> {
        let values = self.values();
        self.first(RuleAction::Read, |rule| {
            let relation = rule
                .resolve(&values)
                .map(|own| relate(&own, filter.as_str()));
            relation == Some(Relation::Covers)
                || relation == Some(Relation::Overlaps) && rule.is_allowed == is_any
        })
    }

    #[inline]
    fn first(
        &self,
        action: RuleAction,
        mut is_match: impl FnMut(&Rule) -> bool,
    ) -> Option<Decision<'_>> {
        let roles = self
            .roles
            .iter()
            .map(|role| (Some(&role.name), &role.rules));
        std::iter::once((None, &self.identity.settings.rules))
            .chain(roles)
            .find_map(|(role, rules)| {
                let index = rules
                    .iter()
                    .position(|rule| rule.applies_to(action) && is_match(rule))?;
                Some(Decision {
                    role,
                    index,
                    rule: &rules[index],
                })
            })
    }

    #[inline]
    fn values(&self) -> PlaceholderValues<'_> {
        let settings = &self.identity.settings;
        PlaceholderValues {
            username: &settings.login,
            client_id: &self.client_id.0,
            attributes: &settings.attributes,
        }
    }
}

#[inline]
fn is_allowed(decision: Option<Decision<'_>>) -> bool {
    decision.is_some_and(|decision| decision.rule.is_allowed)
}

/// How the topics of a rule relate to those of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relation {
    Disjoint,
    Overlaps,
    Covers,
}

fn relate(rule: &str, filter: &str) -> Relation {
    // [MQTT-4.7.2-1]
    if rule.starts_with('$') != filter.starts_with('$') {
        return Relation::Disjoint;
    }
    let (mut rule, mut filter) = (rule.split('/'), filter.split('/'));
    let mut relation = Relation::Covers;
    loop {
        match (rule.next(), filter.next()) {
            (Some("#"), _) | (None, None) => return relation,
            (_, Some("#")) => return Relation::Overlaps,
            (None, _) | (_, None) => return Relation::Disjoint,
            (Some("+"), _) => {}
            (_, Some("+")) => relation = Relation::Overlaps,
            (own, other) if own != other => return Relation::Disjoint,
            _ => {}
        }
    }
}
