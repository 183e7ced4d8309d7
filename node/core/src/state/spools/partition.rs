//! One partition of a spool: its records, and which of them are done.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    state::spools::{
        Block, Chunk, ChunkInfo, ChunkReadError, ChunkTimes, PartitionId, SpoolLimits, SpoolRecord,
        offset_set::OffsetSet,
    },
    time::{ClusterTime, WallTime},
};

/// The memory that a block takes beside its data.
const BLOCK_OVERHEAD: u64 = 128;

/// - Each offset below `next` is in `done`, in a chunk or in a block.
/// - The blocks follow the chunks, and reach up to `next` without a gap.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    pub(super) next: u64,
    /// Acknowledged or dropped.
    pub(super) done: OffsetSet,
    pub(super) chunks: OrdMap<u64, Arc<Chunk>>,
    pub(super) blocks: OrdMap<u64, Block>,
    pub(super) sealed_bytes: u64,
    pub(super) open_bytes: u64,
    /// Its own limit, if that of all spools is not the only one.
    pub(super) max_bytes: Option<u64>,
    /// Whether its oldest records may be dropped for a smaller partition when a shared limit is reached.
    pub(super) is_evictable: bool,
    /// Not stored, and so different on each node: only its changes have a meaning.
    pub(super) acknowledged: u64,
    /// Whether its records are those of a stream.
    pub(super) is_of_stream: bool,
    /// Of a stream: the latest time of the records that were dropped before its oldest one, and from feature level 11 on, of those
    /// that were skipped as damaged. Stored from level 10 on.
    pub(super) dropped_until: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolBacklog {
    pub messages: u64,
    pub bytes: u64,
    /// When the oldest chunk or block that has a pending record began.
    pub oldest: Option<ClusterTime>,
}

/// Where a record is.
#[derive(Clone, Copy, Debug)]
pub enum Segment<'a> {
    Chunk(&'a Arc<Chunk>),
    /// With the offset of its first record.
    Block(u64, &'a Block),
}

impl Segment<'_> {
    pub fn offsets(self) -> Range<u64> {
        match self {
            Self::Chunk(chunk) => chunk.info().offsets(),
            Self::Block(first, block) => first..first + u64::from(block.records),
        }
    }

    fn bytes(self) -> u64 {
        match self {
            Self::Chunk(chunk) => chunk.info().bytes.into(),
            Self::Block(_, block) => block.data.len() as u64 + BLOCK_OVERHEAD,
        }
    }
}

impl SpoolBacklog {
    #[must_use]
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            messages: self.messages + other.messages,
            bytes: self.bytes + other.bytes,
            oldest: self.oldest.into_iter().chain(other.oldest).min(),
        }
    }

    pub(super) fn of<'a>(partitions: impl Iterator<Item = &'a Arc<Partition>>) -> Self {
        partitions.fold(Self::default(), |sum, partition| {
            sum.plus(partition.backlog())
        })
    }
}

impl Partition {
    /// Without records.
    pub fn new(id: PartitionId) -> Self {
        let (next, mut done) = (id.first_offset(), OffsetSet::default());
        done.add(std::iter::once(0..next));
        Self {
            next,
            done,
            is_of_stream: id.spool.is_of_stream(),
            ..Self::default()
        }
    }

    /// The offset that the next record gets.
    pub fn next_offset(&self) -> u64 {
        self.next
    }

    /// The first offset from `offset` on that is neither acknowledged nor dropped.
    #[inline]
    pub fn next_pending(&self, offset: u64) -> u64 {
        self.done.next_missing(offset)
    }

    #[inline]
    pub fn is_done(&self, offset: u64) -> bool {
        self.next_pending(offset) != offset
    }

    /// How many records are neither acknowledged nor dropped.
    pub fn pending(&self) -> u64 {
        self.next - self.done.count()
    }

    pub fn backlog(&self) -> SpoolBacklog {
        SpoolBacklog {
            messages: self.pending(),
            bytes: self.bytes(),
            oldest: self.oldest_time(),
        }
    }

    /// Rises with acknowledgements, and not with drops.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// About how many runs of pending records lie between done ones. Each costs memory, and time in apply.
    pub(crate) fn gaps(&self) -> usize {
        self.done.ranges()
    }

    /// How many of these offsets are pending.
    pub fn pending_in(&self, ranges: &[Range<u64>]) -> u64 {
        let mut done = self.done.clone();
        done.add(
            ranges
                .iter()
                .map(|range| range.start..range.end.min(self.next)),
        );
        done.count() - self.done.count()
    }

