//! What the services need of the node besides its cluster's state. `mainstay serve` connects them; a test or a node
//! without one of them uses those that do nothing.

use std::{collections::HashMap, fmt, sync::Arc};

use bytes::Bytes;
use mainstay_core::{
    ids::{NodeId, Principal, ResourceId},
    protocol::topic::TopicName,
    shard::Submission,
    state::integrations::Integration,
    time::WallTime,
};
use mainstay_files::secret::SecretDirectory;
use mainstay_outbound::AddressPolicy;
use mainstay_proto::{
    internal::v1::{
        BusiestConnectionsRequest, ConnectionDetails, ConnectionsRequest, DisconnectRecord,
        DisconnectsRequest, RefusalRecord, RefusalsRequest,
    },
    mainstay::v1::{ListLogRequest, ListLogResponse},
    yandex::cloud::iot::devices::v1::DeviceMonitoringData,
};
use mainstay_server::integrations::Forwarding;
use mainstay_targets::transform::Workers;
use tonic::Status;

use crate::cluster::monitoring::{
    ClusterTraffic, ConnectedSubscribers, NodeRecords, SubscriberQuery, TailBatch, TailSpec,
    TooManyTails,
};

/// Why a message was not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotPublished {
    /// The principal may not publish there.
    NotAllowed,
    /// The principal is gone, or its registry is disabled.
    NotServed,
    /// The payload is longer than configured.
    TooLong,
    /// The quota of the principal or its space is used up.
    OverQuota,
    /// It would be stored, and the disks are full.
    DisksFull,
    /// It would be retained, and its registry or broker retains as much as it may.
    RetainedFull,
    /// A queue that holds its publishers is full, or too much is under way.
    Overloaded,
    /// No quorum, or no lease.
    Unavailable,
}

/// Publishes for the API.
#[tonic::async_trait]
pub trait DataPublisher: fmt::Debug + Send + Sync + 'static {
    /// Publishes at QoS 1 as this principal, under the topic as it would say it (aliases and `$me` included).
    /// Returns when a PUBACK would be sent.
    async fn publish(
        &self,
        principal: Principal,
        topic: TopicName,
        payload: Bytes,
    ) -> Result<(), NotPublished> {
        let submission = Submission {
            principal,
            topic: topic.as_str().to_owned(),
            payload,
            confirmed: true,
            quota: None,
            bridged: None,
        };
        self.submit(submission).await
    }

    /// As [`Self::publish`], for a message that may have another QoS, flags and properties.
    async fn submit(&self, submission: Submission) -> Result<(), NotPublished>;

    /// Publishes messages of one space in order. Returns the results of those that it tried, or the index of one for which
    /// none was published.
    async fn submit_all(
        &self,
        submissions: Vec<Submission>,
    ) -> Result<Vec<Result<(), NotPublished>>, (usize, NotPublished)> {
        let mut results = Vec::new();
        for submission in submissions {
            if results.last().is_none_or(Result::is_ok) {
                results.push(self.submit(submission).await);
            }
        }
        Ok(results)
    }
}

/// The way of this node to the targets of integrations.
#[tonic::async_trait]
pub trait IntegrationTargets: fmt::Debug + Send + Sync + 'static {
    /// The addresses that a target may have. `is_trusted`: an admin of all folders set it.
    fn policy(&self, is_trusted: bool) -> AddressPolicy;

    /// Where this node reads secret references.
    fn secrets(&self) -> SecretDirectory {
        SecretDirectory::default()
    }

    /// The processes that run transforms.
    fn workers(&self) -> Workers {
        Workers::new(None)
    }

    /// Sends one sample. Both texts describe the response, without secrets.
    async fn test(&self, integration: Arc<Integration>) -> Result<String, String>;
}

#[tonic::async_trait]
impl IntegrationTargets for Forwarding {
    fn policy(&self, is_trusted: bool) -> AddressPolicy {
        Forwarding::policy(self, is_trusted)
    }

    fn secrets(&self) -> SecretDirectory {
        Forwarding::secrets(self).clone()
    }

