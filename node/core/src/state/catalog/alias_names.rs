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

/// The aliases of a registry by which a filter may match something that its principal may read, those after `after`
/// (`None`: from the first), in order, each with what it stands for. The last one that was looked at is always there,
/// so that a caller can go on behind it; it stands for nothing if it does not match.
pub(crate) fn readable<'a>(
    principal: &Principal,
    filter: &TopicFilter,
    after: Option<&str>,
    catalog: &'a Catalog,
) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a Arc<str>>)> {
    let literal = filter.literal_prefix().to_owned();
    let registry = match principal.space {
        SpaceId::Registry(id) | SpaceId::Broker(id) => id,
    };
    let actor = principal.topic_actor();
    // At most one begins the literal, and then no other begins with it.
    let shorter = match after {
        None => catalog.alias_at_start(&registry, &literal),
        Some(_) => None,
    };
    let from = after.map_or(literal.clone(), str::to_owned);
    let longer = catalog
        .list_aliases(&registry, &from)
        .take_while(move |(alias, ..)| alias.starts_with(&*literal));
    shorter
        .into_iter()
        .chain(longer)
        .map(move |(alias, device, prefix)| {
            let is_own = match actor {
                Actor::Device(own) => own == device,
                Actor::Registry => true,
                Actor::Broker | Actor::User(_) => false,
            };
            (alias, is_own.then_some(prefix))
        })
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
