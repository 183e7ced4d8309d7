//! A reader's place in a stream. It holds at most one block, or one piece of a chunk.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes};

use crate::{
    protocol::stream_position::StreamPosition,
    state::{
        spools::{Chunk, PIECE_BYTES, Partition, Segment, SpoolRecord},
        streams::{StartTime, StoredPosition, Stream},
    },
    time::{Moment, WallTime},
};

/// After a file could not be read. The node fetches it from a peer meanwhile.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Cursor {
    /// The offset that has to come next.
    pub(super) next: u64,
    /// `false` until a start at the oldest record has found one.
    is_exact: bool,
    /// Older records are skipped wherever they are, since times can be out of order.
    from: Option<StartTime>,
    /// Whole records from `next` on.
    data: Bytes,
    holds_block: bool,
    file: FileRead,
    /// Whether only new records can let it go on.
    pub(super) is_at_end: bool,
}

#[derive(Debug)]
enum FileRead {
    Idle,
    Wanted(Arc<Chunk>),
    Requested,
    RetryAt(Moment),
}

pub(super) enum NoRecord {
    /// For a file or new records.
    Waits,
    /// The stream has lost the next one.
    Gap,
    /// The cursor has passed a chunk that has only records from before the start time.
    SkippedChunk,
}

impl Cursor {
    /// `None` for an offset beyond the end.
    pub(super) fn new(partition: &Partition, start: StreamPosition) -> Option<Self> {
        let end = partition.next_offset();
        let (next, from) = match start {
            StreamPosition::Earliest => (partition.next_pending(0), None),
            StreamPosition::Latest => (end, None),
            StreamPosition::Offset(offset) if offset > end => return None,
            StreamPosition::Offset(offset) => (partition.next_pending(offset), None),
            StreamPosition::Time(time) => (
                partition.first_since(time),
                Some(StartTime {
                    time,
                    end: u64::MAX,
                }),
            ),
        };
        Some(Self {
            next,
            is_exact: start != StreamPosition::Earliest,
            from,
            data: Bytes::new(),
            holds_block: false,
            file: FileRead::Idle,
            is_at_end: false,
        })
    }

    /// `None` for an offset beyond the end.
    pub(super) fn at_stored(partition: &Partition, position: &StoredPosition) -> Option<Self> {
        Some(Self {
            from: position.start,
            ..Self::new(partition, StreamPosition::Offset(position.offset))?
        })
    }

    /// After a success, [`Self::record`] is the one at [`Self::next`].
    #[inline]
    pub(super) fn find_record(
        &mut self,
        now: Moment,
        stream: &Stream,
        partition: &Partition,
    ) -> Result<(), NoRecord> {
        if self.data.is_empty() {
            self.load(now, stream, partition)?;
        }
        self.is_exact = true;
        Ok(())
    }

    /// The data that has the next record, and that record.
    #[inline]
    pub(super) fn record(&self) -> (&Bytes, &[u8]) {
        let record = SpoolRecord::split(&self.data).map(|(record, _)| record);
        (&self.data, record.unwrap_or_default())
    }

    /// The time before which records are skipped.
    pub(super) fn skips_before(&self) -> Option<WallTime> {
        self.from?.at(self.next)
    }

    /// Passes the next record, which has this length.
    #[inline]
    pub(super) fn advance(&mut self, length: usize) {
        self.next += 1;
        match length < self.data.len() {
            true => self.data.advance(length),
            false => self.data = Bytes::new(),
        }
    }

    /// Frees its records, which it reads again when it goes on.
    pub(super) fn release(&mut self) {
        self.data = Bytes::new();
    }

    pub(super) fn holds_large_record(&self) -> bool {
        !self.holds_block && self.data.len() > PIECE_BYTES
    }

    /// The piece that it has asked for is not read.
    pub(super) fn cancel_read(&mut self) {
        self.file = FileRead::Idle;
    }

    /// Lets go of records that the stream has dropped, and of a block that it has moved to a file.
    pub(super) fn handle_change(&mut self, partition: &Partition) {
        let is_kept = || match partition.segment(self.next) {
            Some(Segment::Chunk(_)) => !self.holds_block,
            segment => segment.is_some(),
        };
        if !self.data.is_empty() && !is_kept() {
            self.data = Bytes::new();
        }
    }

    /// The piece that has to be read from its file before the reader can go on.
    pub(super) fn poll_piece(&mut self) -> Option<Arc<Chunk>> {
        let FileRead::Wanted(piece) = &self.file else {
            return None;
        };
        let piece = Arc::clone(piece);
        self.file = FileRead::Requested;
        Some(piece)
    }

    /// `data` begins at the offset `first`, or is `None` if the file is missing or damaged.
    pub(super) fn handle_piece(
        &mut self,
        now: Moment,
        partition: &Partition,
        first: u64,
        data: Option<Bytes>,
    ) {
        self.file = match data {
            Some(_) => FileRead::Idle,
            None => FileRead::RetryAt(now + RETRY_PAUSE),
        };
        if let Some(data) = data.filter(|_| first == self.next && !partition.is_done(first)) {
            (self.data, self.holds_block) = (data, false);
        }
    }

    pub(super) fn retry_at(&self, now: Moment) -> Option<Moment> {
        match self.file {
            FileRead::RetryAt(at) if at > now => Some(at),
            _ => None,
        }
    }

    fn load(
        &mut self,
        now: Moment,
        stream: &Stream,
        partition: &Partition,
    ) -> Result<(), NoRecord> {
        let found = partition.next_pending(self.next);
        if self.is_exact && found != self.next && stream.missing(partition, self.next..found) > 0 {
            return Err(NoRecord::Gap);
        }
        self.next = found;
        match partition.segment(found) {
            None => (self.is_at_end, self.is_exact) = (true, true),
            Some(Segment::Block(first, block)) => {
                (self.data, self.holds_block) =
                    (SpoolRecord::skip(&block.data, found - first), true);
                return Ok(());
            }
            Some(Segment::Chunk(chunk)) => {
                let end = chunk.info().offsets().end;
                let since = self.from.and_then(|from| from.at(end - 1));
                if since
                    .zip(chunk.times())
                    .is_some_and(|(since, times)| times.latest < since)
                {
                    self.next = end;
                    return Err(NoRecord::SkippedChunk);
                }
                if !matches!(self.file, FileRead::Requested) && self.retry_at(now).is_none() {
                    self.file = FileRead::Wanted(chunk.piece_from(found));
                }
            }
        }
        Err(NoRecord::Waits)
    }
}
