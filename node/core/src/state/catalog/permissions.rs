//! Evaluates the rules of a user: its own or those of its login, then those of its roles in order. The first match decides; no match denies.

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::Arc,
};

use crate::{
    ids::{Actor, ClientId, Principal, SessionKey, SpaceId},
    protocol::{
        codec::QoS,
        topic::{Skip, TopicFilter},
    },
    state::catalog::{
        AllowedSlashes, Catalog, EVENTS, Identity, PacketFlags, Rule, RuleAction, STATE,
        SessionGrant, UserRole,
        rule::{LevelBits, PlaceholderValues},
    },
};

/// The rules of one client of a user, as of one catalog. All topics and filters here are canonical.
#[derive(Clone, Debug)]
pub struct Permissions {
    identity: Arc<Identity>,
    roles: Vec<Arc<UserRole>>,
    client_id: ClientId,
    grant: Option<Arc<SessionGrant>>,
    /// Only if both the user and the grant contribute attributes.
    merged: Option<Arc<BTreeMap<Arc<str>, Arc<str>>>>,
    slashes: AllowedSlashes,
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
    pub(crate) fn permissions(
        &self,
        principal: &Principal,
        client_id: &ClientId,
    ) -> Option<Permissions> {
        let Actor::User(id) = &principal.actor else {
            return None;
        };
        let identity = self.identity(id).cloned().unwrap_or_default();
        let roles = self.roles_of(principal, &identity).iter();
        let roles = roles
            .filter_map(|name| self.role(&principal.space, name).cloned())
            .collect();
        Some(Permissions {
            identity,
            roles,
            client_id: client_id.clone(),
            grant: None,
            merged: None,
            slashes: AllowedSlashes::None,
        })
    }

    /// With what the login has granted to the session.
    pub(crate) fn session_permissions(
        &self,
        key: &SessionKey,
        grant: Option<&Arc<SessionGrant>>,
    ) -> Option<Permissions> {
        let mut permissions = self.permissions(&key.principal, &key.client_id)?;
        permissions.set_grant(grant);
        Some(permissions)
    }
}

