//! Has the cluster let a member go: this node itself, or a dead one.

use mainstay_core::{
    ids::NodeId,
    state::replica::{Command, Outcome},
};

use crate::cluster::{
    control::{Handle, Unavailable},
    raft::RemovalError,
};

impl Handle {
    /// Asks the cluster to take this node's vote over, and to drop the node from the members once it is drained.
    /// `RaftHandle::left` then waits for that. The caller has to end the process: until then the node is not taken in again.
    ///
    /// # Errors
    /// If the cluster would have no quorum without this node, or no leader answers.
    pub async fn leave(&self) -> Result<(), RemovalError> {
        self.raft.check_removal(self.raft.node(), true).await?;
        self.remove(self.raft.node(), true).await?;
        self.raft.begin_leaving();
        Ok(())
    }

    /// Has a dead member removed, whose ID is refused from then on.
    ///
    /// # Errors
    /// If it answers, if the cluster would have no quorum, or if no leader answers. Also if the leader removes it without
    /// the log: see [`RemovalError::is_done_by_leader`].
    pub async fn remove_dead(&self, node: NodeId) -> Result<(), RemovalError> {
        self.raft.check_removal(node, false).await?;
        self.remove(node, false).await
    }

    /// As [`Self::remove_dead`], but the member may join again with its data, like one that has left. It stays if it is up again
    /// when the command is applied.
    ///
    /// # Errors
    /// As of [`Self::remove_dead`].
    pub async fn let_dead_leave(&self, node: NodeId) -> Result<(), RemovalError> {
        self.raft.check_removal(node, false).await?;
        self.remove(node, true).await
    }

    async fn remove(&self, node: NodeId, may_return: bool) -> Result<(), RemovalError> {
        let command = Command::RemoveMember { node, may_return };
        match self.propose(command).await {
            Ok(Outcome::Done(_) | Outcome::Unchanged) => Ok(()),
            Ok(Outcome::Refused(why)) => Err(RemovalError::Refused(why.to_string())),
            Err(Unavailable::NoQuorum | Unavailable::DisksFull) => Err(RemovalError::NoLeader),
            Err(why @ Unavailable::TokenInvalid) => Err(RemovalError::Refused(why.to_string())),
        }
    }
}
