//! Asks the nodes for their first connections in an order, within what the caller may see.

use mainstay_core::{
    ids::{Epoch, LogPosition, SessionKey},
    state::replica::Replica,
};
use mainstay_proto::internal::v1::{BusiestConnectionsRequest, ConnectionDetails, ConnectionOrder};

use super::scope::Scope;
use crate::context::api_context::ApiContext;

/// The first connections in an order, and the nodes that did not respond.
pub(super) async fn ranked_connections(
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
