//! The default body of a request. Functions written for Yandex Cloud triggers parse it, so its fields never change.

use bytes::Bytes;
use mainstay_core::{
    forwarding::Message,
    ids::{ResourceId, SpaceId},
    state::integrations::{ConnectionChange, Integration, IntegrationRecord},
};

use crate::json;

/// An estimate of a message's JSON besides its topic and payload.
const OVERHEAD: usize = 320;

pub(super) fn encode(integration: &Integration, messages: &[Message]) -> Bytes {
    let records: Vec<_> = messages
        .iter()
        .map(|message| message.decode(integration))
        .collect();
    let sizes = records
        .iter()
        .map(|(_, record)| OVERHEAD + record.topic.len() + record.body.payload.len() * 4 / 3);
    let mut out = Vec::with_capacity(sizes.sum());
    out.extend_from_slice(br#"{"messages":["#);
    for (index, (id, record)) in records.iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.extend_from_slice(br#"{"event_metadata":{"event_id":""#);
        out.extend_from_slice(&id.hyphenated());
        out.extend_from_slice(br#"","event_type":""#);
        out.extend_from_slice(event_type(&integration.space, record).as_bytes());
        out.extend_from_slice(br#"","created_at":"#);
        json::write_time(&mut out, record.at);
        out.extend_from_slice(br#"},"details":{"#);
        write_details(&mut out, &integration.space, record);
        out.extend_from_slice(b"}}");
    }
    out.extend_from_slice(b"]}");
    out.into()
}

fn event_type(space: &SpaceId, record: &IntegrationRecord<'_>) -> &'static str {
    match (record.event.map(|event| event.change), space) {
        (Some(ConnectionChange::Connected(_)), _) => "mainstay.events.ClientConnected",
        (Some(ConnectionChange::Disconnected(_)), _) => "mainstay.events.ClientDisconnected",
        (None, SpaceId::Registry(_)) => "yandex.cloud.events.iot.IoTMessage",
        (None, SpaceId::Broker(_)) => "yandex.cloud.events.iot.IoTBrokerMessage",
    }
}

fn write_details(out: &mut Vec<u8>, space: &SpaceId, record: &IntegrationRecord<'_>) {
    let (key, id) = match space {
        SpaceId::Registry(id) => (r#""registry_id":"#, id),
        SpaceId::Broker(id) => (r#""broker_id":"#, id),
    };
    out.extend_from_slice(key.as_bytes());
    json::write_string(out, id.as_str());
    if record.event.is_some() {
        out.push(b',');
        return json::write_event(out, record);
    }
    if matches!(space, SpaceId::Registry(_)) {
        out.extend_from_slice(br#","device_id":"#);
        json::write_string(out, record.device.as_ref().map_or("", ResourceId::as_str));
    }
    out.extend_from_slice(br#","mqtt_topic":"#);
    json::write_string(out, record.topic);
    out.extend_from_slice(br#","payload":"#);
    json::write_base64(out, record.body.payload);
}
