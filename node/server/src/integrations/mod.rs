//! Runs the integrations that this node owns, on threads of their own, so that no target can delay a client.
//!
//! The core's [`mainstay_core::forwarding::Forwarder`] decides what is sent, and `mainstay_targets` has the sockets.

pub mod forecast_metrics;
pub mod metrics;
pub mod stream_metrics;

mod inbound_letters;

mod inbound;
mod replay;
mod retained;
mod secret_watch;

mod connection;
mod driver;

mod forwarding;

pub use forwarding::{Forwarding, Parts};
