//! What the rest of the node sees of its control.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use mainstay_core::{
    cluster::lease::LeaseEnd,
    ids::{Index, NodeSlot, ResourceId},
    state::{
        catalog::Change,
        replica::{Command, FeatureLevel, Outcome, Refusal, Replica},
        stalls::Stalls,
    },
    time::{ClockEstimate, ClusterTime, MessageTime, Timing},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use crate::{
    cluster::{
        control::inbox::HandleRequest,
        raft::{RaftHandle, SharedState},
    },
    runtime::tasks::clock,
    storage::connection_log,
};

/// How long a command that control does not take is offered again: a mass of clients that left at once fills the
/// lanes for a second or two.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
const PROPOSE_PAUSE: Duration = Duration::from_millis(50);
/// How long API calls wait for a rising feature level, counted from the first. Shorter than the timeout of the CLI.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a command could not be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// No quorum, or the node is ending its incarnation.
    #[error("the cluster has no quorum or this node is not serving; try again")]
    NoQuorum,
    /// It would make the state larger, and the disks have no room.
    #[error("{}", Refusal::DiskFull)]
    DisksFull,
    /// The token of [`Handle::with_token`] ended during the call.
    #[error("{}", Refusal::TokenInvalid)]
    TokenInvalid,
}

impl From<Unavailable> for tonic::Status {
    fn from(error: Unavailable) -> Self {
        let message = error.to_string();
        match error {
            Unavailable::NoQuorum => Self::unavailable(message),
            Unavailable::DisksFull => Self::resource_exhausted(message),
            Unavailable::TokenInvalid => Self::unauthenticated(message),
        }
    }
}

/// A cheap handle of the node's control.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) asks: mpsc::Sender<HandleRequest>,
    pub(super) shared: Arc<SharedControl>,
    pub(super) drained: watch::Receiver<bool>,
    pub(super) raft: RaftHandle,
    pub(super) token: Option<ResourceId>,
}

/// What the driver publishes.
#[derive(Debug)]
pub(super) struct SharedControl {
    pub(super) lease_end: LeaseEnd,
    pub(super) timing: Timing,
    pub(super) serving: AtomicBool,
    pub(super) served_once: AtomicBool,
    pub(super) is_level_rising: AtomicBool,
    /// When the API first waited for the feature level.
    pub(super) level_awaited_since: OnceLock<Instant>,
    pub(super) cluster_time: AtomicU64,
    /// Stored before `serving`, so that a node that serves again knows of the interruption.
    pub(super) clock: ArcSwap<ClockEstimate>,
    pub(super) state: SharedState,
    pub(super) stalls: ArcSwap<Stalls>,
    /// By slot: the last index that the node there reported.
    pub(super) reports: [AtomicU64; NodeSlot::MAX as usize],
}

/// Reads the newest state without keeping control or Raft alive.
#[derive(Clone, Debug)]
pub struct StateReader(Arc<SharedControl>);

impl StateReader {
    /// Has every entry of which a shard was told.
    pub(crate) fn newest(&self) -> Arc<Replica> {
        self.0.state.handled_for_shard()
    }
}

impl Handle {
    pub fn state_reader(&self) -> StateReader {
        StateReader(Arc::clone(&self.shared))
    }

    /// A handle whose commands take effect only while this API token is valid.
    #[must_use]
    pub fn with_token(&self, token: Option<ResourceId>) -> Self {
        Self {
            token,
            ..self.clone()
        }
    }

    pub fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// Whether the feature level may be about to rise by itself, as in a new cluster.
    pub fn set_level_rising(&self, is_rising: bool) {
        self.shared
            .is_level_rising
            .store(is_rising, Ordering::Relaxed);
    }

    /// Whether an API call should wait for a later state than this one, which could refuse it for its feature level.
    pub fn awaits_level_above(&self, state: &Replica) -> bool {
        let since = &self.shared.level_awaited_since;
        state.level() < FeatureLevel::NEWEST
            && self.shared.is_level_rising.load(Ordering::Relaxed)
            && since.get_or_init(Instant::now).elapsed() < LEVEL_TIMEOUT
    }

    /// Whether clients are served: an incarnation, a table adopted by all shards, a lease.
    pub fn is_serving(&self) -> bool {
        self.shared.serving.load(Ordering::Relaxed) && self.shared.lease_end.is_open(clock::now())
    }

    /// Whether new clients should come: serving, and less than half of `fence_after` since the request for the lease was
    /// sent.
    pub fn is_ready(&self) -> bool {
        let half = self.shared.timing.fence_after / 2;
        self.shared.serving.load(Ordering::Relaxed)
            && self.shared.lease_end.is_open(clock::now() + half)
    }

    /// Whether the node has served since it started.
    pub fn is_started(&self) -> bool {
        self.shared.served_once.load(Ordering::Relaxed)
    }

    /// This node's estimate of the cluster clock, up to a second old.
    pub fn cluster_time(&self) -> ClusterTime {
        ClusterTime(self.shared.cluster_time.load(Ordering::Relaxed))
    }

    /// The present for the expiry of messages.
    pub fn message_time(&self) -> MessageTime {
        self.shared
            .clock
            .load()
            .message_time(clock::now(), clock::wall())
    }

