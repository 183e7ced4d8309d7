//! Translates requests and answers about what registries and brokers use, for the API and for `mainstay cluster usage`. The
//! numbers come from [`crate::cluster::monitoring::ClusterUsage`].

use mainstay_core::{
    ids::{FolderId, SpaceId},
    state::replica::Replica,
};
use mainstay_proto::mainstay::v1::{
    ListUsageRequest, ListUsageResponse, SpaceUsage, UsageOrder as AskedOrder,
};
use tonic::Status;

use crate::{
    cluster::monitoring::{self, ClusterTraffic, ClusterUsage, UsageOrder, UsageRequest},
    context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest},
    identity::rights::{self, Action},
};

/// Shown unless the request says how many.
const DEFAULT_LIMIT: usize = 20;

/// Lists what the folders of the caller's token use.
pub(super) async fn list(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    asked: &ListUsageRequest,
) -> Result<ListUsageResponse, Status> {
    let grant = &caller.identity.grant;
    let folder = folder(asked)?.or_else(|| grant.folder.clone());
    match &folder {
        Some(folder) => caller.identity.check(Action::Read, folder)?,
        None => rights::check(grant, Action::Read, None)?,
    }
    let state = context.cluster().read().await?;
    let traffic = context.options().monitoring.traffic().await;
    answer(&state, traffic, asked, folder)
}

/// The usage of all folders, or of the one that is asked for, without a look at rights.
///
/// # Errors
/// If the request is malformed.
pub fn of_cluster(
    state: &Replica,
    traffic: ClusterTraffic,
    asked: &ListUsageRequest,
) -> Result<ListUsageResponse, Status> {
    answer(state, traffic, asked, folder(asked)?)
}

fn folder(asked: &ListUsageRequest) -> Result<Option<FolderId>, Status> {
    if asked.folder_id.is_empty() {
        return Ok(None);
    }
    let folder = asked.folder_id.parse();
    let invalid = |error| Status::invalid_argument(format!("folder_id: {error}"));
    folder.map(Some).map_err(invalid)
}

fn answer(
    state: &Replica,
    traffic: ClusterTraffic,
    asked: &ListUsageRequest,
    folder: Option<FolderId>,
) -> Result<ListUsageResponse, Status> {
    let limit = usize::try_from(asked.limit)
        .map_err(|_| Status::invalid_argument("limit must not be negative"))?;
    let order = match asked.order() {
        AskedOrder::Unspecified | AskedOrder::Messages => UsageOrder::Messages,
        AskedOrder::Connections => UsageOrder::Connections,
        AskedOrder::Sessions => UsageOrder::Sessions,
        AskedOrder::ReceivedBytes => UsageOrder::ReceivedBytes,
        AskedOrder::SentBytes => UsageOrder::SentBytes,
        AskedOrder::QueuedBytes => UsageOrder::QueuedBytes,
        AskedOrder::RetainedBytes => UsageOrder::RetainedBytes,
        AskedOrder::LimitsReached => UsageOrder::LimitsReached,
    };
    let request = UsageRequest {
        folder,
        order,
        limit: if limit == 0 { DEFAULT_LIMIT } else { limit },
    };
    let ClusterUsage { spaces, missing } = ClusterUsage::new(state, traffic, &request);
    Ok(ListUsageResponse {
        usages: spaces.iter().map(message).collect(),
        missing_nodes: missing,
    })
}

fn message(usage: &monitoring::SpaceUsage) -> SpaceUsage {
    let (kind, id) = match usage.space {
        SpaceId::Registry(id) => ("registry", id),
        SpaceId::Broker(id) => ("broker", id),
    };
    let count = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let traffic = usage.traffic;
    SpaceUsage {
        id: id.to_string(),
        kind: kind.to_owned(),
        name: usage.name.to_string(),
        folder_id: usage.folder.to_string(),
        connections: count(traffic.connections),
        sessions: count(usage.sessions),
        messages_per_second: traffic.messages_per_second,
        received_bytes_per_second: traffic.received_bytes_per_second,
        sent_bytes_per_second: traffic.sent_bytes_per_second,
        queued_bytes: count(usage.queued_bytes),
        retained_bytes: count(usage.retained_bytes),
        limits_reached: count(traffic.limits_reached),
    }
}
