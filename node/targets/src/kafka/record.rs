//! Encodes messages and events as Kafka records.

use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use krafka::Record;
use mainstay_core::{
    ids::ResourceId,
    protocol::codec::{Kind, Properties, Value},
    state::integrations::{ConnectionChange, IntegrationRecord, MessageId},
};
use mainstay_proto::mainstay::v1::kafka_target::Format;

use crate::json;

/// Records share allocations of this size.
const BUFFER_BYTES: usize = 16 * 1024;

pub(super) struct Encoder<'a> {
    topic: &'a str,
    format: Format,
    now_ms: i64,
    buffer: BytesMut,
    json: Vec<u8>,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(topic: &'a str, format: Format) -> Self {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            topic,
            format,
            now_ms: i64::try_from(now.as_millis()).unwrap_or(i64::MAX),
            buffer: BytesMut::with_capacity(BUFFER_BYTES),
            json: Vec::new(),
        }
    }

    pub(super) fn encode(&mut self, id: MessageId, source: &IntegrationRecord<'_>) -> Record {
        let is_raw = self.format == Format::Raw && source.event.is_none();
        let value = if is_raw {
            self.copy(source.body.payload)
        } else {
            self.json.clear();
            write_json(&mut self.json, source);
            self.buffer.extend_from_slice(&self.json);
            self.buffer.split().freeze()
        };
        // Kafka refuses future times, so a publish on a node with a wrong clock would block the backlog.
        let time = (source.at.0 / 1_000_000).min(self.now_ms).max(0);
        let record = Record::new(self.topic, value)
            .key(self.copy(source.key().as_bytes()))
            .timestamp(time)
            .header("event_id", self.copy(&id.hyphenated()));
        match source.event.map(|event| event.change) {
            Some(ConnectionChange::Connected(_)) => record.header("event", "connected"),
            Some(ConnectionChange::Disconnected(_)) => record.header("event", "disconnected"),
            None if is_raw => self.add_raw_headers(record, source),
            None => record,
        }
    }

    fn add_raw_headers(&mut self, record: Record, source: &IntegrationRecord<'_>) -> Record {
        let mut record = record
            .header("mqtt_topic", self.copy(source.topic.as_bytes()))
            .header("device_id", self.copy(device_id(source).as_bytes()))
            .header("client_id", self.copy(source.client_id.as_bytes()))
            .header("qos", self.copy(&[b'0' + source.qos as u8]));
        if !source.username.is_empty() {
            record = record.header("username", self.copy(source.username.as_bytes()));
        }
        let properties =
            Properties::parse(source.body.properties, Kind::Publish).unwrap_or_default();
        for (_, value) in properties.iter() {
            if let Value::Pair(name, value) = value {
                // With the prefix, a publisher cannot forge the other headers.
                record = record.header(["user.", name].concat(), self.copy(value.as_bytes()));
            }
        }
        record
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }
}

/// For a message, exactly the record of a Yandex IoT Core export.
fn write_json(out: &mut Vec<u8>, source: &IntegrationRecord<'_>) {
    if source.event.is_some() {
        out.push(b'{');
        json::write_event(out, source);
        out.extend_from_slice(br#","created_at":"#);
        json::write_time(out, source.at);
        out.push(b'}');
        return;
    }
    out.extend_from_slice(br#"{"device_id":"#);
    json::write_string(out, device_id(source));
    out.extend_from_slice(br#","mqtt_topic":"#);
    json::write_string(out, source.topic);
    out.extend_from_slice(br#","payload":"#);
    if let Ok(text) = std::str::from_utf8(source.body.payload) {
        json::write_string(out, text);
        out.extend_from_slice(br#","is_base64":false}"#);
    } else {
        json::write_base64(out, source.body.payload);
        out.extend_from_slice(br#","is_base64":true}"#);
    }
}

fn device_id<'a>(source: &'a IntegrationRecord<'_>) -> &'a str {
    source.device.as_ref().map_or("", ResourceId::as_str)
}
