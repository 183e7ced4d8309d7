//! Collects the digests of all replicas of all data groups for `cluster verify`, on a node that may host none of them.
//!
//! It only reports. Each replica's own checker decides whether its node leaves service.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use mainstay_core::{
    ids::{Index, NodeId},
    state::data_groups::{DataGroup, DataGroupId, GroupReplica},
};
use mainstay_proto::internal::v1::ProbeReplicaRequest;
use tokio::time::{Instant, sleep};

use super::{
    checker::ask_for_report,
    findings::{CheckResult, out_of_service},
    state::Consistency,
    verdict::{Report, Tally, Verdict},
};

const PAUSE: Duration = Duration::from_millis(100);

impl Consistency {
    /// Lowers the verdict of each member to the worst of its replicas.
    pub(super) async fn verify_groups(&self, result: &mut CheckResult, deadline: Instant) {
        let (state, marker) = (self.shared.newest.latest(), result.index);
        let groups = state.data_groups().iter().filter(|_| marker > Index(0));
        let checks = groups.map(|group| self.verify_group(group, marker, deadline));
        for (group, verdicts) in join_all(checks).await {
            let mut conflicting = Vec::new();
            for member in &mut result.members {
                let Some(verdict) = verdicts.get(&member.node) else {
                    continue;
                };
                match (verdict, &member.verdict) {
                    (Verdict::Diverged, _) => {
                        result.group_warnings.push(out_of_service(&member.name));
                        member.verdict = Verdict::Diverged;
                    }
                    (_, Verdict::Diverged) => {}
                    (Verdict::Conflict, _) => {
                        conflicting.push(member.name.clone());
                        member.verdict = Verdict::Conflict;
                    }
                    (_, Verdict::Consistent) => {
                        if let Some(reason) = verdict.reason() {
                            let reason = format!("in data group {group}, {reason}");
                            member.verdict = Verdict::Unchecked(reason);
                        }
                    }
                    _ => {}
                }
            }
            if !conflicting.is_empty() {
                conflicting.sort_unstable();
                result
                    .group_warnings
                    .push(conflict(group, &conflicting.join(", ")));
            }
        }
    }

    /// The warnings of this node's replicas that states differ and no majority agrees.
    pub(super) fn group_conflicts(&self) -> Vec<String> {
        let replicas = self.shared.node.replicas().into_iter();
        let conflicts = replicas.filter_map(|replica| {
            let members = replica.shared.status().members;
            let names = replica
                .consistency
                .findings
                .borrow()
                .names(&members, &Verdict::Conflict);
            let group = DataGroupId(replica.shared.group);
            (!names.is_empty()).then(|| conflict(group, &names.join(", ")))
        });
        conflicts.collect()
    }

    /// The verdicts by the node of each replica.
    async fn verify_group(
        &self,
        group: &DataGroup,
        marker: Index,
        deadline: Instant,
    ) -> (DataGroupId, BTreeMap<NodeId, Verdict>) {
        let members = &group.replicas.members;
        let is_member = |id| members.voters.contains(&id) || members.learners.contains(&id);
        let replicas = group.replicas.all.iter();
        let replicas = replicas.filter(|replica| replica.id.is_some_and(is_member));
        let replicas: Vec<&GroupReplica> = replicas.collect();
        let mut tally = Tally {
            reports: BTreeMap::new(),
            voters: vec![members.voters.iter().map(|voter| voter.0).collect()],
            is_overdue: true,
        };
        let has_quorum = loop {
            let reports = replicas
                .iter()
                .map(|one| self.report_of(group.id, one, marker));
            for (id, report) in join_all(reports).await {
                // A replica that has diverged stops, and its digest must still count.
                let known = tally.reports.entry(id).or_insert(Report::Pending);
                if known.is_open() {
                    *known = report;
                }
            }
            // Without a quorum the marker never arrives.
            let responding = tally.reports.iter().filter(|(id, report)| {
                **report != Report::Offline && tally.voters[0].contains(&id.0)
            });
            let has_quorum = responding.count() > members.voters.len() / 2;
            let is_pending = tally.reports.values().any(|one| *one == Report::Pending);
            if !has_quorum || !is_pending || Instant::now() >= deadline {
                break has_quorum;
            }
            sleep(PAUSE).await;
        };
        let mut verdicts = tally.verdicts();
        let by_node = replicas.iter().filter_map(|replica| {
            let verdict = match verdicts.remove(&NodeId(replica.id?.0))? {
                Verdict::Pending if !has_quorum => {
                    Verdict::Unchecked("there is no quorum".to_owned())
                }
                verdict => verdict,
            };
            Some((replica.node, verdict))
        });
        (group.id, by_node.collect())
    }

    /// With the replica's ID, which is its ID in Raft.
    async fn report_of(
        &self,
        group: DataGroupId,
        replica: &GroupReplica,
        marker: Index,
    ) -> (NodeId, Report) {
        let id = NodeId(replica.id.map_or(0, |id| id.0));
        if replica.node == self.shared.me {
            let own = self
                .shared
                .node
                .replica(group)
                .map(|own| own.consistency.report());
            return (
                id,
                own.map_or(Report::Offline, |own| Report::of(Some(&own), marker)),
            );
        }
        let probe = || async {
            let endpoint = self.shared.places.of(replica.node.0)?.endpoint();
            let mut client = self.shared.channels.client(&endpoint).ok()?;
            let request = ProbeReplicaRequest {
                group: group.0,
                replica_id: 0,
            };
            Some(client.probe_replica(request).await.ok()?.into_inner())
        };
        (id, ask_for_report(probe, id, marker).await)
    }
}

fn conflict(group: DataGroupId, names: &str) -> String {
    format!(
        "the replicas of data group {group} on {names} differ and no majority of its voters agrees; start the voters that are \
         unchecked, or follow \"Repair a forked cluster\" in node/docs/operate/consistency.md"
    )
}
