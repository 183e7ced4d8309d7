//! The status of an integration, from the replicated state, so that every node reports the same.

use std::sync::Arc;

use mainstay_core::{
    state::{
        integrations::{Integration, IntegrationRecord},
        replica::Replica,
        spools::{AtLimit, Partition},
        stalls::Stalls,
    },
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{IntegrationStatus, integration_status::State};
use tonic::Status;

use crate::{
    context::{
        stalls,
        to_proto::{self, signed},
    },
    runtime::tasks::blocking,
};

pub(super) async fn read(
    state: &Replica,
    stalls: &Stalls,
    integration: &Integration,
    now: WallTime,
    may_read_payloads: bool,
) -> Result<IntegrationStatus, Status> {
    let (spool, spools) = (integration.spool, state.spools());
    let (Some(status), Some(backlog), Some(dead_letters)) = (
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
    let owner = state
        .nodes()
        .find(|node| status.owner.is_some() && node.incarnation == status.owner);
    let node = owner.map(|node| node.name.to_string()).unwrap_or_default();
    let error = status.health.last_error.as_ref();
    let last_error = match may_read_payloads {
        true => error.map(|(_, text)| &**text),
        false => status.health.public_error(),
    };
    let is_blocked = phase == State::Retrying && backlog.pending() > 0;
    let blocking = is_blocked.then(|| backlog.next_pending(0) + 1);
    let oldest = oldest_time(Arc::clone(backlog)).await;
    Ok(IntegrationStatus {
        integration_id: integration.id.to_string(),
        state: phase.into(),
        node,
        last_error: last_error.unwrap_or_default().to_owned(),
        last_error_at: error.map(|(at, _)| to_proto::time(*at)),
        backlog_messages: signed(backlog.pending()),
        backlog_bytes: signed(backlog.bytes()),
        backlog_limit_bytes: signed(backlog.limits(spools.limits()).spool_bytes),
        backlog_age: oldest.and_then(|at| now.since(at).try_into().ok()),
        holds_publishers: integration.settings.at_limit == AtLimit::HoldPublishers
            && spools.held().contains(&spool.partition()),
        dead_letters: signed(dead_letters.pending()),
        delivered: signed(status.delivered),
        dropped: signed(status.dropped),
        blocking_message: signed(blocking.unwrap_or(0)),
        dead_letters_full: state.are_dead_letters_full(spool),
        protocol: state
            .integrations()
            .protocol(spool)
            .unwrap_or_default()
            .to_owned(),
        stall: stalls::text(state, stalls, spool),
    })
}

/// `None` also if this node cannot read the record, which must not hide the rest of the status.
async fn oldest_time(backlog: Arc<Partition>) -> Option<WallTime> {
    let read = blocking(move || {
        let (_, record) = backlog.read_pending(0, 1, 1).ok()?.pop()?;
        Some(IntegrationRecord::decode(&record)?.at)
    });
    read.await.ok()?
}
