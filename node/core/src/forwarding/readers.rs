//! The places at which a forwarder reads its backlog. They read one chunk file at a time.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    forwarding::Message,
    state::spools::{Chunk, ChunkInfo, Partition, SpoolReader},
    time::Moment,
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Cursor {
    /// A failed message that was not kept in memory.
    Retry,
    /// The messages that were passed over while their key was delayed.
    CatchUp,
    /// Every message, once.
    Main,
    /// The messages behind withheld ones.
    Search,
}

#[derive(Debug)]
pub(super) struct Readers {
    /// By [`Cursor`], each with the offset after the last one that it has returned.
    readers: [(SpoolReader, u64); 4],
    /// The one that has asked for a chunk last.
    requester: usize,
    is_reading: bool,
}

impl Readers {
    pub(super) fn new(backlog: &Arc<Partition>) -> Self {
        Self {
            readers: std::array::from_fn(|_| (SpoolReader::new(Arc::clone(backlog)), 0)),
            requester: 0,
            is_reading: false,
        }
    }

    pub(super) fn backlog(&self) -> &Partition {
        &self.readers[0].0.partition
    }

    pub(super) fn set_backlog(&mut self, backlog: &Arc<Partition>) {
        for (reader, _) in &mut self.readers {
            reader.partition = Arc::clone(backlog);
        }
    }

    pub(super) fn position(&self, cursor: Cursor) -> u64 {
        self.readers[cursor as usize].1
    }

    pub(super) fn seek(&mut self, cursor: Cursor, offset: u64) {
        let (reader, position) = &mut self.readers[cursor as usize];
        if *position != offset {
            reader.rewind_to(offset);
            *position = offset;
        }
    }

    /// Frees the part of a chunk that the cursor keeps.
    pub(super) fn close(&mut self, cursor: Cursor) {
        self.seek(cursor, u64::MAX);
    }

    pub(super) fn read(&mut self, cursor: Cursor, now: Moment) -> Option<Message> {
        let (reader, position) = &mut self.readers[cursor as usize];
        let (offset, record) = reader.read(now)?;
        *position = offset + 1;
        Some(Message::new(offset, record))
    }

    /// The cursors take turns, so that none keeps the others from the disk.
    pub(super) fn poll_chunk(&mut self) -> Option<Arc<Chunk>> {
        if self.is_reading {
            return None;
        }
        let (count, last) = (self.readers.len(), self.requester);
        let mut turns = (1..=count).map(|turn| (last + turn) % count);
        let (index, chunk) = turns.find_map(|at| Some((at, self.readers[at].0.poll_chunk()?)))?;
        (self.requester, self.is_reading) = (index, true);
        Some(chunk)
    }

    pub(super) fn handle_chunk(
        &mut self,
        now: Moment,
        info: &ChunkInfo,
        data: Option<Bytes>,
        share: usize,
    ) {
        self.is_reading = false;
        let (reader, _) = &mut self.readers[self.requester];
        reader.handle_chunk(now, info, data, share);
    }

    pub(super) fn retry_at(&self, now: Moment) -> Option<Moment> {
        let readers = self.readers.iter();
        readers.filter_map(|(reader, _)| reader.retry_at(now)).min()
    }
}
