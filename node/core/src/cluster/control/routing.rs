//! The routing tables that control gives to the shards.
//!
//! Part of a running incarnation. The node may tell others that it has applied an index only when all its shards route
//! by all that was applied up to there: a SUBACK on another node may wait for just that.

use std::sync::Arc;

use crate::{
    cluster::{
        control::{context::Context, control_bug::ControlBug, peers::Peers},
        routing_table::{Routes, RoutingTable},
        shard_messages::ShardEvent,
    },
    ids::{Incarnation, Index, LogPosition, NodeSet, NodeSlot, ShardId, ShardSet, SpaceId},
    protocol::topic::TopicFilter,
    state::{
        catalog::RevokedAccess,
        injected_bug::InjectedBug,
        persistent_sessions::QueuedFilter,
        replica::{FeatureLevel, Replica},
    },
};

/// The present routes, and the table that the shards have of them.
///
/// - No table is published before all shards have adopted the last one. Changes join until then, and tables do not pile
///   up in front of a slow shard.
/// - The last two tables are kept here, so that no shard has to free one.
#[derive(Debug)]
pub(super) struct Routing {
    routes: Routes,
    /// The log has changed interest, nodes or the catalog since the last table.
    has_log_changes: bool,
    /// Shards of this node got their first subscriber of a filter since the last table, or lost their last.
    has_shard_changes: bool,
    /// That of the last table.
    level: FeatureLevel,
    /// The table that not all shards have adopted.
    pending: Option<PendingTable>,
    /// The number of the last table, and of the last one that all shards have adopted.
    published: u64,
    adopted: u64,
    adopted_index: Index,
    last_adopted: Option<Arc<RoutingTable>>,
    /// What was revoked since the last table, and at which log index.
    revoked: Vec<(RevokedAccess, Index)>,
}

#[derive(Debug)]
struct PendingTable {
    table: Arc<RoutingTable>,
    waiting: ShardSet,
    has_log_changes: bool,
}

impl Routing {
    pub(super) fn new() -> Self {
        Self {
            routes: Routes::default(),
            has_log_changes: true,
            has_shard_changes: true,
            level: FeatureLevel::FIRST,
            pending: None,
            published: 0,
            adopted: 0,
            adopted_index: Index(0),
            last_adopted: None,
            revoked: Vec::new(),
        }
    }

    /// Takes all routes from the state. The incarnation has just begun, and no shard has a subscriber.
    pub(super) fn rebuild(&mut self, state: &Replica, bug: InjectedBug<ControlBug>) {
        self.routes = Routes::default();
        for (space, filter, nodes) in state.interest() {
            self.routes.set_nodes(space, filter, nodes);
        }
        let routes = state.persistent_sessions().routes();
        for (space, filter) in routes.filter(|_| !bug.has(ControlBug::QueuesNotRouted)) {
            self.routes.set_queued(space, filter, true);
        }
        self.has_log_changes = true;
    }

    pub(super) fn set_nodes(&mut self, space: SpaceId, filter: &TopicFilter, nodes: NodeSet) {
        self.routes.set_nodes(space, filter, nodes);
        self.has_log_changes = true;
    }

    pub(super) fn set_queued(&mut self, route: &QueuedFilter) {
        self.routes
            .set_queued(route.space, &route.filter, route.is_queued);
        self.has_log_changes = true;
    }

    pub(super) fn set_shards(&mut self, space: SpaceId, filter: &TopicFilter, shards: ShardSet) {
        self.routes.set_shards(space, filter, shards);
        self.has_shard_changes = true;
    }

    pub(super) fn mark_log_changes(&mut self) {
        self.has_log_changes = true;
    }

    /// The shards close these connections when they adopt the next table.
    pub(super) fn revoke(&mut self, revoked: RevokedAccess, index: Index) {
        self.revoked.push((revoked, index));
    }

    /// The shards with a subscriber for the topic, also if no table has it yet.
    pub(super) fn shards(&self, space: SpaceId, topic: &str) -> ShardSet {
        self.routes.find(&space, topic).shards
    }

    /// The first table that has the current shards of all applied filters.
    pub(super) fn table_with_all_shards(&self) -> u64 {
        if self.has_shard_changes {
            self.published + 1
        } else {
            self.published
        }
    }

    /// The number of the newest table that all shards have adopted.
    pub(super) fn adopted_table(&self) -> u64 {
        self.adopted
    }

    /// The newest index that this node may report to others.
    pub(super) fn adopted_index(&self, context: &Context<'_>) -> Index {
        if context.bug.has(ControlBug::ReportBeforeAdoption) {
            context.state.applied()
        } else {
            self.adopted_index
        }
    }

    pub(super) fn handle_adopted(&mut self, shard: ShardId, index: Index) {
        let pending = self.pending.as_mut();
        let Some(pending) = pending.filter(|pending| pending.table.index == index) else {
            return;
        };
        pending.waiting = pending.waiting.without(shard);
        if pending.waiting.is_empty() {
            self.adopted_index = self.adopted_index.max(index);
            self.adopted = self.published;
            self.last_adopted = self.pending.take().map(|done| done.table);
        }
    }

    /// Publishes a table if something has changed. `as_of`: the log position behind the last change of routes.
    pub(super) fn publish(
        &mut self,
        context: &mut Context<'_>,
        (me, incarnation): (NodeSlot, Incarnation),
        as_of: LogPosition,
        peers: &Peers,
    ) {
        let level = context.state.level();
        // Shards use nothing of the earlier levels.
        self.has_log_changes |= level > self.level && level >= FeatureLevel::MQTT5;
        if self.pending.is_none() && (self.has_log_changes || self.has_shard_changes) {
            let (list, up) = peers.to_table();

            let (revoked, revoked_at) = std::mem::take(&mut self.revoked).into_iter().unzip();
            let table = Arc::new(RoutingTable {
                index: context.state.applied(),
                as_of,
                level,
                me,
                incarnation,
                peers: list,
                up,
                routes: self.routes.clone(),
                groups: context.state.groups().clone(),
                integrations: context.state.integrations().routes().clone(),
                streams: context.state.streams().clone(),
                held_partitions: context.state.held_spools(),
                overfull_partitions: context.state.overfull_spools(),
                catalog: context.state.catalog().clone(),
                revoked,
                revoked_at,
            });
            context.send_to_all_shards(&ShardEvent::AdoptTable(Arc::clone(&table)));
            let waiting = context.config.all_shards();
            self.pending = Some(PendingTable {
                table,
                waiting,
                has_log_changes: self.has_log_changes,
            });
            self.published += 1;
            self.level = level;
            (self.has_log_changes, self.has_shard_changes) = (false, false);
        }
        let pending = self.pending.as_ref();
        let is_pending = pending.is_some_and(|pending| pending.has_log_changes);
        if !self.has_log_changes && !is_pending {
            self.adopted_index = context.state.applied();
        }
    }
}
