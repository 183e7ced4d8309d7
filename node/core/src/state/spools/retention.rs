//! The partitions of streams: finding a time or a record, and dropping records by age and size.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{
    state::spools::{
        Chunk, ChunkInfo, ChunkReadError, ChunkTimes, Partition, PartitionId, Segment, SpoolId,
        Spools,
    },
    time::{ClusterTime, WallTime},
};

impl Segment<'_> {
    /// Some whole records around this offset, and the offset of the first. Blocks while it reads a file.
    pub(in crate::state) fn read_piece(self, offset: u64) -> Result<(u64, Bytes), ChunkReadError> {
        match self {
            Self::Chunk(chunk) => chunk.read_piece(offset),
            Self::Block(first, block) => Ok((first, block.data.clone())),
        }
    }
}

impl Partition {
    /// An offset before which all records are older than `time`. The first newer one is in its chunk, or among the blocks.
    pub(crate) fn first_since(&self, time: WallTime) -> u64 {
        let mut chunks = self.chunks.iter();
        let chunk = chunks.find(|(_, one)| one.times().is_none_or(|times| times.latest >= time));
        let block = self.blocks.get_min().map(|(first, _)| first);
        let first = chunk.map(|(first, _)| first).or(block);
        self.next_pending(first.copied().unwrap_or(self.next))
    }

    /// Whether it has dropped a record of this time or a later one.
    pub fn has_dropped_since(&self, time: WallTime) -> bool {
        self.dropped_until.is_some_and(|latest| latest >= time)
    }

    pub(in crate::state) fn dropped_until(&self) -> Option<WallTime> {
        self.dropped_until
    }

    /// The earliest time in its oldest chunk or block.
    pub(in crate::state) fn earliest(&self) -> Option<WallTime> {
        match self.segment(self.next_pending(0))? {
            Segment::Chunk(chunk) => Some(chunk.times()?.earliest),
            Segment::Block(_, block) => Some(ChunkTimes::new(&block.data, block.time).earliest),
        }
    }

    /// The last pending offset below `end`.
    pub(in crate::state) fn previous_pending(&self, end: u64) -> Option<u64> {
        self.done.previous_missing(end.min(self.next))
    }

    /// The offset from which on `count` records are pending, or else the oldest.
    pub fn first_of_last(&self, count: u64) -> u64 {
        let (mut start, mut left) = (self.next, count);
        while left > 0
            && let Some(last) = self.previous_pending(start)
            && let Some(segment) = self.segment(last)
        {
            start = segment.offsets().start.max((last + 1).saturating_sub(left));
            left -= last + 1 - start;
        }
        start
    }

    /// When the chunk or block with the first pending record from `offset` on began, and about how many bytes follow that offset.
    pub(in crate::state) fn unread(&self, offset: u64) -> Option<(ClusterTime, u64)> {
        let first = self.next_pending(offset);
        let time = match self.segment(first)? {
            Segment::Chunk(chunk) => chunk.info().time,
            Segment::Block(_, block) => block.time,
        };
        let records = self.pending_in(std::slice::from_ref(&(first..self.next)));
        let bytes = u128::from(self.bytes()) * u128::from(records) / u128::from(self.pending());
        Some((time, bytes as u64))
    }

    /// The offsets between two kept records, if the earlier is older than `time` and the later is not.
    pub(in crate::state) fn hole_at(&self, time: WallTime) -> Option<Range<u64>> {
        let mut holes = self.done.holes();
        let hole = holes.find(|hole| hole.end == self.first_since(time))?;
        let next = match self.chunks.get(&hole.end) {
            Some(chunk) => chunk.times().map(|times| times.earliest),
            None => (self.blocks.get(&hole.end)).and_then(|one| ChunkTimes::of_record(&one.data)),
        };
        next.is_none_or(|next| next >= time).then(|| hole.clone())
    }

    fn has_expired_chunk(&self, now: ClusterTime, max_age: Duration) -> bool {
        let oldest = self.chunks.get_min().and_then(|(_, chunk)| chunk.times());
        oldest.is_some_and(|times| now.since(times.newest_block) >= max_age)
    }
}

impl Spools {
    /// The streams in which [`Self::apply_retention`] may have something to do, in order.
    pub(in crate::state) fn due_for_retention(&self, now: ClusterTime) -> Vec<SpoolId> {
        let mut due = Vec::from_iter(self.retention.due(now));
        due.sort_unstable();
        due
    }

    /// Seals blocks of `chunk_age`, and drops the chunks that are older than `max_age` or exceed the partition's own limit.
    /// No chunk spans more than `span`, since it stays until its newest block expires. Returns `None` if nothing was due, and
    /// otherwise the new chunks.
    pub(in crate::state) fn apply_retention(
        &mut self,
        id: PartitionId,
        now: ClusterTime,
        (max_age, chunk_age): (Duration, Duration),
        span: Duration,
    ) -> Option<Vec<Arc<Chunk>>> {
        let (partition, limits) = (self.partition(id)?, self.enforced_limits());
        let is_surplus = |one: &Partition| {
            one.has_expired_chunk(now, max_age)
                || one.bytes() > one.limits(limits).spool_bytes && one.bytes_after_oldest() > 0
        };
        let due = |one: &Partition| {
            let oldest = one.blocks.get_min().map(|(_, block)| block.time);
            oldest.filter(|time| now.since(*time) >= chunk_age)
        };
        if due(partition).is_none() && !is_surplus(partition) {
            self.schedule_retention(id, (max_age, chunk_age));
            return None;
        }
        let sealed = self.update(id, |partition| {
            let mut sealed = Vec::new();
            while let Some(oldest) = due(partition) {
                let mut blocks = partition.blocks.iter();
                let later = blocks.find(|(_, block)| block.time.since(oldest) > span);
                let end = later.map_or(partition.next, |(first, _)| *first);
                sealed.extend(partition.seal_below(id, end));
            }
            while is_surplus(partition) {
                partition.drop_oldest();
            }
            sealed.retain(|chunk| !partition.is_done(chunk.info().first));
            sealed
        });
        self.release_held();
        self.schedule_retention(id, (max_age, chunk_age));
        sealed
    }

    /// Any change of the partition or of the limits makes it due again.
    fn schedule_retention(&mut self, id: PartitionId, (max_age, chunk_age): (Duration, Duration)) {
        let next = self.partition(id).and_then(|partition| {
            let seal = partition
                .blocks
                .get_min()
                .map(|(_, block)| block.time + chunk_age);
            let times = partition
                .chunks
                .get_min()
                .and_then(|(_, chunk)| chunk.times());
            seal.into_iter()
                .chain(times.map(|times| times.newest_block + max_age))
                .min()
        });
        match next {
            Some(at) => self.retention.set(id.spool, at),
            None => _ = self.retention.remove(id.spool),
        }
    }

    /// Remembers the latest time of a damaged chunk before it is skipped. Times are out of order, so its neighbours do not tell it.
    pub(in crate::state) fn note_lost_chunk(&mut self, info: &ChunkInfo) {
        self.update(info.partition, |partition| {
            let times = partition
                .chunks
                .get(&info.first)
                .and_then(|one| one.times());
            let latest = times.map(|times| times.latest);
            partition.dropped_until = partition.dropped_until.max(latest);
        });
    }

    pub(in crate::state) fn set_dropped_until(&mut self, id: PartitionId, time: Option<WallTime>) {
        self.update(id, |partition| partition.dropped_until = time);
    }
}
