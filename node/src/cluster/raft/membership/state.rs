//! What this node knows of the other nodes, beyond the membership in the Raft log.
//!
//! Shared by the membership task, the gRPC service and the handle. None of it is persisted, except `release.toml`.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use mainstay_core::{cluster::membership::Policy, ids::NodeId, time::Moment};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{newcomers::Newcomers, releases::Releases};
use crate::cluster::{
    raft::{
        missing_node::MissingNode, settings::Settings, shared::SharedRaft, types::MemberAddress,
    },
    transport::ClusterId,
};

pub(crate) struct MembershipState {
    pub(super) shared: Arc<SharedRaft>,
    /// Nodes without which this one cannot go on.
    pub(crate) waiting: Mutex<Vec<MissingNode>>,
    pub(crate) newcomers: Newcomers,
    /// Where others reach this node, host:port.
    pub(super) advertise: String,
    pub(crate) policy: Policy,
    /// Since when this node leads, if it does.
    leads_since: Mutex<Option<(u64, Instant)>>,
    /// This node leaves the cluster, and is not to be admitted again before its process exits.
    pub(crate) is_leaving: AtomicBool,
    /// Cancelled once the leader has dropped this node from the members.
    pub(super) has_left: CancellationToken,
    /// The members that this node has let go as the leader, and when: the log may not say so yet.
    pub(super) let_go: Mutex<BTreeMap<NodeId, Moment>>,
    /// When other nodes were last heard, by ID.
    heard: Mutex<BTreeMap<u64, Moment>>,
    /// The names in `cluster.seeds`.
    pub(crate) seeds: Vec<String>,
    pub(crate) releases: Releases,
}

impl MembershipState {
    pub(crate) fn new(shared: Arc<SharedRaft>, settings: &Settings, releases: Releases) -> Self {
        let seeds = settings.seeds.iter().map(|seed| seed.name.clone());
        Self {
            shared,
            waiting: Mutex::default(),
            newcomers: Newcomers::default(),
            advertise: settings.advertise.clone(),
            policy: settings.policy(),
            leads_since: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            has_left: CancellationToken::new(),
            let_go: Mutex::default(),
            heard: Mutex::default(),
            seeds: seeds.collect(),
            releases,
        }
    }

    pub(crate) fn hear(&self, node: u64, now: Moment) {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.insert(node, now);
    }

    pub(super) fn last_heard(&self, node: u64) -> Option<Moment> {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.get(&node).copied()
    }

    /// Whether another node was heard within this time.
    pub(super) fn hears_others(&self, now: Moment, within: Duration) -> bool {
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let mut others = heard.iter().filter(|(node, _)| **node != self.shared.me.0);
        others.any(|(_, at)| now.since(*at) <= within)
    }

    /// How long this node has led in this term.
    pub(super) fn leads_for(&self) -> Duration {
        let now = self.shared.group_view.borrow().clone();
        let mut since = self
            .leads_since
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if !now.leads {
            *since = None;
            return Duration::ZERO;
        }
        let (term, at) = *since.get_or_insert((now.term, Instant::now()));
        if term == now.term {
            return at.elapsed();
        }
        *since = Some((now.term, Instant::now()));
        Duration::ZERO
    }

    /// Name and address of this node by its settings.
    pub(super) fn own_place(&self) -> MemberAddress {
        MemberAddress {
            name: self.shared.channels.name().to_owned(),
            addr: self.advertise.clone(),
        }
    }

    /// Why this node, which belongs to no cluster yet, does not join the one that calls it.
    pub(crate) fn join_objection(&self, _cluster: &ClusterId) -> Option<String> {
        None
    }

    pub(super) fn set_waiting(&self, waiting: Vec<MissingNode>) {
        *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = waiting;
    }
}
