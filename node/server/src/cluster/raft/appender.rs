//! Appends proposals to the leader's log in paced rounds, so that the entries of all nodes share one replication and one sync.

use std::{collections::BTreeSet, future::Future, pin::pin, time::Duration};

use bytes::Bytes;
use mainstay_core::{cluster::proposer::Pacer, ids::Index, limits::BATCH_BYTES};
use openraft::{
    errors::{ClientWriteError, ForwardReason, ForwardToLeader},
    impls::ProgressResponder,
    type_config::alias::WriteResponderOf,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    machine::RaftNode,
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
/// A new leader refuses writes until a round of heartbeats has established its lease.
const LEASE_PAUSE: Duration = Duration::from_millis(5);
const LEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a proposal has no index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// It was not proposed: no leader is known, or the node that was asked does not lead.
    #[error("no leader accepted the proposal")]
    NotLeader,
    /// It may be committed or not, now or later.
    #[error("the outcome of the proposal is unknown")]
    Unknown,
}

struct Write {
    from: NodeId,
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
        timing_scale: u32,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (queue, writes) = mpsc::channel(QUEUE);
        (
            Self {
                queue,
                timing_scale,
            },
            run_rounds(raft, writes),
        )
    }

    /// The index of the entry, once it is committed and applied here. Entries are appended in the order of their first polls.
    pub(super) async fn append(&self, from: NodeId, entry: Bytes) -> Result<Index, ProposeError> {
        let until = Instant::now() + LEASE_TIMEOUT * self.timing_scale;
        let attempts = async {
            loop {
                let (responder, committed) = ProgressResponder::complete_only();
                let write = Write {
                    from,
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
                    })) if Instant::now() < until => sleep(LEASE_PAUSE).await,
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

async fn run_rounds(raft: RaftNode, mut writes: mpsc::Receiver<Write>) {
    let (mut pacer, mut round) = (Pacer::new(ROUND_PAUSE, BURST), Vec::new());
    while writes.recv_many(&mut round, QUEUE).await > 0 {
        if !is_large(&round) && !pacer.allows(clock::now()) {
            let mut pause = pin!(sleep(pacer.next().since(clock::now())));
            while !is_large(&round) && !pacer.allows(clock::now()) {
                tokio::select! {
                    1.. = writes.recv_many(&mut round, QUEUE) => {}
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
