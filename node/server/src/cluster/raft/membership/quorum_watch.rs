//! Looks once a second whether there is a quorum. Where there is none, asks the members why, and says so in the log.
//!
//! `members` runs it as soon as the node belongs to a cluster.

use std::{collections::BTreeSet, time::Duration};

use mainstay_core::time::Moment;
use mainstay_proto::internal::v1::{CallerStanding, ProbeResponse};
use openraft::async_runtime::WatchReceiver;

use super::{
    lag_warnings::{LAGS_AFTER, LagWatch},
    probe::WaitLog,
    state::MembershipState,
};
use crate::cluster::raft::{
    quorum::{NoQuorum, QuorumChange, QuorumHistory},
    shared::SharedRaft,
};
use crate::{
    cluster::{
        raft::missing_node::MissingNode,
        transport::{Endpoint, ForeignNode},
    },
    runtime::tasks::{clock, sleep_aligned},
};

/// Between two looks for a quorum.
const PERIOD: Duration = Duration::from_secs(1);

pub(super) struct QuorumWatch<'a> {
    shared: &'a SharedRaft,
    membership: &'a MembershipState,
    /// Asked by a node that knows no member yet.
    seeds: &'a [Endpoint],
    waits: WaitLog,
    has_warned_of_seeds: bool,
    history: QuorumHistory,
    lagging: LagWatch,
}

struct KnownMember {
    id: u64,
    endpoint: Endpoint,
    votes: bool,
}

impl<'a> QuorumWatch<'a> {
    /// `waits` has what was said before the node belonged to a cluster.
    pub(super) fn new(
        membership: &'a MembershipState,
        seeds: &'a [Endpoint],
        waits: WaitLog,
    ) -> Self {
        Self {
            shared: &membership.shared,
            membership,
            seeds,
            waits,
            has_warned_of_seeds: false,
            history: QuorumHistory::default(),
            lagging: LagWatch::default(),
        }
    }

    /// Looks until it is dropped.
    pub(super) async fn run(mut self) {
        loop {
            let next = sleep_aligned(PERIOD);
            self.look().await;
            self.say_own_lag();
            self.warn_of_seeds();
            next.await;
        }
    }

    async fn look(&mut self) {
        let was_there = self.history.was_there();
        let is_there = self.shared.has_quorum().await;
        let change = self.history.look(clock::now(), is_there);
        let (mut no_quorum, mut missing) = (None, Vec::new());
        if self.history.is_missing() {
            (no_quorum, missing) = self.ask_members().await;
        } else if self.shared.places.of(self.shared.me.0) != Some(self.membership.own_place()) {
            // The leader looks whether this node was moved.
            self.membership
                .probe(self.shared.leader().into_iter())
                .await;
        }
        match change {
            Some(QuorumChange::Lost) => say_lost(no_quorum, &missing),
            Some(QuorumChange::Back(after)) => {
                tracing::info!(seconds = after.as_secs(), "the quorum is back");
            }
            None => {}
        }
        if was_there {
            // The line about the loss has named them.
            self.membership.set_waiting(missing);
        } else {
            // The first quorum ends the wait, and the log says so.
            self.waits.show(self.membership, missing);
        }
        // Last: whoever reads that there is no quorum asks next for whom this node waits.
        self.shared.quorum.set_absent(no_quorum);
        self.shared.record_leader();
    }

    /// How the voters stand, and who of the members does not answer as one.
    async fn ask_members(&self) -> (Option<NoQuorum>, Vec<MissingNode>) {
        let members = self.members();
        let mut nodes: Vec<Endpoint> = members.iter().map(|one| one.endpoint.clone()).collect();
        if nodes.is_empty() {
            nodes = self.seeds.to_vec();
        }
        // One that lost its disk is there twice until its former self is dropped.
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes.dedup();
        // Members that were moved, maybe all at once, are found where they say that they are, or by new seeds.
        let elsewhere: Vec<Endpoint> = members
            .iter()
            .filter_map(|one| self.shared.places.said_elsewhere(one.id))
            .map(|at| at.endpoint())
            .chain(self.seeds.iter().cloned())
            .filter(|place| !nodes.contains(place))
            .collect();
        let mut answering = BTreeSet::from([self.shared.me.0]);
        let mut missing = Vec::new();
        let asked = self.membership.probe_with_leaders(nodes.into_iter()).await;
        let answers = asked.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let heard: BTreeSet<u64> = answers.map(|answer| answer.node_id).collect();
        let is_silent = |id: u64| id != self.shared.me.0 && !heard.contains(&id);
        if members.iter().any(|one| is_silent(one.id)) {
            for (place, answer) in self
                .membership
                .probe_with_leaders(elsewhere.into_iter())
                .await
            {
                if let Ok(answer) = answer
                    && is_silent(answer.node_id)
                {
                    self.membership.note_answer(&answer, &place).await;
                }
            }
        }
        let is_removed = asked.iter().any(|(_, answer)| {
            let answer = answer.as_ref();
            answer.is_ok_and(|answer| answer.caller() == CallerStanding::Removed)
        });
        let own_place = self.membership.own_place().endpoint();
        let is_without_data = |one: &KnownMember| {
            let at_its_place = asked.iter().filter(|(node, _)| *node == one.endpoint);
            let mut answers = at_its_place.filter_map(|(_, answer)| answer.as_ref().ok());
            // A node does not ask itself.
            let is_own_place = own_place == one.endpoint;
            is_silent(one.id) && (is_own_place || answers.any(|answer| answer.node_id != one.id))
        };
        let without_data = members
            .iter()
            .filter(|one| one.votes && is_without_data(one));
        let without_data = without_data.count();
        for (node, answer) in asked {
            let reason = match answer {
                Ok(answer) => match objection(&answer, &members) {
                    Some(reason) => reason.to_owned(),
                    None => {
                        answering.insert(answer.node_id);
                        continue;
                    }
                },
                Err(reason) => reason,
            };
            let last_heard = self.last_heard(&members, &node.name);
            missing.push(MissingNode {
                node,
                reason,
                last_heard,
            });
        }
        let votes = |one: &&KnownMember| one.votes;
        let foreign = self.shared.cluster_id.foreign().recent();
        let is_in_other_cluster = |one: &&KnownMember| {
            let Endpoint { name, address } = one.endpoint.clone();
            !answering.contains(&one.id) && foreign.contains(&ForeignNode::Called { name, address })
        };
        let no_quorum = (!members.is_empty()).then(|| NoQuorum {
            voters: members.iter().filter(votes).count(),
            answering: members
                .iter()
                .filter(votes)
                .filter(|one| answering.contains(&one.id))
                .count(),
            without_data,
            in_other_cluster: members
                .iter()
                .filter(votes)
                .filter(is_in_other_cluster)
                .count(),
            has_learners: !members.iter().all(|one| one.votes),
            is_removed,
        });
        (no_quorum, missing)
    }

