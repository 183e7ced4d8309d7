//! What a node tells the leader when it asks for a lease.

use crate::ids::{Incarnation, Index, NodeId, NodeSet};

/// A node's request for a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The index up to which the node has applied the log and all its shards route by it.
    pub applied: Index,
    /// Peers that it could not reach for `down_after`.
    pub unreachable: NodeSet,
}
