//! How the cluster is, as this node knows it and as the members say: for `mainstay cluster status`.

use std::collections::BTreeMap;

use mainstay_core::{
    ids::{Index, NodeId},
    state::{
        replica::{Departure, FeatureLevel, NodeInfo},
        stalls::Stalls,
    },
};
use mainstay_proto::mainstay::v1::{AwaitedNode, ClusterMember, ClusterStatus, NoQuorum};

use super::{
    NodeParts, data_groups,
    health::{self, USUAL_LAG},
};
use crate::{
    cluster::raft::{self, MemberDetails, Verdict},
    context::stalls,
    runtime::tasks::clock,
    services::backup,
};

/// Without `asks_members`, what only the members can say is missing. Each of `stalls` is a warning.
pub(super) async fn status(node: &NodeParts, stalls: &Stalls, asks_members: bool) -> ClusterStatus {
    let (me, control, raft) = (&*node.name, &node.control, &node.raft);
    let draining = node.drainer.remaining();
    let details = match asks_members {
        true => raft.member_details().await,
        false => Vec::new(),
    };
    let by_id: BTreeMap<NodeId, &MemberDetails> =
        details.iter().map(|one| (one.node, one)).collect();
    let mut status = raft.status();
    let state = control.state();
    let (no_quorum, waiting) = (raft.no_quorum(), raft.waiting());
    if no_quorum.is_some() || raft.divergence().is_some() {
        // The last one that this node knew.
        status.leader = None;
    }
    let committed = details.iter().map(|one| one.committed).max();
    let committed = committed.unwrap_or_default().max(status.committed);
    // The replicated state does not change without a quorum: there everybody stays up who was.
    let is_missing =
        |name: &str| no_quorum.is_some() && waiting.iter().any(|missing| missing.node.name == name);
    let member = |member: &raft::Member| {
        let node = state.node(member.node);
        let incarnation = node.as_ref().and_then(|node| node.incarnation);
        let told = by_id.get(&member.node);
        let reported = if *member.name == *me {
            state.applied()
        } else {
            node.as_ref()
                .map_or(Index(0), |node| control.reported(node.slot))
        };
        let applied = told.and_then(|told| told.applied).unwrap_or_default();
        let applied = applied.max(reported);
        let role = match member.role {
            _ if status.leader == Some(member.node) => "leader",
            raft::VotingRole::Voter => "voter",
            raft::VotingRole::Learner => "learner",
        };
        let text = |text: Option<&String>| text.cloned().unwrap_or_default();
        let verdict = raft.verdict(member.node);
        ClusterMember {
            name: member.name.clone(),
            id: member.node.0,
            role: role.into(),
            state: match incarnation {
                Some(_) if !is_missing(&member.name) && verdict != Verdict::Diverged => "up",
                _ => "down",
            }
            .into(),
            incarnation: incarnation.map_or(0, |incarnation| incarnation.0.index().0),
            applied_index: applied.0,
            lag: (applied > Index(0)).then(|| committed.0.saturating_sub(applied.0)),
            version: text(told.and_then(|told| told.version.as_ref())),
            zone: text(told.and_then(|told| told.zone.as_ref())),
            address: member.address.clone(),
            consistency: verdict.label().to_owned(),
            connections: incarnation.map_or(0, |incarnation| state.sessions_of(incarnation) as u64),
            draining: told.is_some_and(|told| told.drains && told.silent.is_none()),
            ..ClusterMember::default()
        }
    };
    let mut members: Vec<ClusterMember> = status.members.iter().map(member).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    let leader = members.iter().find(|member| member.role == "leader");
    let leader = leader.map(|member| member.name.clone()).unwrap_or_default();
    let now = clock::now();
    let waiting = waiting.iter().map(|one| AwaitedNode {
        name: one.node.name.clone(),
        address: one.node.address.clone(),
        reason: one.reason.clone(),
        silent_seconds: one.last_heard.map(|at| now.since(at).as_secs()),
    });
    let is_silent = |node: NodeId| {
        let told = by_id.get(&node);
        told.is_some_and(|told| told.silent.is_some()) && !raft.was_heard_lately(node)
    };
    let may_vote = |member: &&ClusterMember| {
        !matches!(
            state.departure(NodeId(member.id)),
            Some(Departure::Evacuated)
        )
    };
    let candidates = members.iter().filter(may_vote).count();
    let too_few_voters = too_few_vote(&members, raft.max_voters().min(candidates));
    let mut under_way = Vec::new();
    if members.is_empty() {
        under_way
            .push("this node has not joined a cluster yet: do not stop another node".to_owned());
    } else if no_quorum.is_some() {
        under_way.push("the cluster has no quorum".to_owned());
    } else {
        under_way.extend(catching_up(&members, &by_id));
        // At once, though a busy node may only have missed a question: somebody may be about to stop another one.
        let is_missing = |member: &ClusterMember| {
            let told = by_id.get(&NodeId(member.id));
            member.state == "down" || told.is_some_and(|told| told.silent.is_some())
        };
        under_way.extend(none_to_spare(&members, is_missing));
        under_way.extend(too_few_voters.clone());
        // One with a new disk has the name of its former self.
        let has_successor = |node: &NodeInfo<'_>| {
            let mut same = members.iter().filter(|member| *member.name == **node.name);
            same.any(|member| member.id != node.id.0)
        };
        let is_member = |node: NodeId| members.iter().any(|member| member.id == node.0);
        let up = state.nodes().filter(|node| node.incarnation.is_some());
        let gone = up.filter(|node| !is_member(node.id) || is_silent(node.id));
        // Right after a restore nobody has ended the former nodes yet.
        let gone = gone.filter(|_| !leader.is_empty());
        under_way.extend(gone.map(|node| {
            format!(
                "{}{} is unreachable: if this continues, it is declared down within seconds; until then publishers may be \
                 blocked by its clients",
                if has_successor(&node) { "the former " } else { "" },
                node.name
            )
        }));
    }
    if members.is_empty() || no_quorum.is_some() {
        under_way.extend(
            raft.snapshot_progress()
                .map(|progress| receiving(me, progress)),
        );
    }
    // Of this node itself `draining` says it.
    let others = members.iter().filter(|member| *member.name != *me);
    let drained = others.filter(|member| member.draining);
    under_way.extend(drained.map(|member| {
        format!(
            "{} is draining: {} connections left",
            member.name, member.connections
        )
    }));
    under_way.extend(members.iter().filter_map(|member| {
        let name = &member.name;
        Some(match state.departure(NodeId(member.id))? {
            Departure::Leaves => format!("{name} is leaving the cluster"),
            Departure::Evacuated if health::has_votes(&state, member) => format!(
                "{name} is being evacuated: keep it running until its votes and replicas have moved"
            ),
            Departure::Evacuated => format!(
                "{name} is evacuated: stop it, or run `mainstay node evacuate --cancel {name}`"
            ),
            Departure::Removed => format!("{name} is being removed"),
        })
    }));
    under_way.extend(awaited_level(state.level(), &details));
    let mut found = ClusterStatus {
        cluster_id: raft.cluster_id().unwrap_or_default(),
        leader,
        node: me.to_owned(),
        ready: control.is_ready(),
        members,
        waiting: waiting.collect(),
        low_disks: raft.low_disks(),
        low_memory: raft.low_memory(),
        no_quorum: no_quorum.map(|found| NoQuorum {
            voters: u32::try_from(found.voters).unwrap_or(u32::MAX),
            answering: u32::try_from(found.answering).unwrap_or(u32::MAX),
            problem: found.to_string(),
            advice: found.advice(),
        }),
        feature_level: state.level().0,
        under_way,
        warnings: [
            raft.consistency_warnings(),
            raft.warnings(&details),
            stalls::warnings(&state, stalls),
            Vec::from_iter(backup::follower_warning(&state, clock::wall())),
        ]
        .concat(),
        draining_connections: draining.map(|left| left as u64),
        ..ClusterStatus::default()
    };
    data_groups::describe(&mut found, &state, &details, control.cluster_time());
    if asks_members {
        health::judge(&mut found, &details, &state, too_few_voters);
        let zone_risks = health::zone_risks(&found, &state);
        found.notes.extend(zone_risks);
    }
    found
}

