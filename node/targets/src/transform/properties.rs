//! The MQTT 5 properties that a result is sent with.

use std::borrow::Cow;

use bytes::Bytes;
use mainstay_core::{
    limits::PROPERTY_BYTES,
    protocol::codec::{Kind, Properties, PropertyId, Value, encode_properties},
    state::integrations::EncodedTarget,
};
use mainstay_jq::{Map, Rc, Val};

use super::{
    input::Input,
    payload::{field, kind},
};

const FIELD: &str = "user_properties";
/// They describe the original payload.
const OF_PAYLOAD: u64 = PropertyId::PayloadFormat.bit() | PropertyId::ContentType.bit();
/// A program cannot see these. They go with its user properties, so that a result without those has no data of the publisher.
const OF_REQUEST: u64 = PropertyId::ResponseTopic.bit() | PropertyId::CorrelationData.bit();

/// The kinds of target that send properties, by their numbers in `target.proto`.
#[derive(Clone, PartialEq, prost::Message)]
struct TargetKind {
    #[prost(bytes = "bytes", optional, tag = "2")]
    kafka: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    mqtt: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "5")]
    republish: Option<Bytes>,
}

/// The bits of the properties that a target sends and that a result can omit.
pub(super) fn sent_by(target: &EncodedTarget) -> u64 {
    let kind: TargetKind = prost::Message::decode(target.0.clone()).unwrap_or_default();
    if kind.mqtt.is_some() || kind.republish.is_some() {
        PropertyId::UserProperty.bit() | OF_REQUEST
    } else if kind.kafka.is_some() {
        PropertyId::UserProperty.bit()
    } else {
        0
    }
}

/// The encoded properties of a result. `given` is what the program got.
///
/// `formerly_sent` is [`sent_by`] for a program that was stored by a release that always sent the original properties. Such a
/// program fails instead of adding a property, or of dropping one by omitting the field.
pub(super) fn properties_of<'a>(
    input: &Input<'a>,
    (given, result): (&Map, &Map),
    is_payload_changed: bool,
    formerly_sent: Option<u64>,
) -> Result<Cow<'a, [u8]>, String> {
    let mut removed = if is_payload_changed { OF_PAYLOAD } else { 0 };
    let mut pairs = Vec::new();
    match (field(result, FIELD), field(given, FIELD)) {
        // The original encoding also has the names that repeat.
        (Some(Val::Obj(new)), Some(Val::Obj(old))) if Rc::ptr_eq(new, old) => {}
        (Some(Val::Obj(new)), Some(Val::Obj(old))) => {
            removed |= PropertyId::UserProperty.bit();
            for (name, value) in new.iter() {
                if formerly_sent.is_some() && old.get(name) != Some(value) {
                    return Err("it sets a user property, which the release that stored this program did not send; \
                        make sure that the property may be sent, and change the program's text".to_owned());
                }
                let pair = Value::Pair(text(name)?, text(value)?);
                pairs.push((PropertyId::UserProperty, pair));
            }
        }
        (None, _) if formerly_sent.is_some_and(|sent| input.properties.has_any(sent)) => {
            return Err("the result has no user_properties, but the release that stored this program sent the message's \
                properties; add that field to keep them, or change the program's text in any other way to drop them".to_owned());
        }
        (None | Some(Val::Null), _) => removed |= PropertyId::UserProperty.bit() | OF_REQUEST,
        (Some(other), _) => return Err(format!("{FIELD} is {}; expected an object", kind(other))),
    }
    if pairs.is_empty() && !input.properties.has_any(removed) {
        return Ok(input.properties.as_bytes().into());
    }
    let kept = input.properties.iter();
    let kept = kept.filter(|(id, _)| id.bit() & removed == 0);
    let encoded =
        encode_properties(kept.chain(pairs)).map_err(|error| format!("{FIELD}: {error}"))?;
    Properties::parse(&encoded, Kind::Publish).map_err(|error| format!("{FIELD}: {error}"))?;
    if encoded.len() > PROPERTY_BYTES {
        return Err(format!(
            "the properties of a result exceed {PROPERTY_BYTES} bytes"
        ));
    }
    Ok(encoded.into())
}

fn text(value: &Val) -> Result<&str, String> {
    let Val::TStr(bytes) = value else {
        return Err(format!(
            "a user property is {}; expected a string",
            kind(value)
        ));
    };
    std::str::from_utf8(bytes).map_err(|_| "a user property is not UTF-8".to_owned())
}
