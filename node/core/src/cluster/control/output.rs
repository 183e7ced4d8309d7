//! What control asks its caller to do: the node's control task, or the simulation.

use std::sync::Arc;

use crate::{
    cluster::{routing_table::Peer, shard_messages::ShardEvent},
    forwarding::Assignment,
    ids::{Incarnation, Index, NodeId, NodeSet, ShardId},
    state::{
        data_groups::DataGroupId,
        replica::{Entry, FeatureLevel, Outcome},
        spools::PartitionId,
    },
};

/// A node's request for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The index up to which the node has applied the log and all its shards route by it.
    pub applied: Index,
    /// Nodes to which it has had no link for `down_after`.
    pub unreachable: NodeSet,
    /// The newest feature level to which the cluster may rise by itself, as far as the node is concerned: the newest that its
    /// release knows, or the present one if an operator is to raise it.
    pub knows: FeatureLevel,
}

/// Names a proposal to a data group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupProposal {
    pub group: DataGroupId,
    /// The incarnation and its ID for the proposal; `None` for the relay.
    pub(super) direct: Option<(Incarnation, u64)>,
}

/// What happened to a link to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// The stream is open, and each side knows the incarnation of the other.
    Connected,
    /// The stream has ended.
    Reset,
    /// The stream has ended, and the peer's port refused a new connection where no proxy can have done so: the process
    /// is gone.
    Refused,
}

#[derive(Clone, Debug)]
pub enum Output {
    /// Give the event to the shard, in order.
    Shard(ShardId, ShardEvent),
    /// Propose the entry through the leader, in the order of these outputs if possible. Call `handle_proposed` with the
    /// same ID when it is committed or has failed.
    Propose { id: u64, entry: Arc<Entry> },
    /// Ask the leader for a read index: its committed index, when a majority has confirmed after this request that it
    /// leads. Then call `handle_read_index` with the same ID.
    ReadIndex { id: u64 },
    /// Ask the leader, which may be this node, for a lease. Then call `handle_renewed` with the same ID.
    Renew { id: u64, renewal: Renewal },
    /// Let a majority confirm, from now on, that this node leads. Then call `handle_confirmed` with the same ID.
    Confirm { id: u64 },
    /// Answer a node that asked for a lease.
    AnswerRenewal {
        /// The `reply` of `handle_renewal`.
        reply: u64,
        granted: bool,
    },
    /// A command of `handle_command` is applied on this node.
    AnswerCommand {
        /// The `reply` of `handle_command`.
        reply: u64,
        outcome: Outcome,
    },
    /// All nodes have reported the index of `handle_barrier`.
    AllNodesReached {
        /// The `reply` of `handle_barrier`.
        reply: u64,
    },
    /// The links that should exist from now on. All others are closed, and what waits in them is dropped. `None` if
    /// this node runs no incarnation.
    Links {
        /// This node's incarnation and its peers.
        links: Option<(Incarnation, Vec<Peer>)>,
    },
    /// Tell all peers at once that this node has applied the log up to this index, and that all its shards route by it.
    Report(Index),
    /// Propose the entry through the leader of a data group, in the order of these outputs if possible. Call
    /// `handle_group_proposed` when it is applied there or has failed.
    ProposeToGroup {
        proposal: GroupProposal,
        entry: Arc<Entry>,
    },
    /// This node forwards this partition of an integration's backlog, and this is its newest state. `None`: it does so no longer.
    Forward {
        partition: PartitionId,
        assignment: Option<Assignment>,
    },
    /// The node has shut down in order: the process may exit.
    Drained,
}
