//! The body of a request in the format `plain`, which a receiver can use without decoding anything.

use std::io::Write;

use bytes::Bytes;
use mainstay_core::{
    forwarding::Message,
    ids::ResourceId,
    state::integrations::{Integration, IntegrationRecord},
};

use crate::json;

/// The setting decides between an object and an array, so that a receiver never gets both.
pub(super) fn encode(integration: &Integration, messages: &[Message]) -> Bytes {
    let is_array = integration.settings.batch_size > 1 || messages.len() > 1;
    let mut out = Vec::with_capacity(512 * messages.len());
    out.extend(is_array.then_some(b'['));
    for (index, message) in messages.iter().enumerate() {
        let (id, record) = message.decode(integration);
        out.extend((index > 0).then_some(b','));
        out.extend_from_slice(br#"{"id":""#);
        out.extend_from_slice(&id.hyphenated());
        out.extend_from_slice(br#"","time":"#);
        json::write_time(&mut out, record.at);
        out.push(b',');
        match record.event {
            Some(_) => json::write_event(&mut out, &record),
            None => write_message(&mut out, &record),
        }
        out.push(b'}');
    }
    out.extend(is_array.then_some(b']'));
    out.into()
}

fn write_message(out: &mut Vec<u8>, record: &IntegrationRecord<'_>) {
    out.extend_from_slice(br#""event":"message","device_id":"#);
    json::write_string(out, record.device.as_ref().map_or("", ResourceId::as_str));
    out.extend_from_slice(br#","username":"#);
    json::write_string(out, record.username);
    out.extend_from_slice(br#","client_id":"#);
    json::write_string(out, record.client_id);
    out.extend_from_slice(br#","topic":"#);
    json::write_string(out, record.topic);
    let (qos, retain) = (record.qos.bits(), record.is_retained);
    write!(out, r#","qos":{qos},"retain":{retain},"payload":"#).expect("a Vec takes all bytes");
    let Ok(text) = std::str::from_utf8(record.body.payload) else {
        out.extend_from_slice(br#"null,"payload_base64":"#);
        return json::write_base64(out, record.body.payload);
    };
    json::write_value(out, text);
}
