//! Appends proposals to the leader's log in paced rounds, so that the entries of all nodes share one replication and one sync.

use std::{collections::BTreeSet, future::Future, ops::Range, pin::pin, time::Duration};

use bytes::Bytes;
use mainstay_core::{cluster::proposer::Pacer, ids::Index, limits::BATCH_BYTES};
use openraft::{
    errors::{ClientWriteError, ForwardReason, ForwardToLeader},
    impls::ProgressResponder,
    type_config::alias::WriteResponderOf,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    machine::{NewestSnapshot, RaftNode},
    types::{NodeId, Payload, TypeConfig},
};
use crate::runtime::tasks::clock;

/// Between two rounds under sustained load from several nodes.
const ROUND_PAUSE: Duration = Duration::from_millis(4);
/// Rounds that an idle leader starts without that pause. Few, since each costs a message to every member.
const BURST: u8 = 4;
/// Proposals that wait for a round: twice what the 64 nodes of a full cluster have in flight.
const QUEUE: usize = 1_024;
/// After this the outcome of a proposal is unknown. It is longer than an election.
pub(super) const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A new leader refuses writes until a round of heartbeats has established its lease. So does a busy one whose heartbeats are late,
/// so the pause grows with the wait: the retries would otherwise take the time that the heartbeats need.
const LEASE_PAUSE: Duration = Duration::from_millis(5);
const MAX_LEASE_PAUSE: Duration = Duration::from_millis(100);
const LEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long an entry waits for the relay; below [`PROPOSE_TIMEOUT`]. Its repetition would name a later end, and wait as long again.
const RELAY_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Why a proposal has no index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposeError {
    /// It was not proposed: no leader is known, or the node that was asked does not lead.
    #[error("no leader accepted the proposal")]
    NotLeader,
    /// It may be committed or not, now or later.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
}

/// How an entry relates to the relay of its data group.
#[derive(Clone, Debug)]
pub(super) enum RelayOrder {
    Unrelated,
    /// It has the commands at these offsets.
    Carries(Range<u64>),
    /// Apply ignores it unless the relay below this offset comes first.
    Follows(u64),
}

struct Write {
    from: NodeId,
    order: RelayOrder,
    entry: Payload,
    responder: WriteResponderOf<TypeConfig>,
}

#[derive(Clone)]
pub(super) struct Appender {
    queue: mpsc::Sender<Write>,
    timing_scale: u32,
}

impl Appender {
    /// Also returns the task that runs the rounds.
    pub(super) fn new(
        raft: RaftNode,
        newest: NewestSnapshot,
        timing_scale: u32,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (queue, arriving) = mpsc::channel(QUEUE);
        let writes = Writes {
            arriving,
            waiting: Vec::new(),
            relayed: 0,
            newest,
            patience: RELAY_TIMEOUT * timing_scale,
        };
        (
            Self {
                queue,
                timing_scale,
            },
            run_rounds(raft, writes),
        )
    }

    /// The index of the entry, once it is committed and applied here. Entries are appended in the order of their first polls.
    pub(super) async fn append(
        &self,
        from: NodeId,
        entry: Bytes,
        order: RelayOrder,
    ) -> Result<Index, ProposeError> {
        let began = Instant::now();
        let until = began + LEASE_TIMEOUT * self.timing_scale;
        let attempts = async {
            loop {
                let (responder, committed) = ProgressResponder::complete_only();
                let write = Write {
                    from,
                    order: order.clone(),
                    entry: Payload(entry.clone()),
                    responder,
                };
                self.queue
                    .try_send(write)
                    .map_err(|_| ProposeError::NotLeader)?;
                match committed.await.map_err(|_| ProposeError::Unknown)? {
                    Ok(written) => return Ok(Index(written.log_id.index)),
                    Err(ClientWriteError::ForwardToLeader(ForwardToLeader {
                        leader_id: None,
                        reason: ForwardReason::LeaseExpired,
                        ..
                    })) if Instant::now() < until => {
                        sleep(began.elapsed().clamp(LEASE_PAUSE, MAX_LEASE_PAUSE)).await
                    }
                    Err(ClientWriteError::LogEntryDiscarded(_)) => {
                        return Err(ProposeError::Unknown);
                    }
                    Err(_) => return Err(ProposeError::NotLeader),
                }
            }
        };
        let result = timeout(PROPOSE_TIMEOUT * self.timing_scale, attempts).await;
        result.unwrap_or(Err(ProposeError::Unknown))
    }
}

