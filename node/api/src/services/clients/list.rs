//! ListClients. The page token is the key at which the next page starts.

use std::sync::Arc;

use mainstay_core::{
    ids::{ClientId, SessionKey},
    state::replica::Replica,
};
use mainstay_proto::mainstay::v1::{ListClientsRequest, ListClientsResponse, client::State};
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        paging::{PageRequest, invalid_token},
        to_proto::quoted,
    },
    runtime::tasks::blocking,
    services::clients::{
        messages::{self, ask_owners},
        scan::{Filter, StateFilter, scan},
        scope::{Scope, Selection},
    },
};

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ListClientsRequest,
) -> Result<ListClientsResponse, Status> {
    let state = context.cluster().read().await?;
    let selection = Selection {
        folder_id: &request.folder_id,
        space_id: &request.space_id,
        principal_id: &request.principal_id,
    };
    let client_id = Some(request.client_id.as_str()).filter(|id| !id.is_empty());
    let filter = Filter {
        scope: Scope::new(caller, &state, selection)?,
        client_id: client_id.map(|id| ClientId(id.into())),
        search: request.search.clone(),
        state: state_filter(&state, request)?,
    };
    let of = [
        selection.folder_id,
        selection.space_id,
        selection.principal_id,
    ];
    let paging = PageRequest {
        list: "clients",
        of: &of.join("/"),
        size: request.page_size.into(),
        token: &request.page_token,
    };
    let from: SessionKey = match paging.place()? {
        Some(place) => postcard::from_bytes(&place).map_err(|_| invalid_token())?,
        None => Scope::lowest_key(),
    };
    let (scanned, size) = (Arc::clone(&state), paging.limit());
    let page = blocking(move || scan(&scanned, &filter, &from, size)).await;
    let page = page.map_err(|error| Status::internal(error.to_string()))?;
    let next = page.next.as_ref().map(postcard::to_allocvec).transpose();
    let next = next.map_err(|error| Status::internal(error.to_string()))?;

    let (connections, missing_nodes) = ask_owners(context, &state, &page.keys, 0).await;
    let clients = page.keys.iter().zip(&connections);
    let clients = clients.map(|(key, own)| messages::client(context, &state, key, own.as_ref()));
    Ok(ListClientsResponse {
        clients: clients.collect(),
        next_page_token: next.map_or_else(String::new, |next: Vec<u8>| paging.token_at(&next)),
        missing_nodes,
    })
}

fn state_filter(state: &Replica, request: &ListClientsRequest) -> Result<StateFilter, Status> {
    let name = request.node.as_str();
    let nodes = || {
        let all = state.nodes();
        all.filter(move |node| name.is_empty() || **node.name == *name)
    };
    if !name.is_empty() && nodes().next().is_none() {
        let message = format!("node: no node has the name {}", quoted(name));
        return Err(Status::not_found(message));
    }
    let running = nodes().filter_map(|node| node.incarnation).collect();
    match (request.state(), name.is_empty()) {
        (State::Unspecified, true) => Ok(StateFilter::Any),
        (State::Unspecified | State::Connected, _) => Ok(StateFilter::Connected(running)),
        (State::Offline, true) => Ok(StateFilter::Offline(running)),
        (State::Offline, false) => Err(Status::invalid_argument(
            "node: an offline client has no node; expected either a node or the state OFFLINE",
        )),
    }
}
