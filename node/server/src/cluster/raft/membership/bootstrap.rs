//! A node that belongs to no cluster: it founds one, or waits until a leader takes it in.
//!
//! A second cluster beside one that lives would split its clients in two, so nobody founds on a guess: every seed must
//! answer and be empty too. Of these the one with the first name founds. In Kubernetes, where the seeds are the pods that are
//! started, no other pod may have a volume.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{cluster::membership::ordinal, ids::NodeId, state::replica::FeatureLevel};
use mainstay_proto::internal::v1::CallerStanding;

use super::{probe::ProbedNode, releases::too_old, state::MembershipState};
use crate::cluster::raft::{
    node_file::{Founder, NodeFile, NodeFileError, random_cluster},
    settings::Settings,
    types::MemberAddress,
};
use crate::cluster::{
    raft::missing_node::MissingNode,
    transport::{ClusterId, Endpoint},
};
use crate::runtime::tasks::blocking;

/// The first voters, by ID.
type Founders = Vec<(u64, MemberAddress)>;

/// Looks once whether it is this node's turn, and then founds the cluster. Gives for whom it waits.
pub(super) async fn found(
    membership: &MembershipState,
    file: &Arc<NodeFile>,
    settings: &Settings,
) -> Result<Vec<MissingNode>, NodeFileError> {
    let shared = &membership.shared;
    let mut founders = file.founders();
    if founders.is_empty() {
        let seeds = match &settings.pods {
            None => settings.seeds.clone(),
            Some(pods) => match pods.now().await {
                Ok(seeds) => seeds,
                Err(missing) => {
                    // Nobody has to count the pods to join a cluster that is there.
                    membership.probe_seeds(&settings.seeds).await;
                    return Ok(vec![missing]);
                }
            },
        };
        let asked = membership.probe_seeds(&seeds).await;
        let me = Endpoint {
            name: shared.channels.name().to_owned(),
            address: settings.advertise.clone(),
        };
        let is_seed = seeds.iter().any(|seed| seed.name == me.name);
        let planned = match plan((shared.me.0, &me), is_seed, asked, settings.max_voters) {
            Ok(planned) => planned,
            Err(waiting) => return Ok(waiting),
        };
        if let Some(pods) = &settings.pods {
            let waiting = pods.volumes_from(seeds.len()).await;
            if !waiting.is_empty() {
                return Ok(waiting);
            }
        }
        let record = planned
            .iter()
            .map(|(id, peer)| Founder::new(NodeId(*id), peer))
            .collect();
        let (file, cluster) = (Arc::clone(file), random_cluster()?);
        // From here on this node is not empty any more, and finishes what it began also after a crash.
        let recorded = blocking(move || file.found(&cluster, record)).await;
        recorded.map_err(NodeFileError::Task)??;
        founders = planned;
    }
    // The others learn it from this node.
    membership
        .releases
        .set_first_level(FeatureLevel::NEWEST)
        .await;
    let voters: BTreeMap<u64, MemberAddress> = founders.into_iter().collect();
    let mut names: Vec<&str> = voters.values().map(|voter| voter.name.as_str()).collect();
    names.sort_unstable();
    tracing::info!(voters = names.join(", "), "bootstrapping the cluster");
    if let Err(error) = shared.raft.initialize(voters).await {
        tracing::warn!(error = %crate::runtime::causes::WithCauses(&error), "cluster bootstrap failed");
    }
    Ok(Vec::new())
}

/// The first voters if this node is to found the cluster, else for whom it waits. `asked` are all other seeds. A node that is
/// no seed itself only joins.
fn plan(
    (id, me): (u64, &Endpoint),
    is_seed: bool,
    asked: Vec<ProbedNode>,
    max_voters: usize,
) -> Result<Founders, Vec<MissingNode>> {
    let mut members = vec![(id, MemberAddress::from(me))];
    let mut waiting = Vec::new();
    for (node, answer) in asked {
        let reason = match answer {
            Ok(answer) if answer.cluster_id.is_empty() && !is_seed => {
                "it belongs to no cluster yet, and this node only joins one, since it is not in cluster.seeds itself"
                    .to_owned()
            }
            Ok(answer) if answer.cluster_id.is_empty() => {
                members.push((answer.node_id, MemberAddress::from(&node)));
                continue;
            }
            Ok(answer) => {
                let why = match answer.caller() {
                    CallerStanding::Unknown => "and this node is not in its cluster.seeds",
                    _ => "whose leader has not admitted this node",
                };
                let refused = format!("it belongs to cluster {}, {why}", answer.cluster_id);
                too_old(&answer).map_or(refused, |old| old.to_string())
            }
            #[cfg(test)]
            Err(_) if crate::cluster::raft::simulation::is_planted(crate::cluster::raft::simulation::Bug::BootstrapBesideSilentSeed) => continue,
            Err(reason) => reason,
        };
        waiting.push(MissingNode {
            node,
            reason,
            last_heard: None,
        });
    }
    if !waiting.is_empty() {
        return Err(waiting);
    }
    members.sort_by(|(_, a), (_, b)| ordinal(&a.name).cmp(&ordinal(&b.name)));
    let (first, peer) = &members[0];
    if *first != id {
        let node = Endpoint {
            name: peer.name.clone(),
            address: peer.addr.clone(),
        };
        let reason = "it has the first name, and bootstraps the cluster".to_owned();
        return Err(vec![MissingNode {
            node,
            reason,
            last_heard: None,
        }]);
    }
    let most = members.len().min(max_voters.max(1));
    members.truncate(most - usize::from(most.is_multiple_of(2)));
    Ok(members)
}

