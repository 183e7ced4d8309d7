//! Judges a status: whether the cluster is healthy, and whether each member can be restarted now.
//!
//! Whatever is unknown counts as a problem.

use mainstay_core::{
    cluster::membership::LogVoters,
    ids::NodeId,
    state::replica::{Departure, Replica},
};
use mainstay_proto::mainstay::v1::{ClusterMember, ClusterStatus};

use super::members::has_replica;
use crate::{
    cluster::raft::{MemberDetails, Verdict},
    context::prose::counted,
};

/// Log entries that a member can lack without anybody having to hear of it: less than a second of work.
pub(super) const USUAL_LAG: u64 = 1_000;

pub(super) const NO_QUORUM: &str = "the cluster has no quorum";
// These follow the name of a member.
pub(super) const DRAINING: &str = "is draining";
pub(super) const LOW_DISK: &str = "is low on disk space";
pub(super) const LOW_MEMORY: &str = "is low on memory";

/// One member's contribution to the cluster.
struct Condition {
    node: NodeId,
    /// It serves and is up to date, so a quorum can count on it.
    is_current: bool,
    accepts_clients: bool,
    problems: Vec<String>,
}

/// Fills in `health` and the members' restart risks. `too_few_voters` is the warning while nodes are being promoted.
pub(super) fn judge(
    status: &mut ClusterStatus,
    details: &[MemberDetails],
    state: &Replica,
    too_few_voters: Option<String>,
) {
    let conditions = status.members.iter().map(|member| {
        let told = details.iter().find(|told| told.node.0 == member.id);
        condition(member, told, status, state)
    });
    let conditions: Vec<Condition> = conditions.collect();
    let outage = match &status.no_quorum {
        _ if status.members.is_empty() => Some("this node has not joined a cluster yet"),
        Some(_) => Some(NO_QUORUM),
        None => None,
    };
    let no_leader = status.leader.is_empty().then_some("no leader is known");
    let general = outage.or(no_leader).map(str::to_owned);
    let general: Vec<String> = general.into_iter().chain(too_few_voters).collect();

    let logs = logs(status, state);
    let is_current = |log: &LogVoters, node: NodeId| match log.group {
        Some(group) => details
            .iter()
            .any(|told| told.node == node && told.is_current_in(group)),
        None => conditions
            .iter()
            .any(|one| one.node == node && one.is_current),
    };
    for (index, member) in status.members.iter_mut().enumerate() {
        let of_quorums = logs.iter().filter(|_| conditions.len() > 1);
        let of_quorums = of_quorums
            .filter_map(|log| log.risk_without(NodeId(member.id), |node| is_current(log, node)));
        member.restart_risks = [
            general.clone(),
            of_quorums.collect(),
            restart_risks(index, &conditions),
        ]
        .concat();
        member.can_restart = member.restart_risks.is_empty();
    }
    let mut reasons = general;
    reasons.extend(conditions.into_iter().flat_map(|one| one.problems));
    reasons.extend(count_of_warnings(status));
    status.health = match outage {
        Some(_) => "unavailable",
        None if reasons.is_empty() => "healthy",
        None => "degraded",
    }
    .to_owned();
    status.health_reasons = reasons;
}

/// The logs that the loss of one zone would stop. A site with two zones cannot avoid that, so it does not affect `health`.
pub(super) fn zone_risks(status: &ClusterStatus, state: &Replica) -> Vec<String> {
    let zoned = status
        .members
        .iter()
        .filter(|member| !member.zone.is_empty());
    let zones = Vec::from_iter(zoned.map(|member| (NodeId(member.id), member.zone.as_str())));
    let logs = logs(status, state);
    logs.iter()
        .filter_map(|log| log.zone_warning(&zones))
        .collect()
}

fn logs(status: &ClusterStatus, state: &Replica) -> Vec<LogVoters> {
    let voters = status
        .members
        .iter()
        .filter(|member| member.role != "learner");
    LogVoters::all(voters.map(|voter| NodeId(voter.id)), state.data_groups())
}

pub(super) fn count_of_warnings(status: &ClusterStatus) -> Option<String> {
    (!status.warnings.is_empty()).then(|| counted(status.warnings.len(), "warning"))
}

/// Whether any log still needs this member.
pub(super) fn has_votes(state: &Replica, member: &ClusterMember) -> bool {
    member.role != "learner" || has_replica(state, NodeId(member.id))
}

fn condition(
    member: &ClusterMember,
    told: Option<&MemberDetails>,
    status: &ClusterStatus,
    state: &Replica,
) -> Condition {
    let (id, name) = (NodeId(member.id), &member.name);
    let told = told.filter(|told| told.silent.is_none());
    let is_up = member.state == "up";
    // After a quick restart the state still has the former process as up.
    let running = state.node(id).and_then(|node| node.incarnation);
    let serves = |told: &MemberDetails| running.is_some_and(|one| one.0.0 == told.incarnation);
    let is_behind = member.lag.is_none_or(|lag| lag > USUAL_LAG);
    let fault = match told {
        _ if member.consistency == Verdict::Diverged.label() => Some("has diverged"),
        _ if member.consistency == Verdict::Conflict.label() => Some("has a conflicting state"),
        None if is_up => Some("does not respond"),
        None => Some("is down"),
        Some(told) if is_behind || told.snapshot_progress.is_some() => Some("is catching up"),
        Some(told) if !is_up || !serves(told) => Some("does not serve clients"),
        Some(_) => state.departure(id).map(|departure| match departure {
            Departure::Leaves => "is leaving the cluster",
            Departure::Evacuated if has_votes(state, member) => "is being evacuated",
            Departure::Evacuated => "is evacuated",
            Departure::Removed => "is being removed",
        }),
    };
    let drains = told.is_some_and(|told| told.drains);
    let problems = [
        fault,
        drains.then_some(DRAINING),
        told.is_some_and(|told| told.has_lost_chunks)
            .then_some("has damaged spool files"),
        (status.low_disks.contains(name)).then_some(LOW_DISK),
        (status.low_memory.contains(name)).then_some(LOW_MEMORY),
    ];
    let problems = problems.into_iter().flatten();
    Condition {
        node: id,
        is_current: fault.is_none(),
        accepts_clients: fault.is_none() && !drains,
        problems: problems.map(|what| format!("{name} {what}")).collect(),
    }
}

/// The member's own problems are no risk: a restart may be their remedy.
fn restart_risks(member: usize, all: &[Condition]) -> Vec<String> {
    if all.len() == 1 {
        return vec!["it is the only node, so clients cannot connect until it is back".to_owned()];
    }
    let others = all.iter().enumerate().filter(|(index, _)| *index != member);
    let others: Vec<&Condition> = others.map(|(_, other)| other).collect();
    let mut risks = Vec::new();
    if !others.iter().any(|other| other.accepts_clients) {
        risks.push("no other node accepts clients".to_owned());
    }
    risks.extend(others.iter().flat_map(|other| other.problems.clone()));
    risks
}
