//! Chooses the module for a target by its kind.

use std::sync::Arc;

use mainstay_core::{
    forwarding::TargetLimits,
    state::integrations::{EncodedTarget, Integration},
};
use mainstay_proto::mainstay::v1::{
    MqttTarget, PostgresTarget, Target, target::Kind, webhook_target,
};
use prost::Message;

use crate::{
    bridge, kafka, postgres, republish, secrets,
    sink::{InvalidTarget, Sink, SinkContext},
    url::TargetUrl,
    webhook,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryDefaults {
    pub batch_size: u32,
    pub batch_cutoff_ms: u32,
}

/// Each `${secret.NAME}` in it becomes a reference.
pub fn encode(target: &Target) -> EncodedTarget {
    let mut bytes = target.encode_to_vec();
    bytes.extend(secrets::marker(target));
    EncodedTarget(bytes.into())
}

/// With its secrets, and with the stream of an export as its topic. It has no kind if this release does not know that.
pub fn decode(integration: &Integration) -> Target {
    let mut target = Target::decode(integration.settings.target.0.clone()).unwrap_or_default();
    if let (Some(stream), Some(Kind::Kafka(kafka))) = (&integration.stream, &mut target.kind) {
        kafka.topic = stream.to_string();
    }
    target
}

/// Those of a webhook are a Yandex Cloud trigger's.
pub fn defaults(target: &Target) -> DeliveryDefaults {
    let (batch_size, batch_cutoff_ms) = match target.kind {
        Some(Kind::Webhook(_)) => (1, 1_000),
        _ => (1_000, 10),
    };
    DeliveryDefaults {
        batch_size,
        batch_cutoff_ms,
    }
}

pub fn limits(target: &Target) -> TargetLimits {
    match target.kind {
        Some(Kind::Webhook(_)) | None => webhook::LIMITS,
        Some(Kind::Kafka(_)) => kafka::LIMITS,
        Some(Kind::Postgres(_)) => postgres::LIMITS,
        Some(Kind::Mqtt(_)) => bridge::LIMITS,
        Some(Kind::Republish(_)) => republish::LIMITS,
    }
}

/// Makes a sink, without any I/O on the network.
///
/// # Errors
/// The first setting that is not valid. An address that is written in the target and that the policy refuses is one.
pub fn open(target: &Target, context: SinkContext) -> Result<Arc<dyn Sink>, InvalidTarget> {
    Ok(match &target.kind {
        Some(Kind::Webhook(target)) => Arc::new(webhook::Webhook::new(target, context)?),
        Some(Kind::Kafka(target)) => Arc::new(kafka::Kafka::new(target, context)?),
        Some(Kind::Postgres(target)) => Arc::new(postgres::Postgres::new(target, context)?),
        Some(Kind::Mqtt(target)) => Arc::new(bridge::Bridge::new(target, context)?),
        Some(Kind::Republish(_)) => {
            Arc::new(republish::Republisher::new(context.integration.space))
        }
        None => {
            return Err(InvalidTarget::new(
                "kind",
                "expected webhook, kafka, postgres, mqtt or republish",
            ));
        }
    })
}

/// # Errors
/// As [`open`].
pub fn check(target: &Target, context: SinkContext) -> Result<(), InvalidTarget> {
    open(target, context).map(drop)
}

/// The first field that is set and that a node of release 0.3 would ignore.
pub fn setting_of_0_4(target: &Target) -> Option<&'static str> {
    match &target.kind {
        Some(Kind::Webhook(webhook)) if webhook.format() > webhook_target::Format::Trigger => {
            Some("webhook.format")
        }
        Some(Kind::Kafka(kafka)) if kafka.max_request_bytes != 0 => Some("kafka.max_request_bytes"),
        Some(Kind::Mqtt(mqtt)) if mqtt.max_messages_per_second != 0 => {
            Some("mqtt.max_messages_per_second")
        }
        Some(Kind::Postgres(postgres)) if !postgres.columns.is_empty() => Some("postgres.columns"),
        Some(Kind::Republish(_)) => Some("republish"),
        _ => None,
    }
}

/// Who gets the target's secrets, as a text to compare: its scheme, hosts and ports. The path of a webhook counts too, since
/// the functions of different owners share a host.
pub fn destination(target: &Target) -> String {
    let destination = match &target.kind {
        Some(Kind::Webhook(target)) => {
            TargetUrl::parse(&target.url).map(|url| url.origin() + &url.path)
        }
        Some(Kind::Kafka(target)) => Ok(format!("kafka://{}", target.bootstrap_servers.join(","))),
        Some(Kind::Postgres(PostgresTarget { url, .. }) | Kind::Mqtt(MqttTarget { url, .. })) => {
            TargetUrl::parse(url).map(|url| url.origin())
        }
        Some(Kind::Republish(_)) | None => Ok(String::new()),
    };
    destination.unwrap_or_default()
}
