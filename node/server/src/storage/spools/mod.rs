//! The sealed chunks of all spools, one immutable file each.
//!
//! Snapshots only name chunks, so a file must be durable before a snapshot names it, and must stay until a newer snapshot is
//! durable. Files of later chunks need no sync: a start seals them again from the log. `cluster::raft` writes, sweeps and
//! repairs the files; everything else reads them through `Chunk::read`.

mod file;
pub mod metrics;
mod store;

#[cfg(test)]
mod store_test;

pub use file::StoredChunk;
pub(crate) use store::{ChunkFiles, ChunkStore};

/// The name of the store's directory in a data directory.
pub(crate) const DIRECTORY: &str = "spools";
