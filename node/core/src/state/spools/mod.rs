//! Spools: replicated, append-only logs of messages, with the progress of their consumers.
//!
//! A spool consists of partitions. A partition knows nothing of the rest of the state and does no work per record, so
//! that a data group can host it. Its newest records are blocks in memory; older ones are sealed into chunks,
//! which the node keeps in files. Apply never reads a chunk.

mod chunk;
mod chunk_times;
mod eviction;
mod generation;
mod held;
mod limits;
mod node_limits;
mod offset_set;
mod partition;
mod piece_index;
mod pieces;
mod reader;
mod record;
mod restore;
mod retention;
#[expect(
    clippy::module_inception,
    reason = "a file has the name of its one main type"
)]
mod spools;

pub use chunk::{Chunk, ChunkFile, ChunkInfo, ChunkReadError, PartitionId, SpoolId};
pub(crate) use chunk_times::ChunkTimes;
pub use eviction::SpoolLogin;
pub(crate) use eviction::SpoolOwners;
pub(crate) use generation::BlockPart;
pub use generation::Generation;
pub use limits::SpoolLimits;
pub use partition::{Partition, Segment, SpoolBacklog};
pub(crate) use piece_index::PIECE_BYTES;
pub(crate) use reader::SpoolReader;
pub(in crate::state) use record::device_of;
pub use record::{Block, SpoolRecord};
pub(in crate::state) use restore::ReadChunk;
pub(crate) use restore::Record;
pub use spools::{AtLimit, HeldPartitions, SpoolChanges, Spools};
