//! openraft's log storage over the segment log of `raft_log`.
//!
//! openraft owns the one `LogStore` and takes `LogReader`s from it for replication and apply. Here
//! entries become bytes and back; order, durability and memory are the business of `raft_log`. Reads
//! from files go to the blocking pool, so that replication of old entries does not hold up Raft.

use std::fmt::Debug;
use std::io;

use metrics::Counter;
use openraft::OptionalSend;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use tokio::sync::watch;

use super::codec;
use super::types::{LogEntry, LogId, TypeConfig, Vote};
use crate::{
    cluster::raft::log_reader::LogReader,
    storage::raft_log::{ByteCount, Index, RaftLog},
};

/// The log of one Raft group.
#[derive(Debug)]
pub(crate) struct LogStore {
    log: RaftLog,
    reader: LogReader,
    committed: watch::Sender<Option<LogId>>,
    appended_bytes: Counter,
}

impl LogStore {
    /// Wraps an open log.
    #[must_use]
    pub(crate) fn new(log: RaftLog) -> Self {
        let reader = LogReader {
            reader: log.reader(),
        };
        Self {
            log,
            reader,
            committed: watch::Sender::new(None),
            appended_bytes: Counter::noop(),
        }
    }

    pub(super) fn counting(self, appended_bytes: Counter) -> Self {
        Self {
            appended_bytes,
            ..self
        }
    }

    /// The last entry that this process has seen committed.
    pub(super) fn watch_committed(&self) -> watch::Receiver<Option<LogId>> {
        self.committed.subscribe()
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let reader = &self.reader.reader;
        let purged: Option<LogId> = match reader.purged()? {
            Some(bytes) => Some(codec::decode(&bytes)?),
            None => None,
        };
        let (first, next) = reader.range()?;
        let last = match next.0.checked_sub(1) {
            Some(last) if first < next => self.reader.read(Index(last), next, ByteCount(0)).await?,
            _ => Vec::new(),
        };
        Ok(LogState {
            last_log_id: last.first().map(RaftEntry::log_id).or(purged),
            last_purged_log_id: purged,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        Ok(self.log.save_vote(codec::encode(vote)?).await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.committed.send_replace(committed);
        Ok(self.log.save_committed(codec::encode(&committed)?).await?)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        match self.reader.reader.committed()? {
            Some(bytes) => codec::decode(&bytes),
            None => Ok(None),
        }
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut encoded = Vec::new();
        for entry in entries {
            encoded.push((Index(entry.log_id.index), codec::encode_entry(&entry)?));
        }
        let bytes = encoded.iter().map(|(_, bytes)| bytes.len() as u64);
        self.appended_bytes.increment(bytes.sum());
        let done = move |result: Result<(), _>| callback.io_completed(result.map_err(Into::into));
        Ok(self.log.append(encoded, done).await?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let from = last_log_id.map_or(Index(0), |id| Index(id.index).next());
        Ok(self.log.truncate(from).await?)
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let id = codec::encode(&log_id)?;
        Ok(self.log.purge(Index(log_id.index), id).await?)
    }
}
