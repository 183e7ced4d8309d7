//! How messages and events are written for the remote, and which topics are fetched from it.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    forwarding::Message,
    ids::SpaceId,
    protocol::{
        body::{BodyRef, Remaining},
        codec::{Kind, PacketId, Properties, PropertyId, QoS, Value, encode_properties},
        origin::{self, MessageKind, SiteOrigin},
        topic::{TopicFilter, TopicName},
    },
    state::integrations::{Integration, IntegrationRecord},
};
use mainstay_outbound::mqtt::{self, Connection, OutgoingMessage};
use mainstay_proto::mainstay::v1::MqttTarget;

use crate::{json, sink::InvalidTarget, transform::NO_TOPIC};

/// Behind the remote prefix.
const EVENT_TOPIC: &str = "mainstay/connections";
const REGISTRY_ROOTS: [&str; 2] = ["$devices/", "$registries/"];

pub(super) struct Topics {
    pub(super) integration: Arc<Integration>,
    /// As they are at the remote.
    pub(super) inbound: Vec<TopicFilter>,
    local_prefix: String,
    remote_prefix: String,
}

impl Topics {
    pub(super) fn new(
        target: &MqttTarget,
        integration: Arc<Integration>,
    ) -> Result<Self, InvalidTarget> {
        let (local, remote) = (&target.local_prefix, &target.remote_prefix);
        for (field, prefix) in [("mqtt.local_prefix", local), ("mqtt.remote_prefix", remote)] {
            if !prefix.is_empty() {
                TopicName::new(prefix).map_err(|error| {
                    InvalidTarget::new(field, format!("{prefix:?} is not a valid prefix: {error}"))
                })?;
            }
        }
        let is_start_of_root = REGISTRY_ROOTS.iter().any(|root| root.starts_with(&**local));
        if !(matches!(integration.space, SpaceId::Registry(_)) && is_start_of_root) {
            check_start(integration.space, local)
                .map_err(|problem| InvalidTarget::new("mqtt.local_prefix", problem))?;
        }
        let mut inbound = Vec::new();
        for filter in &target.inbound_topics {
            let filter = remote_filter(target, integration.space, filter)
                .map_err(|problem| InvalidTarget::new("mqtt.inbound_topics", problem))?;
            if !inbound.contains(&filter) {
                inbound.push(filter);
            }
        }
        Ok(Self {
            integration,
            inbound,
            local_prefix: local.clone(),
            remote_prefix: remote.clone(),
        })
    }

    /// The name here of an inbound topic. `None` if no filter matches: the session keeps those of earlier settings.
    pub(super) fn local_topic(&self, remote: &str) -> Option<String> {
        let rest = remote.strip_prefix(&self.remote_prefix)?;
        let is_wanted = self.inbound.iter().any(|filter| filter.matches(remote));
        is_wanted.then(|| [&self.local_prefix, rest].concat())
    }

    /// The name at the remote of an outbound topic, in two parts.
    fn remote_topic<'a>(&'a self, local: &'a str) -> [&'a str; 2] {
        match local.strip_prefix(&self.local_prefix) {
            Some(rest) => [&self.remote_prefix, rest],
            None => ["", local],
        }
    }

    /// Queues a message at QoS 1, the lowest that the remote confirms. An error is about this message alone.
    ///
    /// An expired message is only for a remote that [keeps origins](keeps_origins).
    pub(super) fn publish(
        &self,
        connection: &mut Connection,
        (message, record): (&Message, &IntegrationRecord<'_>),
        remaining: Remaining,
        since_login: Duration,
    ) -> Result<PacketId, String> {
        let (kind, expiry) = match remaining {
            Remaining::Unlimited => (record.kind(), None),
            Remaining::Seconds(seconds) => (record.kind(), Some(seconds)),
            Remaining::Withheld | Remaining::Expired => (MessageKind::Expired, None),
        };
        let (mut topic, mut body) = (
            self.remote_topic(record.topic),
            BodyRef {
                expiry,
                ..record.body
            },
        );
        let mut event = Vec::new();
        if record.event.is_some() {
            let (id, _) = message.decode(&self.integration);
            event.extend_from_slice(b"{\"id\":\"");
            event.extend_from_slice(&id.hyphenated());
            event.extend_from_slice(b"\",\"time\":");
            json::write_time(&mut event, record.at);
            event.push(b',');
            json::write_event(&mut event, record);
            event.push(b'}');
            (topic, body) = ([&self.remote_prefix, EVENT_TOPIC], event.as_slice().into());
        }
        if record.topic.is_empty() && record.event.is_none() {
            return Err(NO_TOPIC.to_owned());
        }
        if topic == ["", ""] {
            return Err("the topic is empty without the local prefix".to_owned());
        }
        let outgoing = OutgoingMessage {
            topic: &topic,
            qos: QoS::AtLeastOnce,
            retain: record.is_retained && connection.limits().has_retain,
            body,
        };
        let sent = match keeps_origins(connection) {
            true => {
                let origin = SiteOrigin {
                    sent: Some(since_login.as_millis() as u64),
                    ..message.origin(record, kind)
                };
                publish_with_origin(connection, &outgoing, &origin)
            }
            false => connection.publish(&outgoing),
        };
        sent.map_err(|error| error.to_string())
    }
}

