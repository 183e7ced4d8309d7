//! What the replicas of a data group know of each other from their periodic calls to the leader.
//!
//! `replica_duties` and the service write it. It decides who should lead, and what status and readiness say of a replica.

use std::{
    collections::BTreeMap,
    sync::{Mutex, OnceLock, PoisonError},
};

use mainstay_proto::internal::v1::ReplicaDetails;
use openraft::{Instant as _, ServerState, async_runtime::WatchReceiver};
use tokio::time::Instant;

use crate::cluster::raft::{
    disk::HEARD_WITHIN,
    settings::ELECTION,
    shared::{HANDOVER_LAG, SharedRaft},
};

#[derive(Debug, Default)]
pub(in crate::cluster::raft) struct ReplicaHealth {
    /// On the leader: the last `leader_penalty` of each other replica.
    penalties: Mutex<BTreeMap<u64, u32>>,
    /// The committed index that the leader last named, and when.
    last_commit: Mutex<Option<(Instant, u64)>>,
    first_commit: OnceLock<u64>,
}

/// A member of a data group, as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster::raft) struct GroupMember {
    pub(in crate::cluster::raft) id: u64,
    pub(in crate::cluster::raft) is_voter: bool,
    pub(in crate::cluster::raft) responds: bool,
    pub(in crate::cluster::raft) is_caught_up: bool,
}

impl ReplicaHealth {
    pub(in crate::cluster::raft) fn note_penalty(&self, replica: u64, penalty: u32) {
        let mut penalties = self
            .penalties
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        penalties.insert(replica, penalty);
    }

    pub(in crate::cluster::raft) fn note_commit(&self, index: u64) {
        self.first_commit.get_or_init(|| index);
        *self
            .last_commit
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), index));
    }

    /// On the leader: the other voters that could take over, each after its penalty.
    pub(in crate::cluster::raft) fn successors(&self, shared: &SharedRaft) -> Vec<(u32, u64)> {
        let members = members_as_leader(shared).into_iter();
        let fit = members.filter(|member| {
            member.id != shared.me.0 && member.is_voter && member.responds && member.is_caught_up
        });
        let penalties = self
            .penalties
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        fit.map(|voter| {
            (
                penalties.get(&voter.id).copied().unwrap_or(u32::MAX),
                voter.id,
            )
        })
        .collect()
    }

    pub(in crate::cluster::raft) fn details(&self, shared: &SharedRaft) -> ReplicaDetails {
        if let Some(index) = committed_as_leader(shared) {
            self.note_commit(index);
        }
        let last = *self
            .last_commit
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let recent = last.filter(|(at, _)| at.elapsed() < HEARD_WITHIN * shared.timing_scale);
        let (applied, view) = (
            shared.status().applied.0,
            shared.group_view.borrow().clone(),
        );
        ReplicaDetails {
            group: shared.group,
            replica_id: shared.me.0,
            leads: view.leads && !shared.stop.is_cancelled(),
            is_voter: view.voters.contains(&shared.me),
            applied,
            lag: recent.map(|(_, committed)| committed.saturating_sub(applied)),
            has_caught_up: self
                .first_commit
                .get()
                .is_some_and(|first| applied >= *first),
        }
    }
}

/// The committed index, if this replica leads, has committed an entry of its term, and has just heard from a majority.
pub(in crate::cluster::raft) fn committed_as_leader(shared: &SharedRaft) -> Option<u64> {
    let metrics = shared.raft.metrics();
    let metrics = metrics.borrow_watched();
    // A recovered group starts with one voter, and openraft records a quorum only when a follower responds.
    let is_only_voter = metrics.membership_config.voter_ids().eq([shared.me.0]);
    let is_acknowledged = metrics
        .last_quorum_acked
        .is_some_and(|at| at.elapsed() < ELECTION.1 * 2 * shared.timing_scale);
    let is_followed = metrics.state == ServerState::Leader && (is_only_voter || is_acknowledged);
    let committed = metrics.local_committed?;
    (is_followed && *committed.leader_id == metrics.current_term).then_some(committed.index)
}

/// The members that do not respond to this replica, if it leads with a majority.
pub(in crate::cluster::raft) fn silent_members(shared: &SharedRaft) -> Vec<u64> {
    if committed_as_leader(shared).is_none() {
        return Vec::new();
    }
    let members = members_as_leader(shared).into_iter();
    let silent = members.filter(|member| !member.responds);
    silent.map(|member| member.id).collect()
}

pub(in crate::cluster::raft) fn members_as_leader(shared: &SharedRaft) -> Vec<GroupMember> {
    let metrics = shared.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let last = metrics.last_log_index.unwrap_or(0);
    // A whole backlog can be in few entries, so a new member must also have the entry that added it.
    let changed = metrics.membership_config.log_id().map_or(0, |id| id.index);
    let least = last.saturating_sub(HANDOVER_LAG).max(changed);
    let members = membership.nodes().map(|(&id, _)| {
        let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
        let stored = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
        let is_me = id == shared.me.0;
        GroupMember {
            id,
            is_voter: membership.voter_ids().any(|voter| voter == id),
            responds: is_me
                || heard.is_some_and(|at| at.elapsed() < ELECTION.1 * shared.timing_scale),
            is_caught_up: is_me || stored.is_some_and(|stored| stored.index >= least),
        }
    });
    members.collect()
}
