//! What the checker, the gRPC service and the handle share: this node's digests, the findings, and the way out of Raft.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mainstay_core::{
    ids::{Index, NodeId},
    state::replica::Replica,
};
use mainstay_proto::internal::v1::{EntrySum, StateDigest, StateReport};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    digest::Digest,
    divergence_file,
    findings::{CheckResult, Findings, out_of_service},
    metrics,
    verdict::Verdict,
};
use crate::{
    cluster::raft::{
        entry_sums::{EntrySums, SumComparison},
        group_view::GroupView,
        machine::AppliedRun,
        markers::{MARKER, Markers},
        shared::SharedRaft,
    },
    runtime::{causes::WithCauses, logging::Throttle, tasks::blocking},
    storage::raft_log::Folder,
};

/// Digests that other members can still fetch. Each probe response carries all of them.
const KEPT_DIGESTS: usize = 8;
/// `cluster verify` waits this long for a leader: several elections.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// `cluster verify` waits this long for digests. The check itself continues.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(300);
/// `cluster verify` waits for at most this many checks. A member that cannot compute a digest skips all of them.
const VERIFY_CHECKS: usize = 8;
/// A diverged node stays in Raft at most this long, to hand over leadership and commit the end of its incarnation. Otherwise
/// publishers on the other nodes would wait for an election and for its lease to expire.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A check could not be started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the states cannot be compared, because the cluster has no quorum")]
pub struct VerifyError;

/// Control stops the process when one of these channels closes, and a diverged node has to outlive Raft.
pub(crate) struct ControlSenders {
    pub(crate) group_view: watch::Sender<GroupView>,
    pub(crate) _runs: mpsc::Sender<AppliedRun>,
}

pub(crate) struct Consistency {
    pub(in crate::cluster::raft) shared: Arc<SharedRaft>,
    pub(crate) sums: Arc<EntrySums>,
    pub(in crate::cluster::raft) markers: Arc<Markers>,
    pub(super) findings: watch::Sender<Findings>,
    /// The checker is to propose a marker. Set at the start.
    pub(super) is_check_wanted: AtomicBool,
    digests: Mutex<OwnDigests>,
    mismatches: Throttle,
    scope: Scope,
}

enum Scope {
    Metadata {
        directory: Arc<dyn Folder>,
        control: ControlSenders,
    },
    /// With the checks of the node's metadata log.
    DataGroup(Arc<Consistency>),
}

#[derive(Default)]
struct OwnDigests {
    /// The newest marker that this node is done with.
    done: Index,
    newest: VecDeque<StateDigest>,
}

impl Consistency {
    /// Stops Raft at once if the data directory records a divergence.
    pub(crate) async fn start(
        shared: Arc<SharedRaft>,
        inputs: (Arc<EntrySums>, Arc<Markers>),
        directory: Arc<dyn Folder>,
        control: ControlSenders,
    ) -> Arc<Self> {
        let cluster = shared.cluster_id.get();
        let has_diverged =
            cluster.is_some_and(|cluster| divergence_file::exists(&*directory, &cluster));
        let consistency = Self::new(shared, inputs, Scope::Metadata { directory, control });
        if has_diverged {
            consistency.announce_divergence();
            consistency.stop_raft().await;
        }
        consistency
    }

    /// For a replica of a data group. `node` is that of the metadata log.
    pub(crate) fn start_in_group(
        shared: Arc<SharedRaft>,
        inputs: (Arc<EntrySums>, Arc<Markers>),
        node: Arc<Self>,
    ) -> Arc<Self> {
        Self::new(shared, inputs, Scope::DataGroup(node))
    }

    fn new(
        shared: Arc<SharedRaft>,
        (sums, markers): (Arc<EntrySums>, Arc<Markers>),
        scope: Scope,
    ) -> Arc<Self> {
        Arc::new(Self {
            shared,
            sums,
            markers,
            findings: watch::Sender::default(),
            is_check_wanted: AtomicBool::new(true),
            digests: Mutex::default(),
            mismatches: Throttle::per_minute(),
            scope,
        })
    }

    /// The checks of the metadata log, which propose all markers and take the node out of service.
    pub(super) fn of_node(&self) -> &Self {
        match &self.scope {
            Scope::Metadata { .. } => self,
            Scope::DataGroup(node) => node,
        }
    }

    /// Why this node is out of service, and the remedy, if it is.
    pub(crate) fn divergence(&self) -> Option<String> {
        let is_diverged = self.findings.borrow().is_diverged;
        is_diverged.then(|| out_of_service(self.shared.channels.name()))
    }

    /// The same, once it has left Raft.
    pub(crate) fn refusal(&self) -> Option<String> {
        let has_left = self.shared.stop.is_cancelled();
        has_left.then(|| self.divergence()).flatten()
    }

    /// Waits until this node has diverged.
    pub(crate) async fn diverged(&self) {
        let mut findings = self.findings.subscribe();
        // The sender lives as long as `self`.
        drop(findings.wait_for(|found| found.is_diverged).await);
    }

    pub(crate) fn verdict(&self, node: NodeId) -> Verdict {
        self.findings.borrow().verdict(node)
    }

    pub(crate) fn warnings(&self) -> Vec<String> {
        let members = self.shared.status().members;
        let mut warnings = self.findings.borrow().warnings(&members);
        warnings.extend(self.group_conflicts());
        warnings
    }

