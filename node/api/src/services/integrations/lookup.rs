//! Finds the integrations that a caller may see. One in another folder looks like an unknown ID.

use std::sync::Arc;

use mainstay_core::{
    ids::{FolderId, ResourceId, SpaceId},
    state::{integrations::Integration, replica::Replica},
};
use mainstay_proto::mainstay::v1::{ListIntegrationsRequest, ListIntegrationsResponse};
use prost::Message;
use tonic::{Code, Status};

use crate::{
    context::{
        authenticated_request::AuthenticatedRequest,
        paging::{self, PageRequest},
        resource_kind::ResourceKind,
        to_proto::quoted,
    },
    identity::rights::{self, Action},
    services::integrations::messages,
};

pub(in crate::services) fn find<'a>(
    caller: &AuthenticatedRequest,
    state: &'a Replica,
    action: Action,
    id: &str,
) -> Result<(&'a Arc<Integration>, FolderId), Status> {
    let found = id.parse().ok().and_then(|id| state.integrations().get(&id));
    let integration = found.ok_or_else(|| not_found(id))?;
    caller.changed.get_or_init(|| integration.id);
    let (kind, parent) = parent(integration.space);
    match caller.find(state, action, kind, parent.as_str()) {
        Ok((_, folder)) => Ok((integration, folder)),
        Err(status) if status.code() == Code::NotFound => Err(not_found(id)),
        Err(status) => Err(status),
    }
}

pub(super) fn not_found(id: &str) -> Status {
    let id = quoted(id);
    Status::not_found(format!("integration_id: no integration has the ID {id}"))
}

/// The space of a request that has a `registry_id` and a `broker_id`.
pub(super) fn find_space(
    caller: &AuthenticatedRequest,
    state: &Replica,
    action: Action,
    (registry, broker): (&str, &str),
) -> Result<(SpaceId, FolderId), Status> {
    let (kind, id, space): (_, _, fn(ResourceId) -> SpaceId) =
        match (registry.is_empty(), broker.is_empty()) {
            (false, true) => (ResourceKind::Registry, registry, SpaceId::Registry),
            (true, false) => (ResourceKind::Broker, broker, SpaceId::Broker),
            _ => {
                let message = "exactly one of registry_id, broker_id must be set";
                return Err(Status::invalid_argument(message));
            }
        };
    let (resource, folder) = caller.find(state, action, kind, id)?;
    Ok((space(resource.id), folder))
}

pub(super) fn parent(space: SpaceId) -> (ResourceKind, ResourceId) {
    (ResourceKind::of(space), space.id())
}

pub(super) fn list(
    caller: &AuthenticatedRequest,
    state: &Replica,
    asked: &ListIntegrationsRequest,
) -> Result<ListIntegrationsResponse, Status> {
    let ids = [&asked.registry_id, &asked.broker_id, &asked.folder_id];
    let mut given = ids.into_iter().filter(|id| !id.is_empty());
    let (of, None) = (given.next().map_or("", String::as_str), given.next()) else {
        let message = "at most one of registry_id, broker_id, folder_id may be set";
        return Err(Status::invalid_argument(message));
    };
    let mut found: Vec<&Arc<Integration>> = if of != asked.folder_id {
        let ids = (&*asked.registry_id, &*asked.broker_id);
        let (space, _) = find_space(caller, state, Action::Read, ids)?;
        state.integrations().of_space(&space).iter().collect()
    } else {
        let grant = &caller.identity.grant;
        let folder = match of {
            "" => grant.folder.clone(),
            id => Some(caller.folder(Action::Read, id)?),
        };
        rights::check(grant, Action::Read, folder.as_ref())?;
        let catalog = state.catalog();
        let folder_of = |space| catalog.folder(catalog.get(&parent(space).1)?);
        let all = state.integrations().iter().map(|(one, _)| one);
        all.filter(|one| folder.is_none() || folder_of(one.space) == folder)
            .collect()
    };
    found.sort_by_key(|one| one.id);
    let page = PageRequest {
        list: "integrations",
        of,
        size: asked.page_size,
        token: &asked.page_token,
    };
    let entries = |after: Option<ResourceId>| {
        let later = found.into_iter().filter(move |one| Some(one.id) > after);
        later.map(|one| messages::integration(state, one))
    };
    let (integrations, next_page_token) = page.read(
        paging::id,
        entries,
        |last| last.id.as_bytes().to_vec(),
        Message::encoded_len,
    )?;
    Ok(ListIntegrationsResponse {
        integrations,
        next_page_token,
        statuses: Vec::new(),
    })
}
