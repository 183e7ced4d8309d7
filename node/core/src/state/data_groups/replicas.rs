//! The nodes that host a data group. All structs are stored by the position of their fields.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Index, NodeId};

/// Names a group between nodes and on disk. Never reused; 0 is the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DataGroupId(pub u32);

/// The Raft ID of a replica. It is created with the replica's directory, so an emptied replica cannot vote or found its group again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupReplica {
    pub node: NodeId,
    /// `None` until the node has registered it.
    pub id: Option<ReplicaId>,
    /// It is being replaced.
    pub is_retiring: bool,
}

/// The committed Raft membership of a group, as its leader has reported it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMembers {
    /// Of the entry that set it.
    pub index: Index,
    pub voters: Vec<ReplicaId>,
    pub learners: Vec<ReplicaId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replicas {
    /// At most one for each node.
    pub all: Vec<GroupReplica>,
    /// The first voters. Empty until all replicas are registered, and then never changed.
    pub founders: Vec<ReplicaId>,
    /// Empty before the first report.
    pub members: GroupMembers,
}

/// New variants go to the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaEdit {
    /// Also keeps a retiring replica.
    Add,
    /// Replaces the ID of a directory that was lost.
    Register(ReplicaId),
    Retire,
    /// A retiring replica is no member any more, and its node deletes it.
    Forget,
}

impl fmt::Display for DataGroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Replicas {
    pub fn on(&self, node: NodeId) -> Option<&GroupReplica> {
        self.all.iter().find(|replica| replica.node == node)
    }

    /// The replicas that the last report names as voters.
    pub fn voters(&self) -> impl Iterator<Item = &GroupReplica> {
        let is_voter = |id| self.members.voters.contains(&id);
        self.all
            .iter()
            .filter(move |replica| replica.id.is_some_and(is_voter))
    }

    /// By the last report; before the first one, whether it is a founder.
    pub fn is_voter(&self, node: NodeId) -> bool {
        let id = self.on(node).and_then(|replica| replica.id);
        id.is_some_and(|id| self.voter_ids().contains(&id))
    }

    /// Whether a node's replica stays, or has yet to hand its vote over.
    pub fn needs(&self, node: NodeId) -> bool {
        self.on(node).is_some_and(|replica| !replica.is_retiring) || self.is_voter(node)
    }

    /// How many voters have a replica on a node that `is_present`, and how many there are.
    pub(crate) fn count_voters(&self, is_present: impl Fn(NodeId) -> bool) -> (usize, usize) {
        let nodes = self.all.iter().map(|replica| replica.node);
        let present = nodes.filter(|node| self.is_voter(*node) && is_present(*node));
        (present.count(), self.voter_ids().len())
    }

    fn voter_ids(&self) -> &[ReplicaId] {
        match self.members.voters.is_empty() {
            true => &self.founders,
            false => &self.members.voters,
        }
    }

    /// Returns whether anything has changed.
    pub fn edit(&mut self, node: NodeId, edit: ReplicaEdit) -> bool {
        let before = self.all.clone();
        match (
            edit,
            self.all.iter().position(|replica| replica.node == node),
        ) {
            (ReplicaEdit::Add, None) => self.all.push(GroupReplica {
                node,
                id: None,
                is_retiring: false,
            }),
            (ReplicaEdit::Add, Some(at)) => self.all[at].is_retiring = false,
            (ReplicaEdit::Register(id), Some(at)) => self.all[at].id = Some(id),
            (ReplicaEdit::Retire, Some(at)) => self.all[at].is_retiring = true,
            (ReplicaEdit::Forget, Some(at)) if self.all[at].is_retiring => _ = self.all.remove(at),
            _ => {}
        }
        if self.founders.is_empty() {
            let staying = self.all.iter().filter(|replica| !replica.is_retiring);
            self.founders = staying
                .map(|replica| replica.id)
                .collect::<Option<_>>()
                .unwrap_or_default();
        }
        self.all != before
    }
}
