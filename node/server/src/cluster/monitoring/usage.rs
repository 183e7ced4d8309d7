//! What registries and brokers use: their clients' traffic on all nodes, and what the replicated state holds of them.

use std::{cmp::Ordering, sync::Arc};

use mainstay_core::{
    ids::{FolderId, SpaceId},
    state::{
        catalog::{Resource, ResourceParent},
        replica::Replica,
    },
};

use super::{SpaceTraffic, traffic::ClusterTraffic};

/// By what the list is sorted; the largest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageOrder {
    Connections,
    Sessions,
    Messages,
    ReceivedBytes,
    SentBytes,
    QueuedBytes,
    RetainedBytes,
    LimitsReached,
}

/// Which registries and brokers are asked for.
#[derive(Clone, Debug)]
pub struct UsageRequest {
    /// `None`: all folders.
    pub folder: Option<FolderId>,
    pub order: UsageOrder,
    /// How many are shown.
    pub limit: usize,
}

/// What a registry or broker uses.
#[derive(Clone, Debug, PartialEq)]
pub struct SpaceUsage {
    pub space: SpaceId,
    pub name: Arc<str>,
    pub folder: FolderId,
    pub traffic: SpaceTraffic,
    /// Persistent ones, connected or not.
    pub sessions: u64,
    pub queued_bytes: u64,
    pub retained_bytes: u64,
}

impl SpaceUsage {
    fn compare(&self, other: &Self, order: UsageOrder) -> Ordering {
        let (one, two) = (&self.traffic, &other.traffic);
        match order {
            UsageOrder::Connections => one.connections.cmp(&two.connections),
            UsageOrder::Sessions => self.sessions.cmp(&other.sessions),
            UsageOrder::Messages => one.messages_per_second.total_cmp(&two.messages_per_second),
            UsageOrder::ReceivedBytes => one
                .received_bytes_per_second
                .total_cmp(&two.received_bytes_per_second),
            UsageOrder::SentBytes => one
                .sent_bytes_per_second
                .total_cmp(&two.sent_bytes_per_second),
            UsageOrder::QueuedBytes => self.queued_bytes.cmp(&other.queued_bytes),
            UsageOrder::RetainedBytes => self.retained_bytes.cmp(&other.retained_bytes),
            UsageOrder::LimitsReached => one.limits_reached.cmp(&two.limits_reached),
        }
    }
}

/// Those that use most, first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterUsage {
    pub spaces: Vec<SpaceUsage>,
    /// The names of nodes that did not answer: their part of the traffic is missing.
    pub missing: Vec<String>,
}

impl ClusterUsage {
    /// Joins what the nodes know of clients with the replicated state.
    pub fn new(state: &Replica, traffic: ClusterTraffic, request: &UsageRequest) -> Self {
        let ClusterTraffic { spaces, missing } = traffic;
        let mut usages: Vec<SpaceUsage> = Vec::new();
        let mut add = |resource: &Resource, folder: &FolderId| {
            let Some(space) = resource.space() else {
                return;
            };
            let queues = state.persistent_sessions().usage(&space);
            usages.push(SpaceUsage {
                space,
                name: resource.name().clone(),
                folder: folder.clone(),
                traffic: spaces.get(&space).copied().unwrap_or_default(),
                sessions: queues.sessions.into(),
                queued_bytes: queues.bytes,
                retained_bytes: state.retained(space).bytes() as u64,
            });
        };
        let catalog = state.catalog();
        let mut folders: Vec<&FolderId> = match &request.folder {
            Some(folder) => vec![folder],
            None => catalog.folders().collect(),
        };
        folders.sort();
        folders.dedup();
        for folder in folders {
            let registries = catalog.list(&ResourceParent::Registry(folder.clone()), None);
            let brokers = catalog.list(&ResourceParent::Broker(folder.clone()), None);
            for resource in registries.chain(brokers) {
                add(resource, folder);
            }
        }
        let mut usage = Self {
            spaces: usages,
            missing,
        };
        usage.sort(request.order);
        usage.spaces.truncate(request.limit);
        usage
    }

    /// Puts those that use most first. Those that use the same keep their order, at first that of folders and IDs.
    pub(crate) fn sort(&mut self, order: UsageOrder) {
        self.spaces.sort_by(|one, other| other.compare(one, order));
    }
}
