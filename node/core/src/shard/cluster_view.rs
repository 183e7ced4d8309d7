//! What a shard knows of the cluster: who takes which topic, which nodes run, and whether this node may serve clients.
//!
//! - Only control and the links change it.
//! - Without a table the shard routes nothing, and confirms nothing.
//! - Without a lease nothing may leave the node, whatever else is known.

use std::sync::Arc;

use crate::{
    cluster::{
        lease,
        routing_table::{Peer, RoutingTable},
    },
    ids::{Incarnation, LogPosition, NodeSet, NodeSlot, ShardId, ShardSet, SpaceId},
    protocol::codec::QoS,
    session::SessionBug,
    state::{catalog::Catalog, injected_bug::InjectedBug, replica::FeatureLevel, spools::SpoolId},
    time::{ClockEstimate, MessageTime, Moment, WallClock, WallTime},
};

/// The other shards of this node, and the other nodes, that a message goes to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RemoteReceivers {
    pub(super) shards: ShardSet,
    pub(super) nodes: NodeSet,
    /// Nodes that want it too, but whose links take no more now, see [`ClusterView::exclude_congested`].
    pub(super) congested: NodeSet,
    /// Persistent sessions take it at QoS 1 and 2, through the log.
    pub(super) is_queued: bool,
    pub(super) groups: GroupMatch,
}

/// Whether spools take a topic: those of shared subscriptions or of integrations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupMatch {
    #[default]
    None,
    Open,
    /// The spool of one of them is full and holds publishers.
    Held,
}

impl GroupMatch {
    #[inline(never)]
    fn find(table: &RoutingTable, space: &SpaceId, topic: &str, bridge: Option<SpoolId>) -> Self {
        let mut found = Self::None;
        let mut add = |is_held| found = found.max(if is_held { Self::Held } else { Self::Open });
        table
            .groups
            .find(space, topic, &table.catalog, |spool, _, _| {
                add(table.holds(space, spool))
            });
        for integration in table.integrations.find(space, topic, bridge) {
            add(table.holds_for(integration));
        }
        found
    }

    pub(super) fn holds(self, qos: QoS) -> bool {
        self == Self::Held && qos != QoS::AtMostOnce
    }
}

impl RemoteReceivers {
    /// Whether no shard and no node gets the message. It may go to the log all the same.
    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty() && self.nodes.is_empty()
    }
}

/// Where a batch comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Another shard of this node.
    Sibling(ShardId),
    /// Another node, in one of its incarnations.
    Node(NodeSlot, Incarnation),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Service {
    Stopped,
    Serving,
    /// The node shuts down: no new clients, and the others get their last answers.
    Draining,
}

#[derive(Debug)]
pub(super) struct ClusterView {
    /// None before the node runs, and after its end.
    pub(super) table: Option<Arc<RoutingTable>>,
    /// The other shards of this node.
    pub(super) siblings: ShardSet,
    pub(super) clock: ClockEstimate,
    pub(super) wall_clock: WallClock,
    pub(super) bug: InjectedBug<SessionBug>,
    lease: lease::LeaseEnd,
    service: Service,
    /// Nodes whose links are above [`crate::limits::LINK_QUEUE_BYTES`].
    congested: NodeSet,
    /// The place of the log up to which the shard knows of changed subscriptions.
    known: LogPosition,
}

impl ClusterView {
    /// `shards`: how many the node has.
    pub(super) fn new(id: ShardId, shards: u8, lease: lease::LeaseEnd) -> Self {
        let all = u64::MAX
            .checked_shr(64 - u32::from(shards))
            .unwrap_or_default();
        Self {
            table: None,
            siblings: ShardSet(all).without(id),
            clock: ClockEstimate::default(),
            wall_clock: WallClock::default(),
            bug: InjectedBug::default(),
            lease,
            service: Service::Stopped,
            congested: NodeSet::default(),
            known: LogPosition::default(),
        }
    }

    /// Earlier releases cannot read a stored wall clock, so it is unknown below feature level 11.
    #[inline]
    pub(super) fn message_time(&self, now: Moment) -> MessageTime {
        let wall = match self.has_level_11() {
            true => self.wall_clock.read(now),
            false => WallTime::default(),
        };
        let mut time = self.clock.message_time(now, wall);
        if self.bug.has(SessionBug::OutageNotCounted) {
            time.wall = WallTime::default();
        }
        time
    }

    /// Whether anything may leave the node: it has a lease.
    #[inline]
    pub(super) fn may_send(&self, now: Moment) -> bool {
        self.lease.is_open(now)
    }

    /// Whether the shard takes new clients, and messages of the API.
    pub(super) fn is_serving(&self, now: Moment) -> bool {
        // A node that was paused may be told to serve when the lease that it got with that has run out.
        self.service == Service::Serving && self.may_send(now)
    }

    #[inline]
    pub(super) fn is_paused(&self, now: Moment) -> bool {
        !self.may_send(now) && self.service == Service::Serving
    }

    /// Whether all nodes can read what [`FeatureLevel::MQTT5`] adds.
    #[inline]
    pub(super) fn has_mqtt5(&self) -> bool {
        self.table
            .as_ref()
            .is_some_and(|table| table.level >= FeatureLevel::MQTT5)
    }

    /// Whether all nodes can read what [`FeatureLevel::RELEASE_0_4`] adds.
    pub(super) fn has_level_8(&self) -> bool {
        let table = self.table.as_ref();
        table.is_some_and(|table| table.level >= FeatureLevel::RELEASE_0_4)
    }

