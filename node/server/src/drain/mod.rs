//! Sends the clients of this node to others: before it ends, for a while, or because it has more than its share.
//!
//! `commands::serve` starts a [`Drainer`] and ends the node through it; `api::services::cluster` has the calls for it. It decides
//! when clients are closed and at which rate, and nothing about a session: that is `mainstay_core::shard`.

mod close_at_rate;
mod drainer;
mod end_request;
pub mod metrics;

pub use drainer::{Drainer, FinalDrain};
pub use end_request::EndRequest;