/// The members that answer and do not serve yet, or are behind the others.
fn catching_up(
    members: &[ClusterMember],
    details: &BTreeMap<NodeId, &MemberDetails>,
) -> Vec<String> {
    let answers = |member: &&ClusterMember| {
        let told = details.get(&NodeId(member.id));
        told.is_some_and(|told| told.silent.is_none())
    };
    let behind = members.iter().filter(answers).filter_map(|member| {
        let (name, lag) = (&member.name, member.lag.unwrap_or_default());
        if let Some(progress) = details.get(&NodeId(member.id))?.snapshot_progress {
            return Some(receiving(name, progress));
        }
        let usual = if member.state == "down" { 0 } else { USUAL_LAG };
        match member.state.as_str() {
            _ if member.consistency == Verdict::Diverged.label() => None,
            _ if lag > usual => Some(format!("{name} is catching up: {lag} log entries behind")),
            "down" => Some(format!("{name} is starting and does not serve clients yet")),
            _ => None,
        }
    });
    behind.collect()
}

fn receiving(name: &str, (received, length): (u64, u64)) -> String {
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    format!(
        "{name} receives a snapshot: {:.1} of {:.1} MiB",
        mib(received),
        mib(length)
    )
}

/// Warns if a voter does not answer and the cluster needs each of the others. While a node with a new disk takes the place of its
/// former self, nothing else tells that.
fn none_to_spare(
    members: &[ClusterMember],
    is_missing: impl Fn(&ClusterMember) -> bool,
) -> Option<String> {
    let voters = members.iter().filter(|member| member.role != "learner");
    let silent = voters.clone().filter(|member| is_missing(member));
    let (voters, silent) = (voters.count(), silent.count());
    let answering = voters - silent;
    (silent > 0 && answering <= voters / 2 + 1).then(|| {
        format!("{answering} of {voters} voters are reachable, and a quorum needs a majority: do not stop another node")
    })
}