    /// Whether all nodes can read what [`FeatureLevel::RELEASE_0_6`] adds.
    pub(super) fn has_level_10(&self) -> bool {
        let table = self.table.as_ref();
        table.is_some_and(|table| table.level >= FeatureLevel::RELEASE_0_6)
    }

    /// Whether all nodes can read what [`FeatureLevel::RELEASE_0_7`] adds.
    pub(super) fn has_level_11(&self) -> bool {
        let table = self.table.as_ref();
        table.is_some_and(|table| table.level >= FeatureLevel::RELEASE_0_7)
    }

    /// Whether the cluster has any group, integration or stream.
    #[inline]
    pub(super) fn has_spools(&self) -> bool {
        let table = self.table.as_ref();
        table.is_some_and(|table| !(table.groups.is_empty() && table.integrations.is_empty()))
    }

    /// As [`Self::is_serving`], but also while the node is paused.
    pub(super) fn takes_work(&self) -> bool {
        self.service == Service::Serving
    }

    pub(super) fn is_draining(&self) -> bool {
        self.service == Service::Draining
    }

    pub(super) fn serve(&mut self) {
        if self.service == Service::Stopped {
            self.service = Service::Serving;
        }
    }

    pub(super) fn drain(&mut self) {
        self.service = Service::Draining;
    }

    /// The last client of a draining shard is gone. It still passes on what comes from other nodes.
    pub(super) fn stop(&mut self) {
        self.service = Service::Stopped;
    }

    /// This incarnation of the node ended.
    pub(super) fn fence(&mut self) {
        self.service = Service::Stopped;
        self.table = None;
    }

    /// The other shards, and the nodes that are up, that want a topic.
    #[inline]
    pub(super) fn receivers(&self, space: &SpaceId, topic: &str) -> RemoteReceivers {
        let Some(table) = &self.table else {
            return RemoteReceivers::default();
        };
        let wanted = table.routes.find(space, topic);
        RemoteReceivers {
            shards: ShardSet(wanted.shards.0 & self.siblings.0),
            nodes: NodeSet(wanted.nodes.0 & self.other_nodes().0),
            congested: NodeSet::default(),
            is_queued: wanted.is_queued,
            groups: self.groups(space, topic, None),
        }
    }

    /// `bridge`: the integration by which the message came in, if any.
    #[inline]
    pub(super) fn groups(
        &self,
        space: &SpaceId,
        topic: &str,
        bridge: Option<SpoolId>,
    ) -> GroupMatch {
        match &self.table {
            Some(table) if self.has_spools() => GroupMatch::find(table, space, topic, bridge),
            _ => GroupMatch::None,
        }
    }

    /// The other nodes that are up.
    #[inline]
    pub(super) fn other_nodes(&self) -> NodeSet {
        let table = self.table.as_ref();
        table.map_or(NodeSet::default(), |table| table.up.without(table.me))
    }

    #[inline]
    pub(super) fn peer(&self, slot: NodeSlot) -> Option<&Peer> {
        let mut peers = self.table.as_ref()?.peers.iter();
        peers.find(|peer| peer.slot == slot)
    }

    /// Whether a node still is in this one of its incarnations.
    pub(super) fn is_running(&self, slot: NodeSlot, incarnation: Incarnation) -> bool {
        self.peer(slot)
            .is_some_and(|peer| peer.incarnation == incarnation)
    }

    /// As [`Self::is_running`], for this node too.
    pub(super) fn runs(&self, slot: NodeSlot, incarnation: Incarnation) -> bool {
        self.table
            .as_ref()
            .is_some_and(|table| table.incarnation == incarnation)
            || self.is_running(slot, incarnation)
    }

    /// An incarnation that is newer than the table neither runs nor has ended.
    pub(super) fn has_ended(&self, slot: NodeSlot, incarnation: Incarnation) -> bool {
        self.table
            .as_ref()
            .is_none_or(|table| table.index >= incarnation.0.index())
            && !self.runs(slot, incarnation)
    }

    #[inline]
    pub(super) fn catalog(&self) -> Option<&Catalog> {
        self.table.as_deref().map(|table| &table.catalog)
    }

    /// The place of the log by which this shard decides who gets a message.
    #[inline]
    pub(super) fn as_of(&self) -> LogPosition {
        let table = self.table.as_ref();
        table.map_or(LogPosition::default(), |table| table.as_of)
    }

    /// Routes by a new table from now on; the nodes whose incarnations have ended.
    pub(super) fn adopt(&mut self, table: &Arc<RoutingTable>) -> NodeSet {
        self.known = self.known.max(table.as_of);
        let old = self.table.replace(Arc::clone(table));
        let old = old.iter().flat_map(|old| &old.peers);
        let ended = old.filter(|peer| !table.peers.contains(peer));
        ended.fold(NodeSet::default(), |ended, peer| ended.with(peer.slot))
    }

    /// The place up to which the shard knows who subscribes to what here.
    #[inline]
    pub(super) fn known(&self) -> LogPosition {
        self.known
    }

    /// A message of the log came: control told of every change before it.
    pub(super) fn handle_logged_message(&mut self, at: LogPosition) {
        self.known = self.known.max(at);
    }

    /// Sets the nodes apart whose links take no more.
    #[inline]
    pub(super) fn exclude_congested(&self, mut receivers: RemoteReceivers) -> RemoteReceivers {
        receivers.congested.0 = receivers.nodes.0 & self.congested.0;
        receivers.nodes.0 &= !self.congested.0;
        receivers
    }

    /// Whether some link takes messages again.
    pub(super) fn set_congested(&mut self, nodes: NodeSet) -> bool {
        let before = std::mem::replace(&mut self.congested, nodes);
        before.0 & !nodes.0 != 0
    }
}
