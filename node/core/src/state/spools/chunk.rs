//! Sealed runs of records, and the addresses of records.
//!
//! Where a chunk's data is, in memory or in a file, differs between nodes. Apply must use only its [`ChunkInfo`].

use std::{
    fmt, io,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ids::LogPosition,
    state::spools::{ChunkTimes, piece_index::Pieces},
    time::ClusterTime,
};

/// Of a group, the position of the command that created it. Those of integrations are above all positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SpoolId(pub LogPosition);

/// With an offset, the address of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId {
    pub spool: SpoolId,
    /// A [`super::Generation`].
    pub generation: u32,
    pub number: u16,
}

impl SpoolId {
    const INTEGRATION: u64 = 1 << 63;
    const STREAM: u64 = 1 << 62;

    /// The backlog of the integration with this number. One command can create several, so they are counted.
    pub(crate) fn of_integration(number: u64) -> Self {
        Self(LogPosition(Self::INTEGRATION | (number << 1)))
    }

    /// The spool of a stream, in place of an integration's. It sorts after those of all integrations.
    pub(crate) fn to_stream(self) -> Self {
        Self(LogPosition(self.0.0 | Self::STREAM))
    }

    pub fn is_of_stream(self) -> bool {
        self.0.0 >= Self::INTEGRATION | Self::STREAM
    }

    /// Also true for a stream, which gets its messages in the same way.
    pub fn is_of_integration(self) -> bool {
        self.0.0 & Self::INTEGRATION != 0
    }

    pub(crate) fn is_of_dead_letters(self) -> bool {
        self.is_of_integration() && !self.is_of_stream() && self != self.backlog()
    }

    /// The second spool of the integration that has this backlog.
    #[must_use]
    pub fn dead_letters(self) -> Self {
        Self(LogPosition(self.0.0 | 1))
    }

    /// The first spool of the integration that has this one.
    #[must_use]
    pub fn backlog(self) -> Self {
        Self(LogPosition(self.0.0 & !1))
    }

    /// Its partition in the metadata log, which is the only one unless the spool is partitioned.
    pub fn partition(self) -> PartitionId {
        PartitionId {
            spool: self,
            generation: 0,
            number: 0,
        }
    }
}

/// Names a chunk. Equal values mean equal data, on every node. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChunkInfo {
    pub partition: PartitionId,
    /// The offset of its first record.
    pub first: u64,
    pub records: u32,
    pub bytes: u32,
    /// When its first record was published.
    pub time: ClusterTime,
    /// CRC-32C of the data.
    pub checksum: u32,
}

impl ChunkInfo {
    pub fn offsets(&self) -> Range<u64> {
        self.first..self.first.saturating_add(self.records.into())
    }

    /// Whether `data` has the chunk's length and checksum.
    pub fn matches(&self, data: &[u8]) -> bool {
        data.len() == self.bytes as usize && crc32c::crc32c(data) == self.checksum
    }
}

/// The file of a chunk. It is dropped with the last copy of the state that names the chunk.
pub trait ChunkFile: fmt::Debug + Send + Sync {
    /// The verified data; `None` if the file is missing or damaged. Blocks, so no shard may call it.
    fn read(&self) -> Option<Bytes>;

    /// A copy of some bytes, which the caller verifies.
    fn read_range(&self, range: Range<usize>) -> Option<Bytes> {
        self.read()?.get(range).map(Bytes::copy_from_slice)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a spool file is missing or damaged")]
pub struct ChunkReadError;

impl From<ChunkReadError> for io::Error {
    fn from(error: ChunkReadError) -> Self {
        Self::other(error)
    }
}

pub struct Chunk {
    info: ChunkInfo,
    /// Only of a stream.
    times: Option<ChunkTimes>,
    location: Mutex<Location>,
    pub(super) pieces: Pieces,
}

#[derive(Clone)]
enum Location {
    /// A snapshot named it, and the node has not set its file yet.
    Unknown,
    Memory(Bytes),
    File(Arc<dyn ChunkFile>),
}

impl Chunk {
    /// `data` must match `info`.
    pub fn new(info: ChunkInfo, data: Option<Bytes>) -> Self {
        let location = Mutex::new(data.map_or(Location::Unknown, Location::Memory));
        Self {
            info,
            times: None,
            location,
            pieces: Pieces::default(),
        }
    }

    pub(super) fn with_times(self, times: Option<ChunkTimes>) -> Self {
        Self { times, ..self }
    }

    pub(crate) fn times(&self) -> Option<&ChunkTimes> {
        self.times.as_ref()
    }

    pub fn info(&self) -> &ChunkInfo {
        &self.info
    }

    pub fn in_memory(&self) -> Option<Bytes> {
        match &*self.location() {
            Location::Memory(data) => Some(data.clone()),
            Location::Unknown | Location::File(_) => None,
        }
    }

    /// The data, read from the file if necessary.
    ///
    /// # Errors
    /// [`ChunkReadError`]: the file is missing or damaged.
    pub fn read(&self) -> Result<Bytes, ChunkReadError> {
        // Unlocked first: a shard must not wait for the disk.
        let location = self.location().clone();
        match location {
            Location::Unknown => Err(ChunkReadError),
            Location::Memory(data) => Ok(data),
            Location::File(file) => file.read().ok_or(ChunkReadError),
        }
    }

    /// A copy of some bytes, not verified. Blocks as [`Self::read`] does.
    pub(super) fn read_range(&self, range: Range<usize>) -> Option<Bytes> {
        let location = self.location().clone();
        match location {
            Location::Unknown => None,
            Location::Memory(data) => data.get(range).map(Bytes::copy_from_slice),
            Location::File(file) => file.read_range(range),
        }
    }

    /// Frees the memory of the data, which is read from `file` from now on.
    pub fn set_file(&self, file: Arc<dyn ChunkFile>) {
        let before = std::mem::replace(&mut *self.location(), Location::File(file));
        if let Location::Memory(data) = before
            && self.info.partition.spool.is_of_stream()
        {
            self.pieces.index(&data);
        }
    }

    fn location(&self) -> MutexGuard<'_, Location> {
        self.location.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PartialEq for Chunk {
    fn eq(&self, other: &Self) -> bool {
        self.info == other.info
    }
}

impl Eq for Chunk {}

// Debug output reaches logs, so it has no data.
impl fmt::Debug for Chunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.info.fmt(f)
    }
}
