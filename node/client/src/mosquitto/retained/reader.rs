//! Reads the retained messages of a running Mosquitto, and checks their number against its own count.
//!
//! Mosquitto queues them all while it handles a SUBSCRIBE, so they precede its response to any later packet. It tells a
//! subscriber nothing about those that an ACL hides or a full queue drops; only the count in `$SYS` shows these.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use mainstay_core::protocol::codec::{
    Packet, PacketId, Properties, PropertyId, QoS, SubackCode, SubscriptionOptions, Value,
};
use mainstay_outbound::mqtt::{self, Connection, RESPONSE_TIMEOUT, SkippedPublish};
use mainstay_proto::mainstay::v1::{PublishRequest, publish_request, topic_message::UserProperty};
use tokio::time::{Instant, timeout};

use super::Origin;
use crate::{
    api::Settings,
    mosquitto::{Error, diagnostics::Diagnostics},
    output::note,
};

/// It includes the retained messages of `$SYS`.
const COUNT_TOPIC: &str = "$SYS/broker/retained messages/count";
/// Published at each update of `$SYS`.
const UPTIME_TOPIC: &str = "$SYS/broker/uptime";
/// Has no messages. Unlike a PINGRESP, the SUBACK says which request it responds to.
const BARRIER_TOPIC: &str = "$SYS/mainstay/import";
/// A full queue drops a SUBACK too, so the request is repeated after this silence.
const BARRIER_RETRY: Duration = Duration::from_secs(1);
/// The default `sys_interval` is 10 s.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(15);
/// The count may be out of date at first, and an update that adds topics to `$SYS` counts them only in the next one.
const PASSES: usize = 3;

#[derive(Debug, Default)]
pub(in crate::mosquitto) struct Snapshot {
    /// By topic, without a broker. QoS 2 arrives as QoS 1, the highest that the API stores.
    pub(super) messages: BTreeMap<String, PublishRequest>,
    /// Messages that arrived, but are too large for any node or malformed.
    pub(super) unreadable: usize,
    /// Messages that Mosquitto counts and did not send.
    pub(super) withheld: usize,
    /// Their number is Mosquitto's count.
    pub(super) is_complete: bool,
}

/// `certfiles` are the certificates of Mosquitto's listeners.
pub(in crate::mosquitto) async fn read(
    origin: &Origin,
    settings: &Settings,
    certfiles: &[PathBuf],
    diagnostics: &mut Diagnostics,
) -> Result<Snapshot, Error> {
    let tls = origin.tls(settings, certfiles)?;
    let (mut all, mut expected) = (Snapshot::default(), None);
    for pass in 1..=PASSES {
        let mut reader = Reader {
            connection: origin.connect(tls.clone()).await?,
        };
        let failed = |error: mqtt::Error| origin.failure(error.to_string());
        let system = reader.subscribe("$SYS/#", QoS::AtMostOnce).await;
        expected = system
            .map_err(failed)?
            .and_then(|system| system.count_of_others());
        let found = reader.subscribe("#", QoS::AtLeastOnce).await;
        let found = found.map_err(failed)?.ok_or_else(|| {
            origin.failure(
                "the subscription to # is refused; use a login that may read all topics".to_owned(),
            )
        })?;
        let before = all.len();
        all.messages.extend(found.messages);
        all.unreadable = all.unreadable.max(found.unreadable);
        let is_last = pass == PASSES
            || match expected {
                Some(expected) => expected == all.len(),
                None => pass > 1 && all.len() == before,
            };
        if !is_last && expected.is_some() {
            if pass == 1 {
                note("waiting for Mosquitto to update its count of retained messages");
            }
            let update = timeout(UPDATE_TIMEOUT, reader.await_update()).await;
            update.unwrap_or(Ok(())).map_err(failed)?;
        }
        reader.connection.disconnect().await;
        if is_last {
            break;
        }
    }
    if expected.is_none() && all.len() == 0 {
        let reason = "it sent none, and has no count of them in $SYS; use a login that may read # and $SYS/#";
        return Err(origin.failure(reason.to_owned()));
    }
    all.check(expected, diagnostics);
    Ok(all)
}

impl Snapshot {
    fn len(&self) -> i64 {
        (self.messages.len() + self.unreadable) as i64
    }

    /// Of a snapshot of `$SYS`. It is negative until Mosquitto has counted the topics of `$SYS` itself.
    fn count_of_others(&self) -> Option<i64> {
        let text = str::from_utf8(&self.messages.get(COUNT_TOPIC)?.payload).ok()?;
        Some(i64::from(text.parse::<u32>().ok()?) - self.len())
    }

    fn check(&mut self, expected: Option<i64>, diagnostics: &mut Diagnostics) {
        let (flag, received) = ("--retained-from", self.len());
        match expected {
            Some(expected) if expected == received => {
                self.is_complete = true;
                diagnostics.note(
                    flag,
                    format!("received all {received} retained messages that Mosquitto counts"),
                );
            }
            Some(expected) if expected > received => {
                self.withheld = (expected - received) as usize;
                let text = format!(
                    "Mosquitto sent {received} of its {expected} retained messages. It omits topics that the login may not read \
                     or that begin with $. If its log says that outgoing messages are being dropped, repeat the import on its \
                     machine, or restart it with `persistence true`, `max_queued_messages 0` and no limit in bytes"
                );
                diagnostics.warning(flag, text);
            }
            Some(_) => {
                let text = format!(
                    "received {received} retained messages, but cannot check that these are all: Mosquitto's count is out of date"
                );
                diagnostics.warning(flag, text);
            }
            None => {
                let text = format!(
                    "received {received} retained messages, but cannot check that these are all: Mosquitto omits those that \
                     an ACL hides or a full queue drops. For the check, use a login that may read # and $SYS/#, with \
                     sys_interval above 0"
                );
                diagnostics.warning(flag, text);
            }
        }
    }
}

