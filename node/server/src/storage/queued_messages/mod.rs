//! Contents of queued messages for which memory has no room: they lie on disk until no state refers to them any more, neither the
//! newest nor one that a snapshot or a backup is being made of.
//!
//! The agreed state holds every queued message, but only the newest with topic and payload; the rest lies in a sled
//! database of this module. `raft` shows each message to a [`ContentCache`], and the thread `fetch-0` reads them back for the shards.
//! Log and snapshots have every content too, so that nothing here outlives the process: a start begins with an empty
//! folder, and no damage to an old one can matter. While the process runs it needs the disk all the same: a content that
//! cannot be written or read back stops the node, which would lose the message otherwise.

mod chunk;
mod disk;
mod error;
mod memory_bound;
pub mod metrics;
mod writer;

#[cfg(test)]
mod contents_test;

pub use error::Error;
pub use memory_bound::ContentCache;

/// The folder in a data folder where commands that read a whole state have its contents. Not that of the node: what an interrupted
/// command leaves belongs to whoever ran it.
pub const FOLDER_OF_COMMANDS: &str = "contents-of-command";

use std::{path::Path, sync::Arc};

use tokio::sync::mpsc;

use crate::{
    runtime::tasks::{Kind, Tasks},
    storage::raft_log::DiskSpace,
};

/// Batches of messages on their way to the disk, of 1 MiB each; above it, apply waits. A disk that falls behind for a
/// moment holds nothing up, and memory has at most so much above the bound.
const BATCHES: usize = 16;

/// Makes the folder anew and starts the thread that writes. Blocks on the disk.
///
/// `bound` is how many bytes of contents stay in memory.
///
/// # Errors
/// A folder that cannot be emptied or written.
pub fn open(tasks: &Tasks, folder: &Path, bound: usize) -> Result<ContentCache, Error> {
    let (sender, items) = mpsc::channel(BATCHES);
    let disk = Arc::new(disk::Disk::open(folder, sender.downgrade(), DiskSpace::of)?);
    let writer = writer::Writer::new(disk, items);
    tasks
        .spawn_thread(Kind::Contents, 0, move || writer.run())
        .map_err(Error::Thread)?;
    Ok(ContentCache::new(bound, sender))
}