    fn workers(&self) -> Workers {
        Forwarding::workers(self).clone()
    }

    async fn test(&self, integration: Arc<Integration>) -> Result<String, String> {
        Forwarding::test(self, integration).await
    }
}

/// Reads connection logs from all nodes.
#[tonic::async_trait]
pub trait ConnectionLogReader: fmt::Debug + Send + Sync + 'static {
    /// A page of a resource's log, as the request describes it; rights were checked.
    async fn list(
        &self,
        resource: ResourceId,
        request: &ListLogRequest,
    ) -> Result<ListLogResponse, Status>;
}

#[cfg(test)]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NoLog;

#[cfg(test)]
#[tonic::async_trait]
impl ConnectionLogReader for NoLog {
    async fn list(&self, _: ResourceId, _: &ListLogRequest) -> Result<ListLogResponse, Status> {
        Err(Status::unimplemented("this node keeps no connection logs"))
    }
}

/// Knows what devices did last, and what the clients of registries and brokers do, on all nodes.
#[tonic::async_trait]
pub trait Monitoring: fmt::Debug + Send + Sync + 'static {
    /// The data of these devices, in their order; nothing for one that never used MQTT.
    async fn of(&self, devices: &[ResourceId]) -> Vec<Option<DeviceMonitoringData>>;

    /// By registry and broker.
    async fn traffic(&self) -> ClusterTraffic;

    /// Asks only the nodes in `requests`.
    async fn connections(
        &self,
        requests: HashMap<NodeId, ConnectionsRequest>,
    ) -> NodeRecords<ConnectionDetails>;

    /// The highest rate first.
    async fn busiest_connections(
        &self,
        request: BusiestConnectionsRequest,
    ) -> NodeRecords<ConnectionDetails>;

    /// The most recent first.
    async fn disconnects(&self, request: DisconnectsRequest) -> NodeRecords<DisconnectRecord>;

    /// The most recent first.
    async fn refusals(&self, _: RefusalsRequest) -> NodeRecords<RefusalRecord> {
        NodeRecords::default()
    }

    async fn subscribers(&self, query: SubscriberQuery) -> ConnectedSubscribers;

    /// Starts or renews a tail on this node. Returns whether it is new.
    ///
    /// # Errors
    /// The limit that is reached.
    fn open_tail(&self, spec: &TailSpec) -> Result<bool, TooManyTails>;

    /// Takes a tail's messages from all nodes.
    async fn poll_tail(&self, spec: &TailSpec) -> TailBatch;

    /// When tokens and service accounts were last used, and the names of the nodes that did not respond.
    async fn token_uses(&self) -> (HashMap<ResourceId, WallTime>, Vec<String>);
}

#[cfg(test)]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NoMonitoring;

#[cfg(test)]
#[tonic::async_trait]
impl Monitoring for NoMonitoring {
    async fn of(&self, devices: &[ResourceId]) -> Vec<Option<DeviceMonitoringData>> {
        vec![None; devices.len()]
    }

    async fn traffic(&self) -> ClusterTraffic {
        ClusterTraffic::default()
    }

    async fn connections(
        &self,
        _: HashMap<NodeId, ConnectionsRequest>,
    ) -> NodeRecords<ConnectionDetails> {
        NodeRecords::default()
    }

    async fn busiest_connections(
        &self,
        _: BusiestConnectionsRequest,
    ) -> NodeRecords<ConnectionDetails> {
        NodeRecords::default()
    }

    async fn disconnects(&self, _: DisconnectsRequest) -> NodeRecords<DisconnectRecord> {
        NodeRecords::default()
    }

    async fn subscribers(&self, _: SubscriberQuery) -> ConnectedSubscribers {
        ConnectedSubscribers::default()
    }

    fn open_tail(&self, _: &TailSpec) -> Result<bool, TooManyTails> {
        Ok(true)
    }

    async fn poll_tail(&self, _: &TailSpec) -> TailBatch {
        TailBatch::default()
    }

    async fn token_uses(&self) -> (HashMap<ResourceId, WallTime>, Vec<String>) {
        (HashMap::new(), Vec::new())
    }
}