struct Reader {
    connection: Connection,
}

enum Event {
    Retained(Box<PublishRequest>),
    Unreadable,
    /// Mosquitto has updated `$SYS`.
    Update,
    Subscribed {
        id: PacketId,
        is_granted: bool,
    },
    Other,
}

impl Reader {
    /// The retained messages of a filter, or `None` if the subscription is refused.
    async fn subscribe(&mut self, filter: &str, qos: QoS) -> Result<Option<Snapshot>, mqtt::Error> {
        let request = self.request(filter, qos)?;
        let mut snapshot = Snapshot::default();
        let (mut barriers, mut has_news) =
            (vec![self.request(BARRIER_TOPIC, QoS::AtMostOnce)?], true);
        let mut last_event = Instant::now();
        loop {
            let Ok(event) = timeout(BARRIER_RETRY, self.next()).await else {
                if last_event.elapsed() > RESPONSE_TIMEOUT {
                    return Err(mqtt::Error::Timeout);
                }
                barriers.push(self.request(BARRIER_TOPIC, QoS::AtMostOnce)?);
                continue;
            };
            last_event = Instant::now();
            match event? {
                Event::Retained(message) => {
                    has_news |= snapshot
                        .messages
                        .insert(message.topic.clone(), *message)
                        .is_none();
                }
                Event::Unreadable => {
                    snapshot.unreadable += 1;
                    has_news = true;
                }
                Event::Subscribed {
                    id,
                    is_granted: false,
                } if id == request => return Ok(None),
                Event::Subscribed { id, .. } if barriers.contains(&id) => {
                    // The acknowledgements since the last barrier release queued messages.
                    if !std::mem::take(&mut has_news) {
                        return Ok(Some(snapshot));
                    }
                    barriers = vec![self.request(BARRIER_TOPIC, QoS::AtMostOnce)?];
                }
                Event::Subscribed { .. } | Event::Update | Event::Other => {}
            }
        }
    }

    async fn await_update(&mut self) -> Result<(), mqtt::Error> {
        while !matches!(self.next().await?, Event::Update) {}
        Ok(())
    }

    fn request(&mut self, filter: &str, qos: QoS) -> Result<PacketId, mqtt::Error> {
        self.connection
            .subscribe(&[(filter, qos)], SubscriptionOptions::default())
    }

    /// Acknowledges messages. It can be cancelled without losing one.
    async fn next(&mut self) -> Result<Event, mqtt::Error> {
        loop {
            let (event, id) = match self
                .connection
                .next_packet()
                .map(|packet| packet.as_ref().map(event))
            {
                Ok(Some(found)) => found,
                Ok(None) => {
                    self.connection.keep_alive();
                    self.connection.wait().await?;
                    continue;
                }
                Err(error) => match self.connection.skip_publish().ok_or(error)? {
                    SkippedPublish::Done(id) => (Event::Unreadable, id),
                    SkippedPublish::Incomplete => {
                        self.connection.read().await?;
                        continue;
                    }
                },
            };
            if let Some(id) = id {
                self.connection.acknowledge(id);
            }
            return Ok(event);
        }
    }
}

/// With the packet ID to acknowledge. Without Retain As Published, live messages arrive with RETAIN 0 [MQTT-3.3.1-12].
fn event(packet: &Packet<'_>) -> (Event, Option<PacketId>) {
    match packet {
        Packet::Publish(publish) if publish.retain => {
            let message = PublishRequest {
                topic: publish.topic.to_owned(),
                payload: publish.payload.to_vec().into(),
                qos: publish.qos.bits().into(),
                retain: true,
                properties: Some(properties(publish.properties)),
                ..PublishRequest::default()
            };
            (Event::Retained(message.into()), publish.packet_id)
        }
        Packet::Publish(publish) if publish.topic == UPTIME_TOPIC => {
            (Event::Update, publish.packet_id)
        }
        Packet::Publish(publish) => (Event::Other, publish.packet_id),
        Packet::Suback(suback) => {
            let is_granted = matches!(suback.codes().next(), Some(SubackCode::Granted(_)));
            let id = suback.packet_id;
            (Event::Subscribed { id, is_granted }, None)
        }
        _ => (Event::Other, None),
    }
}

fn properties(received: Properties<'_>) -> publish_request::Properties {
    let mut all = publish_request::Properties::default();
    for property in received.iter() {
        match property {
            (PropertyId::PayloadFormat, Value::Number(format)) => {
                all.payload_format_indicator = (format == 1).into()
            }
            // In the API, 0 means no expiry.
            (PropertyId::MessageExpiry, Value::Number(seconds)) => {
                all.message_expiry_interval = seconds.max(1)
            }
            (PropertyId::ContentType, Value::Text(text)) => all.content_type = text.to_owned(),
            (PropertyId::ResponseTopic, Value::Text(text)) => all.response_topic = text.to_owned(),
            (PropertyId::CorrelationData, Value::Binary(bytes)) => {
                all.correlation_data = bytes.to_vec().into()
            }
            (_, Value::Pair(name, value)) => all.user_properties.push(UserProperty {
                name: name.to_owned(),
                value: value.to_owned(),
            }),
            _ => {}
        }
    }
    all
}
