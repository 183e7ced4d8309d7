//! ListTopClients. Each node ranks its own connections.

use mainstay_core::{
    ids::{Epoch, LogPosition, SessionKey},
    state::replica::Replica,
};
use mainstay_proto::{
    internal::v1::{BusiestConnectionsRequest, ConnectionDetails, ConnectionOrder},
    mainstay::v1::{
        ListTopClientsRequest, ListTopClientsResponse, list_top_clients_request::Order,
    },
};
use tonic::Status;

use crate::{
    context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest},
    services::clients::{
        backlogs::{self, Ranking},
        messages,
        scope::{Scope, Selection},
    },
};

const DEFAULT_LIMIT: usize = 20;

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
    let limit = usize::try_from(request.limit)
        .ok()
        .filter(|limit| *limit > 0);
    let limit = limit.unwrap_or(DEFAULT_LIMIT);
    let (state, scope) = (&state, &scope);
    let by_rate = |order| async move {
        let (found, missing) = connections(context, state, scope, order, limit).await;
        let clients = found
            .iter()
            .map(|(key, details)| messages::client(context, state, key, Some(details)));
        (clients.collect(), missing)
    };
    let by_backlog = |ranking| backlogs::rank(context, state, scope, ranking, limit);
    let (clients, missing_nodes) = match request.order() {
        Order::Unspecified | Order::ReceivedMessages => {
            by_rate(ConnectionOrder::ReceivedMessages).await
        }
        Order::ReceivedBytes => by_rate(ConnectionOrder::ReceivedBytes).await,
        Order::SentBytes => by_rate(ConnectionOrder::SentBytes).await,
        Order::BacklogMessages => by_backlog(Ranking::Messages).await?,
        Order::BacklogAge => by_backlog(Ranking::Age).await?,
    };
    Ok(ListTopClientsResponse {
        clients,
        missing_nodes,
    })
}

/// The first connections in an order, and the nodes that did not respond.
pub(super) async fn connections(
    context: &ApiContext,
    state: &Replica,
    scope: &Scope,
    order: ConnectionOrder,
    limit: usize,
) -> (Vec<(SessionKey, ConnectionDetails)>, Vec<String>) {
    let mut question = BusiestConnectionsRequest {
        order: order.into(),
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        ..BusiestConnectionsRequest::default()
    };
    match scope {
        Scope::All | Scope::Empty => {}
        Scope::Folder(folder) => question.folder_id = folder.to_string(),
        Scope::Space(space) => question.space_id = space.id().to_string(),
        Scope::Principal(principal) => question.space_id = principal.space.id().to_string(),
    }
    let found = context
        .options()
        .monitoring
        .busiest_connections(question)
        .await;
    let connections = found.records.into_iter().filter_map(|(_, details)| {
        let epoch = Epoch(LogPosition(details.epoch));
        let mut running = state.nodes().filter_map(|node| node.incarnation);
        let key = running.find_map(|incarnation| state.owned_session(incarnation, epoch))?;
        scope
            .contains(state.catalog(), &key.principal)
            .then(|| (key.clone(), details))
    });
    (connections.collect(), found.missing)
}
