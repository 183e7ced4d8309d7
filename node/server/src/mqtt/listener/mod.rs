//! Where clients come in: accepting, PROXY header, TLS handshake, the request of a WebSocket, CONNECT, password; then
//! a shard goes on.
//!
//! Runs on the general runtime, or with TLS on the login runtime. Everything before the login is bounded by [`Bounds`]; a
//! storm of connects fills the backlog and not the memory. Nothing here decodes a packet but the first.

mod accept;
mod admission;
mod arrival;
mod backlog;
mod bind;
mod bounds;
mod connect;
mod context;
mod half_open;
mod handshake_queue;
mod login_queue;
pub mod metrics;
mod pipe;
mod proxied;
mod proxy;
mod refusal_report;
mod reject;
mod socket;
mod turn;

#[cfg(test)]
mod clients_test;
#[cfg(test)]
mod connect_test;
#[cfg(test)]
mod proxy_test;

pub use bind::{ListenError, bind};
pub use bounds::{Bounds, Gate};
pub use context::{ClientListener, ConnectedClients, ListenerContext, Options};
pub(crate) use proxied::skip_proxy_header;
