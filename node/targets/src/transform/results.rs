//! Makes a message of each result of a program.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use mainstay_core::{
    limits::TOPIC_BYTES,
    protocol::{body::BodyRef, codec::PropertyId, topic::TopicName},
    state::integrations::{IntegrationRecord, MessageId},
};
use mainstay_jq::{Program, Val, to_json};

use super::input::{Input, InputObject};

const MAX_RESULTS: u32 = 100;
/// Of the results of one message, beside twice its own size.
const MAX_BYTES: usize = 1 << 20;
/// They describe the original payload.
const OF_PAYLOAD: u64 = PropertyId::PayloadFormat.bit() | PropertyId::ContentType.bit();

/// Runs the program on an encoded record, and appends those of its results. Returns their number.
///
/// # Errors
/// The program failed or yielded something invalid.
pub(super) fn transform(
    program: &Program,
    (id, record): (MessageId, &[u8]),
    object: &mut InputObject,
    out: &mut Vec<u8>,
) -> Result<u32, String> {
    let record = Bytes::copy_from_slice(record);
    let input = Input::new(&record);
    let (mut count, max_bytes) = (0, MAX_BYTES + 2 * record.len());
    program.run(input.to_value(id, object), &mut |result| {
        count += 1;
        if count > MAX_RESULTS {
            return Err(format!("it yields more than {MAX_RESULTS} results"));
        }
        encode(&input, &result, out)?;
        if out.len() > max_bytes {
            return Err("its results exceed 1 MiB plus twice the size of the message".to_owned());
        }
        Ok(())
    })?;
    Ok(count)
}

fn encode(input: &Input<'_>, result: &Val, out: &mut Vec<u8>) -> Result<(), String> {
    let Val::Obj(fields) = result else {
        return Err(format!(
            "a result is {}; expected an object such as {{payload: VALUE}}",
            kind(result)
        ));
    };
    // A lookup would allocate its key.
    let read = ["topic", "retain", "payload", "payload_base64"].map(|name| {
        let is_name = |key: &Val| matches!(key, Val::TStr(key) | Val::BStr(key) if **key == name);
        let mut fields = fields.iter();
        fields.find_map(|(key, value)| is_name(key).then_some(value))
    });
    // It would forward the message unchanged, which its author did not mean.
    if let (Some((name, _)), [None, None, None, None]) = (fields.first(), read) {
        return Err(format!(
            "a result has {name}, but no topic, retain, payload or payload_base64; expected the new fields in {{payload: {{…}}}}"
        ));
    }
    let [topic, retain, payload, payload_base64] = read;
    let original = &input.record;
    let topic = topic.map_or(Ok(original.topic), |topic| topic_of(topic, original.topic))?;
    let is_retained = match retain {
        None => original.is_retained,
        Some(Val::Bool(retain)) => *retain,
        Some(other) => return Err(format!("retain is {}; expected true or false", kind(other))),
    };
    let changed = changed_payload(
        payload.filter(|payload| **payload != input.payload),
        payload_base64.filter(|text| **text != input.payload_base64),
    )?;
    let mut scratch = Vec::new();
    let mut record = IntegrationRecord {
        topic,
        is_retained,
        ..*original
    };
    // An event stays one only if the program leaves it as it is.
    if changed.is_some() || topic != original.topic {
        let removed = if changed.is_some() { OF_PAYLOAD } else { 0 };
        record.event = None;
        record.body = BodyRef {
            payload: changed.as_ref().unwrap_or(&input.bytes),
            properties: input.properties.without(removed, &mut scratch),
            expiry: original.body.expiry,
        };
    }
    record.encode(out);
    Ok(())
}

fn topic_of<'a>(topic: &'a Val, original: &str) -> Result<&'a str, String> {
    let Val::TStr(bytes) = topic else {
        return Err(format!("topic is {}; expected a string", kind(topic)));
    };
    let is_valid = |text: &&str| {
        *text == original || text.len() <= TOPIC_BYTES && TopicName::new(text).is_ok()
    };
    std::str::from_utf8(bytes)
        .ok()
        .filter(is_valid)
        .ok_or_else(|| {
            format!("expected a topic of 1 to {TOPIC_BYTES} bytes without wildcards, found {topic}")
        })
}

fn changed_payload(payload: Option<&Val>, base64: Option<&Val>) -> Result<Option<Bytes>, String> {
    Ok(Some(match (payload, base64) {
        (None, None) => return Ok(None),
        (Some(Val::TStr(bytes) | Val::BStr(bytes)), None) => Bytes::clone(bytes),
        (Some(value), None) => to_json(value.clone())?.into(),
        (None, Some(Val::TStr(text))) => STANDARD
            .decode(&text[..])
            .map_err(|error| format!("payload_base64 is not base64: {error}"))?
            .into(),
        (None, Some(other)) => {
            return Err(format!(
                "payload_base64 is {}; expected a string",
                kind(other)
            ));
        }
        (Some(_), Some(_)) => {
            return Err(
                "a result changes both payload and payload_base64; expected one of them".to_owned(),
            );
        }
    }))
}

fn kind(value: &Val) -> &'static str {
    match value {
        Val::Null => "null",
        Val::Bool(_) => "a boolean",
        Val::Num(_) => "a number",
        Val::TStr(_) | Val::BStr(_) => "a string",
        Val::Arr(_) => "an array",
        Val::Obj(_) => "an object",
    }
}
