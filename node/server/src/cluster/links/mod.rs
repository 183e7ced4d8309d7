//! Opens and keeps the links between the nodes that serve: a pair has one for each shard.
//!
//! `commands::serve` starts the one [`Hub`]; control's driver tells it which links should exist. A stream that stands is given to
//! the shard that carries its link (`links::carrier`). What a message means, and who gets it, is decided in core.

pub mod carrier;
mod hello;
mod hub;
mod opener;
mod peer_reachability;
mod reach;

#[cfg(test)]
mod hub_test;

pub use hub::{Hub, HubHandle, Parts};
pub use opener::Directory;
