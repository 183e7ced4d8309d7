//! What this node knows of the other nodes, beyond the membership in the Raft log.
//!
//! Shared by the membership task, the gRPC service and the handle. None of it is persisted, except `release.toml`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use mainstay_core::{cluster::membership::Policy, ids::NodeId, time::Moment};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    failing::Failing, newcomers::Newcomers, releases::Releases, seed_clusters::SeedClusters,
};
use crate::cluster::raft::{
    missing_node::MissingNode, settings::Settings, shared::SharedRaft, types::MemberAddress,
};

pub(crate) struct MembershipState {
    pub(super) shared: Arc<SharedRaft>,
    /// Nodes without which this one cannot go on.
    pub(crate) waiting: Mutex<Vec<MissingNode>>,
    pub(crate) newcomers: Newcomers,
    /// Where others reach this node, host:port.
    pub(super) advertise: String,
    pub(crate) policy: Policy,
    /// This node's `cluster.data_groups`.
    pub(in crate::cluster::raft) data_groups: u16,
    /// Since when this node leads, if it does.
    leads_since: Mutex<Option<(u64, Instant)>>,
    /// This node leaves the cluster, and is not to be admitted again before its process exits.
    pub(crate) is_leaving: AtomicBool,
    /// Cancelled once the leader has dropped this node from the members.
    pub(super) has_left: CancellationToken,
    /// The members that this node has let go as the leader, and when: the log may not say so yet.
    pub(super) let_go: Mutex<BTreeMap<NodeId, Moment>>,
    /// Dead members that this node removes as the leader, at a feature level whose log cannot record that.
    pub(super) unrecorded_removals: Mutex<BTreeSet<NodeId>>,
    /// When other nodes were last heard, by ID.
    heard: Mutex<BTreeMap<u64, Moment>>,
    /// The names in `cluster.seeds`.
    pub(crate) seeds: Vec<String>,
    /// Whether the seeds name other nodes that are meant to exist. In Kubernetes they name every possible pod.
    pub(super) expects_others: bool,
    pub(super) seed_clusters: SeedClusters,
    pub(super) findings: Mutex<Findings>,
    pub(crate) releases: Releases,
}

/// What the tasks of this node have found out.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// This node serves no clients until it has a link to these.
    pub(super) separated_from: BTreeSet<NodeId>,
    /// On the leader: members that cannot connect to it.
    pub(super) cannot_call: BTreeSet<NodeId>,
    /// On the leader: the warnings of the other members.
    pub(super) relayed: Vec<String>,
    /// On the leader: the warnings about data groups.
    pub(super) placement: Vec<String>,
    pub(super) failing: Failing,
    /// This node cannot read or apply its `apply.file`.
    pub(super) is_apply_failing: bool,
    /// The advice while Kubernetes may not replace outdated pods.
    pub(super) stalled_update: Option<String>,
    /// See `NodeDetails.oidc_digest`.
    pub(super) oidc_digest: String,
}

impl MembershipState {
    pub(crate) fn new(shared: Arc<SharedRaft>, settings: &Settings, releases: Releases) -> Self {
        let seeds = settings.seeds.iter().map(|seed| seed.name.clone());
        let has_other_seeds = seeds.clone().any(|name| name != shared.channels.name());
        Self {
            shared,
            waiting: Mutex::default(),
            newcomers: Newcomers::default(),
            advertise: settings.advertise.clone(),
            policy: settings.policy(),
            data_groups: settings.data_groups,
            leads_since: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            has_left: CancellationToken::new(),
            let_go: Mutex::default(),
            unrecorded_removals: Mutex::default(),
            heard: Mutex::default(),
            seeds: seeds.collect(),
            expects_others: has_other_seeds && settings.pods.is_none(),
            seed_clusters: SeedClusters::default(),
            findings: Mutex::default(),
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

    /// Frees what is kept for each node that was a member, or that never became one.
    pub(super) fn forget_former_members(&self) {
        let members = self.shared.group_view.borrow().members.clone();
        let is_member = |id: u64| members.contains(&NodeId(id));
        self.releases.retain(is_member);
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        heard.retain(|id, _| is_member(*id));
    }

    pub(super) fn set_waiting(&self, waiting: Vec<MissingNode>) {
        *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = waiting;
    }
}
