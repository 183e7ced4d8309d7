//! Which sessions of a shard subscribe to a topic.
//!
//! - A match finds each session once, with the highest QoS among its filters of each form. Both are written into the
//!   connections, so that a message needs no set of its own.
//! - A later match, and any change of subscriptions, outdates the last one.
//! - A space has an entry as long as it has a connection here. A connection knows its space's number, so that its
//!   publishes look nothing up.

use std::collections::HashMap;

use crate::{
    cluster::link::Message,
    ids::{Actor, Epoch, SpaceId},
    protocol::{
        codec::{QoS, SubscriptionOptions},
        topic::{FilterTable, Handle, HashKey, TopicFilter},
    },
    session::{PendingFilter, RoutedFilter, Subscription},
    shard::{
        SpaceCounts,
        connection::{Connection, Connections, Flag},
    },
    state::catalog::{self, Catalog, TopicForm, TopicNames},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Subscriber {
    slot: u32,
    qos: QoS,
    form: TopicForm,
    options: SubscriptionOptions,
}

/// A matching subscription whose options change the packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct MatchedOptions {
    slot: u32,
    pub(super) form: TopicForm,
    pub(super) options: SubscriptionOptions,
}

impl Subscriber {
    /// Notes a match, unless No Local excludes it; whether it is the first one of its session.
    #[inline]
    fn add_match(
        &self,
        connection: &mut Connection,
        (version, publisher): (u64, Option<Epoch>),
        matched: &mut Vec<MatchedOptions>,
    ) -> bool {
        let Self {
            slot,
            form,
            options,
            ..
        } = *self;
        if options.no_local && publisher == Some(connection.epoch) {
            return false;
        }
        if options.changes_packets() {
            matched.push(MatchedOptions {
                slot,
                form,
                options,
            });
        }
        connection.add_match(version, form, self.qos)
    }
}

#[derive(Debug)]
pub(super) struct SubscriptionIndex {
    hash: HashKey,
    spaces: Vec<Option<Space>>,
    /// The positions in `spaces` that are `None`.
    free: Vec<usize>,
    numbers: HashMap<SpaceId, u32, HashKey>,
    /// The messages sent in brokers that have no connection here now.
    sent_earlier: HashMap<SpaceId, u64, HashKey>,
    /// Counts matches, and changes of subscriptions.
    version: u64,
    /// The sessions that the last match found.
    pub(super) receivers: Vec<u32>,
    /// Whether the rules of some of them have to be checked.
    pub(super) has_checked_receivers: bool,
    /// Of the last match, ordered by slot; empty unless subscribers use such options.
    options: Vec<MatchedOptions>,
    /// The version of the last match by topic.
    topic_version: u64,
}

#[derive(Debug)]
struct Space {
    id: SpaceId,
    connections: u32,
    counts: SpaceCounts,
    filters: FilterTable<Subscriber>,
    /// Filters over aliases, as the clients wrote them. `None` while there are none, since each message is matched against it.
    aliases: Option<Box<FilterTable<Subscriber>>>,
}

impl Space {
    fn remove(&mut self, routes: &[RoutedFilter], aliases: Option<Handle>) {
        for handle in routes.iter().filter_map(|route| route.handle) {
            self.filters.remove(handle);
        }
        if let Some(handle) = aliases
            && let Some(table) = &mut self.aliases
        {
            table.remove(handle);
            if table.is_empty() {
                self.aliases = None;
            }
        }
    }
}

impl SubscriptionIndex {
    pub(super) fn new(hash: HashKey) -> Self {
        Self {
            hash,
            spaces: Vec::new(),
            free: Vec::new(),
            numbers: HashMap::with_hasher(hash),
            sent_earlier: HashMap::with_hasher(hash),
            version: 0,
            receivers: Vec::new(),
            has_checked_receivers: false,
            options: Vec::new(),
            topic_version: 0,
        }
    }

    /// Counts a connection of the space; the space's number.
    pub(super) fn add_connection(&mut self, id: SpaceId) -> u32 {
        if let Some(number) = self.space_number(&id) {
            if let Some(Some(space)) = self.spaces.get_mut(number as usize) {
                space.connections += 1;
            }
            return number;
        }
        let number = self.free.pop().unwrap_or_else(|| {
            self.spaces.push(None);
            self.spaces.len() - 1
        });
        self.spaces[number] = Some(Space {
            id,
            connections: 1,
            counts: SpaceCounts {
                sent_messages: self.sent_earlier.remove(&id).unwrap_or(0),
                ..SpaceCounts::default()
            },
            filters: FilterTable::new(self.hash),
            aliases: None,
        });
        self.numbers.insert(id, number as u32);
        number as u32
    }