    /// Runs a check now, and waits for its result. A member skips a marker if another one follows at once, as when a node
    /// starts. The result is then that of a later marker.
    pub(crate) async fn verify(&self) -> Result<CheckResult, VerifyError> {
        let deadline = Instant::now() + VERIFY_TIMEOUT;
        let mut result = self.check(None, deadline).await?;
        for _ in 1..VERIFY_CHECKS {
            if !result.needs_another_check() || Instant::now() >= deadline {
                break;
            }
            // A new marker could make members skip the one that another caller waits for.
            let later = Some(self.markers.newest()).filter(|newest| *newest > result.index);
            match self.check(later, deadline).await {
                Ok(next) if Instant::now() < deadline => result = next,
                _ => break,
            }
        }
        Ok(result)
    }

    /// Waits for the check at `marker`, or at a new one.
    async fn check(
        &self,
        marker: Option<Index>,
        deadline: Instant,
    ) -> Result<CheckResult, VerifyError> {
        let members = || self.shared.status().members;
        let leader_deadline = Instant::now() + LEADER_TIMEOUT;
        let marker = loop {
            if self.divergence().is_some() {
                let missing = "this node is out of service; run the command on another node";
                let found = self.findings.borrow().clone();
                return Ok(found.result(Index(u64::MAX), members(), missing));
            }
            if let Some(marker) = marker {
                break marker;
            }
            match self.shared.propose(&MARKER).await {
                Ok(index) => break index,
                Err(_) if Instant::now() < leader_deadline => sleep(RETRY_PAUSE).await,
                Err(_) => return Err(VerifyError),
            }
        };
        let mut findings = self.findings.subscribe();
        let complete = findings.wait_for(|found| found.is_diverged || found.is_complete(marker));
        // These very findings: those of the next marker may replace them at once.
        let found = match timeout_at(deadline, complete).await {
            Ok(Ok(found)) => found.clone(),
            _ => self.findings.borrow().clone(),
        };
        let missing = "it was not part of this check; run the command again";
        let mut result = found.result(marker, members(), missing);
        self.verify_groups(&mut result, deadline).await;
        Ok(result)
    }

    /// Compares a follower's entries with this node's. Returns whether the follower has to send them again.
    pub(crate) fn compare_entries(&self, follower: &str, theirs: &EntrySum) -> bool {
        let found = self.sums.compare(theirs);
        if found == SumComparison::Different {
            metrics::entry_mismatch();
            self.is_check_wanted.store(true, Ordering::Relaxed);
            if let Some(left_out) = self.mismatches.take(follower) {
                tracing::warn!(
                    node = follower,
                    from = theirs.start,
                    before = theirs.end,
                    left_out,
                    "the log entries of a node differ from the leader's; comparing the states of all members"
                );
            }
        }
        found == SumComparison::Behind
    }

    /// This node's part of a probe response.
    pub(crate) fn report(&self) -> StateReport {
        // In this order: a marker is announced before its index counts as applied.
        let applied = match self.scope {
            Scope::Metadata { .. } => self.shared.status().applied,
            Scope::DataGroup(_) => self.shared.newest.latest().store().marker,
        };
        let marker = self.markers.newest();
        let is_diverged = self.findings.borrow().is_diverged;
        let digests = self.digests();
        let is_computing = marker > digests.done;
        StateReport {
            digest_version: Replica::DIGEST_VERSION,
            digests: digests.newest.iter().cloned().collect(),
            done_through: if is_computing { digests.done } else { applied }.0,
            is_diverged,
        }
    }

    /// Offers this node's digest at a marker to the others; `None` if it could not be computed.
    pub(super) fn publish_digest(&self, marker: Index, digest: Option<Digest>) {
        let mut digests = self.digests();
        digests.done = marker;
        digests.newest.extend(digest.map(|digest| StateDigest {
            index: marker.0,
            digest: digest.0.to_vec().into(),
        }));
        if digests.newest.len() > KEPT_DIGESTS {
            digests.newest.pop_front();
        }
    }

    /// Records that this node differs from the majority at a marker, and leaves Raft.
    pub(super) async fn go_out_of_service(&self, marker: Index) {
        if let Scope::Metadata { directory, .. } = &self.scope
            && let Some(cluster) = self.shared.cluster_id.get()
        {
            let remedy = out_of_service(self.shared.channels.name());
            let text = format!("At log index {}: {remedy}", marker.0);
            let directory = Arc::clone(directory);
            let written = blocking(move || divergence_file::create(&*directory, &cluster, &text));
            if let Ok(Err(error)) = written.await {
                tracing::error!(
                    error = %WithCauses(&error),
                    "cannot record the divergence in the data directory; after a restart this node serves until its next check"
                );
            }
        }
        self.announce_divergence();
        let _timed_out = timeout(HANDOVER_TIMEOUT, self.hand_over()).await;
        self.stop_raft().await;
    }

    /// `commands::serve` waits for this, and has control close the clients and end the incarnation.
    fn announce_divergence(&self) {
        metrics::diverged();
        tracing::error!("{}", out_of_service(self.shared.channels.name()));
        let me = self.shared.me;
        self.findings.send_modify(|found| found.set_diverged(me));
    }

    async fn hand_over(&self) {
        let me = self.shared.me;
        let is_up = |state: Replica| state.node(me).is_some_and(|own| own.incarnation.is_some());
        loop {
            self.shared.transfer_leader(&[]).await;
            let leads = self.shared.group_view.borrow().leads;
            if !leads && !self.shared.replica().await.is_some_and(is_up) {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn stop_raft(&self) {
        self.shared.stop_raft().await;
        if let Scope::Metadata { control, .. } = &self.scope {
            control.group_view.send_modify(|view| {
                (view.leads, view.leader) = (false, None);
            });
        }
        self.shared.record_leader();
    }

    fn digests(&self) -> MutexGuard<'_, OwnDigests> {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