    fn members(&self) -> Vec<KnownMember> {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let known = membership.nodes().map(|(id, known)| KnownMember {
            id: *id,
            endpoint: self
                .shared
                .places
                .of(*id)
                .unwrap_or_else(|| known.clone())
                .endpoint(),
            votes: voters.contains(id),
        });
        known.collect()
    }

    fn last_heard(&self, members: &[KnownMember], name: &str) -> Option<Moment> {
        let named = members.iter().filter(|one| one.endpoint.name == name);
        named
            .filter_map(|one| self.membership.last_heard(one.id))
            .max()
    }

    /// A node that knows nobody else would found a second cluster if it lost its disk.
    fn warn_of_seeds(&mut self) {
        let me = self.shared.channels.name();
        let is_alone = self.seeds.iter().all(|seed| seed.name == me);
        if is_alone && !self.has_warned_of_seeds && self.shared.status().members.len() > 1 {
            self.has_warned_of_seeds = true;
            tracing::warn!(
                "cluster.seeds names only this node: if it lost its disk, it would bootstrap a second cluster. Add another member"
            );
        }
    }

    /// The leader sees what a node has not stored; what it has stored and not applied only the node itself sees.
    fn say_own_lag(&mut self) {
        let (me, status) = (self.shared.me.0, self.shared.status());
        let (committed, applied) = (status.committed.0, status.applied.0);
        let due = self.lagging.look(clock::now(), committed, &[(me, applied)]);
        if !due.is_empty() {
            tracing::warn!(
                entries = committed.saturating_sub(applied),
                "this node is lagging: it has not kept up with the log for {} s and may be unable to serve clients",
                LAGS_AFTER.as_secs()
            );
        }
    }
}

fn say_lost(no_quorum: Option<NoQuorum>, missing: &[MissingNode]) {
    let Some(no_quorum) = no_quorum else { return };
    let nodes: Vec<String> = missing
        .iter()
        .map(|one| format!("{} at {}: {}", one.node.name, one.node.address, one.reason))
        .collect();
    tracing::warn!(
        missing = nodes.join("; "),
        "{no_quorum}; this node serves no clients"
    );
}

/// Why a node that answers is no help, if so. Without members it is the leader's turn.
fn objection(answer: &ProbeResponse, members: &[KnownMember]) -> Option<&'static str> {
    if members.is_empty() {
        return None;
    }
    if members.iter().all(|one| one.id != answer.node_id) {
        return Some(
            "it has another data directory than before, and is admitted as soon as there is a quorum",
        );
    }
    match answer.caller() {
        CallerStanding::Unspecified | CallerStanding::Member => None,
        CallerStanding::Seed => Some(
            "it does not list this node as a member, or lists it with another data directory; the leader has not admitted this one yet",
        ),
        CallerStanding::Removed => Some(
            "this node was removed from the cluster: with an empty data directory it can join as a new one",
        ),
        CallerStanding::Unknown => {
            Some("it does not know this node, which is not in its cluster.seeds")
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::cluster::raft::testing::{DEADLINE, Nodes};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_first_quorum_ends_a_wait_that_was_logged() {
        let cluster = Nodes::new(1, |_| {}).await;
        let node = cluster.start(0).await;
        node.write(1).await;
        let (mut waits, start) = (WaitLog::default(), Instant::now());
        let after = |seconds| start + Duration::from_secs(seconds);
        assert!(!waits.is_due(true, start));
        assert!(waits.is_due(true, after(5)), "the wait is logged");
        {
            let mut watch = QuorumWatch::new(&node.handle.membership, &[], waits);
            let first_quorum = async {
                while !watch.history.was_there() {
                    watch.look().await;
                }
            };
            let found = tokio::time::timeout(DEADLINE, first_quorum).await;
            assert!(found.is_ok(), "no quorum in time");
            assert!(
                !watch.waits.is_due(true, after(600)),
                "the wait that was logged has not ended"
            );
        }
        node.stop().await;
    }
}