    /// The pending records from `offset` on: at most `count`, and none after they have reached `bytes`. Blocks while it
    /// reads files.
    ///
    /// # Errors
    /// [`ChunkReadError`]: a file is missing or damaged.
    pub fn read_pending(
        &self,
        mut offset: u64,
        count: usize,
        bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, ChunkReadError> {
        let (mut records, mut total) = (Vec::new(), 0);
        while let first = self.next_pending(offset)
            && let Some(segment) = self.segment(first)
        {
            offset = segment.offsets().end;
            let data = match segment {
                Segment::Chunk(chunk) => chunk.read()?,
                Segment::Block(_, block) => block.data.clone(),
            };
            let mut rest = &*data;
            for at in segment.offsets() {
                let record;
                (record, rest) = SpoolRecord::split(rest).ok_or(ChunkReadError)?;
                if at < first || self.is_done(at) {
                    continue;
                }
                total += record.len();
                records.push((at, data.slice_ref(record)));
                if records.len() >= count || total >= bytes {
                    return Ok(records);
                }
            }
        }
        Ok(records)
    }

    /// The limits of all spools, lowered by its own.
    pub fn limits(&self, all: SpoolLimits) -> SpoolLimits {
        let spool_bytes = all.spool_bytes.min(self.max_bytes.unwrap_or(u64::MAX));
        SpoolLimits { spool_bytes, ..all }
    }

    /// What limits count. A chunk counts in full until all its records are done.
    pub fn bytes(&self) -> u64 {
        self.sealed_bytes + self.open_bytes
    }

    pub fn segment(&self, offset: u64) -> Option<Segment<'_>> {
        let block = self.blocks.get_prev(&offset);
        let segment = match block {
            Some((first, block)) => Segment::Block(*first, block),
            None => Segment::Chunk(self.chunks.get_prev(&offset)?.1),
        };
        segment.offsets().contains(&offset).then_some(segment)
    }

    /// When the oldest chunk or block that has a pending record began.
    pub fn oldest_time(&self) -> Option<ClusterTime> {
        Some(match self.oldest()? {
            Segment::Chunk(chunk) => chunk.info().time,
            Segment::Block(_, block) => block.time,
        })
    }

    /// What would remain after [`Self::drop_oldest`].
    pub(super) fn bytes_after_oldest(&self) -> u64 {
        self.bytes() - self.oldest().map_or(0, Segment::bytes)
    }

    pub(super) fn append(&mut self, block: &Block) {
        if block.records > 0 {
            self.open_bytes += Segment::Block(self.next, block).bytes();
            self.blocks.insert(self.next, block.clone());
            self.next += u64::from(block.records);
        }
    }

    /// Marks offsets as done, and removes the chunks and leading blocks that have nothing else.
    pub(super) fn complete(&mut self, ranges: &[Range<u64>]) {
        let next = self.next;
        self.done
            .add(ranges.iter().map(|range| range.start..range.end.min(next)));
        // Not only leading chunks: one message that nobody acknowledges must not keep all later ones.
        let started = self.chunks.range(..self.done.end());
        let finished = started.filter(|(_, chunk)| self.done.covers(&chunk.info().offsets()));
        let finished: Vec<u64> = finished.map(|(first, _)| *first).collect();
        for first in finished {
            if let Some(chunk) = self.chunks.remove(&first) {
                self.sealed_bytes -= Segment::Chunk(&chunk).bytes();
                if first < self.next_pending(0) {
                    self.dropped_until = self
                        .dropped_until
                        .max(chunk.times().map(|times| times.latest));
                }
            }
        }
        while let Some((first, block)) = self.blocks.get_min()
            && let segment = Segment::Block(*first, block)
            && self.done.covers(&segment.offsets())
        {
            self.open_bytes -= segment.bytes();
            if self.is_of_stream {
                let latest = ChunkTimes::new(&block.data, block.time).latest;
                self.dropped_until = self.dropped_until.max(Some(latest));
            }
            self.blocks.remove(&segment.offsets().start);
        }
    }

    /// Drops the oldest chunk or block. Returns how many of its records were pending.
    pub(super) fn drop_oldest(&mut self) -> u64 {
        let before = self.pending();
        if let Some(offsets) = self.oldest().map(Segment::offsets) {
            self.complete(&[offsets]);
        }
        before - self.pending()
    }

    /// Joins the blocks into a chunk.
    pub(super) fn seal(&mut self, partition: PartitionId) -> Option<Arc<Chunk>> {
        self.seal_below(partition, self.next)
    }

    /// Joins the blocks before `end`, at which one must begin unless it is the next offset.
    pub(super) fn seal_below(&mut self, partition: PartitionId, end: u64) -> Option<Arc<Chunk>> {
        let all = std::mem::take(&mut self.blocks);
        self.blocks.extend(
            all.range(end..)
                .map(|(first, block)| (*first, block.clone())),
        );
        let blocks = || all.range(..end).map(|(_, block)| block);
        let (first, oldest) = all.range(..end).next()?;
        let parts: Vec<&[u8]> = blocks().map(|block| &*block.data).collect();
        let data = parts.concat();
        let info = ChunkInfo {
            partition,
            first: *first,
            records: (end - first) as u32,
            bytes: data.len() as u32,
            time: oldest.time,
            checksum: crc32c::crc32c(&data),
        };
        let times = partition.spool.is_of_stream().then(|| {
            let newest = blocks().map(|block| block.time).max();
            ChunkTimes::new(&data, newest.unwrap_or_default())
        });
        let chunk = Arc::new(Chunk::new(info, Some(data.into())).with_times(times));
        self.chunks.insert(info.first, Arc::clone(&chunk));
        self.sealed_bytes += u64::from(info.bytes);
        self.open_bytes -= u64::from(info.bytes) + BLOCK_OVERHEAD * parts.len() as u64;
        Some(chunk)
    }

    fn oldest(&self) -> Option<Segment<'_>> {
        match self.chunks.get_min() {
            Some((_, chunk)) => Some(Segment::Chunk(chunk)),
            None => {
                let (first, block) = self.blocks.get_min()?;
                Some(Segment::Block(*first, block))
            }
        }
    }
}