/// While nodes join, fewer vote than will: the loss of one may still cost the quorum.
fn too_few_vote(members: &[ClusterMember], max_voters: usize) -> Option<String> {
    let most = members.len().min(max_voters.max(1));
    let wanted = most.saturating_sub(usize::from(most.is_multiple_of(2)));
    let voters = members.iter().filter(|member| member.role != "learner");
    let voters = voters.count();
    (voters < wanted)
        .then(|| format!("only {voters} of {wanted} voters so far: do not stop a node"))
}

/// For whom a higher feature level waits. Nothing if it rises by itself in a moment.
fn awaited_level(used: FeatureLevel, details: &[MemberDetails]) -> Option<String> {
    let newest = FeatureLevel::NEWEST;
    if used >= newest || details.is_empty() {
        return None;
    }
    let held = details.iter().filter_map(|one| one.objection(newest));
    let held: Vec<String> = held.collect();
    if !held.is_empty() {
        return Some(format!("feature level {newest} waits: {}", held.join("; ")));
    }
    let by_operator = details.iter().any(|one| one.holds_level);
    by_operator.then(|| {
        format!(
            "feature level {newest} waits for `mainstay cluster finalize`; until then nodes can be rolled back to the previous release"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn details(node: u64, version: &str, knows: FeatureLevel) -> MemberDetails {
        MemberDetails {
            has_lost_chunks: false,
            data_groups: 0,
            spare_disk: 0,
            replicas: Vec::new(),
            node: NodeId(node),
            name: format!("n{node}"),
            silent: None,
            incarnation: 1,
            version: Some(version.into()),
            knows,
            holds_level: false,
            first_level: Some(FeatureLevel::FIRST),
            zone: None,
            applied: Some(Index(1)),
            committed: Index(1),
            drains: false,
            max_voters: None,
            oidc_digest: None,
            warnings: Vec::new(),
            snapshot_progress: None,
        }
    }

    #[test]
    fn what_is_under_way_names_members_and_reason() {
        let (first, newest) = (FeatureLevel::FIRST, FeatureLevel::NEWEST);
        let mut all = [details(1, "0.2.0", newest), details(2, "0.1.9", first)];
        let line = awaited_level(first, &all).unwrap();
        assert!(line.contains("waits: n2 runs version 0.1.9"), "{line}");
        all[1].knows = newest;
        assert_eq!(awaited_level(first, &all), None, "it rises by itself");
        all[1].holds_level = true;
        let line = awaited_level(first, &all).unwrap();
        assert!(line.contains("`mainstay cluster finalize`"), "{line}");
        assert_eq!(awaited_level(newest, &all), None);

        let member = |id, state: &str, lag| ClusterMember {
            id,
            name: format!("n{id}"),
            state: state.into(),
            lag: Some(lag),
            ..ClusterMember::default()
        };
        let members = [
            member(1, "up", USUAL_LAG),
            member(2, "down", 5_000),
            member(3, "down", 5_000),
        ];
        let by_id = all.iter().map(|one| (one.node, one)).collect();
        assert_eq!(
            catching_up(&members, &by_id),
            ["n2 is catching up: 5000 log entries behind"],
            "n3 does not answer"
        );
    }

    #[test]
    fn it_warns_when_no_voter_can_be_spared() {
        let member = |id, role: &str| ClusterMember {
            id,
            role: role.into(),
            ..ClusterMember::default()
        };
        let members = [
            member(1, "leader"),
            member(2, "voter"),
            member(3, "voter"),
            member(4, "learner"),
        ];
        let warning =
            |silent: &[u64]| none_to_spare(&members, |member| silent.contains(&member.id));
        assert_eq!(warning(&[]), None);
        assert_eq!(warning(&[4]), None, "it does not vote");
        let text = warning(&[3, 4]).unwrap();
        assert!(text.starts_with("2 of 3 voters are reachable"), "{text}");
        assert!(warning(&[2, 3]).is_some());
        assert_eq!(too_few_vote(&[], 3), None);
        assert_eq!(too_few_vote(&members, 3), None);
        assert_eq!(too_few_vote(&members[..2], 3), None);
        let joining = [
            member(1, "leader"),
            member(2, "learner"),
            member(3, "learner"),
        ];
        let text = too_few_vote(&joining, 5).unwrap();
        assert!(text.starts_with("only 1 of 3 voters so far"), "{text}");
        assert_eq!(too_few_vote(&joining, 1), None);
    }
}
