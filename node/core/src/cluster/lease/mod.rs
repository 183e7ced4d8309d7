//! Leases: until when a node may send messages, and when the leader ends a node.
//!
//! `control` owns a [`Holder`], which asks for this node's leases, and a [`Grantor`], which answers such requests while
//! this node leads. The shards read the end of the lease from the [`LeaseEnd`] before each write. Nothing here reads a
//! clock, or changes the log.

mod grantor;
mod holder;
mod lease_bug;
mod lease_end;
mod node_health;
mod request;

#[cfg(test)]
mod grantor_test;

pub(crate) use grantor::{Grantor, LeaseDecision};
pub(crate) use holder::Holder;
pub use lease_bug::LeaseBug;
pub use lease_end::LeaseEnd;
pub(crate) use request::LeaseRequest;
