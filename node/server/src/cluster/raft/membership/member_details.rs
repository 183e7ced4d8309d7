//! Asks all members at once what they run and how far they are: for `cluster status`, and for commands that need a feature
//! level.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use mainstay_core::{cluster::membership::MemberState, state::replica::FeatureLevel};
use mainstay_proto::internal::v1::{CallerStanding, NodeDetails, ProbeResponse};

use super::{releases::MemberDetails, state::MembershipState};
use crate::cluster::raft::status::Member;
use crate::cluster::transport::Endpoint;

/// A member that is up answers in milliseconds, and whoever asks `cluster status` waits for a second at most.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_millis(400);
/// The same where something is decided by it.
pub(crate) const DECIDED_WITHIN: Duration = Duration::from_secs(3);
/// Between two questions of a node that has joined, until a member has told it what it needs.
const LEARN_PERIOD: Duration = Duration::from_secs(1);

impl MembershipState {
    /// What this node answers to others that ask who it is.
    pub(crate) fn introduction(&self) -> ProbeResponse {
        let cluster = self.shared.cluster_id.get();
        let status = self.shared.status();
        let (snapshot_received, snapshot_length) =
            self.shared.snapshot_progress.borrow().unwrap_or_default();
        let replicas = self.shared.node.replicas().into_iter();
        let oidc_digest = self.findings().oidc_digest.clone();
        let details = NodeDetails {
            oidc_digest,
            timing_scale: self.shared.timing_scale,
            snapshot_received,
            snapshot_length,
            max_voters: u32::try_from(self.policy.max_voters).ok(),
            warnings: self.own_warnings(),
            has_lost_chunks: self.has_lost_chunks(),
            data_groups: self.data_groups.into(),
            spare_disk_bytes: self.shared.node.disk.spare(),
            replicas: self.shared.node.replica_details(),
            silent_replicas: replicas
                .flat_map(|replica| replica.silent_members())
                .collect(),
            ..self.releases.details(status.applied, status.committed)
        };
        ProbeResponse {
            name: self.shared.channels.name().to_owned(),
            node_id: self.shared.me.0,
            is_leader_slow: self.shared.slow_leader.is_reported(status.term),
            cluster_id: cluster.map(|id| id.as_str().to_owned()).unwrap_or_default(),
            incarnation: self.shared.incarnation().0.0,
            feature_level: FeatureLevel::NEWEST.0,
            caller: CallerStanding::Unspecified.into(),
            last_log: status.last_log.0,
            process: self.shared.guard.process,
            term: status.term,
            details: Some(details),
            ..ProbeResponse::default()
        }
    }

    pub(super) fn has_lost_chunks(&self) -> bool {
        !self.shared.chunks.unrepaired().is_empty() || self.shared.node.has_lost_chunks()
    }

    /// Why something that needs a feature level cannot be done yet, while the cluster uses a lower one: which members hold it
    /// back, or that an operator has to raise it. `None` if it can.
    pub(crate) async fn level_objection(
        self: &Arc<Self>,
        used: FeatureLevel,
        needed: FeatureLevel,
    ) -> Option<String> {
        if used >= needed {
            return None;
        }
        let members = self.member_details(ANSWER_WITHIN).await;
        let behind = members.iter().filter_map(|one| one.objection(needed));
        let behind: Vec<String> = behind.collect();
        let why = match behind.is_empty() {
            true => "all members know it, and `mainstay cluster finalize` raises it".to_owned(),
            false => behind.join("; "),
        };
        Some(format!(
            "this needs feature level {needed}, and the cluster uses {used}: {why}"
        ))
    }

    /// Asks the members which release founded the cluster, until one knows it; nothing if this node does.
    pub(super) async fn learn_first_level(self: &Arc<Self>) {
        while !self.releases.knows_first_level() {
            let members = self.member_details(ANSWER_WITHIN).await;
            match members.iter().filter_map(|one| one.first_level).min() {
                Some(level) => self.releases.set_first_level(level).await,
                None => tokio::time::sleep(LEARN_PERIOD).await,
            }
        }
    }

    /// Asks the members whose zone is not known yet, before the voters are chosen.
    pub(super) async fn learn_zones(self: &Arc<Self>, members: &[MemberState]) {
        let is_asked =
            |member: &MemberState| member.answers() && !self.releases.has_heard(member.id.0);
        if members.iter().any(is_asked) {
            self.member_details(ANSWER_WITHIN).await;
        }
    }

    pub(crate) async fn member_details(self: &Arc<Self>, within: Duration) -> Vec<MemberDetails> {
        let members = self.shared.status().members.into_iter();
        join_all(members.map(|one| self.ask(one, within))).await
    }

    async fn ask(self: &Arc<Self>, member: Member, within: Duration) -> MemberDetails {
        if member.node == self.shared.me {
            return self.releases.hear(&member.name, &self.introduction());
        }
        // Not where the membership says, if it has moved since.
        let known = self.shared.places.of(member.node.0).map(|at| at.endpoint());
        let endpoint = known.unwrap_or_else(|| Endpoint {
            name: member.name.clone(),
            address: member.address,
        });
        // The probe continues after the timeout, so that a slow member still counts as heard and its round trip is recorded.
        let shared = Arc::clone(self);
        let asking = tokio::spawn(async move { shared.probe(std::iter::once(endpoint)).await });
        let answer = match tokio::time::timeout(within, asking).await {
            Ok(Ok(answers)) => answers.into_iter().next().map(|(_, answer)| answer),
            _ => Some(Err("no answer".to_owned())),
        };
        let reason = match answer {
            Some(Ok(answer)) if answer.node_id == member.node.0 => {
                return self.releases.hear(&member.name, &answer);
            }
            Some(Ok(_)) => "it has another data directory now".to_owned(),
            Some(Err(reason)) => reason,
            // Its name is that of this node, which has lost its disk.
            None => "this node has taken its name".to_owned(),
        };
        self.releases.remember(member.node, member.name, reason)
    }
}
