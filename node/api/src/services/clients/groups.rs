//! DeleteGroup, and ListGroups, which reads the replicated state in the order of `$share/GROUP/FILTER`.
//!
//! Subscribers with different permissions form different groups of the same name, so the spool breaks ties.

use mainstay_core::{
    state::{
        groups::{Group, LoginKind},
        replica::{Command, FeatureLevel, Outcome, Replica},
        spools::SpoolId,
        stalls::Stalls,
    },
    time::ClusterTime,
};
use mainstay_proto::mainstay::v1::{self, GroupMember, ListGroupsRequest, ListGroupsResponse};
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        command_line::space_names,
        paging::PageRequest,
        sorted_list::Direction,
        split_group::{self, SplitGroup},
        stalls,
        to_proto::{quoted, signed},
    },
    identity::rights::Action,
    runtime::tasks::blocking,
    services::clients::{
        messages::principal_name,
        scope::{Scope, Selection},
    },
};

const SHOWN_MEMBERS: usize = 100;

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ListGroupsRequest,
) -> Result<ListGroupsResponse, Status> {
    let state = context.cluster().read_with_backlogs().await?;
    let scope = match request.space_id.as_str() {
        "-" => Scope::new(caller, &state, Selection::default())?,
        id => Scope::Space(caller.space(&state, Action::Read, id)?.0),
    };
    let (request, now) = (request.clone(), context.cluster().cluster_time());
    let stalls = context.cluster().stalls();
    let page = blocking(move || page(&state, &stalls, &scope, &request, now)).await;
    page.map_err(|error| Status::internal(error.to_string()))?
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::DeleteGroupRequest,
) -> Result<v1::DeleteGroupResponse, Status> {
    caller.set_name(&request.group);
    caller.check_precondition()?;
    let cluster = context.cluster();
    let state = cluster.read_with_backlogs().await?;
    let (space, _) = caller.space(&state, Action::Change, &request.space_id)?;
    if state.level() < FeatureLevel::RELEASE_0_7 {
        return Err(Status::failed_precondition(
            "deleting a group needs a finalized upgrade: upgrade all nodes, then run `mainstay cluster finalize`",
        ));
    }
    let named: Vec<(SpoolId, bool)> = state
        .groups()
        .of_space(&space)
        .filter(|(_, group)| group.name.asked.as_str() == request.group)
        .map(|(spool, group)| (spool, group.members.is_empty()))
        .collect();
    if named.is_empty() {
        return Err(Status::not_found(format!(
            "group: there is no group {}; expected $share/GROUP/FILTER",
            quoted(&request.group)
        )));
    }
    let mut deleted: Option<u64> = None;
    for (spool, is_memberless) in named {
        if !is_memberless {
            continue;
        }
        match cluster.propose_command(Command::DeleteGroup(spool)).await? {
            Outcome::Done(_) => *deleted.get_or_insert(0) += state.backlog(spool).messages,
            // A client has joined it meanwhile.
            Outcome::Unchanged => {}
            Outcome::Refused(refusal) => return Err(Status::unavailable(refusal.to_string())),
        }
    }
    let deleted = deleted.ok_or_else(|| {
        Status::failed_precondition(format!(
            "the group {} has members; it ends when `mainstay client delete-session` has deleted the last of them",
            quoted(&request.group)
        ))
    })?;
    Ok(v1::DeleteGroupResponse {
        deleted_messages: signed(deleted),
    })
}

fn page(
    state: &Replica,
    stalls: &Stalls,
    scope: &Scope,
    request: &ListGroupsRequest,
    now: ClusterTime,
) -> Result<ListGroupsResponse, Status> {
    // A filter has no NUL, so places sort by filter first.
    let place = |spool: SpoolId, group: &Group| {
        let asked = group.name.asked.as_str().as_bytes();
        [asked, &[0], &spool.0.0.to_be_bytes()].concat()
    };
    let groups = scope
        .spaces(state.catalog())
        .flat_map(|space| state.groups().of_space(&space));
    let groups = groups.map(|(spool, group)| (place(spool, group), (spool, group)));
    let paging = PageRequest {
        list: "groups",
        of: &request.space_id,
        size: request.page_size.into(),
        token: &request.page_token,
    };
    let (groups, next_page_token) =
        paging.read_sorted(Direction::Ascending, groups, |(spool, group)| {
            message(state, stalls, spool, group, now)
        })?;
    Ok(ListGroupsResponse {
        groups,
        next_page_token,
    })
}

fn message(
    state: &Replica,
    stalls: &Stalls,
    spool: SpoolId,
    group: &Group,
    now: ClusterTime,
) -> v1::Group {
    let members = group.members.iter().take(SHOWN_MEMBERS);
    let members = members.map(|(key, member)| {
        let node = member.connection.and_then(|connection| {
            let incarnation = Some(connection.address.incarnation);
            state.nodes().find(|node| node.incarnation == incarnation)
        });
        GroupMember {
            principal_id: key.principal.resource_id().to_string(),
            principal_name: principal_name(state.catalog(), &key.principal),
            client_id: key.client_id.0.to_string(),
            node: node.map_or_else(String::new, |node| node.name.to_string()),
            qos: member.qos.bits().into(),
            suspended: state.is_suspended(group, key),
        }
    });
    let backlog = state.backlog(spool);
    let (space_name, folder_id) = space_names(state.catalog(), group.space);
    let login_kind = match group.kind {
        LoginKind::Backend => "backend",
        LoginKind::Device => "device",
        LoginKind::Anonymous => "anonymous",
    };
    let split = SplitGroup::of(state.groups(), group).map_or_else(String::new, |split| {
        format!("{}; {}", split.description(), split_group::ADVICE)
    });
    let kept_until = state.groups().kept_until(spool);
    v1::Group {
        space_id: group.space.id().to_string(),
        space_name,
        folder_id,
        name: group.name.group().to_owned(),
        filter: group.name.filter.as_str().to_owned(),
        members: members.collect(),
        member_count: signed(group.members.len() as u64),
        connected_count: group.connected.into(),
        backlog_messages: signed(backlog.messages),
        backlog_bytes: signed(backlog.bytes),
        backlog_age: backlog
            .oldest
            .and_then(|time| now.since(time).try_into().ok()),
        stall: stalls::text(state, stalls, spool),
        login_kind: login_kind.to_owned(),
        split,
        reserved: group.is_reserved(state.catalog()),
        expires_in: kept_until
            .filter(|_| group.members.is_empty())
            .and_then(|until| until.since(now).try_into().ok()),
    }
}
