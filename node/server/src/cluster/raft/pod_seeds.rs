//! Whom an empty node in Kubernetes waits for: the pods that its StatefulSet has at the time, in place of a list, and those that
//! are not started and whose volumes may have the data of a cluster.
//!
//! `founding` asks again and again, since the number of pods may change while it waits.

use std::{sync::Mutex, time::Duration};

use tokio::time::Instant;

use super::missing_node::MissingNode;
use crate::{
    cluster::transport::Endpoint,
    config::Kubernetes,
    runtime::{
        causes::WithCauses,
        kubernetes::{ApiServer, Error},
    },
};

/// An answer counts for so long; `founding` looks more often.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The most that `replicaCount` of the chart allows. Its Role names the claims of as many pods.
const MAX_PODS: usize = 9;
/// What the API server is called where nodes that are missing are shown.
const NAME: &str = "kubernetes";

/// The pods of a StatefulSet as seeds.
#[derive(Debug)]
pub struct PodSeeds {
    server: ApiServer,
    config: Kubernetes,
    last: Mutex<Option<(Instant, Result<u32, String>)>>,
    /// The last reasons to wait that [`Self::volumes_from`] gave.
    volumes: Mutex<Option<(Instant, Vec<MissingNode>)>>,
}

impl PodSeeds {
    /// Nothing if the configuration names no StatefulSet.
    pub fn new(config: &Kubernetes) -> Option<Self> {
        config.pod(0)?;
        Some(Self {
            server: ApiServer::of_pod(config.service_account.clone()),
            config: config.clone(),
            last: Mutex::default(),
            volumes: Mutex::default(),
        })
    }

    /// All pods that are to be there, and those that still are: one that is being ended may have the data. If Kubernetes does not
    /// answer, that is what the node waits for.
    pub(super) async fn now(&self) -> Result<Vec<Endpoint>, MissingNode> {
        let count = self.count().await.map_err(|reason| self.silent(reason))?;
        let pods = (0..count).filter_map(|ordinal| self.config.pod(ordinal));
        let seeds = pods.map(|(name, address)| Endpoint { name, address });
        Ok(seeds.collect())
    }

    /// The pods from this ordinal on that are not started and have a volume: one may have the data of a cluster that this node
    /// would found a second time. Nothing if the node may found one.
    ///
    /// Without an answer it waits. That keeps no first installation from its start, whatever a network policy forbids: the same
    /// server has just said how many pods there are, without which no empty node gets here.
    pub(super) async fn volumes_from(&self, count: usize) -> Vec<MissingNode> {
        let lock = || self.volumes.lock().unwrap_or_else(|e| e.into_inner());
        if let Some((at, waiting)) = &*lock()
            && at.elapsed() < ASK_EVERY
        {
            return waiting.clone();
        }
        let waiting = self.ask_for_volumes(count).await;
        // A cluster is founded on new answers alone.
        *lock() = (!waiting.is_empty()).then(|| (Instant::now(), waiting.clone()));
        waiting
    }

    async fn ask_for_volumes(&self, count: usize) -> Vec<MissingNode> {
        let mut waiting = Vec::new();
        let pods = (count..MAX_PODS).filter_map(|ordinal| self.config.pod(ordinal as u32));
        for (name, address) in pods {
            // As the chart names it.
            let claim = format!("data-{name}");
            match self.server.has_claim(&claim).await {
                Ok(false) => {}
                Ok(true) => waiting.push(MissingNode {
                    reason: format!(
                        "the volume of {name} may have the cluster's data: start as many pods as before, or delete its claim {claim}"
                    ),
                    node: Endpoint { name, address },
                    last_heard: None,
                }),
                // The Role of an earlier chart, or one that an administrator made for it.
                Err(error @ Error::Refused { status: 403, .. }) => {
                    tracing::warn!(
                        error = %WithCauses(&error),
                        "cannot check whether the volumes of pods that are not running hold cluster data; bootstrapping a new cluster anyway"
                    );
                    return Vec::new();
                }
                Err(error) => return vec![self.silent(WithCauses(&error).to_string())],
            }
        }
        waiting
    }

    fn silent(&self, reason: String) -> MissingNode {
        MissingNode {
            node: Endpoint {
                name: NAME.to_owned(),
                address: self.server.address(),
            },
            reason,
            last_heard: None,
        }
    }

    async fn count(&self) -> Result<u32, String> {
        let lock = || self.last.lock().unwrap_or_else(|e| e.into_inner());
        if let Some((at, count)) = &*lock()
            && at.elapsed() < ASK_EVERY
        {
            return count.clone();
        }
        let set = self.config.stateful_set.as_deref().unwrap_or_default();
        let count = match self.server.pod_count(set).await {
            Ok(count) => Ok(count.wanted.max(count.present)),
            Err(error) => Err(WithCauses(&error).to_string()),
        };
        *lock() = Some((Instant::now(), count.clone()));
        count
    }
}
