//! How the consensus stands, for people and for other modules. Made of openraft's metrics, and nothing is decided by it:
//! that is done by `group_view.rs`.

use mainstay_core::ids::{Index, NodeId};
use openraft::RaftMetrics;

use super::types::{LogId, TypeConfig};

/// What a member may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VotingRole {
    Voter,
    Learner,
}

/// A member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub node: NodeId,
    pub name: String,
    /// host:port of its cluster listener.
    pub address: String,
    /// What it may do.
    pub role: VotingRole,
    /// On the leader, how many entries it lacks.
    pub lag: Option<u64>,
}

/// How the consensus stands, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub node: NodeId,
    pub term: u64,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    pub members: Vec<Member>,
    /// The last entry that this node has applied.
    pub applied: Index,
    /// The last entry that this node knows to be committed.
    pub committed: Index,
    /// The last entry in this node's log.
    pub last_log: Index,
    /// The last entry of the newest snapshot.
    pub snapshot: Index,
    /// The last entry that was purged from the log.
    pub purged: Index,
}

impl Status {
    /// As this node's openraft has it.
    pub(super) fn of(me: NodeId, metrics: &RaftMetrics<TypeConfig>) -> Self {
        let index = |id: Option<LogId>| Index(id.map_or(0, |id| id.index));
        let last = metrics.last_log_index.unwrap_or(0);
        let membership = metrics.membership_config.membership();
        let voters: Vec<_> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(id, peer)| Member {
            node: NodeId(*id),
            name: peer.name.clone(),
            address: peer.addr.clone(),
            role: if voters.contains(id) {
                VotingRole::Voter
            } else {
                VotingRole::Learner
            },
            lag: metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(id))
                .map(|matched| last.saturating_sub(index(*matched).0)),
        });
        Self {
            node: me,
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId),
            members: members.collect(),
            applied: index(metrics.last_applied),
            committed: index(metrics.local_committed),
            last_log: Index(last),
            snapshot: index(metrics.snapshot),
            purged: index(metrics.purged),
        }
    }
}
