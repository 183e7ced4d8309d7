//! Keeps this node from proposing faster than the cluster applies, so that load does not cost a lease.
//!
//! The signal is apply lag: how long the oldest committed entry has waited to be applied. A slow disk or link does not add to it,
//! and a node that has stopped reports none, so neither slows the others down.
//!
//! Lag shrinks the entries of the work lane. A node has a fixed number of them in flight until it has applied them itself, which
//! bounds its own lag. A peer that lags adds a pause after each entry. As in TCP's slow start, entries grow to their full size only
//! while the cluster keeps up with them.

use std::{collections::VecDeque, time::Duration};

use crate::{
    cluster::proposer::Proposer,
    ids::Index,
    limits::BATCH_COMMANDS,
    time::{Moment, Timing},
};

/// Smaller entries cost more than their commands, so only clusters of more than three nodes have them.
const SMALL_BATCH: usize = 16;
/// The smallest entries of all nodes together. If they grew with the cluster, they could keep a slow node from ever catching up.
const MIN_BATCHES: usize = 3 * SMALL_BATCH;
/// What all nodes send before any lag can show must not cost a lease.
pub(super) const INITIAL_BATCH: usize = BATCH_COMMANDS / 4;
/// Work that can wait keeps one in this many commands of the lane, however busy the connected clients are.
const RESERVED_SHARE: usize = 8;
/// Steps that an idle node catches up on; enough to forget any load.
const MAX_STEPS: u128 = 32;
/// A step with lag adds this to the strain, and one without takes 1 off. Four of them make the node overloaded.
const STRAIN: u32 = 4;

#[derive(Debug)]
pub(super) struct Pace {
    /// The lag above which entries shrink. They grow below half of it.
    target: Duration,
    committed: Index,
    /// Committed indexes that are not applied yet, and when each was first seen.
    unapplied: VecDeque<(Moment, Index)>,
    lag: Duration,
    /// The highest own lag since the last step.
    peak: Duration,
    peer_lag: Duration,
    round: Duration,
    next_step: Moment,
    batch: usize,
    min_batch: usize,
    /// The work lane has had [`INITIAL_BATCH`] commands since the last step.
    is_busy: bool,
    /// The most commands that the lanes have had since the last step.
    most_commands: usize,
    /// Its applied commands at the last step.
    answered: u64,
    strain: u32,
    /// When lag last kept entries from growing.
    limited_at: Option<Moment>,
    /// When this node's lag was last near `stall_after`.
    stalled_at: Option<Moment>,
    /// A command of the work lane that is not applied yet: when it was the last one there, and its number.
    sampled_command: Option<(Moment, u64)>,
    has_waited_long: bool,
    /// Lowered by the simulation, whose few clients would never fill an entry.
    pub(super) max_cleanups: usize,
}

impl Pace {
    pub(super) fn new(timing: &Timing) -> Self {
        Self {
            target: timing.stall_after / 8,
            committed: Index(0),
            unapplied: VecDeque::new(),
            lag: Duration::ZERO,
            peak: Duration::ZERO,
            peer_lag: Duration::ZERO,
            round: Duration::ZERO,
            next_step: Moment(0),
            batch: INITIAL_BATCH,
            min_batch: SMALL_BATCH,
            is_busy: false,
            most_commands: 0,
            answered: 0,
            strain: 0,
            limited_at: None,
            stalled_at: None,
            sampled_command: None,
            has_waited_long: false,
            max_cleanups: usize::MAX,
        }
    }

    pub(super) fn handle_committed(&mut self, index: Index) {
        self.committed = self.committed.max(index);
    }

    /// So many nodes run an incarnation.
    pub(super) fn handle_nodes(&mut self, nodes: usize) {
        self.min_batch = (MIN_BATCHES / nodes.max(3)).max(1);
    }

    /// A node beyond `stall_after` gets no lease, so more lag than that is no reason to wait longer.
    pub(super) fn handle_peer_lag(&mut self, lag: Duration) {
        self.peer_lag = lag.min(self.target * 8);
    }

    /// `adopted` is the index that this node has applied with all its shards. It is `None` while the node serves no clients:
    /// the cluster does not slow down for one that catches up.
    pub(super) fn update<T>(
        &mut self,
        now: Moment,
        adopted: Option<Index>,
        proposer: &Proposer<T>,
    ) {
        match adopted {
            Some(_) => self.sample_wait(now, proposer),
            None => self.sampled_command = None,
        }
        let adopted = adopted.unwrap_or(self.committed);
        let is_applied = |(_, index): &mut (Moment, Index)| *index <= adopted;
        while self.unapplied.pop_front_if(is_applied).is_some() {}
        let is_sampled = self.unapplied.back().is_some_and(|(at, index)| {
            *index == self.committed || now.since(*at) < self.target / 8
        });
        if self.committed > adopted && !is_sampled {
            self.unapplied.push_back((now, self.committed));
        }
        let oldest = self.unapplied.front();
        self.lag = oldest.map_or(Duration::ZERO, |(at, _)| now.since(*at));
        self.peak = self.peak.max(self.lag);
        if self.lag >= self.target * 6 {
            self.stalled_at = Some(now);
        }
        self.is_busy |= proposer.len() >= INITIAL_BATCH;
        self.most_commands = self.most_commands.max(proposer.len());
        if now >= self.next_step {
            self.step(now, proposer.answered());
        }
    }

