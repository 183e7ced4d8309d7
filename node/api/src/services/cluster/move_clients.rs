//! Moves clients between the nodes: `mainstay node drain` and `cluster rebalance`. How many each has is also in `status.rs`.

use mainstay_proto::{
    internal::v1::SetDrainRequest,
    mainstay::v1::{
        DrainNodeResponse, NodeClients, RebalanceClusterRequest, RebalanceClusterResponse,
    },
};
use tonic::Status;

use crate::cluster::monitoring::Observer;

/// Begins to drain a member.
pub(super) async fn drain(
    observer: &Observer,
    node: &str,
    per_second: i64,
) -> Result<DrainNodeResponse, Status> {
    let request = SetDrainRequest {
        drains: true,
        per_second: rate(per_second),
    };
    let connections = observer.set_drain(node, request).await?.connections;
    // That node is not ready any more.
    let nodes = observer.clients().await.nodes;
    Ok(DrainNodeResponse {
        connections,
        others_ready: nodes.iter().any(|node| node.clients.is_ready),
    })
}

/// Has each node that has more connections than the mean close what it has above it, once.
pub(super) async fn rebalance(
    observer: &Observer,
    asked: RebalanceClusterRequest,
) -> Result<RebalanceClusterResponse, Status> {
    let RebalanceClusterRequest {
        per_second,
        dry_run,
    } = asked;
    if per_second == 0 && !dry_run {
        return Err(Status::invalid_argument("the rate must be at least 1"));
    }
    let mut shares = observer.clients().await;
    if !dry_run {
        let untold = observer.move_clients(&shares.nodes, rate(per_second)).await;
        shares.missing.extend(untold);
    }
    shares.nodes.sort_by(|one, other| one.name.cmp(&other.name));
    let nodes = shares.nodes.into_iter().map(|node| NodeClients {
        name: node.name,
        connections: node.clients.connections,
        ready: node.clients.is_ready,
        closes: node.surplus,
    });
    Ok(RebalanceClusterResponse {
        nodes: nodes.collect(),
        missing_nodes: shares.missing,
    })
}

/// The field's limits keep it in range.
fn rate(per_second: i64) -> u32 {
    u32::try_from(per_second).unwrap_or(u32::MAX)
}
