//! A message as the input of a program.

use std::borrow::Cow;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mainstay_core::{
    ids::ResourceId,
    protocol::codec::{Kind, Properties, Value},
    state::integrations::{IntegrationRecord, MessageId},
};
use mainstay_jq::{Map, Rc, Val, parse_json};

use crate::json;

/// Serves all messages of a job, because building the keys and their table takes as long as a short program.
#[derive(Default)]
pub(super) struct InputObject(Rc<Map>);

pub(super) struct Input<'a> {
    /// The strings of `record` and `properties` are parts of it, and share its allocation.
    encoded: &'a Bytes,
    pub(super) record: IntegrationRecord<'a>,
    pub(super) properties: Properties<'a>,
    /// Of an event, its fields.
    pub(super) bytes: Bytes,
    pub(super) payload: Val,
    pub(super) payload_base64: Val,
}

impl<'a> Input<'a> {
    pub(super) fn new(encoded: &'a Bytes) -> Self {
        let record = IntegrationRecord::decode(encoded).unwrap_or_default();
        let bytes = match json::payload(&record) {
            Cow::Borrowed(payload) => encoded.slice_ref(payload),
            Cow::Owned(event) => event.into(),
        };
        let payload = match std::str::from_utf8(&bytes) {
            Ok(text) => parse_json(text).unwrap_or_else(|| Val::utf8_str(bytes.clone())),
            Err(_) => Val::Null,
        };
        Self {
            encoded,
            record,
            properties: Properties::parse(record.body.properties, Kind::Publish)
                .unwrap_or_default(),
            payload_base64: STANDARD.encode(&bytes).into(),
            bytes,
            payload,
        }
    }

    pub(super) fn to_value(&self, id: MessageId, object: &mut InputObject) -> Val {
        let record = &self.record;
        let text = |text: &str| Val::utf8_str(self.encoded.slice_ref(text.as_bytes()));
        let mut time = Vec::with_capacity(32);
        json::write_time(&mut time, record.at);
        let time = Bytes::from(time);
        let device = record.device.as_ref().map_or("", ResourceId::as_str);
        let levels = record.topic.split('/').filter(|_| record.event.is_none());
        let user_properties = self.properties.iter().filter_map(|(_, value)| match value {
            Value::Pair(name, value) => Some((text(name), text(value))),
            _ => None,
        });
        let fields = [
            ("id", Val::utf8_str(id.hyphenated().to_vec())),
            ("time", Val::utf8_str(time.slice(1..time.len() - 1))),
            ("timestamp", Val::from((record.at.0 / 1_000_000) as isize)),
            ("event", Val::utf8_str(json::event_name(record))),
            ("topic", text(record.topic)),
            ("levels", levels.map(text).collect()),
            ("client_id", text(record.client_id)),
            ("device_id", Val::from(device.to_owned())),
            ("username", text(record.username)),
            ("qos", Val::from(usize::from(record.qos.bits()))),
            ("retain", Val::from(record.is_retained)),
            ("user_properties", Val::obj(user_properties.collect())),
            ("payload_base64", self.payload_base64.clone()),
            ("payload", self.payload.clone()),
        ];
        let map = Rc::make_mut(&mut object.0);
        if map.is_empty() {
            map.extend(fields.map(|(name, value)| (Val::utf8_str(name), value)));
        } else {
            for (field, (_, value)) in map.values_mut().zip(fields) {
                *field = value;
            }
        }
        Val::Obj(Rc::clone(&object.0))
    }
}
