//! Continues a data group that has lost its quorum: for `mainstay cluster recover-group`.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::try_join_all;
use mainstay_core::{
    ids::NodeId,
    state::{
        data_groups::{DataGroup, DataGroupEdit, DataGroupId},
        replica::{Command, FeatureLevel, Outcome, Replica},
    },
};
use mainstay_proto::mainstay::v1::{
    RecoverDataGroupRequest, RecoverDataGroupResponse, RecoveredBacklog,
};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::members::wait_until;
use crate::{
    cluster::{
        control,
        raft::{MemberDetails, RaftHandle, ReplicaContents},
    },
    context::{
        stalls::name_of,
        to_proto::{quoted, signed},
    },
};

/// The node reads its replica's log, and links its files.
const AVAILABLE_WITHIN: Duration = Duration::from_secs(20);
/// A replica reports its leader for a few seconds after the quorum was lost.
const QUORUM_FORGOTTEN_WITHIN: Duration = Duration::from_secs(6);
const QUORUM_CHECK_PERIOD: Duration = Duration::from_millis(250);

/// Where a group continues.
struct Successor<'a> {
    member: &'a MemberDetails,
    /// The ID of its replica's group, and what that has. `None` if the group is abandoned.
    source: Option<(DataGroupId, ReplicaContents)>,
}

pub(super) async fn recover(
    control: &control::Handle,
    raft: &RaftHandle,
    request: &RecoverDataGroupRequest,
) -> Result<RecoverDataGroupResponse, Status> {
    let (state, id) = (
        control.linearizable_state().await?,
        DataGroupId(request.group),
    );
    let group = state.data_groups().get(id).ok_or_else(|| {
        Status::not_found(format!(
            "group: there is no data group {id}; `mainstay cluster status` lists them"
        ))
    })?;
    let needed = FeatureLevel::RELEASE_0_5;
    if state.level() < needed
        && let Some(objection) = raft.level_objection(needed).await
    {
        return Err(Status::failed_precondition(objection));
    }
    let has_quorum = || {
        Status::failed_precondition(format!(
            "data group {id} has a quorum, and replaces lost replicas by itself"
        ))
    };
    if state.is_available(group) {
        return Err(has_quorum());
    }
    let members = members_without_quorum(raft, id).await?;
    check_not_preparing(&state, group, &members)?;
    let successor = match best_survivor(raft, &state, id, &members).await? {
        Some(Successor { member, .. }) if request.abandon => {
            return Err(Status::failed_precondition(format!(
                "{} has a replica of data group {id}: continue from it without --abandon, or stop that node",
                member.name
            )));
        }
        Some(Successor { member, .. }) if !serves(&state, member) => {
            return Err(Status::failed_precondition(format!(
                "{} has the best replica of data group {id}, but does not serve; see `mainstay cluster status`",
                member.name
            )));
        }
        Some(survivor) => survivor,
        None if request.abandon => Successor {
            member: least_loaded(&state, &members)?,
            source: None,
        },
        None => {
            return Err(Status::failed_precondition(format!(
                "no running node has a replica of data group {id}: start one that has, or discard the group's messages with --abandon"
            )));
        }
    };
    let mut response = RecoverDataGroupResponse {
        node: successor.member.name.clone(),
        backlogs: backlogs(
            &state,
            group,
            successor.source.as_ref().map(|(_, contents)| contents),
        ),
        ..RecoverDataGroupResponse::default()
    };
    if !request.node.is_empty() && request.node != response.node {
        return Err(Status::failed_precondition(format!(
            "nothing was changed: the group would now continue on {}, not on {}; check the losses again",
            response.node,
            quoted(&request.node)
        )));
    }
    if request.dry_run {
        return Ok(response);
    }
    // Reading the replicas takes time, in which nodes may have returned.
    members_without_quorum(raft, id).await?;
    let edit = DataGroupEdit::Recover {
        group: id,
        node: successor.member.node,
        source: successor.source.map(|(source, _)| source),
    };
    match control.propose(Command::DataGroups(Box::new(edit))).await? {
        Outcome::Done(_) => {}
        Outcome::Unchanged => return Err(has_quorum()),
        Outcome::Refused(refusal) => return Err(Status::unavailable(refusal.to_string())),
    }
    response.available = wait_until(AVAILABLE_WITHIN, || {
        let state = control.state();
        let recovered = state
            .data_groups()
            .iter()
            .find(|one| one.number == group.number && one.id != id);
        // A later recovery is not this call's success.
        if response.new_group == 0 {
            response.new_group = recovered.map_or(0, |one| one.id.0);
        }
        // A surplus group is deleted as soon as it is empty.
        let is_deleted = state
            .data_groups()
            .iter()
            .all(|one| one.number != group.number);
        is_deleted
            || recovered
                .is_some_and(|one| one.id.0 == response.new_group && state.is_available(one))
    })
    .await;
    Ok(response)
}

