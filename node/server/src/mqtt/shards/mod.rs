//! Shards: one thread each, with the sockets and the core state of its connections.
//!
//! `listener` hands authenticated connections over through [`Shards`], the driver of `control` its events, `cluster::links` the
//! streams of links to other nodes. Nothing here decides about messages: that is `mainstay_core::shard`. Between a
//! socket and its session there is no channel, and only the lock of the round (`threads`).

mod activity;
mod activity_file;
mod client_events;
mod close;
mod close_clients;
mod conn;
mod connection_count;
mod connection_log_sink;
mod connection_source;
mod control_requests;
mod disconnects;
mod driver;
mod fetch;
mod flush;
mod handle;
mod handover;
mod latency;
mod layers;
mod mailbox;
pub mod metrics;
#[cfg(test)]
mod order_test;
mod outgoing_batches;
mod pipelined;
mod placement;
mod publish_quotas;
mod publisher;
mod query;
mod rate_window;
mod read;
mod refused_login_lines;
mod scratch;
mod space_counters;
mod space_traffic;
mod statistics_requests;
mod system_topics;
mod threads;
mod topics;
mod totals;
mod traffic_history;
#[cfg(test)]
mod usage_test;

pub use activity::ActivityTable;
pub use activity_file::ActivityFile;
pub(crate) use connection_count::ConnectionCount;
pub use connection_count::CountedConnection;
pub use connection_log_sink::ConnectionLogSink;
pub use handle::{Options, REQUESTS, Shards};
pub(crate) use handover::Admission;
pub(crate) use handover::Handover;
pub use handover::ListenerKind;
pub(crate) use pipelined::PipelinedPublishes;
pub use placement::ConnectionLimits;
pub(crate) use placement::ShardSeat;
pub use publish_quotas::QuotaRates;
pub use publisher::{PublishError, Publisher};
pub use space_traffic::TrafficTable;
