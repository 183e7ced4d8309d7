//! The task that proposes markers, computes this node's digest at each, and compares it with those of the other members.
//!
//! One check runs at a time, and a newer marker replaces it. All nodes skip to the newest marker, so they meet there.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use mainstay_core::ids::{Index, NodeId};
use mainstay_proto::internal::v1::ProbeResponse;
use tokio::time::{Instant, sleep, timeout};

use super::{
    digest::Digest,
    metrics,
    state::Consistency,
    verdict::{Report, Tally, Verdict},
};
use crate::{
    cluster::raft::{
        markers::{MARKER, MarkedState},
        shared::SharedRaft,
    },
    runtime::{
        causes::WithCauses,
        tasks::{blocking, clock, run_at_low_priority},
    },
};

/// Between two checks without another reason. A digest costs about as much CPU as a snapshot.
const PERIOD: Duration = Duration::from_secs(3_600);
/// Followers wait this much longer, so they propose the periodic marker only under a leader of an earlier release.
const FOLLOWER_DELAY: Duration = Duration::from_secs(60);
/// Between two markers that this task proposes, however often entries differ.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// Until then a member that is still computing may complete a majority, so no conflict is reported.
const OVERDUE_AFTER: Duration = Duration::from_secs(30);
/// The pause between two rounds grows with the age of the check: small states are compared at once, and an offline member
/// costs one probe a second.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// For connecting and the response, on a slow network too.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first attempts may fail on a connection to a member's previous process.
const PROBE_ATTEMPTS: usize = 4;

pub(crate) struct Checker {
    consistency: Arc<Consistency>,
    shared: Arc<SharedRaft>,
    check: Option<Check>,
    last_marker: Instant,
    /// A marker that this node has proposed and not applied yet.
    proposed: Option<Index>,
    next_proposal: Instant,
}

struct Check {
    index: Index,
    tally: Tally,
    started: Instant,
}

impl Checker {
    pub(crate) fn new(consistency: Arc<Consistency>) -> Self {
        Self {
            shared: Arc::clone(&consistency.shared),
            consistency,
            check: None,
            last_marker: Instant::now(),
            proposed: None,
            next_proposal: Instant::now(),
        }
    }

