//! The nodes that host a data group. All structs are stored by the position of their fields.

use serde::{Deserialize, Serialize};

use crate::ids::{Index, NodeId};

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
            (ReplicaEdit::Forget, Some(at)) if self.all[at].is_retiring => {
                drop(self.all.remove(at))
            }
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
