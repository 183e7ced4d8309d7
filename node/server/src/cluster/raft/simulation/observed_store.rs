//! Shows the checker what openraft asks of the real log store, and plants the bugs of a store.
//!
//! Outside a simulation it passes everything through.

use std::{
    io,
    pin::pin,
    sync::{Arc, Mutex},
};

use futures_util::FutureExt;
use openraft::{
    OptionalSend, RaftLogReader,
    storage::{IOFlushed, LogState, RaftLogStorage},
    type_config::TypeConfigExt,
};

use super::{
    bugs::{self, Bug, is_planted},
    checker::Promises,
    process::{Process, STARTING},
};
use crate::cluster::raft::{LogEntry, LogId, LogReader, LogStore, TypeConfig, Vote};

pub(crate) struct ObservedStore {
    store: LogStore,
    me: u64,
    term: u64,
    process: Option<Arc<Process>>,
    /// 0 is the metadata log.
    group: u32,
    promises: Arc<Mutex<Promises>>,
}

impl ObservedStore {
    /// Checks what the disk of a starting node has. `snapshot` is the last index of its snapshot.
    pub(crate) async fn new(store: LogStore, me: u64, snapshot: u64) -> Self {
        let process = STARTING.try_with(Arc::clone).ok();
        let promises = process
            .as_ref()
            .map(|process| Arc::clone(&process.promises));
        Self::in_group(
            (process, 0, promises.unwrap_or_default()),
            store,
            me,
            snapshot,
        )
        .await
    }

    /// As [`Self::new`], for any Raft group.
    pub(super) async fn in_group(
        (process, group, promises): (Option<Arc<Process>>, u32, Arc<Mutex<Promises>>),
        store: LogStore,
        me: u64,
        snapshot: u64,
    ) -> Self {
        let mut observed = Self {
            store,
            me,
            term: 0,
            process,
            group,
            promises,
        };
        if let Some(process) = observed.process() {
            // An error comes from a process that has died, or is openraft's to report.
            let _ = observed.check_disk(&process, snapshot).await;
        }
        observed
    }

    async fn check_disk(&mut self, process: &Process, snapshot: u64) -> io::Result<()> {
        let (host, checker) = (process.host, &process.checker);
        let mut reader = self.store.get_log_reader().await;
        let (vote, entries) = (
            reader.read_vote().await?,
            reader.try_get_log_entries(..).await?,
        );
        entries
            .iter()
            .for_each(|entry| checker.entry(self.group, host, entry));
        let last = self.store.get_log_state().await?.last_log_id;
        self.term = vote.map_or(0, |vote| vote.leader_id.term);
        let mut promises = self.promises.lock().unwrap();
        if promises.id != self.me {
            *promises = Promises {
                id: self.me,
                ..Promises::default()
            };
        }
        if promises.vote.is_some()
            && !vote
                .partial_cmp(&promises.vote)
                .is_some_and(std::cmp::Ordering::is_ge)
        {
            checker.fail_in(
                self.group,
                format_args!(
                    "n{host} has acknowledged the vote {:?}, and starts with {vote:?}",
                    promises.vote
                ),
            );
        }
        // A snapshot replaces entries that conflict with it, of any term.
        let is_replaced = entries.is_empty() && last.is_some_and(|last| last.index == snapshot);
        if last < promises.last_entry && !is_replaced {
            checker.fail_in(
                self.group,
                format_args!(
                    "n{host} has acknowledged the entry {:?}, and starts with {last:?}",
                    promises.last_entry
                ),
            );
        }
        promises.last_entry = promises.last_entry.min(last);
        Ok(())
    }

    fn process(&self) -> Option<Arc<Process>> {
        self.process.clone().filter(|process| process.is_alive())
    }
}

impl RaftLogStorage<TypeConfig> for ObservedStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        self.store.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogReader {
        self.store.get_log_reader().await
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if is_planted(Bug::VoteAcknowledgedBeforeSync) {
            // The first poll queues the vote.
            pin!(self.store.save_vote(vote)).now_or_never();
        } else {
            self.store.save_vote(vote).await?;
        }
        let Some(process) = self.process() else {
            return Ok(());
        };
        self.term = vote.leader_id.term;
        self.promises.lock().unwrap().vote = Some(*vote);
        if vote.committed && vote.leader_id.voted_for == self.me {
            let last = self.store.get_log_state().await?.last_log_id;
            process
                .checker
                .leader(self.group, process.id, self.term, last);
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let (Some(process), Some(id)) = (self.process(), committed) {
            process
                .checker
                .committed(self.group, process.host, self.term, id);
        }
        self.store.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.store.read_committed().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries: Vec<LogEntry> = entries.into_iter().collect();
        let Some(process) = self.process() else {
            return self.store.append(entries, callback).await;
        };
        for entry in &entries {
            process.checker.entry(self.group, process.host, entry);
            bugs::note_entry(entry);
        }
        let last = entries.last().map(|entry| entry.log_id);
        if is_planted(Bug::LostTruncation) {
            let kept = self
                .store
                .get_log_state()
                .await?
                .last_log_id
                .map(|id| id.index);
            entries.retain(|entry| Some(entry.log_id.index) > kept);
        }
        let promises = Arc::clone(&self.promises);
        let truncations = promises.lock().unwrap().truncations;
        let (done, synced) = TypeConfig::oneshot();
        tokio::spawn(async move {
            let result = match is_planted(Bug::AppendAcknowledgedBeforeSync) {
                true => Ok(()),
                false => synced
                    .await
                    .unwrap_or_else(|gone| Err(io::Error::other(gone))),
            };
            let mut promises = promises.lock().unwrap();
            if result.is_ok() && process.is_alive() && promises.truncations == truncations {
                promises.last_entry = promises.last_entry.max(last);
            }
            callback.io_completed(result);
        });
        self.store.append(entries, IOFlushed::signal(done)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        if self.process().is_some() {
            let mut promises = self.promises.lock().unwrap();
            promises.last_entry = promises.last_entry.min(last);
            promises.truncations += 1;
        }
        if is_planted(Bug::LostTruncation) {
            return Ok(());
        }
        self.store.truncate_after(last).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.store.purge(log_id).await
    }
}
