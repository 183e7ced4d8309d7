//! What one node knows of its connections, beyond the replicated state.

use mainstay_proto::internal::v1::{
    BusiestConnectionsRequest, ConnectionDetails, ConnectionOrder, ConnectionsRequest,
    DisconnectRecord, DisconnectsRequest, RefusalRecord, RefusalsRequest,
};

/// The disconnects of one client that the API shows.
pub const CLIENT_DISCONNECTS: usize = 10;
/// The disconnects in the response of one node.
pub(crate) const NODE_DISCONNECTS: usize = 500;

#[tonic::async_trait]
pub trait ConnectionSource: Send + Sync + 'static {
    /// Those that still exist, in no order.
    async fn connections(&self, request: ConnectionsRequest) -> Vec<ConnectionDetails>;

    /// The highest rate first; none whose rate is 0.
    async fn busiest(&self, request: BusiestConnectionsRequest) -> Vec<ConnectionDetails>;

    /// The most recent first; at most [`NODE_DISCONNECTS`].
    async fn disconnects(&self, request: DisconnectsRequest) -> Vec<DisconnectRecord>;

    /// In no order.
    fn refusals(&self, _: RefusalsRequest) -> Vec<RefusalRecord> {
        Vec::new()
    }
}

/// Keeps the `limit` connections with the highest rates, the highest first.
pub(crate) fn keep_busiest<T>(
    connections: &mut Vec<T>,
    details: impl Fn(&T) -> &ConnectionDetails,
    order: ConnectionOrder,
    limit: usize,
) {
    let rate = |connection: &T| match order {
        ConnectionOrder::ReceivedMessages => details(connection).received_messages_per_second,
        ConnectionOrder::ReceivedBytes => details(connection).received_bytes_per_second,
        ConnectionOrder::SentBytes => details(connection).sent_bytes_per_second,
        ConnectionOrder::BacklogMessages => {
            (details(connection).inflight_messages + details(connection).pending_messages) as f64
        }
        ConnectionOrder::BacklogAge => details(connection).unacknowledged_seconds as f64,
    };
    connections.sort_by(|one, other| rate(other).total_cmp(&rate(one)));
    connections.truncate(limit);
}
