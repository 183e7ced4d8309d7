//! Which nodes, and which shards of this node, get a message.
//!
//! Control builds a [`RoutingTable`] from the replicated state and from the subscriptions of this node; the shards look
//! messages up in it. A table never changes, and a lookup must not lock or allocate.

use imbl::OrdMap;

use crate::{
    ids::{Incarnation, Index, LogPosition, NodeId, NodeSet, NodeSlot, ShardSet, SpaceId},
    protocol::topic::{TopicFilter, Trie},
    state::{
        catalog::{Catalog, RevokedAccess},
        groups::Groups,
        integrations::{Integration, IntegrationRoutes},
        replica::FeatureLevel,
        spools::{AtLimit, HeldPartitions, SpoolId},
        streams::Streams,
    },
};

/// Who gets the messages of a filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterReceivers {
    /// Nodes with connected subscribers, this one included. Nodes that have ended may still be in it.
    pub nodes: NodeSet,
    /// Shards of this node with connected subscribers.
    pub shards: ShardSet,
    /// Persistent sessions subscribe at QoS 1 or 2: such messages go through the log too.
    pub is_queued: bool,
}

/// The receivers of all filters; a clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct Routes {
    spaces: OrdMap<SpaceId, Trie<FilterReceivers>>,
}

impl Routes {
    pub(crate) fn set_nodes(&mut self, space: SpaceId, filter: &TopicFilter, nodes: NodeSet) {
        self.update(space, filter, |receivers| receivers.nodes = nodes);
    }

    pub fn set_shards(&mut self, space: SpaceId, filter: &TopicFilter, shards: ShardSet) {
        self.update(space, filter, |receivers| receivers.shards = shards);
    }

    pub(crate) fn set_queued(&mut self, space: SpaceId, filter: &TopicFilter, is_queued: bool) {
        self.update(space, filter, |receivers| receivers.is_queued = is_queued);
    }

    /// All receivers of all filters that match a topic.
    pub fn find(&self, space: &SpaceId, topic: &str) -> FilterReceivers {
        self.of(space).find(topic)
    }

    /// For looking up several topics of one space.
    pub fn of(&self, space: &SpaceId) -> SpaceRoutes<'_> {
        SpaceRoutes(self.spaces.get(space))
    }

    fn update(
        &mut self,
        space: SpaceId,
        filter: &TopicFilter,
        change: impl FnOnce(&mut FilterReceivers),
    ) {
        let trie = self.spaces.entry(space).or_default();
        trie.update(filter, |receivers| {
            let mut receivers = receivers.unwrap_or_default();
            change(&mut receivers);
            (receivers != FilterReceivers::default()).then_some(receivers)
        });
        if trie.is_empty() {
            self.spaces.remove(&space);
        }
    }
}

/// The filters of one space.
#[derive(Clone, Copy, Debug)]
pub struct SpaceRoutes<'a>(Option<&'a Trie<FilterReceivers>>);

impl SpaceRoutes<'_> {
    /// All receivers of all filters that match a topic.
    pub fn find(&self, topic: &str) -> FilterReceivers {
        let mut all = FilterReceivers::default();
        if let Some(trie) = self.0 {
            trie.find(topic, |receivers| {
                all.nodes.0 |= receivers.nodes.0;
                all.shards.0 |= receivers.shards.0;
                all.is_queued |= receivers.is_queued;
            });
        }
        all
    }
}

/// Another node that runs an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub slot: NodeSlot,
    pub incarnation: Incarnation,
}

#[derive(Clone, Debug)]
pub struct RoutingTable {
    /// The table has all that the log contains up to this entry.
    pub index: Index,
    /// The log has changed no routes from this position up to `index`. Nodes that route alike have the same value.
    pub as_of: LogPosition,
    pub level: FeatureLevel,
    pub me: NodeSlot,
    /// This node's running incarnation.
    pub incarnation: Incarnation,
    /// The other nodes, by slot. Messages for a node that is not among them are not sent.
    pub peers: Vec<Peer>,
    /// The slots of `peers`.
    pub up: NodeSet,
    pub routes: Routes,
    pub groups: Groups,
    pub integrations: IntegrationRoutes,
    pub streams: Streams,
    pub held_partitions: HeldPartitions,
    /// Those of them that hold their own members too.
    pub overfull_partitions: HeldPartitions,
    /// Needed for rights and aliases.
    pub catalog: Catalog,
    /// What was revoked since the last table. The shards close these connections when they adopt this one.
    pub revoked: Vec<RevokedAccess>,
    /// The log index of each of `revoked`. A revocation without one covers every session.
    pub revoked_at: Vec<Index>,
}

impl RoutingTable {
    /// Whether publishers have to wait for room in a spool.
    pub(crate) fn holds(&self, space: &SpaceId, spool: SpoolId) -> bool {
        self.held_partitions.contains(&spool.partition())
            && self.groups.holds(spool, space, &self.catalog)
    }

    /// The same for the backlog of an integration.
    pub(crate) fn holds_for(&self, integration: &Integration) -> bool {
        integration.settings.at_limit == AtLimit::HoldPublishers
            && self
                .held_partitions
                .contains(&integration.spool.partition())
    }
}
