//! This node's replicas of data groups, as readiness and leaving see them.

use mainstay_core::state::data_groups::{DataGroup, DataGroupId};

use super::Handle;

impl Handle {
    /// The data groups in which this node has a replica that does not vote or has not caught up since the start.
    ///
    /// A group without a running majority does not count: its other nodes may only be started once this one is ready.
    pub fn groups_catching_up(&self) -> Vec<DataGroupId> {
        let (state, me) = (self.state(), self.raft.node());
        let name = |node| state.node(node).map(|node| node.name);
        let is_behind = |group: &&DataGroup| {
            let mut staying = group
                .replicas
                .all
                .iter()
                .filter(|replica| !replica.is_retiring);
            // By name: after the loss of its disk, this node is about to get the replica of its former ID.
            let is_host = staying.any(|replica| name(replica.node) == name(me));
            let has_caught_up = || {
                let mut running = self.raft.replica_details().into_iter();
                running.any(|replica| replica.group == group.id.0 && replica.has_caught_up)
            };
            is_host
                && state.is_available(group)
                && !(group.replicas.is_voter(me) && has_caught_up())
        };
        let behind = state.data_groups().iter().filter(is_behind);
        behind.map(|group| group.id).collect()
    }

    /// Whether a data group still counts on a replica of this node.
    pub fn hosts_needed_replica(&self) -> bool {
        let (state, me) = (self.state(), self.raft.node());
        let mut groups = state.data_groups().iter();
        groups.any(|group| group.replicas.needs(me))
    }
}
