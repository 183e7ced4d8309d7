//! The names that a topic of a device has by aliases, and who may read it by them.
//!
//! The shards and apply look them up for each message. So a changed alias has an effect on existing subscriptions at
//! once.

use std::sync::Arc;

use crate::{
    ids::{Actor, Principal, ResourceId, SpaceId},
    limits::TOPIC_BYTES,
    protocol::topic::{TopicFilter, TopicName},
    state::catalog::{COMMANDS, CONFIG, Catalog, EVENTS, STATE},
};

/// A topic of a device, which aliases may name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeviceTopic<'t> {
    topic: &'t str,
    device: ResourceId,
    reader: Actor,
}

impl<'t> DeviceTopic<'t> {
    /// Reads a canonical topic; `None` if it is not one of a device that anybody may read.
    pub(crate) fn read(topic: &'t str) -> Option<Self> {
        let (id, rest) = topic.strip_prefix("$devices/")?.split_once('/')?;
        let kind = rest.split_once('/').map_or(rest, |(kind, _)| kind);
        let device = id.parse().ok()?;
        let reader = match kind {
            EVENTS | STATE => Actor::Registry,
            COMMANDS | CONFIG => Actor::Device(device),
            _ => return None,
        };
        Some(Self {
            topic,
            device,
            reader,
        })
    }

    /// Who of its space may read it.
    pub(crate) fn reader(&self) -> Actor {
        self.reader
    }

    /// Its names by the aliases of its device, each in two parts to be written one behind the other. One that is
    /// longer than a topic can be is left out.
    pub(crate) fn names<'a>(&self, catalog: &'a Catalog) -> impl Iterator<Item = [&'t str; 2]>
    where
        'a: 't,
    {
        let topic = self.topic;
        let aliases: &'a [_] = catalog.aliases_of(&self.device);
        aliases.iter().filter_map(move |alias| {
            let rest = topic.strip_prefix(&*alias.prefix)?;
            (alias.alias.len() + rest.len() <= TOPIC_BYTES).then_some([&*alias.alias, rest])
        })
    }
}

/// Whether the name without `$` of a canonical topic begins with an alias of its registry, so that it does not mean
/// that topic now.
pub(crate) fn is_plain_name_taken(space: &SpaceId, topic: &str, catalog: &Catalog) -> bool {
    match (space, topic.strip_prefix('$')) {
        (SpaceId::Registry(registry), Some(plain)) => catalog.resolve(registry, plain).is_some(),
        _ => false,
    }
}

/// The aliases after `after` by which a filter may match something that its principal may read, in order, each with the prefix
/// that it stands for.
pub(crate) fn readable<'a>(
    principal: &Principal,
    filter: &'a TopicFilter,
    after: Option<&str>,
    catalog: &'a Catalog,
) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<str>)> {
    let (literal, registry) = (filter.literal_prefix(), principal.space.id());
    let actor = principal.topic_actor();
    // A device reads only by its own aliases, so its search must not visit those of the whole registry.
    let of_device = actor.device().map(|device| {
        let is_wanted = |alias: &str| {
            (alias.starts_with(literal) || literal.starts_with(alias)) && Some(alias) > after
        };
        let own = catalog.aliases_of(&device).iter();
        let own = own.filter(|own| is_wanted(&own.alias));
        let own = own.filter_map(|own| catalog.alias_at_start(&registry, &own.alias));
        let mut own = Vec::from_iter(own.filter(|(_, owner, _)| *owner == device));
        own.sort_unstable_by_key(|(alias, ..)| *alias);
        own
    });
    let of_registry = (actor == Actor::Registry).then(|| {
        // At most one alias is a prefix of the literal, and then no other begins with the literal.
        let shorter = catalog.alias_at_start(&registry, literal);
        let longer = catalog.list_aliases(&registry, after.unwrap_or(literal));
        let longer = longer.take_while(move |(alias, ..)| alias.starts_with(literal));
        shorter
            .filter(|_| after.is_none())
            .into_iter()
            .chain(longer)
    });
    (of_device.into_iter().flatten())
        .chain(of_registry.into_iter().flatten())
        .map(|(alias, _, prefix)| (alias, prefix))
}

/// The name of a stored topic by an alias, if the filter matches it and its principal may read it so.
pub(crate) fn name_of<'t>(
    principal: &Principal,
    filter: &TopicFilter,
    alias: &'t str,
    prefix: &str,
    topic: &'t TopicName,
) -> Option<[&'t str; 2]> {
    let rest = topic.as_str().strip_prefix(prefix)?;
    let is_readable = DeviceTopic::read(topic.as_str())?.reader == principal.topic_actor();
    let name = [alias, rest];
    (is_readable && alias.len() + rest.len() <= TOPIC_BYTES && filter.matches(&name.concat()))
        .then_some(name)
}
