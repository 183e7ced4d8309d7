//! ListTopClients. Each node ranks its own connections.

use mainstay_proto::{
    internal::v1::ConnectionOrder,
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
        ranked_connections::ranked_connections,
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
        let (found, missing) = ranked_connections(context, state, scope, order, limit).await;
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
