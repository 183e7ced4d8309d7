//! Forwards the backlog of an integration to its target: batches, retries, dead letters and progress.
//!
//! Control assigns an integration to this node. The node, or the simulation, then drives one [`Forwarder`] for it, and
//! has the sockets.

mod delayed_keys;
mod forwarder;
#[cfg(test)]
mod forwarder_test;
mod pending;
mod readers;
mod report;
mod request;
mod results;
#[cfg(test)]
mod results_test;
mod window;
mod withholding;

pub use forwarder::{Assignment, Forwarder, ForwarderBug, TargetLimits, share};
pub use request::{Expired, Message, Request, Response, TargetFault};
pub use results::{ResultBatch, Transformed};
