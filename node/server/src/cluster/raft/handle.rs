//! What other modules hold of the consensus: propose, read, confirm, renew, and how it stands.
//!
//! Cheap to clone; each call may be made from any runtime and ends in bounded time. Nothing of openraft shows.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fmt,
    path::PathBuf,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use mainstay_core::{
    cluster::control::Renewal,
    ids::{Incarnation, Index, NodeId},
    state::{
        data_groups::{DataGroupId, ReplicaId},
        replica::{Entry, FeatureLevel},
    },
    time::{Timing, WallTime},
};
use mainstay_proto::internal::v1::{RenewRequest, ReplicaDetails};
use openraft::async_runtime::WatchReceiver;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::{
    appender::ProposeError,
    consistency::{CheckResult, Consistency, Verdict, VerifyError},
    group_view::GroupView,
    log_reader::LogReader,
    membership::{ANSWER_WITHIN, DECIDED_WITHIN, MemberDetails, MembershipState, RemovalError},
    missing_node::MissingNode,
    quorum::NoQuorum,
    shared::SharedRaft,
    shared_state::SharedState,
    status::{Member, Status},
    wire::GROUP,
};
use crate::{cluster::transport::Endpoint, runtime::tasks::clock};

/// The consensus, as other modules see it.
#[derive(Clone)]
pub struct RaftHandle {
    pub(super) shared: Arc<SharedRaft>,
    pub(super) membership: Arc<MembershipState>,
    pub(super) consistency: Arc<Consistency>,
    pub(super) log: LogReader,
}

impl RaftHandle {
    pub fn node(&self) -> NodeId {
        self.shared.me
    }

    /// The cluster that this node belongs to; `None` before there is one.
    pub fn cluster_id(&self) -> Option<String> {
        self.shared
            .cluster_id
            .get()
            .map(|id| id.as_str().to_owned())
    }

    /// Proposes an entry through the leader; the index once it is committed and applied there.
    ///
    /// # Errors
    ///
    /// `NotLeader`: it was certainly not proposed. `Unknown`: it may be committed, now or later.
    pub(crate) fn propose(
        &self,
        entry: &Entry,
    ) -> impl Future<Output = Result<Index, ProposeError>> + Send + use<> {
        self.shared.propose(entry)
    }

    /// The leader's committed index, confirmed by a majority since this call; state at or above it is
    /// linearizable.
    pub(crate) async fn read_index(&self) -> Option<Index> {
        self.shared.read_index().await
    }

    /// The read index if a majority has confirmed, since this call, that this node leads.
    pub(crate) async fn confirm(&self) -> Option<Index> {
        if !self.leads() {
            return None;
        }
        let within = self.shared.renewal_timeout();
        self.shared.confirm_leadership(within).await
    }

    /// Asks the leader for a lease; on the leader itself, the local control.
    pub(crate) async fn renew(&self, renewal: Renewal) -> bool {
        let sent = Instant::now();
        if self.leads() {
            self.shared.node.clocks.lead();
            let granted = self.shared.renew_here(renewal).await;
            return self.shared.note_renewal(sent, granted);
        }
        let Some(leader) = self.shared.leader() else {
            return false;
        };
        let entries = self.consistency.sums.uncompared();
        let asked = clock::wall();
        let request = RenewRequest {
            group: GROUP,
            node_id: renewal.node.0,
            incarnation: renewal.incarnation.0.0,
            applied: renewal.applied.0,
            unreachable: renewal.unreachable.0,
            feature_level: renewal.knows.0,
            process: self.shared.guard.process,
            entries,
            disk: Some(self.shared.disk_report()),
            apply_lag_ms: self.shared.node.apply_lags.of(self.shared.me),
        };
        let ask = {
            let calls = self.shared.node.renewal_calls.lock();
            calls
                .unwrap_or_else(PoisonError::into_inner)
                .call(&leader, request)
        };
        // Longer than the leader waits, since dropping the call also fails the later renewals on its stream.
        let within = self.shared.renewal_timeout() + self.shared.ask_timeout();
        let Ok(Ok(answer)) = timeout(within, ask).await else {
            return false;
        };

        let lags = &self.shared.node.apply_lags;
        lags.note(clock::now(), None, answer.peer_apply_lag_ms);
        if let Some(entries) = entries.filter(|_| !answer.repeat_entries) {
            self.consistency.sums.set_compared(&entries);
        }
        if let Some(disks) = answer.disks {
            self.shared.disks.note_reported_by_renewal();
            self.shared.handle_disk_response(disks);
        }
        if let Some(theirs) = answer.time_of_day {
            let between = (asked, clock::wall());
            let clocks = &self.shared.node.clocks;
            clocks.compare(clock::now(), &leader.name, between, WallTime(theirs));
        }
        self.shared.note_renewal(sent, answer.granted)
    }

