//! The commands that this node has to bring into the log, each exactly once and in order.
//!
//! `control` owns one [`Proposer`]. It numbers the commands, joins them to log entries and sends them again until this
//! node has applied them. It must never skip a number: apply would wait for it for ever.

mod command_size;
mod lane;
mod pacer;

#[cfg(test)]
mod proposer_test;

use std::{sync::Arc, time::Duration};

pub use pacer::Pacer;

use crate::{
    cluster::proposer::lane::Queue,
    ids::{Incarnation, Index},
    limits::{PROPOSER_BYTES, PROPOSER_QUEUE},
    state::replica::{Command, Entry, Lane},
    time::{Moment, Timing},
};

/// The command was not taken: too many wait already, or no incarnation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot submit the command: the proposal queue is full or stopped")]
pub(crate) struct ProposerFull;

/// Why a proposal failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The node that was asked does not lead, and did not take the entry.
    #[error("no leader accepted the proposal")]
    NotLeader,
    /// The entry may still be committed, or not.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
}

impl ProposeError {}

/// The unanswered commands of the running incarnation, in two lanes. `T` says who gets the answer to a command.
///
/// - The commands of a lane are numbered from 1. Each is sent until this node has applied it; that it was committed is
///   not enough.
/// - At most [`crate::limits::BATCHES_IN_FLIGHT`] entries of a lane are under way. If one of them fails, the lane
///   begins again at its first unanswered command.
#[derive(Debug)]
pub(crate) struct Proposer<T> {
    retry_after: Duration,
    incarnation: Option<Incarnation>,
    lanes: [Queue<T>; 2],
    next_id: u64,
    applied: Index,
}

impl<T> Proposer<T> {
    /// The IDs of the proposals begin at `first_id`.
    pub(crate) fn new(timing: &Timing, first_id: u64) -> Self {
        Self {
            retry_after: timing.retry_after,
            incarnation: None,
            lanes: [Queue::default(), Queue::default()],
            next_id: first_id,
            applied: Index(0),
        }
    }

    /// An incarnation starts; both lanes begin at number 1.
    pub(crate) fn start(&mut self, incarnation: Incarnation) {
        self.stop();
        self.incarnation = Some(incarnation);
    }

    /// The incarnation has ended, and apply ignores its commands: all are dropped.
    pub(crate) fn stop(&mut self) {
        self.incarnation = None;
        self.lanes = [Queue::default(), Queue::default()];
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.incarnation
    }

    /// Takes a command that may be refused.
    ///
    /// # Errors
    /// [`ProposerFull`] above [`PROPOSER_QUEUE`] commands or [`PROPOSER_BYTES`] in both lanes, or when stopped.
    pub(crate) fn submit(
        &mut self,
        lane: Lane,
        command: Command,
        target: T,
    ) -> Result<(), ProposerFull> {
        self.submit_within(1, lane, command, target)
    }

    /// Takes a command that must not be refused, such as the end of a session. The bounds are twice those of
    /// [`Proposer::submit`], which keeps the other half free for such commands.
    ///
    /// # Errors
    /// [`ProposerFull`] above twice the bounds, or when stopped. The incarnation has to end then.
    pub(crate) fn submit_required(
        &mut self,
        lane: Lane,
        command: Command,
        target: T,
    ) -> Result<(), ProposerFull> {
        self.submit_within(2, lane, command, target)
    }

    /// The next entry to propose, with an ID for [`Proposer::handle_proposed`]. That of [`Lane::Liveness`] comes first.
    pub(crate) fn poll(&mut self, now: Moment) -> Option<(u64, Arc<Entry>)> {
        let incarnation = self.incarnation?;
        for lane in Lane::ALL {
            let queue = &mut self.lanes[place(lane)];
            queue.expire(now, self.retry_after);
            if let Some((first, commands)) = queue.poll(now, self.next_id) {
                let id = self.next_id;
                self.next_id += 1;
                return Some((
                    id,
                    Arc::new(Entry::Batch {
                        incarnation,
                        lane,
                        first,
                        commands,
                    }),
                ));
            }
        }
        None
    }

