//! Problems of the membership that an operator should fix, in words for `cluster status` and the log.
//!
//! Each node reports what it sees in its probe responses. The leader repeats the reports of the others, so that a node also
//! shows those of a member that it cannot reach. `node/docs/reference/cluster-warnings.md` explains every warning.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    fmt::Display,
    sync::{Arc, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::ids::NodeId;

use super::{
    member_details::DECIDED_WITHIN,
    releases::MemberDetails,
    state::{Findings, MembershipState},
};
use crate::{
    cluster::{
        raft::status::{Member, VotingRole},
        transport::ForeignNode,
    },
    runtime::tasks::sleep_aligned,
};

/// Between two rounds of [`MembershipState::watch_warnings`].
const WATCH_PERIOD: Duration = Duration::from_secs(1);
/// While all members are heard and none has a warning, the leader probes them only once in this many rounds.
const HEALTHY_ROUNDS: u32 = 5;

impl MembershipState {
    /// What other members get in this node's probe responses.
    pub(crate) fn own_warnings(&self) -> Vec<String> {
        let mut all = self.connection_warnings();
        all.extend(self.foreign_warnings());
        all.extend(self.shared.latency.warnings(self.shared.channels.name()));
        if self.has_lost_chunks() {
            all.push(format!(
                "{} has missing or damaged spool files that no peer has supplied yet: check its disk and start members that are down; \
                 if no node has the files, `mainstay cluster skip-damaged` drops their messages",
                self.shared.channels.name()
            ));
        }
        if self.findings().is_apply_failing {
            // The error can quote the file, which a monitoring token may not read.
            all.push(format!("{} cannot apply its apply.file: correct the error that its log names after \"cannot apply the file\"", self.shared.channels.name()));
        }
        all.extend(self.findings().stalled_update.clone());
        all.extend(self.findings().placement.clone());
        all.extend(self.findings().relayed.clone());
        all
    }

    /// The warnings of all members that respond, and what follows from comparing them.
    pub(crate) fn warnings(&self, members: &[MemberDetails]) -> Vec<String> {
        let mut all = self.own_warnings();
        all.extend(responding(members).flat_map(|member| member.warnings.clone()));
        let disagreement = max_voters_disagreement(members);
        // While the members disagree, this node's limit says nothing about the cluster.
        let max_voters = disagreement.is_none().then_some(self.policy.max_voters);
        all.extend(disagreement);
        all.extend(oidc_disagreement(members));
        let members = self.shared.status().members;
        if members.len() > 1 || self.expects_others {
            all.extend(voter_count_warning(&members, max_voters));
        }
        all.sort();
        all.dedup();
        all
    }

    /// Logs each warning when it appears, and on the leader collects those of the other members.
    pub(super) async fn watch_warnings(self: &Arc<Self>) -> Infallible {
        let (mut logged, mut members, mut skipped) = (Vec::new(), Vec::new(), 0);
        loop {
            sleep_aligned(WATCH_PERIOD).await;
            self.forget_former_members();
            let leads = self.shared.group_view.borrow().leads;
            skipped += 1;
            if !leads {
                (members, skipped) = (Vec::new(), 0);
            } else if skipped >= HEALTHY_ROUNDS || !logged.is_empty() || !self.are_healthy(&members)
            {
                (members, skipped) = (self.member_details(DECIDED_WITHIN).await, 0);
            }
            let others = responding(&members).filter(|member| member.node != self.shared.me);
            self.findings().relayed = others.flat_map(|member| member.warnings.clone()).collect();
            // Foreign nodes are logged where their calls are refused.
            let mut current = self.connection_warnings();
            current.extend(max_voters_disagreement(&members));
            current.extend(oidc_disagreement(&members));
            current.extend(self.findings().placement.clone());
            for warning in current.iter().filter(|warning| !logged.contains(*warning)) {
                tracing::warn!("{warning}");
            }
            logged = current;
        }
    }

    /// Whether these are all the members, none of them had a warning, and they are still heard.
    fn are_healthy(&self, members: &[MemberDetails]) -> bool {
        let is_healthy = |member: &MemberDetails| {
            let is_heard = member.node == self.shared.me || self.was_heard_lately(member.node);
            is_heard && member.silent.is_none() && member.warnings.is_empty()
        };
        let probed: BTreeSet<NodeId> = members.iter().map(|member| member.node).collect();
        members.iter().all(is_healthy) && probed == self.shared.group_view.borrow().members
    }

    pub(super) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_apply_failing(&self, is_failing: bool) {
        self.findings().is_apply_failing = is_failing;
    }

    pub(crate) fn set_stalled_update(&self, advice: Option<String>) {
        self.findings().stalled_update = advice;
    }

    pub(crate) fn set_oidc_digest(&self, digest: String) {
        self.findings().oidc_digest = digest;
    }

    pub(crate) fn set_separated_from(&self, peers: BTreeSet<NodeId>) {
        self.findings().separated_from = peers;
    }

    /// Why this node stays out of service, if it does.
    pub(crate) fn separation_warnings(&self) -> Vec<String> {
        let me = self.shared.channels.name();
        let peers = self.findings().separated_from.clone();
        let warning = |peer| {
            format!(
                "{me} and {peer} cannot reach each other, so {me} serves no clients until they can: check the network and \
                 firewall between them"
            )
        };
        self.names(&peers).into_iter().map(warning).collect()
    }

    fn connection_warnings(&self) -> Vec<String> {
        let (me, address) = (self.shared.channels.name(), &self.advertise);
        let callers = self.findings().cannot_call.clone();
        let mut all = self.separation_warnings();
        all.extend(self.shared.node.routes.uncallable().into_iter().map(|(group, leader)| {
            format!(
                "{me} cannot connect to {leader}, the leader of data group {group}, and sends its messages through another node: \
                 check the firewall and cluster.advertise of {leader}"
            )
        }));
        all.extend(self.names(&callers).into_iter().map(|caller| {
            format!(
                "{caller} cannot connect to the leader {me} at {address}, so it serves no clients: check the firewall and \
                 cluster.advertise of {me}"
            )
        }));
        all
    }

    fn foreign_warnings(&self) -> Vec<String> {
        let me = self.shared.channels.name();
        let warning = |node| match node {
            ForeignNode::Called { name, address } => format!(
                "{name} at {address} belongs to another cluster: stop the cluster that you do not need, or give each its own \
                 cluster.seeds"
            ),
            ForeignNode::Caller { name, cluster } => format!(
                "{me} is called by a node {name} of another cluster, {cluster}: stop that node, or correct its cluster.seeds"
            ),
        };
        let foreign = self.shared.cluster_id.foreign().recent();
        foreign.into_iter().map(warning).collect()
    }

    fn names(&self, nodes: &BTreeSet<NodeId>) -> Vec<String> {
        let places = nodes
            .iter()
            .filter_map(|node| self.shared.places.of(node.0));
        places.map(|place| place.name).collect()
    }
}

fn responding(members: &[MemberDetails]) -> impl Iterator<Item = &MemberDetails> {
    members.iter().filter(|member| member.silent.is_none())
}

fn max_voters_disagreement(members: &[MemberDetails]) -> Option<String> {
    let values = differing(members, |member| member.max_voters)?;
    Some(format!(
        "the members disagree on cluster.max_voters ({values}): set the same value on all nodes; until then the leader demotes no \
         voter to meet its own"
    ))
}

fn oidc_disagreement(members: &[MemberDetails]) -> Option<String> {
    let values = differing(members, |member| member.oidc_digest.clone())?;
    Some(format!(
        "the members disagree on oidc.issuer, oidc.groups_claim or oidc.roles ({values}): set the same values on all nodes and \
         restart them; until then a person's role depends on the node that signs them in"
    ))
}

/// As `3 on n0, n1; 5 on n2`, if the members that report a value do not all have the same.
fn differing<T: Ord + Display>(
    members: &[MemberDetails],
    value_of: impl Fn(&MemberDetails) -> Option<T>,
) -> Option<String> {
    let mut by_value: BTreeMap<T, BTreeSet<&str>> = BTreeMap::new();
    for member in responding(members) {
        if let Some(value) = value_of(member) {
            by_value.entry(value).or_default().insert(&member.name);
        }
    }
    let values = by_value
        .into_iter()
        .map(|(value, names)| format!("{value} on {}", Vec::from_iter(names).join(", ")));
    let values = Vec::from_iter(values);
    (values.len() > 1).then(|| values.join("; "))
}

/// Warns if the cluster tolerates no failure, or has another number of voters than `max_voters`.
fn voter_count_warning(members: &[Member], max_voters: Option<usize>) -> Option<String> {
    let voters = members
        .iter()
        .filter(|member| member.role == VotingRole::Voter);
    let mut voters: Vec<&str> = voters.map(|member| member.name.as_str()).collect();
    voters.sort_unstable();
    let count = voters.len();
    match (&voters[..], max_voters) {
        ([], _) => None,
        ([only], _) => Some(format!(
            "only {only} votes, so the cluster tolerates no failure of it, and acknowledges messages that are on its disk \
             alone: run at least 3 nodes, with a cluster.max_voters of at least 3"
        )),
        ([first, second], _) => Some(format!(
            "only {first} and {second} vote, so the cluster tolerates no failure of either: add a third node"
        )),
        (_, Some(max)) if members.len() < max && count < max => Some(format!(
            "{count} members vote although cluster.max_voters is {max}, so the cluster tolerates the failure of {} instead of \
             {}: add nodes, or lower cluster.max_voters",
            (count - 1) / 2,
            (max - 1) / 2
        )),
        (_, Some(max)) if count > max + 1 => Some(format!(
            "{count} members vote although cluster.max_voters is {max}: the leader demotes voters once all of them respond \
             with that value, which needs version 0.3.0 or later"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(voters: u64, learners: u64, max_voters: usize) -> Option<String> {
        let member = |id| Member {
            node: NodeId(id),
            name: format!("n{id}"),
            address: String::new(),
            role: if id < voters {
                VotingRole::Voter
            } else {
                VotingRole::Learner
            },
            lag: None,
        };
        let members: Vec<Member> = (0..voters + learners).map(member).collect();
        voter_count_warning(&members, Some(max_voters))
    }

    #[test]
    fn a_lowered_fault_tolerance_is_named() {
        assert_eq!(warning(3, 0, 3), None);
        assert_eq!(warning(3, 2, 3), None);
        assert_eq!(warning(5, 0, 5), None);
        assert_eq!(warning(4, 0, 3), None, "a vote is being moved");
        for (found, expected) in [
            (warning(1, 1, 3), "on its disk alone"),
            (warning(1, 2, 1), "on its disk alone"),
            (warning(2, 0, 3), "only n0 and n1 vote"),
            (warning(3, 1, 5), "the failure of 1 instead of 2"),
            (warning(5, 0, 3), "once all of them respond"),
        ] {
            assert!(
                found.as_ref().is_some_and(|text| text.contains(expected)),
                "{found:?}"
            );
        }
    }
}
