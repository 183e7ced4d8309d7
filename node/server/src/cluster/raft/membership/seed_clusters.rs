//! Which clusters the seeds of an empty node belong to. It joins no other.
//!
//! A cluster that was restored with the same certificates and seeds can call this node too, and may call first.
//! `bootstrap` probes the seeds; the gRPC service asks before it accepts the first Raft message.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use mainstay_proto::internal::v1::ProbeResponse;

use crate::cluster::transport::{ClusterId, Endpoint};

/// The cluster ID in the last response of each seed, by name; empty if it has none or never responded.
#[derive(Debug, Default)]
pub(super) struct SeedClusters(Mutex<BTreeMap<String, (Endpoint, String)>>);

impl SeedClusters {
    pub(super) fn update(&self, probed: &[(Endpoint, Result<ProbeResponse, String>)]) {
        let mut seeds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut *seeds);
        for (seed, response) in probed {
            let cluster = match response {
                Ok(response) => Some(response.cluster_id.clone()),
                Err(_) => before.remove(&seed.name).map(|(_, cluster)| cluster),
            };
            seeds.insert(
                seed.name.clone(),
                (seed.clone(), cluster.unwrap_or_default()),
            );
        }
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        let seeds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seeds.values().map(|(seed, _)| seed.clone()).collect()
    }

    pub(super) fn objection(&self, cluster: &ClusterId) -> Option<String> {
        let seeds = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let clusters = || {
            seeds
                .values()
                .map(|(_, id)| id.as_str())
                .filter(|id| !id.is_empty())
        };
        let seeds_in = |cluster: &str| clusters().filter(|id| *id == cluster).count();
        if seeds_in(cluster.as_str()) == 0 {
            return Some(format!(
                "no node in this node's cluster.seeds is known to belong to cluster {cluster}"
            ));
        }
        // One seed may have been restored beside the running cluster. A recovered cluster is not held up by this: the majority of
        // the former one is lost. This node counts as a seed too.
        let has_majority = |id: &&str| seeds_in(id) * 2 > seeds.len() + 1;
        let other = clusters()
            .filter(|id| *id != cluster.as_str())
            .find(has_majority)?;
        Some(format!(
            "most nodes in this node's cluster.seeds belong to cluster {other}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response for each of the other seeds: the number of its cluster, or `None` if it is offline.
    fn update(seeds: &SeedClusters, clusters: &[Option<u128>]) {
        let probed = clusters.iter().enumerate().map(|(number, cluster)| {
            let (name, address) = (format!("n{number}"), "a:1".to_owned());
            let response = cluster.map(|id| ProbeResponse {
                cluster_id: ClusterId::from_random(id).to_string(),
                ..ProbeResponse::default()
            });
            (Endpoint { name, address }, response.ok_or_else(String::new))
        });
        seeds.update(&probed.collect::<Vec<_>>());
    }

    #[test]
    fn a_node_joins_the_cluster_of_a_seed_unless_most_seeds_belong_to_another() {
        let seeds = SeedClusters::default();
        let joins = |id| seeds.objection(&ClusterId::from_random(id)).is_none();
        assert!(!joins(1), "no seed has responded yet");
        update(&seeds, &[Some(1), None]);
        assert!(joins(1) && !joins(2));
        update(&seeds, &[None, None]);
        assert!(joins(1), "the last response counts");
        update(&seeds, &[Some(2), Some(1), Some(1), None]);
        assert!(joins(2), "recovered from a cluster without a majority");
        update(&seeds, &[Some(2), Some(1), Some(1), Some(1)]);
        assert!(joins(1) && !joins(2));
    }
}
