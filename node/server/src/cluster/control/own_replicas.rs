//! This node's part in the Raft logs, as readiness and leaving see it.

use mainstay_core::{
    ids::NodeId,
    state::{
        data_groups::{DataGroup, DataGroupId},
        replica::FeatureLevel,
    },
};

use super::Handle;
use crate::cluster::raft::VotingRole;

impl Handle {
    /// The data groups that count on a replica of this node which does not vote or has not caught up since the start. After the loss
    /// of its disk that includes the replicas of its former ID, until their votes have moved, even to another node.
    ///
    /// An intact voter does not wait for a group without a running majority, whose other nodes may only be started once this one is
    /// ready. A node that has lost its replica does, or a short outage would let the next replacement destroy the quorum.
    pub(crate) fn groups_catching_up(&self) -> Vec<DataGroupId> {
        let (state, me) = (self.state(), self.raft.node());
        let (former, running) = (self.former_selves(), self.raft.replica_details());
        let is_behind = |group: &&DataGroup| {
            let replicas = &group.replicas;
            let has_caught_up = running
                .iter()
                .any(|own| own.group == group.id.0 && own.has_caught_up);
            let lacks_own = match replicas.is_voter(me) {
                true => !has_caught_up && state.is_available(group),
                false => replicas.needs(me),
            };
            let lacks_former = former.iter().any(|(node, _)| replicas.needs(*node));
            // Waiting must not stall an upgrade, after which alone the group can be recovered.
            let can_recover =
                state.level() >= FeatureLevel::RELEASE_0_5 && !replicas.members.voters.is_empty();
            (lacks_own || lacks_former) && (can_recover || state.is_available(group))
        };
        let behind = state.data_groups().iter().filter(is_behind);
        behind.map(|group| group.id).collect()
    }

    /// What a starting node has to wait for, so that stopping the next one costs no log its quorum.
    pub(crate) fn missing_vote(&self) -> Option<String> {
        if self
            .former_selves()
            .iter()
            .any(|(_, role)| *role == VotingRole::Voter)
        {
            return Some(
                "the vote of this node's former data directory has not moved yet".to_owned(),
            );
        }
        let group = *self.groups_catching_up().first()?;
        let state = self.state();
        let has_quorum = state
            .data_groups()
            .get(group)
            .is_none_or(|one| state.is_available(one));
        Some(match has_quorum {
            true => format!("this node's replica of data group {group} is catching up"),
            false => format!(
                "this node cannot copy data group {group}, which has no quorum; see `mainstay cluster status`"
            ),
        })
    }

    /// Whether a data group still counts on a replica of this node.
    pub fn hosts_needed_replica(&self) -> bool {
        let (state, me) = (self.state(), self.raft.node());
        let mut groups = state.data_groups().iter();
        groups.any(|group| group.replicas.needs(me))
    }

    /// The other members with this node's name.
    fn former_selves(&self) -> Vec<(NodeId, VotingRole)> {
        let (members, me) = (self.raft.members(), self.raft.node());
        let name = members
            .iter()
            .find(|member| member.node == me)
            .map(|own| &own.name);
        let same = members
            .iter()
            .filter(|member| member.node != me && Some(&member.name) == name);
        same.map(|member| (member.node, member.role)).collect()
    }
}