    /// As [`Self::renew`], and replaces a leader that responds too slowly for leases of this length.
    pub(crate) async fn renew_and_watch_leader(&self, renewal: Renewal, timing: Timing) -> bool {
        tokio::select! {
            biased;
            granted = self.renew(renewal) => granted,
            never = self.shared.watch_renewal(timing) => match never {},
        }
    }

    /// For the next renewal.
    pub(crate) fn set_apply_lag(&self, lag: Duration) {
        let millis = u32::try_from(lag.as_millis()).unwrap_or(u32::MAX);
        let lags = &self.shared.node.apply_lags;
        lags.note(clock::now(), Some(self.shared.me), millis);
    }

    /// The highest apply lag that another node has reported recently.
    pub(crate) fn peer_apply_lag(&self) -> Duration {
        let lags = &self.shared.node.apply_lags;
        Duration::from_millis(lags.highest_except(clock::now(), self.shared.me).into())
    }

    /// Whether the disks of the cluster have no room for what makes the state larger.
    pub(crate) fn are_disks_full(&self) -> bool {
        self.shared.disks.is_cluster_full()
    }

    /// The bytes of this node's disk that the spools of one log may take; `None` before the first check.
    pub(crate) fn disk_share(&self) -> Option<std::num::NonZeroU64> {
        self.shared.node.disk.share()
    }

    /// The names of the members whose disks are nearly full, as the leader last said.
    pub fn low_disks(&self) -> Vec<String> {
        self.shared.disks.low()
    }

    /// Whether a member's memory limit leaves no room for what makes the state larger.
    pub(crate) fn is_memory_full(&self) -> bool {
        self.shared.node.memories.is_full()
    }

    /// The names of the members that are near their memory limit, as the leader last said.
    pub fn low_memory(&self) -> Vec<String> {
        self.shared.node.memories.low()
    }

    /// Who leads, from now on.
    pub fn group_view(&self) -> watch::Receiver<GroupView> {
        self.shared.group_view.clone()
    }

    /// Waits until the consensus has failed for good, and says why; never returns as long as it has not. The node
    /// must then stop.
    pub async fn failed(&self) -> Arc<str> {
        let mut failure = self.shared.node.failure.subscribe();
        let failed = failure.wait_for(Option::is_some);
        let failed = self.shared.stop.run_until_cancelled(failed).await;
        let why = failed.and_then(Result::ok).and_then(|why| why.clone());
        if self.divergence().is_some() {
            // Raft was stopped on purpose. The process stays, to report that and to serve backups.
            std::future::pending::<()>().await;
        }
        why.unwrap_or_else(|| "raft has stopped".into())
    }

    /// Says which incarnation others are told when they probe.
    pub(crate) fn set_incarnation(&self, incarnation: Incarnation) {
        self.shared
            .node
            .incarnation
            .store(incarnation.0.0, Ordering::Relaxed);
    }

    /// Takes nodes that this one has links to. To be called about once a second.
    pub(crate) fn hear(&self, nodes: impl Iterator<Item = NodeId>) {
        let now = clock::now();
        for node in nodes {
            self.membership.hear(node.0, now);
        }
    }

    /// How the voters stand while no majority of them follows a leader. `None` otherwise, and before there is a cluster.
    pub fn no_quorum(&self) -> Option<NoQuorum> {
        // A diverged node has left Raft, so it cannot tell.
        let absent = self.shared.quorum.absent(clock::now());
        absent.filter(|_| self.divergence().is_none())
    }

