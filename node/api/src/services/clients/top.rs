//! ListTopClients. Each node ranks its own connections.

use mainstay_core::ids::{Epoch, LogPosition};
use mainstay_proto::{
    internal::v1::{BusiestConnectionsRequest, ConnectionOrder},
    mainstay::v1::{
        ListTopClientsRequest, ListTopClientsResponse, list_top_clients_request::Order,
    },
};
use tonic::Status;

use crate::{
    context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest},
    services::clients::{
        messages,
        scope::{Scope, Selection},
    },
};

const DEFAULT_LIMIT: u32 = 20;

pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &ListTopClientsRequest,
) -> Result<ListTopClientsResponse, Status> {
    let state = context.cluster().read().await?;
    let selection = Selection {
        folder_id: &request.folder_id,
        space_id: &request.space_id,
        principal_id: "",
    };
    let scope = Scope::new(caller, &state, selection)?;
    let order = match request.order() {
        Order::Unspecified | Order::ReceivedMessages => ConnectionOrder::ReceivedMessages,
        Order::ReceivedBytes => ConnectionOrder::ReceivedBytes,
        Order::SentBytes => ConnectionOrder::SentBytes,
    };
    let limit = u32::try_from(request.limit).ok().filter(|limit| *limit > 0);
    let question = BusiestConnectionsRequest {
        space_id: request.space_id.clone(),
        folder_id: match &scope {
            Scope::Folder(folder) => folder.to_string(),
            _ => request.folder_id.clone(),
        },
        order: order.into(),
        limit: limit.unwrap_or(DEFAULT_LIMIT),
    };
    let monitoring = &context.options().monitoring;
    let found = monitoring.busiest_connections(question).await;
    let clients = found.records.iter().filter_map(|(_, details)| {
        let epoch = Epoch(LogPosition(details.epoch));
        let mut running = state.nodes().filter_map(|node| node.incarnation);
        let key = running.find_map(|incarnation| state.owned_session(incarnation, epoch))?;
        let is_visible = scope.contains(state.catalog(), &key.principal);
        is_visible.then(|| messages::client(context, &state, key, Some(details)))
    });
    Ok(ListTopClientsResponse {
        clients: clients.collect(),
        missing_nodes: found.missing,
    })
}