/// The proposals in the order in which they are appended: one that overtakes the relay waits for it, or its node would have to repeat
/// it. Those of one node stay in order, since the end of the relay that they name never decreases.
struct Writes {
    arriving: mpsc::Receiver<Write>,
    /// Oldest first, each with its deadline.
    waiting: Vec<(Instant, Write)>,
    /// The relay below this offset was appended. If those entries were truncated since, proposals only fail to wait.
    relayed: u64,
    newest: NewestSnapshot,
    patience: Duration,
}

impl Writes {
    /// Adds at least one proposal to the round; `false` if no more can come. Cancel safe.
    async fn recv(&mut self, round: &mut Vec<Write>) -> bool {
        let before = round.len();
        while round.len() == before {
            let arrived = match self.waiting.first().map(|(deadline, _)| *deadline) {
                None => self.arriving.recv_many(round, QUEUE).await > 0,
                Some(deadline) => tokio::select! {
                    biased;
                    count = self.arriving.recv_many(round, QUEUE) => count > 0,
                    () = sleep_until(deadline) => true,
                },
            };
            if !arrived {
                return false;
            }
            self.hold_back(round, before);
        }
        true
    }

    /// Of the proposals from `first` on, takes those that must wait out of the round. Adds those that have waited enough.
    fn hold_back(&mut self, round: &mut Vec<Write>, first: usize) {
        let is_due = |write: &Write, relayed: u64| !matches!(write.order, RelayOrder::Follows(end) if end > relayed);
        let is_plain = |write: &Write| {
            !matches!(write.order, RelayOrder::Carries(_)) && is_due(write, self.relayed)
        };
        if self.waiting.is_empty() && round[first..].iter().all(is_plain) {
            return;
        }
        let (now, applied) = (
            Instant::now(),
            self.newest.measure_state(|state| state.store().relayed),
        );
        self.relayed = self.relayed.max(applied);
        for write in round.split_off(first) {
            match &write.order {
                RelayOrder::Carries(offsets) => {
                    if offsets.start <= self.relayed {
                        self.relayed = self.relayed.max(offsets.end);
                    }
                    round.push(write);
                }
                _ => self.waiting.push((now + self.patience, write)),
            }
        }
        let relayed = self.relayed;
        let released = self.waiting.extract_if(.., |(deadline, write)| {
            *deadline <= now || is_due(write, relayed)
        });
        round.extend(released.map(|(_, write)| write));
    }
}

async fn run_rounds(raft: RaftNode, mut writes: Writes) {
    let (mut pacer, mut round) = (Pacer::new(ROUND_PAUSE, BURST), Vec::new());
    while writes.recv(&mut round).await {
        if !is_large(&round) && !pacer.allows(clock::now()) {
            let mut pause = pin!(sleep(pacer.next().since(clock::now())));
            while !is_large(&round) && !pacer.allows(clock::now()) {
                tokio::select! {
                    true = writes.recv(&mut round) => {}
                    () = &mut pause => break,
                }
            }
        }
        // A pause for the entries of one node is futile: its lanes have batched them already.
        let nodes: BTreeSet<NodeId> = round.iter().map(|write| write.from).collect();
        pacer.handle_sent(clock::now(), nodes.len());
        for Write {
            entry, responder, ..
        } in round.drain(..)
        {
            if raft.client_write_ff(entry, Some(responder)).await.is_err() {
                return;
            }
        }
    }
}

/// Whether the bytes of a round outweigh its fixed cost.
fn is_large(round: &[Write]) -> bool {
    round.iter().map(|write| write.entry.0.len()).sum::<usize>() >= BATCH_BYTES / 2
}