    /// A connection without subscriptions is gone.
    pub(super) fn remove_connection(&mut self, number: u32) {
        let Some(place) = self.spaces.get_mut(number as usize) else {
            return;
        };
        let Some(space) = place else { return };
        space.connections -= 1;
        if space.connections == 0 {
            self.numbers.remove(&space.id);
            if matches!(space.id, SpaceId::Broker(_)) && space.counts.sent_messages > 0 {
                self.sent_earlier
                    .insert(space.id, space.counts.sent_messages);
            }
            *place = None;
            self.free.push(number as usize);
        }
    }

    pub(super) fn counts(&self, id: &SpaceId) -> SpaceCounts {
        match self.space_number(id).and_then(|number| self.space(number)) {
            Some(space) => space.counts,
            None => SpaceCounts {
                sent_messages: self.sent_earlier.get(id).copied().unwrap_or(0),
                ..SpaceCounts::default()
            },
        }
    }

    #[inline]
    pub(super) fn count(&mut self, number: u32, change: impl FnOnce(&mut SpaceCounts)) {
        if let Some(Some(space)) = self.spaces.get_mut(number as usize) {
            change(&mut space.counts);
        }
    }

    #[inline]
    pub(super) fn count_sent(&mut self, number: u32, messages: u64) {
        self.count(number, |counts| counts.sent_messages += messages);
    }

    /// A space was deleted. Its ID may be given to another tenant, whose counts begin at zero.
    pub(super) fn forget_counts(&mut self, id: &SpaceId) {
        self.sent_earlier.remove(id);
        if let Some(number) = self.space_number(id) {
            self.count(number, |counts| counts.sent_messages = 0);
        }
    }

    /// The number of a space that has connections here.
    pub(super) fn space_number(&self, id: &SpaceId) -> Option<u32> {
        self.numbers.get(id).copied()
    }

    #[inline]
    fn space(&self, number: u32) -> Option<&Space> {
        self.spaces.get(number as usize)?.as_ref()
    }

    /// Enters the filters of a subscription; none if there is no room. What is returned removes them again.
    pub(super) fn add(
        &mut self,
        number: u32,
        slot: u32,
        ask: &PendingFilter,
    ) -> Option<(Vec<RoutedFilter>, Option<Handle>)> {
        self.version += 1;
        let space = self.spaces.get_mut(number as usize)?.as_mut()?;
        let subscriber = |form| Subscriber {
            slot,
            qos: ask.qos,
            form,
            options: ask.options,
        };
        let mut routes = Vec::with_capacity(ask.interest().count());
        for filter in &ask.canonical {
            let Ok(inserted) = space.filters.insert(filter, subscriber(ask.form)) else {
                space.remove(&routes, None);
                return None;
            };
            routes.push(RoutedFilter {
                filter: filter.clone(),
                handle: Some(inserted.handle),
            });
        }
        if ask.aliased.is_empty() {
            return Some((routes, None));
        }
        let hash = self.hash;
        let aliases = space
            .aliases
            .get_or_insert_with(|| Box::new(FilterTable::new(hash)));
        let Ok(inserted) = aliases.insert(&ask.asked, subscriber(TopicForm::Alias)) else {
            space.remove(&routes, None);
            return None;
        };
        routes.extend(ask.aliased.iter().map(|filter| RoutedFilter {
            filter: filter.clone(),
            handle: None,
        }));
        Some((routes, Some(inserted.handle)))
    }

    /// Removes a subscription; the filters that control has counted for it.
    pub(super) fn remove(
        &mut self,
        number: u32,
        old: Subscription,
    ) -> impl Iterator<Item = TopicFilter> + use<> {
        self.version += 1;
        if let Some(Some(space)) = self.spaces.get_mut(number as usize) {
            space.remove(&old.routes, old.aliases);
        }
        old.routes.into_iter().map(|route| route.filter)
    }

    /// The same as long as nothing was matched and no subscription changed.
    #[inline]
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Permissions have changed.
    pub(super) fn outdate_match(&mut self) {
        self.version += 1;
    }

    /// Whether `receivers` still are those of the last match by topic.
    #[inline]
    pub(super) fn is_current(&self) -> bool {
        self.topic_version == self.version
    }

    #[inline]
    pub(super) fn has_aliases(&self, number: u32) -> bool {
        self.space(number)
            .is_some_and(|space| space.aliases.is_some())
    }

    /// Whether anybody here subscribes to a topic.
    pub(super) fn has_subscriber(&self, number: u32, topic: &str) -> bool {
        let mut is_read = false;
        if let Some(space) = self.space(number) {
            space.filters.find(topic, |_| is_read = true);
        }
        is_read
    }

