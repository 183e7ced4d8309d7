//! What the tasks of one Raft group share: the Raft node, the channels to the other members, and who leads.
//!
//! Created by `group`. It knows nothing of admission, promotion or removal: that state is in `membership`.

use std::{
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use mainstay_core::{
    cluster::{control::Renewal, membership::LogVoters},
    ids::{Incarnation, Index, LogPosition, NodeId},
    state::replica::{Entry, Replica},
};
use mainstay_proto::internal::v1::{
    ProbeResponse, ReadIndexRequest, ReportDiskRequest, ReportDiskResponse,
};
use openraft::{LinearizerOption, async_runtime::WatchReceiver};
use tokio::{
    sync::{oneshot, watch},
    task::JoinHandle,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use super::{
    appender::{Appender, ProposeError},
    clones::CloneCheck,
    disk::{Disks, Level},
    followers::Followers,
    group_view::GroupView,
    guard::Guard,
    latency::Latency,
    machine::{NewestSnapshot, RaftNode},
    member_places::MemberPlaces,
    metrics,
    proposals::Proposal,
    quorum::Quorum,
    shared_node::SharedNode,
    slow_leader_report::SlowLeaderReport,
    snapshot::Progress,
    status::{Status, VotingRole},
    tick_pause::TickPause,
    wire::{self, GROUP},
};
use crate::{
    cluster::transport::{Channels, ClusterStub, Endpoint, SharedClusterId},
    runtime::tasks::clock,
    storage::spools::ChunkStore,
};

/// How long a read or another question waits for the leader; control asks again after half a second anyway.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The default length of a lease. A lease counts from its request, so a grant is safe and useful until then.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A voter that lacks more entries takes the leadership only if no other can.
pub(super) const HANDOVER_LAG: u64 = 1_000;

pub(super) struct SharedRaft {
    /// [`GROUP`], or the ID of a data group.
    pub(super) group: u32,
    /// In a data group, this and the IDs of the other members are those of replicas.
    pub(super) me: NodeId,
    pub(super) node: Arc<SharedNode>,
    pub(super) raft: RaftNode,
    pub(super) channels: Arc<Channels>,
    pub(super) cluster_id: SharedClusterId,
    pub(super) appender: Appender,
    pub(super) group_view: watch::Receiver<GroupView>,
    pub(super) disks: Disks,
    pub(super) quorum: Arc<Quorum>,
    pub(super) places: Arc<MemberPlaces>,
    pub(super) timing_scale: u32,
    pub(super) guard: Arc<Guard>,
    pub(super) clones: Arc<CloneCheck>,
    pub(super) followers: Arc<Followers>,
    pub(super) latency: Arc<Latency>,
    pub(super) tick_pause: TickPause,
    pub(super) slow_leader: SlowLeaderReport,
    pub(super) chunks: ChunkStore,
    pub(super) newest: NewestSnapshot,
    pub(super) snapshot_progress: watch::Sender<Progress>,
    /// The warning that states differ and no majority agrees. `consistency` sets it, and it blocks admission.
    pub(super) state_conflict: Mutex<Option<String>>,
    pub(super) stop: CancellationToken,
    pub(super) tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl SharedRaft {
    pub(super) fn is_metadata(&self) -> bool {
        self.group == GROUP
    }

    pub(super) fn ask_timeout(&self) -> Duration {
        ASK_TIMEOUT * self.timing_scale
    }

    pub(super) fn renewal_timeout(&self) -> Duration {
        RENEWAL_TIMEOUT * self.timing_scale
    }

    /// Proposes an entry through the leader of the metadata log; the index once it is committed and applied there.
    pub(super) fn propose(
        &self,
        entry: &Entry,
    ) -> impl Future<Output = Result<Index, ProposeError>> + Send + use<> {
        // Queued by the call, not by the first poll: callers keep an order by the order of their calls.
        let (answer, result) = oneshot::channel();
        let queued = self.node.proposals.try_send(Proposal {
            entry: entry.encode(),
            answer,
        });
        async move {
            match queued {
                Ok(()) => result.await.unwrap_or(Err(ProposeError::Unknown)),
                Err(_) => Err(ProposeError::NotLeader),
            }
        }
    }

    /// The leader's committed index, confirmed by a majority since this call.
    pub(super) async fn read_index(&self) -> Option<Index> {
        if self.group_view.borrow().leads {
            return self.read_index_here().await;
        }
        let (_, mut leader) = self.leader_client()?;
        let ask = leader.read_index(ReadIndexRequest { group: self.group });
        let answer = tokio::time::timeout(self.ask_timeout(), ask)
            .await
            .ok()?
            .ok()?;
        Some(Index(answer.into_inner().index))
    }

    /// A state that has all that was committed before this call. `None` without a quorum, or while this node lags.
    pub(super) async fn current_state(&self) -> Option<Arc<Replica>> {
        let index = self.read_index().await?;
        let wait = self.raft.wait(Some(self.ask_timeout()));
        wait.applied_index_at_least(Some(index.0), "read")
            .await
            .ok()?;
        Some(self.newest.latest())
    }

    /// Asks a node for its part in this group, without naming the caller. The call has no timeout.
    pub(super) async fn probe_member(&self, peer: &Endpoint) -> Option<ProbeResponse> {
        wire::probe(&self.channels, peer, self.group, 0).await
    }

    /// Whether a majority follows a leader. Costs nothing while this node gets leases.
    pub(super) async fn has_quorum(&self) -> bool {
        if self.quorum.is_proven(clock::now()) {
            return true;
        }
        let is_there = self.read_index().await.is_some();
        if is_there {
            self.quorum.prove(clock::now());
        }
        is_there
    }

    /// A lease is granted only after a majority has confirmed the leader.
    pub(super) fn note_renewal(&self, sent: Instant, granted: bool) -> bool {
        if granted {
            let members = self.group_view.borrow().members.len();
            self.tick_pause.handle_granted(sent, members);
            self.quorum.prove(clock::now());
        }
        granted
    }

    /// The gauge of the leader: one that a majority does not follow leads nobody.
    pub(super) fn record_leader(&self) {
        let is_known = self.group_view.borrow().leader.is_some();
        metrics::has_leader(is_known && self.quorum.absent(clock::now()).is_none());
    }

    /// Where the leader is reached, if one is known.
    pub(super) fn leader(&self) -> Option<Endpoint> {
        let leader = self.group_view.borrow().leader;
        let leader = leader.filter(|_| !self.stop.is_cancelled())?;
        Some(self.places.of(leader.0)?.endpoint())
    }

    /// The leader's name, and the way to it.
    pub(super) fn leader_client(&self) -> Option<(String, ClusterStub)> {
        let endpoint = self.leader()?;
        let client = self.channels.client(&endpoint).ok()?;
        Some((endpoint.name, client))
    }

    pub(super) async fn read_index_here(&self) -> Option<Index> {
        self.confirm_leadership(self.ask_timeout()).await
    }

    /// Returns the read index.
    pub(super) async fn confirm_leadership(&self, within: Duration) -> Option<Index> {
        // A majority must answer a heartbeat that goes out after this call: no earlier answer counts.
        let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(within);
        let ask = self.raft.get_read_linearizer(option);
        let linearizer = tokio::time::timeout(within, ask).await.ok()?.ok()?;
        Some(Index(linearizer.read_log_id().index()))
    }

    pub(super) async fn renew_here(&self, renewal: Renewal) -> bool {
        let (answer, granted) = oneshot::channel();
        if self.node.renewals.send((renewal, answer)).await.is_err() {
            return false;
        }
        tokio::time::timeout(self.renewal_timeout(), granted)
            .await
            .is_ok_and(|granted| granted.unwrap_or(false))
    }

    /// Hands the leadership to the voter that has the most of the log; whether another node leads soon after.
    /// Nothing happens on a node that does not lead, or if all other voters are among `except`.
    pub(super) async fn transfer_leader(&self, except: &[NodeId]) -> bool {
        let status = self.status();
        let others = status.members.iter().filter(|m| m.node != self.me);
        let target = others
            .filter(|m| m.role == VotingRole::Voter && !except.contains(&m.node))
            // Of those that have nearly all, the next one round: if it drains soon, the leadership reaches one that stays.
            .min_by_key(|m| {
                let lags = m.lag.is_none_or(|lag| lag > HANDOVER_LAG);
                (lags, m.node <= self.me, m.node)
            });
        let Some(target) = target.filter(|_| self.group_view.borrow().leads) else {
            return false;
        };
        self.transfer_leader_to(target.node.0).await
    }

    /// Whether another node leads soon after.
    pub(super) async fn transfer_leader_to(&self, voter: u64) -> bool {
        if self.raft.trigger().transfer_leader(voter).await.is_err() {
            return false;
        }
        let me = self.me;
        let mut group_view = self.group_view.clone();
        let moved = group_view.wait_for(|now| now.leader.is_some_and(|leader| leader != me));
        tokio::time::timeout(self.ask_timeout() * 2, moved)
            .await
            .is_ok_and(|moved| moved.is_ok())
    }

    /// What this node has applied; nothing if raft has stopped.
    pub(super) async fn replica(&self) -> Option<Replica> {
        let state = self.raft.with_state_machine(|machine| {
            let state = machine.state();
            Box::pin(async move { state })
        });
        state.await.ok()
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        Incarnation(LogPosition(self.node.incarnation.load(Ordering::Relaxed)))
    }

    pub(super) fn spawn(
        &self,
        runtime: &tokio::runtime::Handle,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        // Boxed, so that Tokio's task machinery is compiled once.
        let task = runtime.spawn(futures_util::FutureExt::boxed(task));
        self.tasks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(task);
    }

    /// As [`Self::spawn`], for a task that is dropped at shutdown.
    pub(super) fn spawn_until_stop(
        &self,
        runtime: &tokio::runtime::Handle,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = self.stop.clone().run_until_cancelled_owned(task);
        self.spawn(runtime, async move { task.await.unwrap_or_default() });
    }

    /// The logs whose voters store this one: a data group itself, or all of them.
    pub(super) fn logs(&self) -> Vec<LogVoters> {
        let voters = self.group_view.borrow().voters.clone();
        // The state of a data group has no groups.
        LogVoters::all(voters, self.newest.latest().data_groups())
    }

    /// On the leader: whether a member's disk is low, if it has reported lately.
    pub(super) fn is_disk_low(&self, member: NodeId) -> Option<bool> {
        match member == self.me {
            true => Some(self.disks.own() != Level::Enough),
            false => self.disks.said(member).map(|said| said.is_low),
        }
    }

    pub(super) fn disk_report(&self) -> ReportDiskRequest {
        ReportDiskRequest {
            group: self.group,
            node_id: self.me.0,
            is_low: self.disks.own() != Level::Enough,
            is_memory_low: self.node.memories.is_own_low(),
            ..ReportDiskRequest::default()
        }
    }

    pub(super) fn handle_disk_response(&self, response: ReportDiskResponse) {
        self.learn_disks(response.are_full, response.low);
        self.node.memories.set_low(response.low_memory);
    }

    /// Notes whether the cluster has room and whose disks are low, and says so when the former changes.
    pub(super) fn learn_disks(&self, full: bool, low: Vec<String>) {
        let nodes = low.join(", ");
        if !self.disks.set_cluster(full, low) {
            return;
        }
        if !self.is_metadata() {
            let group = self.group;
            match full {
                true => tracing::warn!(
                    group,
                    nodes,
                    "a data group is low on disk space: it stores no new messages"
                ),
                false => tracing::info!(group, "the disks of a data group have room again"),
            }
            return;
        }
        metrics::disks_full(full);
        if full {
            tracing::warn!(
                nodes,
                "the cluster is low on disk space: writes that grow the state are refused"
            );
        } else {
            tracing::info!("the disks of the cluster have room again: everything is stored");
        }
    }

    pub(super) fn state_conflict(&self) -> Option<String> {
        let conflict = self.state_conflict.lock();
        conflict.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set_state_conflict(&self, warning: Option<String>) {
        let conflict = self.state_conflict.lock();
        *conflict.unwrap_or_else(PoisonError::into_inner) = warning;
    }

    /// Stops openraft, and tells the tasks around it to stop.
    pub(super) async fn stop_raft(&self) {
        self.stop.cancel();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(error = %crate::runtime::causes::WithCauses(&error), "cannot stop raft");
        }
    }

    /// Waits for the tasks of a group that was told to stop, and records the end of its log.
    pub(super) async fn stopped(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for task in tasks {
            // A task that panicked has said so already.
            let _ = task.await;
        }
        self.guard.log_end.record(None).await;
    }

    pub(super) fn status(&self) -> Status {
        Status::of(self.me, &self.raft.metrics().borrow_watched())
    }
}
