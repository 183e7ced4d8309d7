//! What the clients of registries and brokers do: on one node, and added up over several.

use std::collections::HashMap;

use mainstay_core::ids::SpaceId;
pub use mainstay_proto::internal::v1::BrokerTotals;

/// Registries and brokers in the answer of one node, the busiest: some 100 bytes each.
pub(super) const SPACES: usize = 10_000;

/// What the clients of a registry or broker do. Rates are those of the last minute.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SpaceTraffic {
    pub connections: u64,
    /// Messages that clients and the API published.
    pub messages_per_second: f64,
    pub received_bytes_per_second: f64,
    pub sent_bytes_per_second: f64,
    /// How often in the last minute a client was slowed down or refused because of a limit.
    pub limits_reached: u64,
}

impl SpaceTraffic {
    pub(super) fn add(&mut self, other: &Self) {
        self.connections += other.connections;
        self.messages_per_second += other.messages_per_second;
        self.received_bytes_per_second += other.received_bytes_per_second;
        self.sent_bytes_per_second += other.sent_bytes_per_second;
        self.limits_reached += other.limits_reached;
    }
}

/// Knows what the clients of this node do. It takes milliseconds where there are very many registries and brokers.
#[tonic::async_trait]
pub trait TrafficSource: Send + Sync + 'static {
    /// In the order of `brokers`.
    async fn broker_totals(&self, brokers: &[SpaceId]) -> Vec<BrokerTotals>;

    /// Only of registries and brokers that have clients, or had some within the last minute.
    fn traffic(&self) -> HashMap<SpaceId, SpaceTraffic>;
}

/// What all nodes together know.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterTraffic {
    pub spaces: HashMap<SpaceId, SpaceTraffic>,
    /// The names of nodes that did not answer.
    pub missing: Vec<String>,
}

pub(super) fn add_totals(sum: &mut BrokerTotals, node: &BrokerTotals) {
    sum.connections += node.connections;
    sum.persistent_connections += node.persistent_connections;
    sum.subscriptions += node.subscriptions;
    sum.received_messages += node.received_messages;
    sum.sent_messages += node.sent_messages;
    sum.received_bytes += node.received_bytes;
    sum.sent_bytes += node.sent_bytes;
}

/// The busiest, so that an answer has a bounded size.
pub(super) fn busiest(traffic: HashMap<SpaceId, SpaceTraffic>) -> Vec<(SpaceId, SpaceTraffic)> {
    let mut traffic: Vec<_> = traffic.into_iter().collect();
    if traffic.len() > SPACES {
        let load = |of: &SpaceTraffic| of.messages_per_second + of.connections as f64;
        traffic.sort_by(|(_, one), (_, other)| load(other).total_cmp(&load(one)));
        traffic.truncate(SPACES);
    }
    traffic
}
