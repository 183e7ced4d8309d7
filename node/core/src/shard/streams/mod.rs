//! Subscriptions to streams (`$stream/NAME`).
//!
//! A reader pulls records from this node's copy of the spool as its client takes them, so no publisher waits for it.
//! Readers take turns after the live traffic of each round (`turns`), and tenants take turns at the disk (`file_reads`).

mod admission;
mod cursor;
mod file_reads;
mod gaps;
mod history_window;
mod reader;
mod reader_rules;
mod stored_positions;
mod subscribe;
mod turns;

#[cfg(test)]
mod streams_test;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use crate::{
    protocol::codec::PacketId,
    state::{
        spools::{Partition, SpoolId},
        streams::{StoredPositions, Stream},
    },
    time::Moment,
};

pub use admission::NodeReaders;
use file_reads::FileReads;
use gaps::PendingClose;
use history_window::HistoryWindow;
use reader::Reader;
pub(super) use subscribe::StreamRefusal;

/// A connection's slot, and a number that the shard never uses again.
type ReaderId = (u32, u64);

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
    /// The connections that may have room for more messages since the last round.
    woken: BTreeSet<u32>,
    /// Counts the turns.
    turn: u64,
    files: FileReads,
    /// By slot, of each connection that has a reader.
    windows: BTreeMap<u32, HistoryWindow>,
    /// By slot. The readers of these connections send nothing more.
    closing: BTreeMap<u32, PendingClose>,
    /// When all readers are due, since one of them waits for a time.
    retry_at: Option<Moment>,
    /// When the stored positions that have moved are reported.
    report_at: Option<Moment>,
}

#[derive(Debug, Default)]
struct WatchedStream {
    /// `None` until control has told it, and after the stream is deleted.
    state: Option<(Arc<Stream>, Arc<Partition>)>,
    positions: StoredPositions,
    readers: BTreeSet<ReaderId>,
}

impl ShardStreams {
    pub(super) fn readers(&self) -> usize {
        self.readers.len()
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self.due.is_empty() && self.woken.is_empty() && !self.files.has_work() {
            true if self.readers.is_empty() => None,
            true => self.retry_at.into_iter().chain(self.report_at).min(),
            false => Some(Moment(0)),
        }
    }

    /// This incarnation of the node has ended, and its readers with it.
    pub(super) fn clear(&mut self) {
        self.files = FileReads::default();
    }

    /// The connection may have room for more messages. Each acknowledgement calls this, so the readers are visited later.
    pub(super) fn wake_connection(&mut self, slot: u32) {
        self.woken.insert(slot);
    }

    /// The client of a connection with readers has acknowledged a message, which may be of another subscription.
    pub(super) fn handle_ack(&mut self, now: Moment, slot: u32, id: PacketId) {
        if let Some(window) = self.windows.get_mut(&slot) {
            window.handle_ack(now, id);
        }
    }

    fn retry_by(&mut self, at: Option<Moment>) {
        self.retry_at = self.retry_at.into_iter().chain(at).min();
    }

    fn of_connection(&self, slot: u32) -> impl Iterator<Item = (&ReaderId, &Reader)> {
        self.readers.range((slot, 0)..=(slot, u64::MAX))
    }
}