impl Permissions {
    /// Whether neither the user nor its roles have been replaced. Cheap; may be `false` for equal ones.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.identity, &other.identity)
            && self
                .roles
                .iter()
                .map(Arc::as_ptr)
                .eq(other.roles.iter().map(Arc::as_ptr))
    }

    /// The most rules that one decision compares.
    pub(crate) fn rule_count(&self) -> usize {
        let granted = self.grant.as_ref().and_then(|grant| grant.rules.as_ref());
        let of_roles = self.roles.iter().map(|role| role.rules.len());
        granted.unwrap_or(&self.identity.settings.rules).len() + of_roles.sum::<usize>()
    }

    /// For another client of the same user.
    pub(crate) fn set_client_id(&mut self, client_id: &ClientId) {
        self.client_id.clone_from(client_id);
    }

    pub fn set_grant(&mut self, grant: Option<&Arc<SessionGrant>>) {
        let own = &self.identity.settings.attributes;
        let is_merged = |grant: &&Arc<SessionGrant>| {
            !grant.replaces_attributes
                && !grant.attributes.is_empty()
                && own.keys().any(|name| !grant.attributes.contains_key(name))
        };
        self.merged = grant.filter(is_merged).map(|grant| {
            let all = own.iter().chain(&grant.attributes);
            Arc::new(BTreeMap::from_iter(
                all.map(|(name, value)| (Arc::clone(name), Arc::clone(value))),
            ))
        });
        self.grant = grant.cloned();
    }

    #[must_use]
    pub(crate) fn with_slashes(self, slashes: AllowedSlashes) -> Self {
        Self { slashes, ..self }
    }

    /// The first placeholder of a rule whose value contains `/`.
    pub(crate) fn placeholder_with_slash<'a>(&self, rule: &'a Rule) -> Option<&'a str> {
        rule.placeholder_with_slash(&self.values())
    }

    /// Whether a decision without a role is by a rule of the login.
    pub(crate) fn has_granted_rules(&self) -> bool {
        self.grant
            .as_ref()
            .is_some_and(|grant| grant.rules.is_some())
    }

    #[inline]
    pub(crate) fn allows_publish(&self, topic: &str, flags: PacketFlags) -> bool {
        is_allowed(self.decide_topic(RuleAction::Publish, topic, flags))
    }

    /// Whether a subscription that the rules allow at another QoS is denied at this one.
    pub(crate) fn denies_qos<'a>(
        &self,
        filters: impl Iterator<Item = &'a TopicFilter>,
        qos: QoS,
    ) -> bool {
        if !self.grant.as_ref().is_some_and(|one| one.has_conditions()) {
            return false;
        }
        let filters = Vec::from_iter(filters);
        let reads = |flags| {
            let mut decisions = filters
                .iter()
                .map(|one| self.decide_filter(one, true, flags));
            decisions.any(is_allowed)
        };
        reads(PacketFlags::default()) && !reads(PacketFlags::subscribe(qos))
    }

    #[inline]
    pub fn allows(&self, action: RuleAction, topic: &str) -> bool {
        is_allowed(self.decide(action, topic))
    }

    #[inline]
    pub fn decide(&self, action: RuleAction, topic: &str) -> Option<Decision<'_>> {
        self.decide_topic(action, topic, PacketFlags::default())
    }

    #[inline]
    fn decide_topic(
        &self,
        action: RuleAction,
        topic: &str,
        flags: PacketFlags,
    ) -> Option<Decision<'_>> {
        let values = self.values();
        let levels = LevelBits::of_topic(topic);
        self.first(action, |rule| {
            rule.matches(topic, levels, &values) && rule.applies_with(flags)
        })
    }

    /// Skips the topics after `topic` that may not be read: those that no allow rule matches, and the subtree of a deny rule up to
    /// the next match of an earlier allow rule.
    pub(crate) fn skip_unreadable(&self, topic: &str) -> Skip {
        let (values, levels) = (self.values(), LevelBits::of_topic(topic));
        let (mut next_allowed, mut past_denied) = (Skip::End, Skip::None);
        self.first(RuleAction::Read, |rule| {
            let filter = rule.resolve(&values);
            match filter.filter(|_| rule.applies_with(PacketFlags::default())) {
                Some(filter) if rule.is_allowed => {
                    let skip = Skip::to_next_match(&filter, topic);
                    next_allowed = skip.min(std::mem::replace(&mut next_allowed, Skip::End));
                }
                Some(filter) if rule.matches(topic, levels, &values) => {
                    let skip = Skip::past_matches(&filter, topic).min(next_allowed.clone());
                    past_denied = skip.max(std::mem::replace(&mut past_denied, Skip::None));
                }
                _ => {}
            }
            next_allowed == Skip::None
        });
        next_allowed.max(past_denied)
    }

    /// As [`Self::allows`] for reading, given the name under which the client gets a message.
    pub(crate) fn allows_name(&self, space: &SpaceId, name: &str, catalog: &Catalog) -> bool {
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
    pub(crate) fn decide_any(&self, filter: &TopicFilter) -> Option<Decision<'_>> {
        self.decide_filter(filter, true, PacketFlags::default())
    }

    /// Whether all topics of a filter may be read: an allow rule covers it before a deny rule overlaps it.
    pub(crate) fn decide_all(&self, filter: &TopicFilter) -> Option<Decision<'_>> {
        self.decide_filter(filter, false, PacketFlags::default())
    }

    /// The rule that denies a stream's history of a topic, or of a whole filter. Rules name it `$stream/NAME` or
    /// `$stream/NAME/TOPIC`, and none needs to allow it.
    pub(crate) fn history_denial(&self, stream: &str, filter: &str) -> Option<Decision<'_>> {
        let (values, whole) = (self.values(), format!("$stream/{stream}"));
        let part = format!("{whole}/{filter}");
        let decision = self.first(RuleAction::Read, |rule| {
            let applies = is_about_streams(rule) && rule.applies_with(PacketFlags::default());
            let own = applies.then(|| rule.resolve(&values)).flatten();
            own.as_deref()
                // An `@` from a value would pass for a start, so `ann@example.org` would get the stream `ann`.
                .filter(|own| !rule.is_allowed || starts(own) == starts(rule.filter.as_str()))
                .map(without_start)
                .is_some_and(|own| match relate(&own, &part) {
                    Relation::Covers => true,
                    Relation::Overlaps if rule.is_allowed => true,
                    _ => relate(&own, &whole) == Relation::Covers,
                })
        });
        decision.filter(|decision| !decision.rule.is_allowed)
    }

    /// Whether [`Self::history_denial`] can deny anything.
    pub(crate) fn restricts_history(&self) -> bool {
        self.first(RuleAction::Read, |rule| {
            !rule.is_allowed && is_about_streams(rule)
        })
        .is_some()
    }

    /// Whether the user's other clients may read other topics of these filters, because of their IDs or grants.
    pub(crate) fn depends_on_client(&self, filters: &[TopicFilter]) -> bool {
        let is_partial = !self.reads_all(filters.iter()) || self.restricts_history();
        if is_partial && self.has_granted_rules() {
            return true;
        }
        let has_own_attributes =
            is_partial && (self.grant.as_ref()).is_some_and(|grant| !grant.attributes.is_empty());
        let depends = |rule: &Rule| {
            let text = rule.filter.as_str();
            let mut levels = text.split('/');
            (text.contains("${clientid}") || has_own_attributes && text.contains("${attr."))
                && (is_about_streams(rule) || {
                    // Whatever the value is, the rule stays below its levels before the first placeholder.
                    let fixed = Vec::from_iter(
                        levels
                            .by_ref()
                            .take_while(|level| !level.contains("${"))
                            .chain(["#"]),
                    )
                    .join("/");
                    filters
                        .iter()
                        .any(|one| relate(&fixed, one.as_str()) != Relation::Disjoint)
                })
        };
        self.first(RuleAction::Read, depends).is_some()
    }

    /// As [`Self::hash_read_rules`], of those that matter for a stream's reader with these filters.
    pub(crate) fn hash_read_rules_of(&self, filters: &[TopicFilter], hasher: &mut impl Hasher) {
        let values = self.values();
        self.first(RuleAction::Read, |rule| {
            let own = rule
                .resolve(&values)
                .filter(|_| rule.applies_with(PacketFlags::default()));
            let overlaps = |own: &str| {
                filters
                    .iter()
                    .any(|one| relate(own, one.as_str()) != Relation::Disjoint)
            };
            if let Some(own) = own.filter(|own| is_about_streams(rule) || overlaps(own)) {
                (rule.is_allowed, own).hash(hasher);
            }
            false
        });
    }

    /// The `join` rule for a group. Without one, the user may join unless the group is reserved.
    pub(crate) fn decide_join(&self, group: &str) -> Option<Decision<'_>> {
        self.first(RuleAction::Join, |rule| rule.filter.as_str() == group)
    }

    pub fn reads_any<'a>(&self, mut filters: impl Iterator<Item = &'a TopicFilter>) -> bool {
        filters.any(|filter| is_allowed(self.decide_any(filter)))
    }

    pub fn reads_all<'a>(&self, mut filters: impl Iterator<Item = &'a TopicFilter>) -> bool {
        filters.all(|filter| is_allowed(self.decide_all(filter)))
    }

    /// Clients for which this writes the same may read the same topics.
    pub(crate) fn hash_read_rules(&self, hasher: &mut impl Hasher) {
        let values = self.values();
        self.first(RuleAction::Read, |rule| {
            let applies = rule.applies_with(PacketFlags::default());
            (rule.is_allowed, applies, rule.resolve(&values)).hash(hasher);
            false
        });
    }

    fn decide_filter(
        &self,
        filter: &TopicFilter,
        is_any: bool,
        flags: PacketFlags,
    ) -> Option<Decision<'_>> {
        let values = self.values();
        self.first(RuleAction::Read, |rule| {
            let relation = rule
                .resolve(&values)
                .filter(|_| rule.applies_with(flags))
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
        let granted = self.grant.as_ref().and_then(|grant| grant.rules.as_ref());
        std::iter::once((None, granted.unwrap_or(&self.identity.settings.rules)))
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
        let attributes = match (&self.merged, &self.grant) {
            (Some(merged), _) => merged,
            (None, Some(grant)) if grant.replaces_attributes || !grant.attributes.is_empty() => {
                &grant.attributes
            }
            _ => &settings.attributes,
        };
        PlaceholderValues {
            username: &settings.login,
            client_id: &self.client_id.0,
            attributes,
            slashes: self.slashes,
        }
    }
}

#[inline]
fn is_allowed(decision: Option<Decision<'_>>) -> bool {
    decision.is_some_and(|decision| decision.rule.is_allowed)
}

fn is_about_streams(rule: &Rule) -> bool {
    matches!(
        rule.filter.as_str().split('/').next(),
        Some("$stream" | "${$}stream")
    )
}

/// The number of `@` in the level that names the stream.
fn starts(rule: &str) -> Option<usize> {
    Some(rule.split('/').nth(1)?.matches('@').count())
}

/// A rule that was copied from a subscription holds for every start, or another one would get around it.
fn without_start(rule: &str) -> String {
    let mut levels = rule.splitn(3, '/').skip(1);
    let name = levels.next().and_then(|name| name.split('@').next());
    Vec::from_iter(["$stream", name.unwrap_or("#")].into_iter().chain(levels)).join("/")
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
