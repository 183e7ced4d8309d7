//! The MQTT 5 properties that a result is sent with.

use std::borrow::Cow;

use mainstay_core::{
    limits::PROPERTY_BYTES,
    protocol::codec::{Kind, Properties, PropertyId, Value, encode_properties},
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

/// The encoded properties of a result. `given` is what the program got, and `may_add` allows user properties that it did not get.
pub(super) fn properties_of<'a>(
    input: &Input<'a>,
    (given, result): (&Map, &Map),
    is_payload_changed: bool,
    may_add: bool,
) -> Result<Cow<'a, [u8]>, String> {
    let mut removed = if is_payload_changed { OF_PAYLOAD } else { 0 };
    let mut pairs = Vec::new();
    match (field(result, FIELD), field(given, FIELD)) {
        // The original encoding also has the names that repeat.
        (Some(Val::Obj(new)), Some(Val::Obj(old))) if Rc::ptr_eq(new, old) => {}
        (Some(Val::Obj(new)), Some(Val::Obj(old))) => {
            removed |= PropertyId::UserProperty.bit();
            for (name, value) in new.iter() {
                if !may_add && old.get(name) != Some(value) {
                    return Err("it sets a user property, which the release that stored this program did not send; \
                        make sure that the property may be sent, and change the program's text".to_owned());
                }
                let pair = Value::Pair(text(name)?, text(value)?);
                pairs.push((PropertyId::UserProperty, pair));
            }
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
