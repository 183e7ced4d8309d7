//! The status of an integration, from the replicated state, so that every node reports the same.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    state::{
        integrations::{Integration, IntegrationRecord, RemoteOrigins},
        replica::Replica,
        spools::{AtLimit, Generation, Partition, SpoolId},
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{
    IntegrationStatus,
    integration_status::{Origins, State},
};
use tokio::time::timeout;
use tonic::Status;

use crate::{
    cluster_state::ClusterState,
    context::{
        stalls,
        to_proto::{self, signed},
    },
    runtime::tasks::blocking,
    services::integrations::replay_status,
};

/// A data group that takes longer must not hold up the rest of the status.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn read(
    cluster: &dyn ClusterState,
    state: &Replica,
    integration: &Integration,
    may_read_payloads: bool,
) -> Result<IntegrationStatus, Status> {
    let (spool, spools) = (integration.spool, state.spools());
    let (Some(status), Some(undivided), Some(dead_letters)) = (
        state.integrations().status(spool),
        spools.partition(spool.partition()),
        spools.partition(spool.dead_letters().partition()),
    ) else {
        return Err(Status::internal("the integration has no spool"));
    };
    let phase = match (integration.is_paused, status.health.is_failing) {
        (true, _) => State::Paused,
        (false, true) => State::Retrying,
        (false, false) => State::Running,
    };
    let nodes = forwarding_nodes(state, spool);
    let error = status.health.last_error.as_ref();
    let last_error = match may_read_payloads {
        true => error.map(|(_, text)| &**text),
        false => status.health.public_error(),
    };
    let backlog = state.backlog(spool);
    let partitions = state.data_groups().layout(spool).current.partitions();
    let blocking = match phase {
        State::Retrying if !integration.is_link_down(&status.health) => {
            blocking_offset(cluster, state, spool).await
        }
        _ => None,
    };
    let age = match state.data_groups().layout(spool).consumed() {
        Generation::UNDIVIDED => oldest_time(Arc::clone(undivided))
            .await
            .map(|at| cluster.now().since(at)),
        // As reported: the age of the oldest file or block that has a pending record.
        _ => backlog.oldest.map(|at| cluster.cluster_time().since(at)),
    };
    let (origins, state_topic, clock_difference_seconds) = match state.integrations().origins(spool)
    {
        None => (Origins::Unspecified, "", 0),
        Some(RemoteOrigins::Unsupported) => (Origins::Unsupported, "", 0),
        Some(RemoteOrigins::Denied { state_topic }) => (Origins::Denied, &**state_topic, 0),
        Some(RemoteOrigins::Accepted { clock_difference }) => {
            (Origins::Accepted, "", *clock_difference)
        }
    };
    Ok(IntegrationStatus {
        integration_id: integration.id.to_string(),
        state: phase.into(),
        node: nodes.first().cloned().unwrap_or_default(),
        nodes: if nodes.len() > 1 { nodes } else { Vec::new() },
        last_error: last_error.unwrap_or_default().to_owned(),
        last_error_at: error.map(|(at, _)| to_proto::time(*at)),
        backlog_messages: signed(backlog.messages),
        backlog_bytes: signed(backlog.bytes),
        backlog_limit_bytes: signed(
            undivided
                .limits(spools.limits())
                .spool_bytes
                .saturating_mul(partitions.into()),
        ),
        backlog_age: age.and_then(|age| age.try_into().ok()),
        holds_publishers: integration.settings.at_limit == AtLimit::HoldPublishers
            && state.is_held(spool),
        dead_letters: signed(dead_letters.pending()),
        delivered: signed(status.delivered),
        filtered: signed(state.integrations().filtered(spool)),
        skipped_rows: signed(state.integrations().skipped_rows(spool)),
        expired: signed(state.integrations().expired(spool)),
        origins: origins.into(),
        state_topic: state_topic.to_owned(),
        clock_difference_seconds,
        dropped: signed(status.dropped),
        blocking_message: signed(blocking.map_or(0, |offset| offset + 1)),
        dead_letters_full: state.are_dead_letters_full(spool),
        protocol: state
            .integrations()
            .protocol(spool)
            .unwrap_or_default()
            .to_owned(),
        stall: match stalls::text(state, &cluster.stalls(), spool) {
            text if text.is_empty() && integration.lacks_connection() => {
                "waiting for a stream connection for its database".to_owned()
            }
            text => text,
        },
        replay: replay_status::describe(state, spool),
    })
}

/// Their names, sorted.
fn forwarding_nodes(state: &Replica, spool: SpoolId) -> Vec<String> {
    let consumed = state.consumed_partitions(spool);
    let owners: Vec<_> = consumed.filter_map(|id| state.consumer_of(id)).collect();
    let nodes = state
        .nodes()
        .filter(|node| node.incarnation.is_some_and(|one| owners.contains(&one)));
    let mut names: Vec<_> = nodes.map(|node| node.name.to_string()).collect();
    names.sort();
    names
}

/// The oldest message of the first partition whose forwarder fails.
async fn blocking_offset(
    cluster: &dyn ClusterState,
    state: &Replica,
    spool: SpoolId,
) -> Option<u64> {
    let groups = state.data_groups();
    for id in state.consumed_partitions(spool) {
        if groups
            .health_of(id)
            .is_some_and(|health| !health.is_failing)
        {
            continue;
        }
        let partition = timeout(PARTITION_TIMEOUT, cluster.read_partition(state, id)).await;
        if let Some(partition) = partition
            .ok()?
            .ok()?
            .filter(|partition| partition.pending() > 0)
        {
            return Some(partition.next_pending(0));
        }
    }
    None
}

/// `None` also if this node cannot read the record, which must not hide the rest of the status.
async fn oldest_time(backlog: Arc<Partition>) -> Option<WallTime> {
    let read = blocking(move || {
        let (_, record) = backlog.read_pending(0, 1, 1).ok()?.pop()?;
        Some(IntegrationRecord::decode(&record)?.at)
    });
    read.await.ok()?
}
