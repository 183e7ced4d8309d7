//! This node as the API of any member sees it: its statistics and its drain.

use std::{
    path::PathBuf,
    time::{Duration, Instant, UNIX_EPOCH},
};

use mainstay_proto::{
    internal::v1::{SetDrainRequest, SetDrainResponse},
    mainstay::v1::{NodeCertificate, NodeListener, NodeStatistics},
};
use mainstay_server::{
    cluster::monitoring::{ClientSource, NodeSource},
    config::Config,
    drain::Drainer,
    mqtt::shards::Shards,
    runtime::{overload, process, tls},
    storage::raft_log::DiskSpace,
};
use tonic::Status;

pub(super) struct OwnProcess {
    pub(super) started: Instant,
    pub(super) data: PathBuf,
    pub(super) shards: Shards,
    pub(super) drainer: Drainer,
    pub(super) listeners: Vec<NodeListener>,
}

pub(super) fn listeners(config: &Config) -> Vec<NodeListener> {
    let all = config
        .listeners
        .all()
        .into_iter()
        .flat_map(|(name, listener)| {
            listener.addresses.iter().map(move |address| NodeListener {
                name: name.to_owned(),
                address: address.to_string(),
            })
        });
    all.collect()
}

#[tonic::async_trait]
impl NodeSource for OwnProcess {
    async fn statistics(&self) -> Option<NodeStatistics> {
        let data = self.data.clone();
        let read = move || (process::usage(), DiskSpace::of(&data).ok());
        let (usage, disk) = tokio::task::spawn_blocking(read).await.ok()?;
        let totals = self.shards.totals().await;
        let certificates = tls::metrics::certificate_expiries()
            .into_iter()
            .map(|(name, end)| NodeCertificate {
                name: name.to_owned(),
                expires_at: Some(
                    (UNIX_EPOCH + Duration::from_secs(end.try_into().unwrap_or(0))).into(),
                ),
            });
        Some(NodeStatistics {
            name: String::new(),
            uptime_seconds: self.started.elapsed().as_secs_f64(),
            connections: self.drainer.count().connections,
            received_messages: totals.received_messages,
            sent_messages: totals.sent_messages,
            received_bytes: totals.received_bytes,
            sent_bytes: totals.sent_bytes,
            dropped_messages: totals.dropped_messages,
            cpu_seconds: usage.as_ref().map(|usage| usage.cpu_seconds),
            resident_bytes: usage.as_ref().map(|usage| usage.resident_bytes),
            disk_free_bytes: disk.map(|disk| disk.free.0),
            draining: self.drainer.remaining().is_some(),
            refused_logins: self.shards.refusals().logins(),
            history: self.shards.history(),
            recent_drops: self.shards.recent_drops(),
            recent_discards: self.shards.recent_discards(),
            listeners: self.listeners.clone(),
            certificates: certificates.collect(),
            overload_causes: Vec::from_iter(
                overload::causes()
                    .into_iter()
                    .map(|cause| cause.label().to_owned()),
            ),
            fence_cause: overload::recent_fence()
                .map_or("", |cause| cause.label())
                .to_owned(),
        })
    }

    async fn set_drain(&self, request: SetDrainRequest) -> Result<SetDrainResponse, Status> {
        if request.drains {
            self.drainer.drain(request.per_second).await;
        } else {
            let undrained = self.drainer.undrain().await;
            undrained.map_err(|ending| Status::failed_precondition(ending.to_string()))?;
        }
        Ok(SetDrainResponse {
            connections: self.drainer.count().connections,
        })
    }
}
