//! Spools as records of a snapshot or a backup.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{NodeId, SpaceId},
    state::spools::{
        Block, Chunk, ChunkInfo, ChunkReadError, ChunkTimes, Partition, PartitionId, SpoolLimits,
        Spools, offset_set::OffsetSet,
    },
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Record(Kind);

/// New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Kind {
    Limits(NodeId, SpoolLimits),
    Partition {
        id: PartitionId,
        space: SpaceId,
        /// The offset of its first block.
        open_from: u64,
        done: OffsetSet,
        is_held: bool,
        max_bytes: Option<u64>,
        is_evictable: bool,
    },
    Chunk(ChunkInfo, Option<Bytes>),
    Block(PartitionId, Block),
    /// From feature level 9 on.
    StreamChunk(ChunkInfo, Option<Bytes>, ChunkTimes),
    /// This record and the next need feature level 11.
    DiskShare(NodeId, u64),
    DiskLimits(SpoolLimits),
}

pub(in crate::state) type ReadChunk = fn(&Chunk) -> Result<bytes::Bytes, ChunkReadError>;

impl Spools {
    /// Chunks have their data if there is a function to read it, which gets one chunk at a time.
    pub(in crate::state) fn records(
        &self,
        read: Option<ReadChunk>,
    ) -> impl Iterator<Item = Result<Record, ChunkReadError>> {
        let limits = self.limits.iter();
        let limits = limits.map(|(node, limits)| Ok(Kind::Limits(*node, *limits)));
        let shares = self.disk_shares.iter();
        let shares = shares.map(|(node, share)| Kind::DiskShare(*node, *share));
        let limits = limits.chain(shares.chain(self.disk_limits.map(Kind::DiskLimits)).map(Ok));
        let partitions = self.partitions.iter();
        let partitions = partitions.flat_map(move |(id, (space, partition))| {
            let first_block = partition.blocks.get_min();
            let head = Kind::Partition {
                id: *id,
                space: *space,
                open_from: first_block.map_or(partition.next, |(first, _)| *first),
                done: partition.done.clone(),
                is_held: self.held.contains(id),
                max_bytes: partition.max_bytes,
                is_evictable: partition.is_evictable,
            };
            let chunks = partition.chunks.values().map(move |chunk| {
                let (info, data) = (*chunk.info(), read.map(|read| read(chunk)).transpose()?);
                Ok(match chunk.times() {
                    None => Kind::Chunk(info, data),
                    Some(times) => Kind::StreamChunk(info, data, *times),
                })
            });
            let blocks = partition.blocks.values();
            let blocks = blocks.map(move |block| Ok(Kind::Block(*id, block.clone())));
            std::iter::once(Ok(head)).chain(chunks).chain(blocks)
        });
        limits.chain(partitions).map(|kind| kind.map(Record))
    }

    /// Adds a record. Returns a chunk that came with its data.
    ///
    /// # Errors
    /// The rule that the record breaks.
    pub(crate) fn restore(&mut self, record: Record) -> Result<Option<Arc<Chunk>>, &'static str> {
        match record.0 {
            Kind::Limits(node, limits) => {
                self.limits.insert(node, limits);
            }
            Kind::DiskShare(node, share) => _ = self.disk_shares.insert(node, share),
            Kind::DiskLimits(limits) => self.disk_limits = Some(limits),
            Kind::Partition {
                id,
                space,
                open_from,
                done,
                is_held,
                max_bytes,
                is_evictable,
            } => {
                if self.partitions.contains_key(&id) || !done.is_valid() || open_from > 1 << 62 {
                    return Err("a partition comes once, with valid offsets");
                }
                let partition = Partition {
                    next: open_from,
                    done,
                    max_bytes,
                    is_evictable,
                    is_of_stream: id.spool.is_of_stream(),
                    ..Partition::default()
                };
                self.insert(id, space, partition);
                if is_held {
                    self.hold(id);
                }
            }
            Kind::Chunk(info, data) => return self.restore_chunk(info, data, None),
            Kind::StreamChunk(info, data, times) => {
                return self.restore_chunk(info, data, Some(times));
            }
            Kind::Block(id, block) => {
                self.update(id, |partition| partition.append(&block))
                    .ok_or("a block is of a partition")?;
            }
        }
        Ok(None)
    }

    /// After the last record: whether every pending offset has its chunk or block.
    pub(crate) fn is_complete(&self) -> bool {
        self.partitions.values().all(|(_, partition)| {
            let mut offset = partition.next_pending(0);
            while let Some(segment) = partition.segment(offset) {
                offset = partition.next_pending(segment.offsets().end);
            }
            offset == partition.next && partition.done.end() <= partition.next
        })
    }

    fn restore_chunk(
        &mut self,
        info: ChunkInfo,
        data: Option<Bytes>,
        times: Option<ChunkTimes>,
    ) -> Result<Option<Arc<Chunk>>, &'static str> {
        if data.as_ref().is_some_and(|data| !info.matches(data)) {
            return Err("the data of a chunk matches its checksum");
        }
        let has_data = data.is_some();
        let chunk = Arc::new(Chunk::new(info, data).with_times(times));
        let is_added = self.update(info.partition, |partition| {
            let last = partition.chunks.get_max();
            let fits = last.is_none_or(|(_, last)| last.info().offsets().end <= info.first)
                && info.offsets().end <= partition.next
                && partition.blocks.is_empty()
                && info.records > 0;
            if fits {
                partition.chunks.insert(info.first, Arc::clone(&chunk));
                partition.sealed_bytes += u64::from(info.bytes);
            }
            fits
        });
        if is_added != Some(true) {
            return Err("the chunks of a partition come in order, before its blocks");
        }
        Ok(has_data.then_some(chunk))
    }
}
