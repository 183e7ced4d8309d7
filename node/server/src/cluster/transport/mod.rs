//! Connections between the nodes of one cluster, all with mutual TLS: gRPC for calls, streams of frames for links.
//!
//! Called by `raft`, `cluster::links`, `cluster::monitoring` and `commands::serve`. A client connects only to the node whose name the certificate
//! carries, a server takes a call or link only from the node that the caller's certificate names. Nothing here
//! knows what the calls mean.

mod call_stream;
mod caller;
mod channel;
mod channels;
mod cluster_id;
mod connect;
mod dial;
mod endpoint;
mod error;
mod first_read_timeout;
mod foreign_nodes;
mod frames;
mod identity;
pub mod metrics;
mod node_names;
mod refused;
mod server;
mod stream;
mod untrusted;

#[cfg(test)]
mod call_stream_test;
#[cfg(test)]
mod channel_test;
#[cfg(test)]
mod link_test;
#[cfg(test)]
mod renewal_test;
#[cfg(test)]
pub(crate) mod testing;

pub use call_stream::{CallStream, Responses, StreamedCall, serve_calls};
pub use caller::{CallingNode, claim_cluster, said_of_recovery};
#[cfg(test)]
pub(crate) use channels::Route;
pub use channels::{Channels, ClusterStub, ObserveStub};
pub use cluster_id::{BadClusterId, ClusterId, SharedClusterId};
pub use connect::{CONNECT_TIMEOUT, ConnectError};
pub use dial::Dialler;
pub use endpoint::Endpoint;
pub use error::{Error, StreamError};
pub use foreign_nodes::{ForeignNode, ForeignNodes};
pub use frames::Frames;
pub use identity::{Credentials, Identity};
pub use refused::is_refused;
pub use server::{ClusterListener, IncomingLink};
pub use stream::Stream;
pub use untrusted::UntrustedPeer;