/// Nodes that have no lease can still form the group's quorum, and commit messages that the survivor would lack.
async fn members_without_quorum(
    raft: &RaftHandle,
    id: DataGroupId,
) -> Result<Vec<MemberDetails>, Status> {
    let deadline = Instant::now() + QUORUM_FORGOTTEN_WITHIN;
    let has_leader = |member: &&MemberDetails| {
        let mut replicas = member.replicas.iter();
        member.silent.is_none() && replicas.any(|own| own.group == id.0 && own.lag.is_some())
    };
    loop {
        let members = raft.patient_member_details().await;
        match members.iter().find(has_leader) {
            None => return Ok(members),
            Some(_) if Instant::now() < deadline => sleep(QUORUM_CHECK_PERIOD).await,
            Some(member) => {
                return Err(Status::failed_precondition(format!(
                    "data group {id} has a quorum, as {} reports, but most of its nodes do not serve: repair or stop them; see \
                     `mainstay cluster status`",
                    member.name
                )));
            }
        }
    }
}

/// While a node prepares a recovered group, the best replica is stopped, and another recovery would pass it over.
fn check_not_preparing(
    state: &Replica,
    group: &DataGroup,
    members: &[MemberDetails],
) -> Result<(), Status> {
    let Some(source) = state
        .data_groups()
        .origin_of(group.id)
        .and_then(|origin| origin.source)
    else {
        return Ok(());
    };
    let has_none = |member: &&MemberDetails| {
        member
            .replicas
            .iter()
            .all(|own| ![source.0, group.id.0].contains(&own.group))
    };
    let mut hosts = members
        .iter()
        .filter(|member| member.silent.is_none() && group.replicas.on(member.node).is_some());
    hosts.find(has_none).map_or(Ok(()), |host| {
        Err(Status::failed_precondition(format!(
            "{} is still preparing data group {}: see its log, and stop that node if another is to take over",
            host.name, group.id
        )))
    })
}

fn serves(state: &Replica, member: &MemberDetails) -> bool {
    member.silent.is_none()
        && state
            .node(member.node)
            .is_some_and(|node| node.incarnation.is_some())
}

fn least_loaded<'a>(
    state: &Replica,
    members: &'a [MemberDetails],
) -> Result<&'a MemberDetails, Status> {
    let working = || {
        state
            .data_groups()
            .iter()
            .filter(|group| state.is_available(group))
    };
    let load = |node: NodeId| {
        working()
            .filter(|group| group.replicas.on(node).is_some())
            .count()
    };
    let able = members.iter().filter(|member| {
        serves(state, member) && member.spare_disk > 0 && state.departure(member.node).is_none()
    });
    able.min_by_key(|member| (load(member.node), &member.name))
        .ok_or_else(|| {
            Status::failed_precondition("no running node has free disk space for a replica")
        })
}

/// Fails if a running replica cannot be read, since that may be the best.
async fn best_survivor<'a>(
    raft: &RaftHandle,
    state: &Replica,
    id: DataGroupId,
    members: &'a [MemberDetails],
) -> Result<Option<Successor<'a>>, Status> {
    // Until a recovered group has a second copy, replicas with its former IDs are kept.
    let former = state.data_groups().former_ids(id);
    let mut reads = Vec::new();
    for member in members.iter().filter(|member| member.silent.is_none()) {
        let stored = member.replicas.iter().filter(|replica| replica.applied > 0);
        let ids = stored.map(|replica| DataGroupId(replica.group));
        for source in ids.filter(|one| *one == id || former.contains(one)) {
            reads.push(async move {
                match raft.replica_contents(member.node, source).await {
                    Ok(contents) => Ok((member, source, contents)),
                    Err(error) => Err(Status::unavailable(format!(
                        "the replica on {} cannot be read: {}; try again, or stop that node to continue without it",
                        member.name,
                        error.message()
                    ))),
                }
            });
        }
    }
    let found = try_join_all(reads).await?;
    let best = found
        .into_iter()
        .max_by_key(|(member, source, contents)| (*source, contents.last, serves(state, member)));
    Ok(best.map(|(member, source, contents)| Successor {
        member,
        source: Some((source, contents)),
    }))
}

fn backlogs(
    state: &Replica,
    group: &DataGroup,
    copy: Option<&ReplicaContents>,
) -> Vec<RecoveredBacklog> {
    let mut totals: BTreeMap<_, RecoveredBacklog> = BTreeMap::new();
    let partitions = state.data_groups().partitions();
    // As in `Replica::continue_as`.
    let is_reported = state.data_groups().former_ids(group.id).is_empty();
    for (id, known) in partitions.filter(|(id, _)| id.number == group.number) {
        let total = totals.entry(id.spool).or_insert_with(|| RecoveredBacklog {
            owner: name_of(state, id.spool),
            ..RecoveredBacklog::default()
        });
        let found = copy.and_then(|copy| copy.partitions.get(&id));
        total.lost_messages += signed(known.status.missing_in(found));
        if let Some(found) = found.filter(|found| !(is_reported && known.status.supersedes(found)))
        {
            let damaged = copy
                .and_then(|copy| copy.unreadable.get(&id).copied())
                .unwrap_or(0);
            let kept = found.backlog.messages.saturating_sub(damaged);
            total.kept_messages += signed(kept);
            total.lost_messages += signed(damaged);
            total.damaged_messages += signed(damaged);
            total.repeated_messages += signed(known.status.done_in(found).min(kept));
        }
    }
    totals.into_values().collect()
}
