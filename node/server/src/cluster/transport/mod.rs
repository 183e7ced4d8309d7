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

pub use call_stream::Responses;
pub(crate) use call_stream::{CallStream, StreamedCall, serve_calls};
pub use caller::CallingNode;
pub(crate) use caller::{claim_cluster, said_of_recovery};
pub(crate) use channels::ObserveStub;
#[cfg(test)]
pub(crate) use channels::Route;
pub use channels::{Channels, ClusterStub};
pub use cluster_id::{BadClusterId, ClusterId, SharedClusterId};
pub(crate) use connect::CONNECT_TIMEOUT;
pub use connect::ConnectError;
pub use dial::Dialler;
pub use endpoint::Endpoint;
pub use error::{Error, StreamError};
pub(crate) use foreign_nodes::{ForeignNode, ForeignNodes};
pub use frames::Frames;
pub use identity::{Credentials, Identity};
pub(crate) use refused::is_refused;
pub use server::{ClusterListener, IncomingLink};
pub use stream::Stream;
pub use untrusted::UntrustedPeer;
