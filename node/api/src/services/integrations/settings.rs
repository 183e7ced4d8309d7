//! Checks what a request or a seed file asks of an integration or a stream connection, and fills in the defaults.
//!
//! The limits that `.proto` options state were checked before.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use mainstay_core::{
    ids::{LogPosition, ResourceId, SpaceId},
    protocol::topic::TopicFilter,
    state::{
        integrations::{Integration, IntegrationSettings},
        replica::{FeatureLevel, Replica},
        spools::{AtLimit, SpoolId},
    },
    time::WallTime,
};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::{
    CreateIntegrationRequest, DeliveryPolicy, KafkaTarget, SetStreamConnectionRequest, Target,
    delivery_policy::FullBacklog, target::Kind,
};
use mainstay_targets::{InvalidTarget, SinkContext, secrets, transform};
use tonic::Status;

use crate::{
    context::to_proto::{quoted, signed},
    services::integrations::messages,
};

const BATCH_CUTOFF: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(60);
const RETRY_INTERVAL: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(3_600);
/// As for `limits.spool_bytes`.
const MIN_BACKLOG_BYTES: u64 = 1 << 20;

/// What depends on who sets the target, and on which node.
#[derive(Debug)]
pub(crate) struct SettingsRules {
    /// An admin of all folders sets the target.
    pub is_trusted: bool,
    pub policy: AddressPolicy,
    pub max_backlog_bytes: u64,
    pub level: FeatureLevel,
}

impl SettingsRules {
    pub(crate) fn integration(
        &self,
        id: ResourceId,
        space: SpaceId,
        asked: &CreateIntegrationRequest,
    ) -> Result<IntegrationSettings, Status> {
        if asked.name.is_empty() {
            return Err(Status::invalid_argument("name: required, but not given"));
        }
        let no_target = Target::default();
        let target = asked.target.as_ref().unwrap_or(&no_target);
        let delivery = self.delivery(target, asked.delivery)?;
        if !asked.transform.is_empty() {
            require_level(self.level, FeatureLevel::RELEASE_0_4, "transform needs")?;
        } else if delivery.target.republishes() {
            return Err(Status::invalid_argument(
                "transform: required for target.republish, which would otherwise repeat each message on its own topic",
            ));
        }
        let settings = IntegrationSettings {
            target: transform::with_program(&delivery.target, &asked.transform),
            name: asked.name.as_str().into(),
            description: asked.description.as_str().into(),
            filters: filters(&asked.mqtt_topics, space)?,
            takes_events: asked.connection_events,
            ..delivery
        };
        let has_inbound =
            matches!(&target.kind, Some(Kind::Mqtt(mqtt)) if !mqtt.inbound_topics.is_empty());
        self.check_target(target, (id, space), &settings)
            .map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
        if settings.filters.is_empty() && !settings.takes_events && !has_inbound {
            return Err(Status::invalid_argument(
                "mqtt_topics: the integration would forward nothing; expected a filter such as \"#\", \
                 connection_events or target.mqtt.inbound_topics",
            ));
        }
        Ok(settings)
    }

    pub(crate) fn connection(
        &self,
        id: ResourceId,
        asked: &SetStreamConnectionRequest,
    ) -> Result<IntegrationSettings, Status> {
        let kafka = asked.kafka.clone().unwrap_or_default();
        if !kafka.topic.is_empty() {
            return Err(Status::invalid_argument(
                "kafka.topic: expected none, since the topic is the stream of each export",
            ));
        }
        let target = messages::kafka_target(Some(kafka.clone()));
        let settings = self.delivery(&target, asked.delivery)?;
        let topic = "stream".to_owned();
        let of_export = messages::kafka_target(Some(KafkaTarget { topic, ..kafka }));
        self.check_target(&of_export, (id, SpaceId::Registry(id)), &settings)
            .map_err(|InvalidTarget { field, problem }| {
                Status::invalid_argument(format!("{field}: {problem}"))
            })?;
        Ok(settings)
    }

