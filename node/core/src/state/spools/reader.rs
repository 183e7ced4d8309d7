//! Reads the pending records of a partition in order, and asks for chunks that are in files.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes};

use crate::{
    state::spools::{Chunk, ChunkInfo, Partition, Segment, SpoolRecord},
    time::Moment,
};

/// After a chunk could not be read. The node fetches it from a peer meanwhile.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SpoolReader {
    pub partition: Arc<Partition>,
    /// The offset of the first record in `data`.
    next: u64,
    /// A part of one chunk or block; it may end within a record.
    data: Bytes,
    chunk_read: ChunkRead,
}

#[derive(Debug)]
enum ChunkRead {
    Idle,
    Wanted(Arc<Chunk>),
    Requested,
    RetryAt(Moment),
}

impl SpoolReader {
    pub(crate) fn new(partition: Arc<Partition>) -> Self {
        Self {
            partition,
            next: 0,
            data: Bytes::new(),
            chunk_read: ChunkRead::Idle,
        }
    }

    /// Starts again at the first pending record.
    pub(crate) fn rewind(&mut self) {
        self.rewind_to(0);
    }

    /// Continues at the first pending record from `offset` on.
    pub(crate) fn rewind_to(&mut self, offset: u64) {
        (self.next, self.data) = (offset, Bytes::new());
    }

    /// The next record and its offset. It is a copy, so that it does not keep its chunk in memory.
    pub(crate) fn read(&mut self, now: Moment) -> Option<(u64, Box<[u8]>)> {
        loop {
            let Some((record, _)) = SpoolRecord::split(&self.data) else {
                self.open_segment(now)?;
                continue;
            };
            let (offset, length) = (self.next, record.len());
            let record = (!self.partition.is_done(offset)).then(|| record.into());
            self.data.advance(length);
            self.next += 1;
            if let Some(record) = record {
                return Some((offset, record));
            }
        }
    }

    /// Whether it has passed every pending record.
    pub(crate) fn is_at_end(&self) -> bool {
        self.partition.next_pending(self.next) >= self.partition.next_offset()
    }

    /// The chunk that has to be read from its file before the reader can go on.
    pub(crate) fn poll_chunk(&mut self) -> Option<Arc<Chunk>> {
        let ChunkRead::Wanted(chunk) = &self.chunk_read else {
            return None;
        };
        let chunk = Arc::clone(chunk);
        self.chunk_read = ChunkRead::Requested;
        Some(chunk)
    }

    /// Keeps about `share` bytes of it, and asks for it again when those are read.
    pub(crate) fn handle_chunk(
        &mut self,
        now: Moment,
        info: &ChunkInfo,
        data: Option<Bytes>,
        share: usize,
    ) {
        let Some(data) = data else {
            self.chunk_read = ChunkRead::RetryAt(now + RETRY_PAUSE);
            return;
        };
        self.chunk_read = ChunkRead::Idle;
        // A limit may have dropped the chunk meanwhile.
        if self.data.is_empty() && info.offsets().contains(&self.next) {
            self.seek(info.first, &data);
            let first = SpoolRecord::split(&self.data).map_or(0, |(record, _)| record.len());
            if info.bytes as usize > 2 * share {
                self.data =
                    Bytes::copy_from_slice(&self.data[..share.max(first).min(self.data.len())]);
            }
        }
    }

    pub(crate) fn retry_at(&self, now: Moment) -> Option<Moment> {
        match self.chunk_read {
            ChunkRead::RetryAt(at) if at > now => Some(at),
            _ => None,
        }
    }

    /// Succeeds if `data` then begins with a record.
    fn open_segment(&mut self, now: Moment) -> Option<()> {
        self.data = Bytes::new();
        self.next = self.partition.next_pending(self.next);
        let (first, data) = match self.partition.segment(self.next)? {
            Segment::Block(first, block) => (first, block.data.clone()),
            Segment::Chunk(chunk) => {
                let Some(data) = chunk.in_memory() else {
                    let is_requested = matches!(self.chunk_read, ChunkRead::Requested);
                    if !is_requested && self.retry_at(now).is_none() {
                        self.chunk_read = ChunkRead::Wanted(Arc::clone(chunk));
                    }
                    return None;
                };
                (chunk.info().first, data)
            }
        };
        self.seek(first, &data);
        SpoolRecord::split(&self.data).map(drop)
    }

    /// `first`: the offset at which `data` begins.
    fn seek(&mut self, first: u64, data: &Bytes) {
        self.data = SpoolRecord::skip(data, self.next.saturating_sub(first));
    }
}
