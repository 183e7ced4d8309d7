//! What people see of clients, gathered from all nodes: connection logs, the times of devices' activity,
//! what registries and brokers use, when tokens were used, and how many clients each node has. Clients that a node has above
//! its share are closed through here too.
//!
//! `commands::serve` makes one [`Observer`] and serves its [`ObserveService`] on the cluster's port; `api` asks. Nothing here is agreed
//! upon by the cluster: a node that does not answer in time is named in the answer, and its part is missing.

mod activity;
mod ask;
mod clients;
mod connection_source;
mod connections;
mod list;
mod merge_log_lines;
mod node_source;
mod nodes;
mod observer;
mod queue_times;
mod recent_refusals;
mod service;
mod tails;
mod token;
mod token_uses;
mod topic_source;
mod topics;
mod traffic;
mod usage;
mod wire;

#[cfg(test)]
mod list_test;
#[cfg(test)]
mod observer_test;

pub use activity::{Activities, Activity, ActivitySource};
pub use ask::MonitoredNode;
pub use clients::{ClientCount, ClientShares, ClientSource, NodeShare};
pub use connection_source::{CLIENT_DISCONNECTS, ConnectionSource};
pub(crate) use connection_source::{NODE_DISCONNECTS, keep_busiest};
pub use connections::NodeRecords;
pub use list::{ListError, ListedLine, LogListing, Request};
pub use node_source::NodeSource;
pub use observer::{Observer, Parts};
pub use queue_times::{MessageAge, QueueTimes};
pub use recent_refusals::{RecentRefusals, RefusalEvent};
pub use service::ObserveService;
pub use tails::{TailSpec, Tails, TooManyTails};
pub use token_uses::TokenUses;
pub use topic_source::{SubscriberQuery, TopicSource};
pub use topics::{ConnectedSubscribers, TailBatch};
pub use traffic::{BrokerTotals, ClusterTraffic, SpaceTraffic, TrafficSource};
pub use usage::{ClusterUsage, SpaceUsage, UsageOrder, UsageRequest};