    fn delivery(
        &self,
        target: &Target,
        asked: Option<DeliveryPolicy>,
    ) -> Result<IntegrationSettings, Status> {
        if let Some(field) = mainstay_targets::setting_of_0_4(target) {
            let subject = format!("target.{field} needs");
            require_level(self.level, FeatureLevel::RELEASE_0_4, &subject)?;
        }
        if let Some((field, _)) = secrets::references(target).first() {
            if !self.is_trusted {
                return Err(Status::permission_denied(format!(
                    "target.{field}: only an admin of all folders may use a secret reference, and only with an address \
                     that such an admin has set"
                )));
            }
            let subject = format!("target.{field}: a secret reference needs");
            require_level(self.level, FeatureLevel::RELEASE_0_4, &subject)?;
        }
        let settings = with_defaults(target, asked, self.level)?;
        if let Some(bytes) = settings.backlog_bytes {
            check_size(
                "delivery.backlog_bytes",
                signed(bytes),
                self.max_backlog_bytes,
            )?;
        }
        Ok(IntegrationSettings {
            is_trusted: self.is_trusted,
            ..settings
        })
    }

    fn check_target(
        &self,
        target: &Target,
        (id, space): (ResourceId, SpaceId),
        settings: &IntegrationSettings,
    ) -> Result<(), InvalidTarget> {
        if let Some(field) = secrets::masked(target) {
            let problem = format!(
                "it contains {}, which stands for a secret in responses; specify the secret, or omit the field",
                secrets::MASK
            );
            return Err(InvalidTarget::new(field, problem));
        }
        check_certificates(target)?;
        let integration = unsaved(id, space, WallTime::default(), settings.clone());
        let context = SinkContext {
            integration: Arc::new(integration),
            policy: self.policy.clone(),
        };
        mainstay_targets::check(&secrets::with_placeholders(target)?, context)
    }
}

/// Refuses while a node of an earlier release may be in the cluster.
pub(crate) fn check_level(state: &Replica) -> Result<(), Status> {
    require_level(state.level(), FeatureLevel::MQTT5, "integrations need")
}

/// `subject` begins the error, with its verb.
pub(crate) fn require_level(
    level: FeatureLevel,
    needed: FeatureLevel,
    subject: &str,
) -> Result<(), Status> {
    if level >= needed {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "{subject} feature level {needed}, and the cluster is at {level}: upgrade all nodes, then run \
         `mainstay cluster finalize`"
    )))
}

/// An integration before apply has given it a spool and a version.
pub(super) fn unsaved(
    id: ResourceId,
    space: SpaceId,
    created_at: WallTime,
    settings: IntegrationSettings,
) -> Integration {
    Integration {
        id,
        space,
        spool: SpoolId(LogPosition(0)),
        created_at,
        version: LogPosition(0),
        is_paused: false,
        stream: None,
        settings,
    }
}

/// Settings that have a target and a delivery policy, and nothing else.
pub(super) fn with_defaults(
    target: &Target,
    asked: Option<DeliveryPolicy>,
    level: FeatureLevel,
) -> Result<IntegrationSettings, Status> {
    let (asked, defaults) = (
        asked.unwrap_or_default(),
        mainstay_targets::defaults(target),
    );
    let if_set = |number: i64| u32::try_from(number).ok().filter(|number| *number > 0);
    let cutoff = millis("batch_cutoff", asked.batch_cutoff, &BATCH_CUTOFF)?;
    Ok(IntegrationSettings {
        batch_size: if_set(asked.batch_size).unwrap_or(defaults.batch_size),
        batch_cutoff_ms: cutoff.unwrap_or(defaults.batch_cutoff_ms),
        retry_attempts: if_set(asked.retry_attempts),
        retry_interval_ms: millis("retry_interval", asked.retry_interval, &RETRY_INTERVAL)?,
        backlog_bytes: u64::try_from(asked.backlog_bytes)
            .ok()
            .filter(|bytes| *bytes > 0),
        at_limit: match asked.full_backlog() {
            // Finalizing the upgrade switches the integrations that exist by then.
            FullBacklog::Unspecified => AtLimit::new(level >= FeatureLevel::RELEASE_0_7),
            FullBacklog::DropOldest => AtLimit::DropOldest,
            FullBacklog::HoldPublishers => AtLimit::HoldPublishers,
        },
        ..IntegrationSettings::new("", Vec::new(), mainstay_targets::encode(target))
    })
}