pub(super) fn keeps_origins(connection: &Connection) -> bool {
    matches!(connection.origins(), Some(origin::Response::Accepted(_)))
}

fn publish_with_origin(
    connection: &mut Connection,
    message: &OutgoingMessage<'_>,
    origin: &SiteOrigin,
) -> Result<PacketId, mqtt::Error> {
    // The origin must be last, and the codec would write the expiry behind it.
    let (text, body) = (origin.to_string(), message.body);
    let expiry = body
        .expiry
        .map(|seconds| PropertyId::MessageExpiry.number(seconds));
    let last = (
        PropertyId::UserProperty,
        Value::Pair(origin::PROPERTY, &text),
    );
    let added = encode_properties(expiry.into_iter().chain([last])).map_err(mqtt::Error::Encode)?;
    let properties = [body.properties, added.as_slice()].concat();
    let sent = connection.publish(&OutgoingMessage {
        body: BodyRef {
            properties: &properties,
            expiry: None,
            ..body
        },
        ..*message
    });
    // Without the origin, the remote would deliver an expired message, or take the publisher's property of that name for the origin.
    let may_lack_origin = || {
        let own = Properties::parse(body.properties, Kind::Publish);
        origin.kind != MessageKind::Expired && own.is_ok_and(|own| origin::find(own).is_none())
    };
    match sent {
        Err(mqtt::Error::PacketTooLarge { .. }) if may_lack_origin() => connection.publish(message),
        sent => sent,
    }
}

fn remote_filter(target: &MqttTarget, space: SpaceId, local: &str) -> Result<TopicFilter, String> {
    TopicFilter::new(local).map_err(|error| format!("{local:?} is not a valid filter: {error}"))?;
    check_start(space, local)?;
    let prefix = &target.local_prefix;
    let Some(rest) = local.strip_prefix(prefix) else {
        return Err(format!(
            "{local:?} must begin with the local prefix {prefix:?}"
        ));
    };
    let remote = [&target.remote_prefix, rest].concat();
    if remote.starts_with(TopicFilter::SHARE_PREFIX) {
        return Err(format!(
            "{local:?} is {remote:?} at the other broker: a bridge cannot share a subscription"
        ));
    }
    TopicFilter::new(&remote).map_err(|error| {
        format!("{local:?} is {remote:?} at the other broker, which is not a valid filter: {error}")
    })
}

/// Whether topics of the registry or broker can begin like this.
fn check_start(space: SpaceId, text: &str) -> Result<(), String> {
    match space {
        SpaceId::Registry(_) if !REGISTRY_ROOTS.iter().any(|root| text.starts_with(root)) => {
            Err(format!(
                "{text:?} must begin with $devices/ or $registries/, as the topics of a registry do"
            ))
        }
        SpaceId::Broker(_) if text.starts_with('$') => Err(format!(
            "{text:?} must not begin with $, which the topics of a broker never do"
        )),
        _ => Ok(()),
    }
}
