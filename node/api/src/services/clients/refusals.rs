//! ListRefusals: what the nodes remember of refused connections, limited to what the caller may see.

use mainstay_core::{ids::Principal, state::replica::Replica, time::WallTime};
use mainstay_proto::{
    internal::v1::{RefusalRecord, RefusalsRequest},
    mainstay::v1::{ListRefusalsRequest, ListRefusalsResponse, Refusal},
};
use tonic::Status;

use super::scope::{Scope, Selection};
use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        command_line::{principal_kind, space_names},
        sorted_list::Search,
        to_proto::{self, signed},
    },
    identity::rights::Action,
};

const DEFAULT_LIMIT: usize = 100;

#[derive(Debug)]
pub(crate) struct VisibleRefusal {
    pub(crate) message: Refusal,
    pub(crate) principal: Option<Principal>,
    /// It was refused at its CONNECT, not before.
    pub(crate) is_login: bool,
}

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ListRefusalsRequest,
) -> Result<ListRefusalsResponse, Status> {
    let state = context.cluster().read().await?;
    let selection = Selection {
        folder_id: &request.folder_id,
        space_id: &request.space_id,
        principal_id: "",
    };
    let scope = Scope::new(caller, &state, selection)?;
    let (all, missing_nodes) = since(context, &state, &scope, WallTime(0)).await;
    let may_see_secrets = Action::ReadPayloads.is_of(caller.identity.grant.role);
    let shown = all.into_iter().map(|mut one| {
        if one.principal.is_none() && !may_see_secrets {
            one.message.user_name.clear();
        }
        one.message
    });
    let search = Search::new(&request.search);
    let matches = |one: &Refusal| {
        [&one.client_id, &one.user_name, &one.address]
            .iter()
            .any(|text| search.matches(text))
    };
    let mut refusals: Vec<Refusal> = shown.filter(matches).collect();
    let total = signed(refusals.len() as u64);
    let limit = usize::try_from(request.limit)
        .ok()
        .filter(|limit| *limit > 0);
    refusals.truncate(limit.unwrap_or(DEFAULT_LIMIT));
    Ok(ListRefusalsResponse {
        refusals,
        total,
        missing_nodes,
    })
}

/// The latest first, and the nodes that did not respond. User names are as they were sent.
pub(crate) async fn since(
    context: &ApiContext,
    state: &Replica,
    scope: &Scope,
    time: WallTime,
) -> (Vec<VisibleRefusal>, Vec<String>) {
    let found = context
        .options()
        .monitoring
        .refusals(RefusalsRequest { since: time.0 })
        .await;
    let records = found.records.into_iter();
    let refusals = records.filter_map(|(node, record)| visible(state, scope, node, record));
    (refusals.collect(), found.missing)
}

fn visible(
    state: &Replica,
    scope: &Scope,
    node: String,
    record: RefusalRecord,
) -> Option<VisibleRefusal> {
    let catalog = state.catalog();
    // An import can give the ID of a deleted resource to another tenant.
    let resource = |id: &str| {
        let resource = catalog.get(&id.parse().ok()?)?;
        let made = catalog.made_at(&resource.id).map(WallTime::cut_to_millis);
        made.is_none_or(|made| made.0 <= record.first_time)
            .then_some(resource)
    };
    let space = match (record.space_id.as_str(), scope) {
        ("", Scope::All) => None,
        (id, _) => Some(
            resource(id)?
                .space()
                .filter(|space| scope.has_space(catalog, *space))?,
        ),
    };
    let principal = resource(&record.principal_id).map(|resource| resource.principal());
    let (space_name, folder_id) = space
        .map(|space| space_names(catalog, space))
        .unwrap_or_default();
    let is_login = record.client_id.is_some();
    let message = Refusal {
        time: Some(to_proto::time(WallTime(record.time))),
        first_time: Some(to_proto::time(WallTime(record.first_time))),
        count: signed(record.count),
        client_id: record.client_id.unwrap_or_default(),
        user_name: record.user_name,
        address: record.address,
        listener: record.listener,
        node,
        reason: record.reason,
        cause: record.cause,
        principal_id: principal.map_or_else(String::new, |one| one.resource_id().to_string()),
        principal_kind: principal.as_ref().map_or("", principal_kind).to_owned(),
        space_id: record.space_id,
        space_name,
        folder_id,
    };
    Some(VisibleRefusal {
        message,
        principal,
        is_login,
    })
}