/// Checks the own limit of an integration or stream. `most` is the setting `limits.spool_bytes`, or `u64::MAX`.
pub(in crate::services) fn check_size(field: &str, bytes: i64, most: u64) -> Result<u64, Status> {
    let size = u64::try_from(bytes).ok();
    size.filter(|size| (MIN_BACKLOG_BYTES..=most).contains(size))
        .ok_or_else(|| {
            let range = match most {
                u64::MAX => "or more".to_owned(),
                most => format!("to {most} (limits.spool_bytes)"),
            };
            Status::invalid_argument(format!(
                "{field}: expected {MIN_BACKLOG_BYTES} (1 MiB) {range}, found {bytes}"
            ))
        })
}

/// Responses show certificates, and a PEM file often has the key too.
fn check_certificates(target: &Target) -> Result<(), InvalidTarget> {
    let (field, tls) = match &target.kind {
        Some(Kind::Webhook(target)) => ("webhook.tls", &target.tls),
        Some(Kind::Kafka(target)) => ("kafka.tls", &target.tls),
        Some(Kind::Postgres(target)) => ("postgres.tls", &target.tls),
        Some(Kind::Mqtt(target)) => ("mqtt.tls", &target.tls),
        Some(Kind::Republish(_)) | None => return Ok(()),
    };
    let mut shown = tls
        .iter()
        .flat_map(|tls| [&tls.ca_certificate, &tls.client_certificate]);
    if shown.any(|pem| pem.contains("PRIVATE KEY")) {
        let problem = "a certificate field contains a private key; expected it in client_key alone";
        return Err(InvalidTarget::new(field, problem));
    }
    Ok(())
}

fn millis(
    field: &str,
    asked: Option<prost_types::Duration>,
    allowed: &RangeInclusive<Duration>,
) -> Result<Option<u32>, Status> {
    let Some(asked) = asked else {
        return Ok(None);
    };
    let duration = Duration::try_from(asked)
        .ok()
        .filter(|one| allowed.contains(one));
    match duration.and_then(|one| u32::try_from(one.as_millis()).ok()) {
        Some(millis) => Ok(Some(millis)),
        None => Err(Status::invalid_argument(format!(
            "delivery.{field}: expected {}s to {}s, found {asked}",
            allowed.start().as_secs_f64(),
            allowed.end().as_secs_f64()
        ))),
    }
}

pub(in crate::services) fn filters(
    texts: &[String],
    space: SpaceId,
) -> Result<Vec<TopicFilter>, Status> {
    let parse = |(at, text): (usize, &String)| {
        let invalid = |why: &str| {
            Status::invalid_argument(format!("mqtt_topics[{at}]: {}: {why}", quoted(text)))
        };
        let filter = TopicFilter::new(text).map_err(|error| invalid(&error.to_string()))?;
        let is_of_registry = text == "#"
            || text.starts_with("$devices/")
            || text.starts_with("$registries/")
            || text.starts_with("$presence/");
        match space {
            SpaceId::Registry(_) if !is_of_registry => Err(invalid(
                "in a registry, expected # or a filter that begins with $devices/, $registries/ or $presence/",
            )),
            SpaceId::Registry(_)
                if text.starts_with("$presence/") && !can_match_in_registry(&filter) =>
            {
                Err(invalid(
                    "matches no topic of a registry; expected a device's ID (not its name), + or # after $presence/",
                ))
            }
            SpaceId::Registry(_) if !can_match_in_registry(&filter) => Err(invalid(
                "matches no topic of a registry; expected an ID (not a name) or + as the second level, then events, state, commands, config, + or #",
            )),
            _ if text.starts_with(TopicFilter::SHARE_PREFIX) => {
                Err(invalid("expected a filter without $share/"))
            }
            _ => Ok(filter),
        }
    };
    texts.iter().enumerate().map(parse).collect()
}

fn can_match_in_registry(filter: &TopicFilter) -> bool {
    let levels: Vec<_> = filter.levels().take(3).collect();
    match levels[..] {
        ["#"] | [_, "#"] => true,
        ["$presence", device] | ["$presence", device, "#"] => {
            device == "+" || device.parse::<ResourceId>().is_ok()
        }
        ["$presence", ..] => false,
        [
            _,
            owner,
            "events" | "state" | "commands" | "config" | "+" | "#",
        ] => owner == "+" || owner.parse::<ResourceId>().is_ok(),
        _ => false,
    }
}
