//! The invariants of a run, and its trace. The first violation ends the run. In each Raft group, so that none forks:
//!
//! - One index and term has the same bytes on every disk.
//! - Each term has one leading process, which holds all that earlier terms committed.
//! - One entry is committed at each index, and all states are equal at equal indexes.
//! - A node starts with every vote and entry that it has acknowledged.
//!
//! `clients` and `cluster` add: no acknowledged write or spool record is lost, every spool file of a snapshot is intact, reads are
//! linearizable, no healthy node stops, and the cluster converges when the faults end. `data_clients` adds: a data group
//! keeps every acknowledged record, and applies each relayed command once.
//!
//! One loss is outside the fault model, and ends a run without a violation: see `Checker::roll_back`.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    ops::RangeBounds,
    sync::Mutex,
};

use bytes::Bytes;
use mainstay_core::state::replica::StateHash;
use tokio::sync::watch;

use crate::{
    cluster::raft::{LogEntry, LogId, Vote, codec},
    runtime::tasks::clock,
};

/// What a node has told openraft to be durable on one disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Promises {
    /// The Raft ID that made them.
    pub(super) id: u64,
    pub(super) vote: Option<Vote>,
    pub(super) last_entry: Option<LogId>,
    /// An append that was queued before a truncation promises nothing.
    pub(super) truncations: u64,
}

#[derive(Debug, Default)]
pub(super) struct Checker {
    trace: Mutex<DefaultHasher>,
    /// By Raft group; 0 is the metadata log.
    histories: Mutex<BTreeMap<u32, History>>,
    /// The first reason to end the run early; an error is a violation.
    end: watch::Sender<Option<Result<(), String>>>,
}

#[derive(Debug, Default)]
struct History {
    entries: BTreeMap<LogId, Bytes>,
    /// The leading process, by term.
    leaders: BTreeMap<u64, u64>,
    committed: BTreeMap<u64, LogId>,
    /// The last entry that was committed in each term or before it.
    committed_by_term: BTreeMap<u64, LogId>,
    /// The last entry that each host knew to be committed.
    committed_by_host: BTreeMap<usize, LogId>,
    /// What the other hosts knew to be committed when a disk was rolled back, and what its own host knew.
    rollback: Option<(Option<LogId>, Option<LogId>)>,
    states: BTreeMap<u64, StateHash>,
}

impl Checker {
    pub(super) fn fail(&self, what: impl fmt::Display) {
        let what = format!("at {} ms: {what}", clock::now().0);
        self.end_run(Err(what));
    }

    pub(super) fn fail_in(&self, group: u32, what: impl fmt::Display) {
        match group {
            0 => self.fail(what),
            _ => self.fail(format_args!("in data group {group}, {what}")),
        }
    }

    fn end_run(&self, result: Result<(), String>) {
        self.end
            .send_modify(|first| *first = first.take().or(Some(result)));
    }

    pub(super) async fn early_end(&self) -> Result<(), String> {
        let mut end = self.end.subscribe();
        let first = end.wait_for(Option::is_some).await.unwrap();
        first.clone().unwrap()
    }

    /// Adds an event and its time to the trace.
    pub(super) fn trace(&self, event: impl Hash) {
        (clock::nanos(), event).hash(&mut *self.trace.lock().unwrap());
    }

    pub(super) fn trace_hash(&self) -> u64 {
        self.trace.lock().unwrap().finish()
    }

    /// A node has appended an entry, or found it on its disk.
    pub(super) fn entry(&self, group: u32, host: usize, entry: &LogEntry) {
        let (id, bytes) = (entry.log_id, codec::encode_entry(entry).unwrap());
        self.trace((host, id.index, &bytes));
        let mut histories = self.histories.lock().unwrap();
        let history = histories.entry(group).or_default();
        if differs(&mut history.entries, id, &bytes) {
            self.fail_in(
                group,
                format_args!("the log has forked: n{host} has other bytes at {id}"),
            );
        }
    }

    /// A process has won an election, with a log that ends with `last`.
    pub(super) fn leader(&self, group: u32, process: u64, term: u64, last: Option<LogId>) {
        let mut histories = self.histories.lock().unwrap();
        let history = histories.entry(group).or_default();
        if differs(&mut history.leaders, term, &process) {
            self.fail_in(group, format_args!("two processes lead term {term}"));
        }
        let committed = history
            .committed_by_term
            .range(..term)
            .map(|(_, id)| *id)
            .max();
        if last >= committed {
            return;
        }
        let is_undetectable = |(others, own)| last >= others && committed <= own;
        if history.rollback.is_some_and(is_undetectable) {
            tracing::warn!("the run ends: only a disk that was rolled back knew of a commit");
            self.end_run(Ok(()));
        } else {
            self.fail_in(group, format_args!(
                "the leader of term {term} ends with {last:?}, before the committed {committed:?}"
            ));
        }
    }

    /// A host gets an older copy of its disk. If it led, it may forget commits that no other host has learned of. Nobody can
    /// detect that (`node/docs/operate/consistency.md#lost-data`), so the next leader may lack those entries, but no others.
    pub(super) fn roll_back(&self, groups: impl RangeBounds<u32>, host: usize) {
        let mut histories = self.histories.lock().unwrap();
        for (_, history) in histories.range_mut(groups) {
            let own = history.committed_by_host.remove(&host);
            let others = history.committed_by_host.values().max().copied();
            history.rollback = Some((others, own));
        }
    }

    /// A node in `term` takes an entry for committed.
    pub(super) fn committed(&self, group: u32, host: usize, term: u64, id: LogId) {
        let mut histories = self.histories.lock().unwrap();
        let history = histories.entry(group).or_default();
        let known = history.committed_by_host.entry(host).or_insert(id);
        *known = id.max(*known);
        if differs(&mut history.committed, id.index, &id) {
            self.fail_in(
                group,
                format_args!(
                    "{id} and {} were both committed",
                    history.committed[&id.index]
                ),
            );
        }
        let last = history.committed_by_term.entry(term).or_insert(id);
        *last = id.max(*last);
    }

    pub(super) fn state(&self, group: u32, host: usize, index: u64, hash: StateHash) {
        self.trace((host, index, hash));
        let mut histories = self.histories.lock().unwrap();
        let history = histories.entry(group).or_default();
        if differs(&mut history.states, index, &hash) {
            self.fail_in(
                group,
                format_args!("the state of n{host} differs at index {index}"),
            );
        }
    }
}

/// Notes the first value of a key; whether this one is another.
fn differs<K: Ord, V: Clone + PartialEq>(known: &mut BTreeMap<K, V>, key: K, value: &V) -> bool {
    known.entry(key).or_insert_with(|| value.clone()) != value
}
