//! Asks the other members what they know of this node, before it takes part in Raft.
//!
//! One task, spawned for each group. A member that does not respond in time is skipped, so a node can start while others are down.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_proto::internal::v1::ProbeResponse;

use super::{
    guard::VoteFloor, machine::NewestSnapshot, membership::MembershipState, shared::SharedRaft,
    status::VotingRole, wire,
};
use crate::{
    cluster::transport::{CONNECT_TIMEOUT, Endpoint},
    storage::raft_log::Reader,
};

/// Opening a connection, and the response.
const PROBE_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_millis(500));

pub(super) struct StartupCheck {
    pub(super) shared: Arc<SharedRaft>,
    pub(super) membership: Arc<MembershipState>,
    pub(super) log: Reader,
    pub(super) newest: NewestSnapshot,
    /// Asked in place of the members while the log names none.
    pub(super) seeds: Vec<Endpoint>,
}

impl StartupCheck {
    pub(super) async fn run(self) {
        self.wait_for_members().await;
        tokio::join!(self.compare_with_peers(), self.look_for_original());
    }

    /// openraft reports no members until its core has started, which takes a sync on a former leader.
    async fn wait_for_members(&self) {
        // The core reports before it handles a request. If it has stopped, the watcher ends the node.
        let _ = self.shared.raft.is_initialized().await;
        if !self.shared.status().members.is_empty() {
            let mut view = self.shared.group_view.clone();
            let _ = view.wait_for(|view| !view.members.is_empty()).await;
        }
    }

    /// Does not delay votes: on some networks a node cannot reach its own address, and the call times out.
    async fn look_for_original(&self) {
        let SharedRaft {
            me, guard, clones, ..
        } = &*self.shared;
        if let Some(address) = clones.other_process(me.0, guard.process).await {
            guard.stop_as_clone(&address);
        }
    }

    async fn compare_with_peers(&self) {
        let SharedRaft {
            me, guard, places, ..
        } = &*self.shared;
        let members = self.shared.status().members;
        let mut voters = members
            .iter()
            .filter(|member| member.role == VotingRole::Voter);
        let is_only_voter = !members.is_empty() && voters.all(|voter| voter.node == *me);
        let others = members.iter().filter(|member| member.node != *me);
        let peers: Vec<Endpoint> = match members.is_empty() {
            true => self.seeds.clone(),
            false => others
                .filter_map(|member| Some(places.of(member.node.0)?.endpoint()))
                .collect(),
        };
        let responses = self.probe(peers).await;
        let ours = self.shared.cluster_id.get();
        let is_of_cluster = |response: &ProbeResponse| {
            ours.as_ref()
                .is_some_and(|ours| ours.as_str() == response.cluster_id)
        };
        #[cfg(test)]
        let responses = responses
            .into_iter()
            .filter(|_| !super::simulation::skips_guard(me.0));
        let (last, mut floor) = (self.last_entry(), VoteFloor::default());
        for (peer, response) in responses {
            let Some(response) = response else { continue };
            self.shared
                .clones
                .accept(response.node_id, response.process);
            let committed = response
                .details
                .as_ref()
                .map_or(0, |details| details.committed);
            let mut stored = response.caller_stored;
            if is_of_cluster(&response) {
                floor.term = floor.term.max(response.term);
                floor.committed = floor.committed.max(committed);
                // Nothing is committed without the only voter.
                if is_only_voter {
                    stored = stored.max(committed);
                }
            }
            if last < stored {
                let how = format!(
                    "{} knows that this node had stored entry {stored}, but its log ends with entry {last}: the data directory \
                     is an older copy",
                    peer.name
                );
                return guard.stop_for_lost_data(how).await;
            }
        }
        guard.allow_votes(floor);
        self.shared.raft.runtime_config().elect(true);
    }

    async fn probe(&self, mut peers: Vec<Endpoint>) -> Vec<(Endpoint, Option<ProbeResponse>)> {
        let SharedRaft {
            group,
            me,
            channels,
            ..
        } = &*self.shared;
        if self.shared.is_metadata() {
            let responses = self.membership.probe(peers.into_iter()).await.into_iter();
            return responses
                .map(|(peer, response)| (peer, response.ok()))
                .collect();
        }
        peers.retain(|peer| peer.name != channels.name());
        join_all(peers.into_iter().map(|peer| async move {
            let probe = wire::probe(channels, &peer, *group, me.0);
            let response = tokio::time::timeout(PROBE_TIMEOUT, probe).await;
            (peer, response.ok().flatten())
        }))
        .await
    }

    /// The last entry in the log or in the snapshot.
    fn last_entry(&self) -> u64 {
        // A log that has stopped ends the node anyway.
        let next = self.log.range().map_or(u64::MAX, |(_, next)| next.0);
        next.saturating_sub(1).max(self.newest.index())
    }
}