impl MembershipState {
    /// Why this node, which belongs to no cluster yet, does not join the one that calls it.
    pub(crate) fn join_objection(&self, cluster: &ClusterId) -> Option<String> {
        self.seed_clusters.objection(cluster)
    }

    /// Probes the seeds again if their last responses speak against the cluster. During bootstrap, the first vote request
    /// arrives before the next regular probe, and refusing it would cost an election timeout.
    pub(crate) async fn refresh_seeds_for(&self, cluster: &ClusterId) {
        if self.join_objection(cluster).is_some() {
            let seeds = self.seed_clusters.endpoints();
            if !seeds.is_empty() {
                self.seed_clusters
                    .update(&self.probe(seeds.into_iter()).await);
            }
        }
    }

    /// Probes the seeds of an empty node, and the leaders that they name.
    pub(super) async fn probe_seeds(&self, seeds: &[Endpoint]) -> Vec<ProbedNode> {
        let probed = self.probe_with_leaders(seeds.iter().cloned()).await;
        self.seed_clusters.update(&probed);
        probed
    }
}

#[cfg(test)]
mod tests {
    use mainstay_proto::internal::v1::{NodeDetails, ProbeResponse};

    use super::*;

    fn endpoint(number: u64) -> Endpoint {
        Endpoint {
            name: format!("n{number}"),
            address: format!("host-{number}:7400"),
        }
    }

    fn answers(number: u64, cluster: &str) -> ProbedNode {
        let answer = ProbeResponse {
            node_id: 100 + number,
            cluster_id: cluster.into(),
            ..ProbeResponse::default()
        };
        (endpoint(number), Ok(answer))
    }

    fn silent(number: u64) -> ProbedNode {
        (endpoint(number), Err("refused".into()))
    }

    fn plan_of(me: u64, asked: Vec<ProbedNode>) -> Result<Vec<u64>, Vec<(String, String)>> {
        let planned = plan((100 + me, &endpoint(me)), true, asked, 3);
        planned
            .map(|members| members.into_iter().map(|(id, _)| id).collect())
            .map_err(|waiting| {
                let names = waiting.into_iter().map(|w| (w.node.name, w.reason));
                names.collect()
            })
    }

    #[test]
    fn only_the_first_of_seeds_that_all_answer_and_are_empty_founds() {
        let all = |me: u64| {
            (0..4)
                .filter(|n| *n != me)
                .map(|n| answers(n, ""))
                .collect()
        };
        assert_eq!(plan_of(0, all(0)), Ok(vec![100, 101, 102]));
        for me in 1..4 {
            assert_eq!(plan_of(me, all(me)).unwrap_err()[0].0, "n0");
        }
        assert_eq!(plan_of(0, Vec::new()), Ok(vec![100]), "a node alone");

        let waiting = plan_of(0, vec![answers(1, ""), silent(2)]).unwrap_err();
        assert_eq!(waiting, [("n2".to_owned(), "refused".to_owned())]);
        let waiting = plan_of(0, vec![answers(1, "c1"), silent(2)]).unwrap_err();
        assert_eq!(waiting.len(), 2);
        assert!(waiting[0].1.contains("c1"), "{waiting:?}");
        let others = vec![answers(1, ""), answers(2, "")];
        let waiting = plan((100, &endpoint(0)), false, others, 3).unwrap_err();
        assert!(waiting[0].reason.contains("only joins"), "{waiting:?}");

        let (node, mut newer) = answers(1, "c1");
        newer.as_mut().unwrap().details = Some(NodeDetails {
            used_level: 900,
            used_since: "9.1.0".into(),
            ..NodeDetails::default()
        });
        let waiting = plan_of(0, vec![(node, newer)]).unwrap_err();
        let words = "this cluster uses feature level 900, which version 9.1.0 and later know";
        assert!(waiting[0].1.starts_with(words), "{waiting:?}");
    }
}