    /// The slot of each subscription whose filter matches one of the names. Permissions are not checked.
    pub(super) fn matching_slots(&self, number: u32, names: &TopicNames<'_>) -> Vec<u32> {
        let mut slots = Vec::new();
        let mut add = |found: &[Subscriber]| slots.extend(found.iter().map(|one| one.slot));
        if let Some(space) = self.space(number) {
            space.filters.find(names.canonical(), &mut add);
            if let Some(aliases) = &space.aliases {
                for name in names.aliases() {
                    aliases.find(name, &mut add);
                }
            }
        }
        slots
    }

    /// Finds the sessions that get a message by its topic.
    #[inline]
    pub(super) fn match_topic(
        &mut self,
        connections: &mut Connections,
        catalog: Option<&Catalog>,
        number: u32,
        message: &Message<'_>,
        publisher: Option<Epoch>,
    ) {
        self.receivers.clear();
        self.has_checked_receivers = false;
        self.options.clear();
        self.version += 1;
        self.topic_version = self.version;
        let (version, receivers) = (self.version, &mut self.receivers);
        let Some(Some(space)) = self.spaces.get(number as usize) else {
            return;
        };
        let mut is_any_plain = false;
        space.filters.find(message.topic, |subscribers| {
            for subscriber in subscribers {
                let Some(connection) = connections.get_mut(subscriber.slot) else {
                    continue;
                };
                if subscriber.add_match(connection, (version, publisher), &mut self.options) {
                    receivers.push(subscriber.slot);
                    self.has_checked_receivers |= connection.has(Flag::ChecksReads);
                }
                is_any_plain |= subscriber.form == TopicForm::Plain;
            }
        });
        self.options.sort_unstable_by_key(|matched| matched.slot);
        // Where an alias begins the name without `$`, that name is not the topic's: nobody gets it under that name.
        let is_taken =
            |catalog| catalog::is_plain_name_taken(&message.space, message.topic, catalog);
        if is_any_plain && catalog.is_some_and(is_taken) {
            receivers.retain(|slot| {
                connections.get_mut(*slot).is_some_and(|connection| {
                    connection.best_qos_plus_one[TopicForm::Plain as usize] = 0;
                    connection.best_qos_plus_one.iter().any(|qos| *qos > 0)
                })
            });
        }
    }

    /// Finds the sessions that get a message by a name that an alias gives it; `reader` may read the topic.
    pub(super) fn match_alias(
        &mut self,
        connections: &mut Connections,
        number: u32,
        name: &str,
        reader: Actor,
        publisher: Option<Epoch>,
    ) {
        self.receivers.clear();
        self.has_checked_receivers = false;
        self.options.clear();
        self.version += 1;
        let (version, receivers) = (self.version, &mut self.receivers);
        let Some(Some(space)) = self.spaces.get(number as usize) else {
            return;
        };
        let Some(aliases) = &space.aliases else {
            return;
        };
        aliases.find(name, |subscribers| {
            for subscriber in subscribers {
                if let Some(connection) = connections.get_mut(subscriber.slot)
                    && connection.key.principal.topic_actor() == reader
                    && subscriber.add_match(connection, (version, publisher), &mut self.options)
                {
                    receivers.push(subscriber.slot);
                    self.has_checked_receivers |= connection.has(Flag::ChecksReads);
                }
            }
        });
        self.options.sort_unstable_by_key(|matched| matched.slot);
    }

    /// As [`Self::match_topic`], or [`Self::match_alias`] if there is an `alias`, for one session alone.
    pub(super) fn match_session(
        &mut self,
        (slot, connection): (u32, &mut Connection),
        catalog: Option<&Catalog>,
        (message, alias): (&Message<'_>, &str),
        publisher: Option<Epoch>,
    ) {
        self.receivers.clear();
        self.has_checked_receivers = connection.has(Flag::ChecksReads);
        self.options.clear();
        self.version += 1;
        let is_taken =
            |catalog| catalog::is_plain_name_taken(&message.space, message.topic, catalog);
        for at in 0..connection.subscriptions.len() {
            let one = &connection.subscriptions[at];
            let (form, name) = match alias {
                "" => (one.form, message.topic),
                _ => (TopicForm::Alias, alias),
            };
            let subscriber = Subscriber {
                slot,
                qos: one.qos,
                form,
                options: one.options,
            };
            if one.takes(form, name)
                && !(form == TopicForm::Plain && catalog.is_some_and(is_taken))
                && subscriber.add_match(connection, (self.version, publisher), &mut self.options)
            {
                self.receivers.push(slot);
            }
        }
    }

    /// The subscriptions of a session in the last match whose options change the packet.
    #[inline]
    pub(super) fn options_of(&self, slot: u32) -> &[MatchedOptions] {
        if self.options.is_empty() {
            return &[];
        }
        let rest = &self.options[self.options.partition_point(|matched| matched.slot < slot)..];
        &rest[..rest
            .iter()
            .take_while(|matched| matched.slot == slot)
            .count()]
    }
}
