//! A message as the input of a program.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mainstay_core::{
    ids::ResourceId,
    protocol::codec::{Kind, Properties, Value},
    state::integrations::{IntegrationRecord, MessageId},
};
use mainstay_jq::{Map, Val, parse_json};

use crate::json;

pub(super) struct Input<'a> {
    pub(super) record: IntegrationRecord<'a>,
    pub(super) properties: Properties<'a>,
    /// Of an event, its fields.
    pub(super) bytes: Bytes,
    pub(super) payload: Val,
    pub(super) payload_base64: Val,
}

impl<'a> Input<'a> {
    pub(super) fn new(record: IntegrationRecord<'a>) -> Self {
        let bytes = Bytes::from(json::payload(&record).into_owned());
        let payload = match std::str::from_utf8(&bytes) {
            Ok(text) => parse_json(text).unwrap_or_else(|| Val::utf8_str(bytes.clone())),
            Err(_) => Val::Null,
        };
        Self {
            record,
            properties: Properties::parse(record.body.properties, Kind::Publish)
                .unwrap_or_default(),
            payload_base64: STANDARD.encode(&bytes).into(),
            bytes,
            payload,
        }
    }

    pub(super) fn to_value(&self, id: MessageId) -> Val {
        let record = &self.record;
        let mut time = Vec::with_capacity(32);
        json::write_time(&mut time, record.at);
        let time = Bytes::from(time);
        let levels = record.topic.split('/').filter(|_| record.event.is_none());
        let user_properties = self.properties.iter().filter_map(|(_, value)| match value {
            Value::Pair(name, value) => Some((text(name), text(value))),
            _ => None,
        });
        let fields = [
            ("id", Val::utf8_str(id.hyphenated().to_vec())),
            ("time", Val::utf8_str(time.slice(1..time.len() - 1))),
            ("timestamp", Val::from((record.at.0 / 1_000_000) as isize)),
            ("event", constant(json::event_name(record))),
            ("topic", text(record.topic)),
            ("levels", levels.map(text).collect()),
            ("client_id", text(record.client_id)),
            (
                "device_id",
                text(record.device.as_ref().map_or("", ResourceId::as_str)),
            ),
            ("username", text(record.username)),
            ("qos", Val::from(usize::from(record.qos.bits()))),
            ("retain", Val::from(record.is_retained)),
            ("user_properties", Val::obj(user_properties.collect())),
            ("payload_base64", self.payload_base64.clone()),
            ("payload", self.payload.clone()),
        ];
        let fields = fields
            .into_iter()
            .map(|(name, value)| (constant(name), value));
        Val::obj(fields.collect::<Map>())
    }
}

pub(super) fn constant(text: &'static str) -> Val {
    Val::utf8_str(text)
}

fn text(text: &str) -> Val {
    Val::utf8_str(Bytes::copy_from_slice(text.as_bytes()))
}