    pub(crate) async fn run(mut self) {
        let stop = self.shared.stop.clone();
        let marker = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            marker = self.until_diverged() => marker,
        };
        self.consistency.of_node().go_out_of_service(marker).await;
    }

    /// Returns the marker at which this node differs from the majority.
    async fn until_diverged(&mut self) -> Index {
        let markers = Arc::clone(&self.consistency.markers);
        loop {
            let pause = self.check.as_ref().map_or(MAX_PAUSE, |check| {
                (check.started.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE)
            });
            tokio::select! {
                biased;
                state = markers.take() => self.start_check(state).await,
                () = sleep(pause) => {}
            }
            markers.drop_old_states();
            if let Some(marker) = self.compare().await {
                return marker;
            }
            self.propose_if_due().await;
        }
    }

    async fn start_check(&mut self, state: MarkedState) {
        let MarkedState {
            index,
            replica,
            membership,
        } = state;
        // All nodes do this at once, also in the middle of a failover: a new replica of a data group asks for a check.
        let mut work = blocking(|| run_at_low_priority("digest", move || Digest::of(&replica)));
        let digest = loop {
            match timeout(MAX_PAUSE, &mut work).await {
                Ok(digest) => break digest.unwrap_or_else(|error| Err(error.into())),
                Err(_) => self.consistency.markers.drop_old_states(),
            }
        };
        let digest = digest.inspect_err(|error| {
            tracing::error!(error = %WithCauses(error), "cannot compute the digest of the state");
        });
        let digest = digest.ok();
        self.consistency.publish_digest(index, digest);
        let membership = membership.membership();
        let members = membership.nodes();
        let mut tally = Tally {
            reports: members
                .map(|(id, _)| (NodeId(*id), Report::Pending))
                .collect(),
            voters: membership.get_joint_config().clone(),
            is_overdue: false,
        };
        let failed = Report::Incomparable("it could not read its state");
        let own = digest.map_or(failed, Report::Digest);
        tally.reports.insert(self.shared.me, own);
        self.last_marker = Instant::now();
        self.check = Some(Check {
            index,
            tally,
            started: Instant::now(),
        });
    }

    /// Asks the members whose digests are missing, and publishes the verdicts. Returns the marker if this node has diverged.
    async fn compare(&mut self) -> Option<Index> {
        let check = self.check.as_mut()?;
        let (shared, index) = (&self.shared, check.index);
        let open = check.tally.reports.iter_mut();
        let open = open.filter(|(_, report)| report.is_open());
        join_all(open.map(|(node, report)| async move {
            *report = fetch_report(shared, *node, index).await;
        }))
        .await;
        check.tally.is_overdue = check.started.elapsed() >= OVERDUE_AFTER;

        let members = shared.status().members;
        let findings = &self.consistency.findings;
        let before = findings.borrow().warnings(&members);
        findings.send_modify(|found| found.update(index, &check.tally));
        let found = findings.borrow();
        let conflict = found.conflict(&members);
        if shared.is_metadata() {
            metrics::conflict(conflict.is_some() || !self.consistency.group_conflicts().is_empty());
        }
        shared.set_state_conflict(conflict);
        if found.verdict(shared.me) == Verdict::Diverged {
            return Some(index);
        }
        for warning in found.warnings(&members) {
            if !before.contains(&warning) {
                let group = (!shared.is_metadata()).then_some(shared.group);
                tracing::error!(index = index.0, group, "{warning}");
                // The nodes without a replica learn of it at the next marker.
                if group.is_some() {
                    self.consistency
                        .is_check_wanted
                        .store(true, Ordering::Relaxed);
                }
            }
        }
        None
    }

    async fn propose_if_due(&mut self) {
        let wanted = &self.consistency.is_check_wanted;
        if !self.shared.is_metadata() {
            let of_node = &self.consistency.of_node().is_check_wanted;
            of_node.fetch_or(wanted.swap(false, Ordering::Relaxed), Ordering::Relaxed);
            return;
        }
        let status = self.shared.status();
        if let Some(marker) = self.proposed.take_if(|marker| *marker <= status.applied)
            && self.consistency.markers.newest() < marker
        {
            // A snapshot took its place.
            wanted.store(true, Ordering::Relaxed);
        }
        let is_possible = status.members.len() > 1
            && self.proposed.is_none()
            && Instant::now() >= self.next_proposal
            && self.shared.quorum.is_proven(clock::now());
        if !is_possible || !(wanted.swap(false, Ordering::Relaxed) || self.is_outdated()) {
            return;
        }
        match self.shared.propose(&MARKER).await {
            Ok(marker) => {
                self.proposed = Some(marker);
                self.next_proposal = Instant::now() + MIN_INTERVAL;
            }
            Err(_) => wanted.store(true, Ordering::Relaxed),
        }
    }

    /// Whether the last check is too old, or found a conflict that the present voters may be able to decide.
    fn is_outdated(&self) -> bool {
        let view = self.shared.group_view.borrow().clone();
        let delay = if view.leads {
            Duration::ZERO
        } else {
            FOLLOWER_DELAY
        };
        let has_other_voters = self.check.as_ref().is_some_and(|check| {
            check.tally.voters != [view.voters.iter().map(|voter| voter.0).collect()]
        });
        self.last_marker.elapsed() >= PERIOD + delay
            || has_other_voters && self.shared.state_conflict().is_some()
    }
}

async fn fetch_report(shared: &SharedRaft, node: NodeId, marker: Index) -> Report {
    let Some(endpoint) = shared.places.of(node.0).map(|place| place.endpoint()) else {
        return Report::Offline;
    };
    ask_for_report(|| shared.probe_member(&endpoint), node, marker).await
}

/// `probe` must name no caller, so that a member that is out of service responds too.
pub(super) async fn ask_for_report<F: Future<Output = Option<ProbeResponse>>>(
    probe: impl Fn() -> F,
    member: NodeId,
    marker: Index,
) -> Report {
    let attempts = async {
        for _ in 0..PROBE_ATTEMPTS {
            if let Some(response) = probe().await {
                return Some(response);
            }
            sleep(MIN_PAUSE).await;
        }
        None
    };
    match timeout(PROBE_TIMEOUT, attempts).await {
        // Another node may have the address by now.
        Ok(Some(response)) if response.node_id == member.0 => {
            Report::of(response.state.as_ref(), marker)
        }
        _ => Report::Offline,
    }
}
