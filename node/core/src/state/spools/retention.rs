//! The partitions of streams: finding a time, and dropping records by age and size.

use std::{ops::Range, sync::Arc, time::Duration};

use crate::{
    state::spools::{Chunk, ChunkTimes, Partition, PartitionId, Spools},
    time::{ClusterTime, WallTime},
};

impl Partition {
    /// An offset before which all records are older than `time`. The first newer one is in its chunk, or among the blocks.
    #[doc(hidden)]
    pub fn first_since(&self, time: WallTime) -> u64 {
        let mut chunks = self.chunks.iter();
        let chunk = chunks.find(|(_, one)| one.times().is_none_or(|times| times.latest >= time));
        let block = self.blocks.get_min().map(|(first, _)| first);
        let first = chunk.map(|(first, _)| first).or(block);
        self.next_pending(first.copied().unwrap_or(self.next))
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
    /// Seals blocks of `chunk_age`, and drops the chunks that are older than `max_age` or exceed the partition's own limit.
    /// Returns `None` if nothing was due, and otherwise the new chunk, if any.
    pub(in crate::state) fn apply_retention(
        &mut self,
        id: PartitionId,
        now: ClusterTime,
        (max_age, chunk_age): (Duration, Duration),
    ) -> Option<Option<Arc<Chunk>>> {
        let (partition, limits) = (self.partition(id)?, self.enforced_limits());
        let is_surplus = |one: &Partition| {
            one.has_expired_chunk(now, max_age)
                || one.bytes() > one.limits(limits).spool_bytes && one.bytes_after_oldest() > 0
        };
        let oldest_block = partition.blocks.get_min().map(|(_, block)| block.time);
        let seals = oldest_block.is_some_and(|time| now.since(time) >= chunk_age);
        if !seals && !is_surplus(partition) {
            return None;
        }
        let sealed = self.update(id, |partition| {
            let sealed = seals.then(|| partition.seal(id)).flatten();
            while is_surplus(partition) {
                partition.drop_oldest();
            }
            sealed.filter(|chunk| !partition.is_done(chunk.info().first))
        });
        self.release_held();
        sealed
    }
}
