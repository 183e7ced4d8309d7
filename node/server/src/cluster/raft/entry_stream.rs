//! Entries of a range as a stream that reads the log piece by piece.
//!
//! openraft applies committed entries from it; at a restart the range may be the whole log, which
//! must not be in memory at once. Ends where the log ends.

use std::fmt;
use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::ops::RangeBounds;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::vec;

use openraft::entry::RaftEntry;
use openraft::{OptionalSend, RaftLogReader};
use tokio_stream::Stream;

use super::codec;
use super::types::{LogEntry, TypeConfig, Vote};
use crate::{
    cluster::raft::log_reader::{LogReader, bounds},
    storage::raft_log::{ByteCount, Index},
};

/// Entries of one answer to replication: what a link sends in a few milliseconds.
pub(super) const REPLICATION_BYTES: ByteCount = ByteCount::mib(1);

/// Entries that apply reads at once; a restart replays the log in such pieces.
const APPLY_BYTES: ByteCount = ByteCount::mib(4);

type Reading = Pin<Box<dyn Future<Output = io::Result<Vec<LogEntry>>> + Send>>;

/// The stream. At most one piece is in memory.
pub(super) struct EntryStream {
    reader: LogReader,
    next: Index,
    to: Index,
    piece: ByteCount,
    ready: vec::IntoIter<LogEntry>,
    reading: Option<Reading>,
}

impl EntryStream {
    pub(super) fn new(reader: LogReader, from: Index, to: Index, piece: ByteCount) -> Self {
        Self {
            reader,
            next: from,
            to,
            piece,
            ready: Vec::new().into_iter(),
            reading: None,
        }
    }
}

impl fmt::Debug for EntryStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntryStream")
            .field("next", &self.next)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}

impl Stream for EntryStream {
    type Item = io::Result<LogEntry>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(entry) = self.ready.next() {
                self.next = Index(entry.index()).next();
                return Poll::Ready(Some(Ok(entry)));
            }
            if self.next >= self.to {
                return Poll::Ready(None);
            }
            let this = &mut *self;
            let reading = this.reading.get_or_insert_with(|| {
                let (reader, from, to, piece) =
                    (this.reader.clone(), this.next, this.to, this.piece);
                Box::pin(async move { reader.read(from, to, piece).await })
            });
            let result = ready!(reading.as_mut().poll(cx));
            self.reading = None;
            match result {
                Ok(entries) if entries.is_empty() => self.to = self.next,
                Ok(entries) => self.ready = entries.into_iter(),
                Err(error) => {
                    // One error ends the stream: going on would leave a hole.
                    self.to = self.next;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<LogEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        self.read(from, to, ByteCount(u64::MAX)).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let entries = self
            .read(Index(start), Index(end), REPLICATION_BYTES)
            .await?;
        // Replication takes the first entry for `start`. Were that one just purged, what follows
        // would leave a hole in the follower; nothing is a heartbeat, and a snapshot comes next.
        match entries.first() {
            Some(first) if first.index() == start => Ok(entries),
            _ => Ok(Vec::new()),
        }
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl tokio_stream::Stream<Item = io::Result<LogEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        EntryStream::new(self.clone(), from, to, APPLY_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        match self.reader.vote()? {
            Some(bytes) => codec::decode(&bytes).map(Some),
            None => Ok(None),
        }
    }
}