    /// For whom this node waits: before the cluster is founded or takes it in, and while there is no quorum.
    pub fn waiting(&self) -> Vec<MissingNode> {
        // The list is renewed each second, and a node may be ready sooner.
        if self.shared.quorum.is_proven(clock::now()) {
            return Vec::new();
        }
        let waiting = self.membership.waiting.lock();
        waiting.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn members(&self) -> Vec<Member> {
        self.status().members
    }

    /// The last entry that this node knows to be committed.
    pub fn committed(&self) -> Index {
        let metrics = self.shared.raft.metrics();
        let committed = metrics.borrow_watched().local_committed;
        Index(committed.map_or(0, |id| id.index))
    }

    /// Where a member is reached.
    pub fn endpoint(&self, node: NodeId) -> Option<Endpoint> {
        Some(self.shared.places.of(node.0)?.endpoint())
    }

    /// How the consensus stands.
    pub fn status(&self) -> Status {
        self.shared.status()
    }

    /// Hands each leadership of this node to a voter that has most of the log and does not drain; whether another node takes one
    /// over soon after. Nothing happens on a node that leads neither the metadata log nor a data group.
    pub async fn transfer_leader(&self) -> bool {
        let mut led = self.shared.node.replicas();
        led.retain(|replica| replica.shared.group_view.borrow().leads);
        if !self.leads() && led.is_empty() {
            return false;
        }
        // Asked anew: nodes are often told to end at the same moment.
        self.member_details().await;
        let draining = self.membership.releases.draining();
        let state = self.shared.newest.latest();
        let of_groups = led.iter().filter_map(|replica| {
            let group = state.data_groups().get(DataGroupId(replica.shared.group))?;
            let drains = |id| {
                draining.iter().any(|node| {
                    group
                        .replicas
                        .on(*node)
                        .is_some_and(|one| one.id == Some(ReplicaId(id)))
                })
            };
            let successors = replica.health.successors(&replica.shared).into_iter();
            let (_, best) = successors.filter(|(_, id)| !drains(*id)).min()?;
            Some(replica.shared.transfer_leader_to(best))
        });
        let of_groups = join_all(of_groups.collect::<Vec<_>>());
        let (has_moved, of_groups) =
            tokio::join!(self.shared.transfer_leader(&draining), of_groups);
        has_moved || of_groups.contains(&true)
    }

    pub(crate) fn shared_state(&self) -> SharedState {
        self.shared.newest.shared_state()
    }

    /// Whether this node has `cluster.data_groups` set.
    pub(crate) fn expects_data_groups(&self) -> bool {
        self.membership.data_groups > 0
    }

    /// This node's replicas of data groups.
    pub(crate) fn replica_details(&self) -> Vec<ReplicaDetails> {
        self.shared.node.replica_details()
    }

    /// What this node's replica of a data group has applied, if it has one.
    #[cfg(test)]
    pub(crate) fn replica_state(
        &self,
        group: DataGroupId,
    ) -> Option<Arc<mainstay_core::state::replica::Replica>> {
        Some(self.shared.node.replica(group)?.shared.newest.latest())
    }

    /// Says whether this node has a lease. A data leader without one hands over.
    pub(crate) fn set_serving(&self, is_serving: bool) {
        self.shared
            .node
            .is_serving
            .store(is_serving, Ordering::Relaxed);
    }

    /// Whether the other voters that answer and do not drain are a majority, in every Raft group. Takes less than half a second.
    pub async fn has_quorum_without_this_node(&self) -> bool {
        let details = self.member_details().await;
        self.shared.logs().iter().all(|log| {
            let stays = |node: NodeId| {
                let mut all = details
                    .iter()
                    .filter(|one| one.silent.is_none() && !one.drains);
                all.any(|one| {
                    one.node == node && log.group.is_none_or(|group| one.is_current_in(group))
                })
            };
            log.risk_without(self.shared.me, stays).is_none()
        })
    }

    /// Stops the consensus on this node; the log is whole and closed at the return.
    pub async fn shutdown(&self) {
        self.shared.stop_raft().await;
        self.shared.stopped().await;
        self.shared.node.running().clear();
    }

    fn leads(&self) -> bool {
        self.shared.group_view.borrow().leads
    }
}

impl RaftHandle {
    /// What the cluster uses, as far as this node has applied; to be called about once a second, within a runtime.
    pub(crate) fn set_level(&self, level: FeatureLevel) {
        self.membership.releases.set_level(level);
    }

    /// Tells the other members whether this node sends its clients to them.
    pub(crate) fn set_drains(&self, drains: bool) {
        self.membership.releases.set_drains(drains);
        self.shared.node.drains.store(drains, Ordering::Relaxed);
    }

    /// The newest feature level to which the cluster may rise by itself, as far as this node is concerned.
    pub fn rises_to(&self) -> FeatureLevel {
        let releases = &self.membership.releases;
        match self.state_conflict() {
            Some(_) => releases.rises_to().min(releases.level()),
            None => releases.rises_to(),
        }
    }

    /// All members as they describe themselves, this node included. Takes less than half a second.
    pub async fn member_details(&self) -> Vec<MemberDetails> {
        self.membership.member_details(ANSWER_WITHIN).await
    }

    /// The same for a decision, so that a busy member is not taken for a silent one. Takes up to three seconds.
    pub async fn patient_member_details(&self) -> Vec<MemberDetails> {
        self.membership.member_details(DECIDED_WITHIN).await
    }