    pub(super) fn lag(&self) -> Duration {
        self.lag
    }

    /// Commands in an entry of the work lane.
    pub(super) fn batch(&self) -> usize {
        self.batch
    }

    /// How long the work lane takes at least for as many commands as it may have in flight. A peer's lag is reported late,
    /// and has grown by then, so it counts twice.
    pub(super) fn round(&self) -> Duration {
        let excess = self.peer_lag.saturating_sub(self.target / 2);
        self.round.max((excess * 2).min(self.target * 8))
    }

    /// How many commands of a kind that can wait may be in a work lane of this length. `yields`: more urgent ones are waiting.
    pub(super) fn allowance(&self, yields: bool, lane: usize) -> usize {
        match yields {
            true => (lane.max(self.batch) / RESERVED_SHARE).clamp(1, self.batch),
            false => self.batch,
        }
    }

    /// Whether this node or a peer lags more than pacing aims at.
    pub(super) fn is_lagging(&self) -> bool {
        self.lag.max(self.peer_lag) > self.target * 2
    }

    /// Whether apply has limited the log in the last seconds, so that the nodes compete for it.
    pub(super) fn is_contended(&self, now: Moment) -> bool {
        self.limited_at
            .is_some_and(|at| now.since(at) < self.target * 20)
    }

    /// Whether lag has lasted for several steps, or keeps returning.
    pub(super) fn is_overloaded(&self) -> bool {
        self.strain >= 4 * STRAIN
    }

    /// Whether this node lagged enough to be refused a lease within the last `span`.
    pub(super) fn has_stalled(&self, now: Moment, span: Duration) -> bool {
        self.stalled_at.is_some_and(|at| now.since(at) <= span)
    }

    /// Whether a command has waited longer than the target since the last call. Small entries keep the lag low even if apply is
    /// far behind the lane, so the lag does not show this.
    pub(super) fn take_long_wait(&mut self) -> bool {
        std::mem::take(&mut self.has_waited_long)
    }

    fn sample_wait<T>(&mut self, now: Moment, proposer: &Proposer<T>) {
        if let Some((at, number)) = self.sampled_command {
            self.has_waited_long |= now.since(at) > self.target;
            if proposer.answered() < number {
                return;
            }
        }
        let last = proposer.submitted();
        self.sampled_command = (proposer.answered() < last).then_some((now, last));
    }

    fn step(&mut self, now: Moment, answered: u64) {
        let interval = self.target / 2;
        let lag = std::mem::take(&mut self.peak).max(self.peer_lag);
        let is_busy = std::mem::take(&mut self.is_busy);
        let has_advanced = std::mem::replace(&mut self.answered, answered) != answered;
        if lag > interval {
            self.limited_at = Some(now);
        }
        let used = std::mem::take(&mut self.most_commands);
        if lag > self.target {
            // Shrinking a size that no entry has reached would slow nothing down for several steps.
            self.batch = (self.batch.min(used) * 2 / 3).max(self.min_batch);
            self.strain = (self.strain + STRAIN).min(8 * STRAIN);
        } else {
            // Steps have no timer, so an idle node catches up on them.
            let missed = now.since(self.next_step).as_millis() / interval.as_millis().max(1);
            for _ in 0..=if is_busy { 0 } else { missed.min(MAX_STEPS) } {
                self.strain = self.strain.saturating_sub(1);
                // After lag, all nodes grow by the same amount, so that their shares of the log converge.
                let larger = match self.strain {
                    0 => self.batch + self.batch.max(SMALL_BATCH) / 4,
                    _ => self.batch + SMALL_BATCH,
                };
                self.batch = match is_busy {
                    _ if lag > interval => self.batch,
                    true if has_advanced => larger.min(BATCH_COMMANDS),
                    true => self.batch,
                    false => larger.min(INITIAL_BATCH).max(self.batch * 2 / 3),
                };
            }
        }
        // The pause shortens gradually, because a peer's lag is reported only at the next renewal.
        self.round = (self.round() * 7 / 8).saturating_sub(Duration::from_millis(1));
        self.next_step = now + interval;
    }
}
