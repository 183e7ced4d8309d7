//! The one log of the cluster, and the states that it leads to.
//!
//! The leader appends entries to a queue, from which they are committed in order while it has a quorum. A new leader
//! keeps a random prefix of that queue. A committed entry never changes.

use std::sync::Arc;

use mainstay_core::{
    cluster::proposer::ProposeError,
    ids::Index,
    state::replica::{AppliedEntry, Entry, Replica},
};

use crate::{
    agenda::Ev,
    node::{ControlIn, NodeNo},
    raft::{Body, Mail},
    simulation::Simulation,
    trace::note,
};

/// The most entries that are committed at once.
const MAX_BATCH: usize = 48;

/// A committed entry.
#[derive(Debug)]
pub(crate) struct CommittedEntry {
    /// `None` for Raft's own entries: the first of a term, and membership changes.
    pub(super) entry: Option<Arc<Entry>>,
    committed_at: u64,
}

/// An entry that the leader has appended, and that is not committed yet.
#[derive(Debug)]
pub(super) struct PendingEntry {
    entry: Option<Arc<Entry>>,
    /// The proposal that waits for the outcome.
    request: Option<Mail>,
}

impl Simulation {
    pub(crate) fn truth(&self) -> &Replica {
        self.raft
            .states
            .last()
            .expect("the state before the first entry is always there")
    }

    /// Makes all nodes members, and commits the entries that precede the run.
    pub(crate) fn bootstrap(&mut self, entries: Vec<Entry>) {
        self.raft.membership = self.with_voters(self.expected().collect());
        self.commit(None);
        for entry in entries {
            self.commit(Some(Arc::new(entry)));
        }
    }

    /// The new leader keeps some of the uncommitted entries, and appends its first. No proposer learns which were kept.
    pub(super) fn begin_term(&mut self) {
        let pending = self.raft.pending.iter_mut();
        let requests: Vec<Mail> = pending.filter_map(|entry| entry.request.take()).collect();
        for request in requests {
            self.fail_later(&request);
        }
        let all = self.raft.pending.len();
        let kept = self.rng.place(all + 1);
        self.raft.pending.truncate(kept);
        self.counts
            .add_many("uncommitted entry kept by a new leader", kept as u64);
        self.counts
            .add_many("uncommitted entry lost", (all - kept) as u64);
        self.append(None, None);
        self.raft.term_start = self.raft.log.len() + self.raft.pending.len();
    }

    pub(crate) fn append(&mut self, entry: Option<Arc<Entry>>, request: Option<Mail>) {
        self.raft.pending.push_back(PendingEntry { entry, request });
        self.commit_soon();
    }

    pub(super) fn commit_soon(&mut self) {
        if !self.raft.pending.is_empty() && !self.raft.is_commit_scheduled {
            self.raft.is_commit_scheduled = true;
            let at = self.now + self.rng.within(1, 2 + self.p.delay);
            self.agenda.put(at, Ev::Commit);
        }
    }

    /// Commits some pending entries if the leader has a quorum; otherwise the next tick tries again.
    pub(crate) fn commit_pending(&mut self) {
        self.raft.is_commit_scheduled = false;
        let Some(leader) = self.leader_with_quorum() else {
            return;
        };
        for _ in 0..=self.rng.place(MAX_BATCH) {
            let Some(PendingEntry { entry, request }) = self.raft.pending.pop_front() else {
                break;
            };
            let index = self.commit(entry);
            if let Some(request) = request
                && let Body::Propose { id, .. } = request.body
            {
                let is_unknown = !self.is_healing && self.rng.chance(self.p.loss, 2_000);
                let outcome = match is_unknown {
                    true => Err(ProposeError::Unknown),
                    false => Ok(index),
                };
                let body = Body::Proposed { id, outcome };
                self.answer(leader, request.from, request.from_life, body);
            }
        }
        let committed = Index(self.raft.log.len() as u64);
        self.tell_control(leader, ControlIn::Committed(committed));
        for n in 0..self.nodes.len() {
            if n != leader && self.p.is_overloaded() {
                self.tell_control(n, ControlIn::Committed(committed));
            }
            self.feed_soon(n);
        }
        self.commit_soon();
    }

    pub(crate) fn commit(&mut self, entry: Option<Arc<Entry>>) -> Index {
        let index = Index(self.raft.log.len() as u64 + 1);
        let mut state = self.truth().clone();
        let applied = apply(&mut state, index, entry.as_deref());
        self.check_clock(self.truth().time(), state.time());
        self.raft.states.push(state);
        self.follow_relays();
        self.note_entry(index, entry.as_deref());
        self.follow_sessions(entry.as_deref(), &applied.effects);
        if let Some(entry) = &entry {
            self.follow_streams(index, entry, &applied.effects);
            self.check_discards(index, entry, &applied.effects);
            self.check_losses(index, entry, &applied.effects);
        }
        self.raft.log.push(CommittedEntry {
            entry,
            committed_at: self.now,
        });
        self.counts.add("entry committed");
        self.on_commit(index, &applied.effects);
        self.finish_recoveries();
        index
    }

    /// The next entry leads to this state, as the first one of a restored cluster does.
    pub(crate) fn replace_truth(&mut self, mut state: Replica) {
        let index = Index(self.raft.log.len() as u64 + 1);
        state.skip(index);
        self.raft.states.push(state);
        self.raft.log.push(CommittedEntry {
            entry: None,
            committed_at: self.now,
        });
        self.raft.first_replayable = index.0;
        self.on_commit(index, &[]);
    }

    /// What a reader must have applied; `None` unless the node leads with a quorum.
    pub(super) fn read_index_of(&self, n: NodeNo) -> Option<Index> {
        let index = self.raft.log.len().max(self.raft.term_start);
        self.has_quorum(n).then_some(Index(index as u64))
    }

    fn note_entry(&mut self, index: Index, entry: Option<&Entry>) {
        let Some(entry) = entry else {
            return note!(self, "index {}: blank", index.0);
        };
        match entry {
            Entry::Batch {
                lane,
                first,
                commands,
                ..
            } => {
                for (command, sequence) in commands.iter().zip(*first..) {
                    note!(
                        self,
                        "index {}: command {sequence} in lane {lane:?}: {command:?}",
                        index.0
                    );
                }
            }
            entry => note!(self, "index {}: {entry:?}", index.0),
        }
    }

    /// The moment of commit of an index.
    pub(crate) fn committed_at(&self, index: Index) -> u64 {
        let at = usize::try_from(index.0.saturating_sub(1)).unwrap_or_default();
        self.raft.log.get(at).map_or(0, |entry| entry.committed_at)
    }

    /// Whether no proposal is on its way.
    pub(crate) fn is_log_quiet(&self) -> bool {
        self.raft.ghosts.is_empty() && self.raft.pending.is_empty()
    }
}

/// Applies an entry as a node does: Raft's own entries only advance the index.
pub(super) fn apply(replica: &mut Replica, index: Index, entry: Option<&Entry>) -> AppliedEntry {
    match entry {
        Some(entry) => replica.apply(index, entry),
        None => replica.skip(index),
    }
}
