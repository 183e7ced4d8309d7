//! Lets the update of a StatefulSet go on while the cluster is down, or else names the pods to delete.

use std::{convert::Infallible, time::Duration};

use mainstay_server::{
    admin::ProbeState,
    cluster::raft::RaftHandle,
    config::Kubernetes,
    runtime::{
        causes::WithCauses,
        kubernetes::{ApiServer, Error},
    },
};
use tokio::time::sleep;

const PERIOD: Duration = Duration::from_secs(3);

#[derive(Default, PartialEq, Eq)]
struct Finding {
    passes_probe: bool,
    advice: Option<String>,
}

/// Asks Kubernetes only while this node has no quorum.
pub(super) async fn watch(
    config: Kubernetes,
    ordinal: u32,
    probes: ProbeState,
    raft: RaftHandle,
) -> Result<(), Infallible> {
    let server = ApiServer::of_pod(config.service_account.clone());
    let mut last = Finding::default();
    loop {
        sleep(PERIOD).await;
        let mut found = Finding::default();
        if raft.members().is_empty() || raft.no_quorum().is_some() {
            match inspect(&server, &config, ordinal).await {
                Ok(finding) => found = finding,
                // A custom Role need not allow it; the advice for a lost quorum then applies.
                Err(error) => {
                    tracing::debug!(error = %WithCauses(&error), "cannot read the pods of the StatefulSet");
                }
            }
        }
        if found == last {
            continue;
        }
        if found.passes_probe {
            tracing::warn!(
                "passing the readiness probe without a quorum, so that Kubernetes replaces the outdated pods, none of which runs"
            );
        } else if let Some(advice) = &found.advice {
            tracing::warn!("{advice}");
        }
        probes.set_blocks_update(found.passes_probe);
        raft.set_stalled_update(found.advice.clone());
        last = found;
    }
}

async fn inspect(server: &ApiServer, config: &Kubernetes, ordinal: u32) -> Result<Finding, Error> {
    let set = config.stateful_set.as_deref().unwrap_or_default();
    let Some(rollout) = server.rollout(set).await? else {
        return Ok(Finding::default());
    };
    let stuck = rollout.stuck().into_iter();
    let names = Vec::from_iter(stuck.map(|ordinal| format!("{set}-{ordinal}"))).join(" ");
    let namespace = server.namespace().await?;
    let advice = format!(
        "pods with an outdated template are not ready, and Kubernetes may not replace them without a quorum: if the current values \
         are right, run `kubectl -n {namespace} delete pod {names}`"
    );
    Ok(Finding {
        passes_probe: rollout.waits_in_vain_for(ordinal),
        advice: (!names.is_empty()).then_some(advice),
    })
}