    /// When to call [`Proposer::poll`] again if nothing else happens.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.lanes
            .iter()
            .filter_map(|queue| queue.next_deadline(self.retry_after))
            .min()
    }

    /// The answer to a proposal. That to one that was repeated meanwhile is ignored.
    pub(crate) fn handle_proposed(
        &mut self,
        now: Moment,
        id: u64,
        outcome: Result<Index, ProposeError>,
    ) {
        let applied = self.applied;
        for queue in &mut self.lanes {
            match outcome {
                Ok(index) => queue.handle_committed(now, id, index, applied),
                Err(_) => queue.handle_failed(now, id, self.retry_after),
            }
        }
    }

    /// This node has applied a command; who gets the answer, or `None` if it had the answer before.
    pub(crate) fn handle_answer(&mut self, lane: Lane, sequence: u64) -> Option<T> {
        self.lanes[place(lane)].handle_answer(sequence)
    }

    /// For a log that this node need not apply: the next target whose command is among the first `applied` of the lane.
    pub(crate) fn poll_applied(&mut self, lane: Lane, applied: u64) -> Option<T> {
        let queue = &mut self.lanes[place(lane)];
        queue.handle_answer(queue.first().min(applied))
    }

    /// The unanswered commands are numbered from 1 again, for a log that begins anew.
    pub(crate) fn renumber(&mut self, lane: Lane) {
        self.lanes[place(lane)].renumber();
    }

    /// The unanswered command with this number, which may be changed as long as it does not grow, and its target.
    pub(crate) fn pending_mut(
        &mut self,
        lane: Lane,
        sequence: u64,
    ) -> Option<(&mut Command, &mut T)> {
        self.lanes[place(lane)].pending_mut(sequence)
    }

    /// This node has applied a batch that came too early: the lane begins again at its first unanswered command.
    pub(crate) fn handle_gap(&mut self, now: Moment, lane: Lane, expected: u64) {
        let retry_after = self.retry_after;
        self.lanes[place(lane)].handle_gap(now, expected, retry_after);
    }

    /// This node has applied the log up to this index, and its answers were handled. What was committed up to there and
    /// has no answer came too early, and is sent again.
    pub(crate) fn handle_applied(&mut self, index: Index) {
        self.applied = self.applied.max(index);
        for queue in &mut self.lanes {
            queue.handle_applied(self.applied);
        }
    }

    /// Limits the entries of the work lane to `batch` commands, and spreads as many as may be in flight over at least `round`.
    pub(crate) fn set_pace(&mut self, batch: usize, round: Duration) {
        self.lanes[place(Lane::Work)].set_pace(batch, round);
    }

    /// The command that the work lane has just taken costs as much to apply as `weight` others.
    pub(crate) fn weigh_last(&mut self, weight: usize) {
        self.lanes[place(Lane::Work)].weigh_last(weight);
    }

    /// Whether further claims are likely to follow the one that the work lane has just taken.
    pub(crate) fn expect_claims(&mut self, are_expected: bool) {
        self.lanes[place(Lane::Work)].expects_claims = are_expected;
    }

    /// Whether a full entry of the work lane waits to be sent.
    pub(crate) fn has_backlog(&self) -> bool {
        self.lanes[place(Lane::Work)].is_batch_full()
    }

    /// How many commands of the work lane this node has applied.
    pub(crate) fn answered(&self) -> u64 {
        self.lanes[place(Lane::Work)].first() - 1
    }

    /// How many commands the work lane has taken.
    pub(crate) fn submitted(&self) -> u64 {
        self.answered() + self.lanes[place(Lane::Work)].len() as u64
    }

    /// How many unanswered commands acknowledge queued messages.
    pub(crate) fn acks(&self) -> usize {
        self.lanes[place(Lane::Work)].acks()
    }

    /// How many commands are unanswered.
    pub(crate) fn len(&self) -> usize {
        self.lanes.iter().map(Queue::len).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lanes.iter().map(Queue::bytes).sum()
    }

    /// Whether half of the bounds is reached. Commands that can wait elsewhere should then do so, since others would be
    /// refused.
    pub(crate) fn is_half_full(&self) -> bool {
        self.len() >= PROPOSER_QUEUE / 2 || self.bytes() >= PROPOSER_BYTES / 2
    }

    /// Whether [`Self::submit`] takes this command.
    pub(crate) fn has_room(&self, command: &Command) -> bool {
        self.fits(1, command_size::of(command))
    }

    /// Acknowledgements do not count: a broadcast causes one for each connection, and none has two of a kind.
    fn fits(&self, times: usize, bytes: usize) -> bool {
        let is_full = self.len() - self.acks() >= times * PROPOSER_QUEUE
            || (self.bytes() + bytes > times * PROPOSER_BYTES && !self.is_empty());
        !is_full && self.incarnation.is_some()
    }

    fn submit_within(
        &mut self,
        times: usize,
        lane: Lane,
        command: Command,
        target: T,
    ) -> Result<(), ProposerFull> {
        let bytes = command_size::of(&command);
        if !self.fits(times, bytes) {
            return Err(ProposerFull);
        }
        self.lanes[place(lane)].push(command, target, bytes);
        Ok(())
    }
}

fn place(lane: Lane) -> usize {
    match lane {
        Lane::Liveness => 0,
        Lane::Work => 1,
    }
}
