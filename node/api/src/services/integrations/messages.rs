//! Stored integrations and stream connections as messages of the API.

use std::time::Duration;

use mainstay_core::{
    ids::SpaceId,
    state::{
        integrations::{Integration, IntegrationSettings, StreamConnection},
        replica::Replica,
        spools::AtLimit,
    },
};
use mainstay_proto::mainstay::v1::{
    self as proto, CreateIntegrationRequest, DeliveryPolicy, KafkaTarget, Target,
    delivery_policy::FullBacklog, target::Kind,
};
use mainstay_targets::{secrets, transform};
use prost::Message;

use crate::context::to_proto::{self, signed};

/// Without secrets, and with the values that are in effect.
pub(super) fn integration(state: &Replica, stored: &Integration) -> proto::Integration {
    let request = as_request(stored);
    let mut target = request.target.unwrap_or_default();
    redact(&mut target, &stored.settings);
    proto::Integration {
        id: stored.id.to_string(),
        registry_id: request.registry_id,
        broker_id: request.broker_id,
        created_at: Some(to_proto::time(stored.created_at)),
        name: request.name,
        description: request.description,
        mqtt_topics: request.mqtt_topics,
        connection_events: request.connection_events,
        target: Some(target),
        delivery: Some(effective_delivery(state, &stored.settings)),
        paused: stored.is_paused,
        paused_by_restore: stored.is_paused_by_restore(),
        export: stored.stream.is_some(),
        transform: request.transform,
    }
}

/// Without secrets, and with the values that are in effect.
pub(super) fn connection(state: &Replica, stored: &StreamConnection) -> proto::StreamConnection {
    let mut target = connection_target(stored);
    redact(&mut target, &stored.settings);
    proto::StreamConnection {
        id: stored.id.to_string(),
        folder_id: stored.folder.to_string(),
        database: stored.database.to_string(),
        created_at: Some(to_proto::time(stored.created_at)),
        kafka: kafka(target),
        delivery: Some(effective_delivery(state, &stored.settings)),
    }
}

/// The request that creates it, with its secrets. Defaults are left unset, so that another kind of target gets its own.
pub(super) fn as_request(stored: &Integration) -> CreateIntegrationRequest {
    let (settings, target) = (&stored.settings, mainstay_targets::decode(stored));
    let (mut delivery, defaults) = (delivery(settings), mainstay_targets::defaults(&target));
    if settings.batch_size == defaults.batch_size {
        delivery.batch_size = 0;
    }
    if settings.batch_cutoff_ms == defaults.batch_cutoff_ms {
        delivery.batch_cutoff = None;
    }
    let (registry_id, broker_id) = match stored.space {
        SpaceId::Registry(id) => (id.to_string(), String::new()),
        SpaceId::Broker(id) => (String::new(), id.to_string()),
    };
    CreateIntegrationRequest {
        registry_id,
        broker_id,
        name: settings.name.to_string(),
        description: settings.description.to_string(),
        mqtt_topics: settings
            .filters
            .iter()
            .map(|one| one.as_str().to_owned())
            .collect(),
        connection_events: settings.takes_events,
        target: Some(target),
        delivery: Some(delivery),
        transform: transform::program(&settings.target),
    }
}

/// The request that creates it, with its secrets.
pub(crate) fn connection_request(stored: &StreamConnection) -> proto::SetStreamConnectionRequest {
    proto::SetStreamConnectionRequest {
        folder_id: stored.folder.to_string(),
        database: stored.database.to_string(),
        kafka: kafka(connection_target(stored)),
        delivery: Some(delivery(&stored.settings)),
        update_mask: None,
    }
}

pub(super) fn kafka(target: Target) -> Option<KafkaTarget> {
    match target.kind {
        Some(Kind::Kafka(kafka)) => Some(kafka),
        _ => None,
    }
}

/// With its secrets.
pub(super) fn connection_target(stored: &StreamConnection) -> Target {
    Target::decode(stored.settings.target.0.clone()).unwrap_or_default()
}

pub(super) fn kafka_target(kafka: Option<KafkaTarget>) -> Target {
    Target {
        kind: kafka.map(Kind::Kafka),
    }
}

pub(super) fn effective_delivery(
    state: &Replica,
    settings: &IntegrationSettings,
) -> DeliveryPolicy {
    let limit = state.spools().limits().spool_bytes;
    let limit = settings.backlog_bytes.map_or(limit, |own| own.min(limit));
    DeliveryPolicy {
        backlog_bytes: signed(limit),
        ..delivery(settings)
    }
}

fn redact(target: &mut Target, stored: &IntegrationSettings) {
    if secrets::has_references(&stored.target) {
        secrets::redact(target);
    } else {
        secrets::redact_literals(target);
    }
}

fn delivery(settings: &IntegrationSettings) -> DeliveryPolicy {
    let duration = |millis: u32| Duration::from_millis(millis.into()).try_into().ok();
    let full_backlog = match settings.at_limit {
        AtLimit::DropOldest => FullBacklog::DropOldest,
        AtLimit::HoldPublishers => FullBacklog::HoldPublishers,
    };
    DeliveryPolicy {
        batch_size: settings.batch_size.into(),
        batch_cutoff: duration(settings.batch_cutoff_ms),
        retry_attempts: settings.retry_attempts.map_or(0, i64::from),
        retry_interval: settings.retry_interval_ms.and_then(duration),
        backlog_bytes: settings.backlog_bytes.map_or(0, signed),
        full_backlog: full_backlog.into(),
    }
}
