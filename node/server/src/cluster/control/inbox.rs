//! What comes to the driver, and from whom.

use std::sync::Arc;

use mainstay_core::{
    cluster::shard_messages::ControlRequest,
    ids::{Index, ShardId},
    state::replica::{Command, Outcome, Replica},
};
use tokio::sync::{mpsc, oneshot, watch};

use crate::cluster::{
    links::carrier::PeerEvent,
    raft::{AppliedRun, GroupEvent, GroupView, IncomingRenewal, PrepareInstall},
};

/// Commands and reads of the API waiting for the driver; more wait at their callers.
pub(super) const ASKS: usize = 1024;

/// The receiving ends of every channel that leads to control; each is bounded by who made it.
#[derive(Debug)]
pub struct Inbox {
    /// Applied entries, in order, from the state machine.
    pub applied: mpsc::Receiver<AppliedRun>,
    /// The state machine wants to install a snapshot.
    pub installs: mpsc::Receiver<PrepareInstall>,
    /// Other nodes' requests for a lease, while this one leads.
    pub renewals: mpsc::Receiver<IncomingRenewal>,
    /// From this node's replicas of data groups.
    pub groups: mpsc::Receiver<GroupEvent>,
    pub group_view: watch::Receiver<GroupView>,
    pub requests: mpsc::Receiver<(ShardId, ControlRequest)>,
    /// Reports and states of the links.
    pub peers: mpsc::Receiver<PeerEvent>,
}

/// What a [`crate::cluster::control::Handle`] asks.
#[derive(Debug)]
pub(super) enum HandleRequest {
    Propose {
        command: Command,
        /// `None`: it was not taken.
        reply: oneshot::Sender<Option<Outcome>>,
    },
    Read {
        reply: oneshot::Sender<Arc<Replica>>,
    },
    Barrier {
        index: Index,
        reply: oneshot::Sender<()>,
    },
    Drain,
}