    /// Why something that needs a feature level cannot be done yet: the members that hold the cluster back, or that an operator
    /// has to raise the level. `None` if the cluster uses it.
    pub async fn level_objection(&self, needed: FeatureLevel) -> Option<String> {
        let used = self.membership.releases.level();
        self.membership.level_objection(used, needed).await
    }

    /// Asks the leader whether a member may go. `leaves` says that the member itself asks; else it has to be dead.
    ///
    /// # Errors
    /// If it has to stay, or if no leader responds.
    pub(crate) async fn check_removal(
        &self,
        node: NodeId,
        leaves: bool,
    ) -> Result<(), RemovalError> {
        self.membership.check_removal(node, &[], leaves).await
    }

    /// Asks the leader whether these members may all leave at once.
    ///
    /// # Errors
    /// If one has to stay, or if no leader responds.
    pub async fn check_evacuation(&self, nodes: &[NodeId]) -> Result<(), RemovalError> {
        match nodes {
            [] => Ok(()),
            [first, others @ ..] => self.membership.check_removal(*first, others, true).await,
        }
    }

    /// Problems that an operator should fix, as this node and these members see them.
    pub fn warnings(&self, members: &[MemberDetails]) -> Vec<String> {
        self.membership.warnings(members)
    }

    /// Bytes of the snapshot that this node is receiving: so far, and in all.
    pub fn snapshot_progress(&self) -> Option<(u64, u64)> {
        *self.shared.snapshot_progress.borrow()
    }

    /// Sets whether this node cannot apply its `apply.file`, for the warnings.
    pub fn set_apply_failing(&self, is_failing: bool) {
        self.membership.set_apply_failing(is_failing);
    }

    /// Makes `cluster status` warn while another member has a different digest of its settings for single sign-on.
    pub fn set_oidc_digest(&self, digest: String) {
        self.membership.set_oidc_digest(digest);
    }

    /// Makes `cluster status` warn with this advice.
    pub fn set_stalled_update(&self, advice: Option<String>) {
        self.membership.set_stalled_update(advice);
    }

    /// Sets the peers that this node needs a link to before it serves again, for the warnings.
    pub(crate) fn set_separated_from(&self, peers: BTreeSet<NodeId>) {
        self.membership.set_separated_from(peers);
    }

    /// A warning for each of those peers.
    pub(crate) fn separation_warnings(&self) -> Vec<String> {
        self.membership.separation_warnings()
    }

    /// Whether this node and each of these members can connect to each other, in both directions.
    pub(crate) async fn are_reachable(&self, members: &BTreeSet<NodeId>) -> bool {
        self.membership.are_reachable(members).await
    }

    /// `cluster.max_voters` of this node.
    pub fn max_voters(&self) -> usize {
        self.membership.policy.max_voters
    }

    /// Keeps this node from being admitted again until its process exits.
    pub(crate) fn begin_leaving(&self) {
        self.membership.begin_leaving();
    }

    /// Waits until the leader has dropped this node from the members. It has to run no incarnation for that.
    pub async fn left(&self) {
        self.membership.left().await;
    }

    /// Whether a node responded too recently to be taken for dead.
    pub fn was_heard_lately(&self, node: NodeId) -> bool {
        self.membership.was_heard_lately(node)
    }

    /// Keeps the file `last-heard` up to date; for a task of its own.
    ///
    /// # Errors
    /// None; it never returns.
    pub async fn keep_last_heard(self, data: PathBuf) -> Result<(), Infallible> {
        self.membership.keep_last_heard(data).await
    }
}

impl RaftHandle {
    /// Compares the states of all members now. Takes as long as their digests do, and five minutes at most.
    ///
    /// # Errors
    /// If the cluster has no quorum.
    pub async fn verify(&self) -> Result<CheckResult, VerifyError> {
        self.consistency.verify().await
    }

    /// What the state checks have found for a member.
    pub fn verdict(&self, node: NodeId) -> Verdict {
        self.consistency.verdict(node)
    }

    /// The differences between the members' states, each with its remedy.
    pub fn consistency_warnings(&self) -> Vec<String> {
        self.consistency.warnings()
    }

    /// The warning that states differ and no majority of the voters agrees, if so.
    pub fn state_conflict(&self) -> Option<String> {
        self.shared.state_conflict()
    }

    /// Why this node is out of service, and the remedy, if its state differs from that of the majority.
    pub fn divergence(&self) -> Option<String> {
        self.consistency.divergence()
    }

    /// Waits until this node has diverged. Its clients must be closed then: it leaves Raft within seconds.
    pub async fn diverged(&self) {
        self.consistency.diverged().await;
    }
}

impl fmt::Debug for RaftHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RaftHandle")
            .field("node", &self.shared.me)
            .finish_non_exhaustive()
    }
}