    /// The newest state that control has seen, or is about to.
    pub fn state(&self) -> Arc<Replica> {
        self.shared.state.handled()
    }

    /// Decides by the catalog which resources have a connection log.
    pub fn connection_log_rule(&self) -> connection_log::Rule {
        let control = self.clone();
        Arc::new(move |id| match control.is_started() {
            true => connection_log::verdict(control.state().catalog(), id),
            // The catalog is not replayed yet: nothing that is missing in it counts as gone.
            false => connection_log::LoggingPolicy::From(0),
        })
    }

    /// The groups and integrations that make no progress, up to a second old.
    pub fn stalls(&self) -> Arc<Stalls> {
        self.shared.stalls.load_full()
    }

    /// The cluster's ID, and the name of this node; empty as long as there is none.
    pub fn names(&self) -> (String, String) {
        let state = self.state();
        let node = state.node(self.raft.node());
        let name = node.map(|node| node.name.to_string());
        (
            self.raft.cluster_id().unwrap_or_default(),
            name.unwrap_or_default(),
        )
    }

    /// The last index that the node of a slot reported.
    pub fn reported(&self, slot: NodeSlot) -> Index {
        Index(self.shared.reports[usize::from(slot.0)].load(Ordering::Relaxed))
    }

    /// Proposes a command in this node's lane and waits until this node has applied it.
    ///
    /// # Errors
    /// If that cannot be within the time that a client is given.
    pub async fn propose(&self, command: Command) -> Result<Outcome, Unavailable> {
        let deadline = clock::now() + PROPOSE_TIMEOUT;
        loop {
            let (reply, answer) = oneshot::channel();
            let command = self.bind_to_token(command.clone())?;
            self.asks
                .send(HandleRequest::Propose { command, reply })
                .await
                .map_err(|_| Unavailable::NoQuorum)?;
            match answer.await.map_err(|_| Unavailable::NoQuorum)? {
                Some(Outcome::Refused(Refusal::DiskFull)) => return Err(Unavailable::DisksFull),
                Some(Outcome::Refused(Refusal::TokenInvalid)) => {
                    return Err(Unavailable::TokenInvalid);
                }
                Some(outcome) => return Ok(outcome),
                // Not taken: the lanes are full for the moment, or the node is starting an incarnation.
                None if clock::now() < deadline => tokio::time::sleep(PROPOSE_PAUSE).await,
                None => return Err(Unavailable::NoQuorum),
            }
        }
    }

    /// Apply checks the token from feature level 11 on. Below that, this is its last check.
    fn bind_to_token(&self, command: Command) -> Result<Command, Unavailable> {
        let Some(token) = self.token else {
            return Ok(command);
        };
        let (state, at) = (self.state(), clock::wall_millis());
        if !state.tokens().is_valid(token, at) {
            return Err(Unavailable::TokenInvalid);
        }
        if state.level() < FeatureLevel::RELEASE_0_7 {
            return Ok(command);
        }
        let command = Box::new(command);
        Ok(Command::WithToken { token, at, command })
    }

    /// Proposes a change of the catalog and waits until every node that is up has applied it and closed the
    /// connections that it ends. What became of it, and a state that has it.
    ///
    /// # Errors
    /// If that cannot be within the time that it takes to end a stuck node; it may have been applied then.
    pub async fn change(&self, change: Change) -> Result<(Outcome, Arc<Replica>), Unavailable> {
        let outcome = self.propose(Command::Change(Box::new(change))).await?;
        let state = self.state();
        let index = match outcome {
            Outcome::Done(position) => position.index(),
            Outcome::Unchanged => state.applied(),
            Outcome::Refused(_) => return Ok((outcome, state)),
        };
        self.wait_for_all_nodes(index).await?;
        Ok((outcome, self.state()))
    }

    /// Waits until every node that is up has applied an index and closed the connections that it ends.
    ///
    /// # Errors
    /// If that cannot be within the time that it takes to end a stuck node.
    pub async fn wait_for_all_nodes(&self, index: Index) -> Result<(), Unavailable> {
        let (reply, reached) = oneshot::channel();
        self.asks
            .send(HandleRequest::Barrier { index, reply })
            .await
            .map_err(|_| Unavailable::NoQuorum)?;
        let patience = self.shared.timing.down_after * 2;
        match tokio::time::timeout(patience, reached).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Unavailable::NoQuorum),
        }
    }

    /// Waits until everything that was committed before the call is applied here, and gives that state.
    ///
    /// # Errors
    /// If the leader does not answer in time.
    pub async fn linearizable_state(&self) -> Result<Arc<Replica>, Unavailable> {
        let (reply, answer) = oneshot::channel();
        self.asks
            .send(HandleRequest::Read { reply })
            .await
            .map_err(|_| Unavailable::NoQuorum)?;
        answer.await.map_err(|_| Unavailable::NoQuorum)
    }

    /// Begins the drain: no new clients, those that are there are closed, the own end is committed.
    pub async fn drain(&self) {
        // A driver that is gone has nothing to drain.
        let _gone = self.asks.send(HandleRequest::Drain).await;
    }

    /// Waits until the drain is complete.
    pub async fn drained(&self) {
        let mut drained = self.drained.clone();
        // A driver that is gone has drained.
        let _gone = drained.wait_for(|drained| *drained).await;
    }
}
