//! Subscriptions to streams (`$stream/NAME`).
//!
//! A reader pulls records from this node's copy of the spool as its client takes them, so no publisher waits for it.
//! Readers take turns after the live traffic of each round (`turns`), and tenants take turns at the disk (`file_reads`).

mod file_reads;
mod reader;
mod subscribe;
mod turns;

#[cfg(test)]
mod streams_test;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use crate::{
    state::{
        spools::{Partition, SpoolId},
        streams::Stream,
    },
    time::Moment,
};

use file_reads::FileReads;
use reader::Reader;
pub(super) use subscribe::StreamRefusal;
use turns::PendingClose;

/// A connection's slot, and a number that the shard never uses again.
type ReaderId = (u32, u64);

/// How many stream readers all shards of a node have. A clone shares it.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct NodeReaders(Arc<AtomicUsize>);

/// Counts one reader for as long as it exists.
#[derive(Debug)]
struct ReaderPermit(NodeReaders);

#[derive(Debug, Default)]
pub(super) struct ShardStreams {
    pub(super) node: NodeReaders,
    /// How many messages the shard has put into streams.
    pub(super) published: u64,
    readers: BTreeMap<ReaderId, Reader>,
    last_number: u64,
    watched: BTreeMap<SpoolId, WatchedStream>,
    /// The readers that may have something to send, in the order of their turns.
    due: VecDeque<ReaderId>,
    /// Counts the turns.
    turn: u64,
    files: FileReads,
    /// By slot. The readers of these connections send nothing more.
    closing: BTreeMap<u32, PendingClose>,
    /// When all readers are due, since a file could not be read or a connection is to be closed.
    retry_at: Option<Moment>,
}

#[derive(Debug, Default)]
struct WatchedStream {
    /// `None` until control has told it, and after the stream is deleted.
    state: Option<(Arc<Stream>, Arc<Partition>)>,
    readers: BTreeSet<ReaderId>,
}

impl NodeReaders {
    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Also returns how many there were before.
    fn acquire(&self) -> (ReaderPermit, usize) {
        let before = self.0.fetch_add(1, Ordering::Relaxed);
        (ReaderPermit(self.clone()), before)
    }
}

impl Drop for ReaderPermit {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ShardStreams {
    pub(super) fn readers(&self) -> usize {
        self.readers.len()
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self.due.is_empty() && !self.files.has_work() {
            true => self.retry_at,
            false => Some(Moment(0)),
        }
    }

    /// This incarnation of the node has ended, and its readers with it.
    pub(super) fn clear(&mut self) {
        self.files = FileReads::default();
    }

    /// The connection may have room for more messages. The first of its readers may take all, so that is the one that has waited
    /// the longest.
    pub(super) fn wake_connection(&mut self, slot: u32) {
        let own = self.readers.range_mut((slot, 0)..=(slot, u64::MAX));
        let mut waiting = Vec::from_iter(own.filter(|(_, reader)| !reader.is_due));
        waiting.sort_by_key(|(_, reader)| reader.last_sent);
        for (id, reader) in waiting {
            reader.wake(*id, &mut self.due);
        }
    }

    fn retry_by(&mut self, at: Option<Moment>) {
        self.retry_at = self.retry_at.into_iter().chain(at).min();
    }

    fn of_connection(&self, slot: u32) -> impl Iterator<Item = (&ReaderId, &Reader)> {
        self.readers.range((slot, 0)..=(slot, u64::MAX))
    }
}
