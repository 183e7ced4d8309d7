//! JSON and texts of a request into the fields of its message, by the JSON mapping of protocol buffers.
//!
//! Names of fields are taken in both spellings, unknown ones refused. A message names the field and what was
//! expected there; it shows a value only if the field is no secret.

use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;
use prost_reflect::{
    DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, MessageDescriptor,
    ReflectMessage, Value,
};
use serde_json::{Map, Value as Json};

use crate::transport::validate::{Violations, is_secret, shown};

/// Takes base64 with and without padding.
const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_padding_mode(DecodePaddingMode::Indifferent)
    .with_decode_allow_trailing_bits(true);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);

type Outcome<T> = Result<T, Violations>;

/// Sets the fields of `message` that `object` names; `path` leads to the message and ends with a dot, or is empty.
pub(in crate::transport) fn fill(
    message: &mut DynamicMessage,
    object: &Map<String, Json>,
    path: &str,
) -> Outcome<()> {
    for (name, json) in object {
        let field = named(&message.descriptor(), name)
            .ok_or_else(|| Violations::one(format!("{path}{}", plain(name)), "unknown field"))?;
        if json.is_null() {
            continue;
        }
        let place = format!("{path}{}", field.name());
        let value = value(&field, json, &place)?;
        set(message, &field, value, &place)?;
    }
    Ok(())
}

/// Sets one field from the text in a path or query. `name` may lead through messages: `log_options.min_level`.
pub(super) fn fill_text(message: &mut DynamicMessage, name: &str, text: &str) -> Outcome<()> {
    let unknown = || Violations::one(plain(name), "unknown parameter");
    let (first, rest) = match name.split_once('.') {
        Some((first, rest)) => (first, Some(rest)),
        None => (name, None),
    };
    let field = named(&message.descriptor(), first).ok_or_else(unknown)?;
    if let Some(rest) = rest {
        // Times and masks are one text each, whatever they are made of.
        let kind = field.kind();
        let inner = kind.as_message().filter(|m| !is_well_known(m));
        if inner.is_none() || field.is_list() || field.is_map() {
            return Err(unknown());
        }
        let inner = message.get_field_mut(&field);
        let inner = inner.as_message_mut().ok_or_else(unknown)?;
        return fill_text(inner, rest, text).map_err(|_| unknown());
    }
    let json = match field.kind() {
        Kind::Bool if text == "true" || text == "false" => Json::Bool(text == "true"),
        _ => Json::String(text.to_owned()),
    };
    if field.is_map() || field.kind().as_message().is_some_and(|m| !is_well_known(m)) {
        return Err(Violations::one(
            field.name(),
            "cannot be given as a parameter",
        ));
    }
    let one = single(&field.kind(), &json, field.name(), is_secret(field.name()))?;
    if field.is_list() {
        if let Some(list) = message.get_field_mut(&field).as_list_mut() {
            list.push(one);
        }
        return Ok(());
    }
    set(message, &field, one, field.name())
}

/// A field by either of its names.
pub(in crate::transport) fn named(
    message: &MessageDescriptor,
    name: &str,
) -> Option<FieldDescriptor> {
    message
        .get_field_by_json_name(name)
        .or_else(|| message.get_field_by_name(name))
}

/// Sets a field that nothing has set yet, nor another of its oneof.
fn set(
    message: &mut DynamicMessage,
    field: &FieldDescriptor,
    value: Value,
    place: &str,
) -> Outcome<()> {
    if message.has_field(field) {
        return Err(Violations::one(place, "given twice"));
    }
    if let Some(oneof) = field.containing_oneof()
        && let Some(other) = oneof.fields().find(|other| message.has_field(other))
    {
        let rule = format!("cannot be given together with {}", other.name());
        return Err(Violations::one(place, rule));
    }
    message.set_field(field, value);
    Ok(())
}

fn value(field: &FieldDescriptor, json: &Json, place: &str) -> Outcome<Value> {
    let secret = is_secret(field.name());
    let expected = |what| Violations::one(place, format!("expected {what}"));
    if field.is_map() {
        let object = json.as_object().ok_or_else(|| expected("an object"))?;
        let kind = field.kind();
        let entry = kind.as_message().ok_or_else(|| expected("an object"))?;
        let value = entry.map_entry_value_field();
        let mut map = std::collections::HashMap::with_capacity(object.len());
        for (key, json) in object {
            let place = format!("{place}[{}]", shown(key));
            // The limits' table refuses at start-up every map whose keys are no text.
            let one = single(&value.kind(), json, &place, secret)?;
            map.insert(MapKey::String(key.clone()), one);
        }
        return Ok(Value::Map(map));
    }
    if field.is_list() {
        let items = json.as_array().ok_or_else(|| expected("a list"))?;
        let items = items.iter().enumerate().map(|(at, json)| {
            let place = format!("{place}[{at}]");
            single(&field.kind(), json, &place, secret)
        });
        return Ok(Value::List(items.collect::<Outcome<_>>()?));
    }
    single(&field.kind(), json, place, secret)
}

fn single(kind: &Kind, json: &Json, place: &str, secret: bool) -> Outcome<Value> {
    let expected = |what: &str| {
        let value = if secret {
            String::new()
        } else {
            match json {
                Json::Object(_) | Json::Array(_) => String::new(),
                Json::String(text) => format!(" (value {})", shown(text)),
                other => format!(" (value {})", plain(&other.to_string())),
            }
        };
        Violations::one(place, format!("expected {what}{value}"))
    };
    match kind {
        Kind::String => {
            let text = json.as_str().ok_or_else(|| expected("a string"))?;
            Ok(Value::String(text.to_owned()))
        }
        Kind::Bytes => {
            let bytes = json.as_str().and_then(base64);
            Ok(Value::Bytes(bytes.ok_or_else(|| expected("base64"))?))
        }
        Kind::Bool => {
            let yes = json.as_bool();
            Ok(Value::Bool(yes.ok_or_else(|| expected("true or false"))?))
        }
        Kind::Int64 => {
            let number = integer(json).ok_or_else(|| expected("a 64-bit integer"))?;
            Ok(Value::I64(number))
        }
        Kind::Int32 => {
            let number = integer(json).and_then(|number| i32::try_from(number).ok());
            let number = number.ok_or_else(|| expected("a 32-bit integer"))?;
            Ok(Value::I32(number))
        }
        Kind::Uint32 => {
            let number = integer(json).and_then(|number| u32::try_from(number).ok());
            let number = number.ok_or_else(|| expected("an unsigned 32-bit integer"))?;
            Ok(Value::U32(number))
        }
        Kind::Enum(values) => {
            let number = enumerated(values, json);
            let names = values.values().map(|value| value.name().to_owned());
            let names = Vec::from_iter(names.filter(|name| !name.ends_with("UNSPECIFIED")));
            let what = format!("a value of {}: {}", values.name(), names.join(", "));
            Ok(Value::EnumNumber(number.ok_or_else(|| expected(&what))?))
        }
        Kind::Message(message) if message.full_name() == "google.protobuf.FieldMask" => {
            let paths = json.as_str().map(mask);
            let paths = paths.ok_or_else(|| expected("a string of comma-separated field names"))?;
            let mut mask = DynamicMessage::new(message.clone());
            mask.set_field_by_name("paths", Value::List(paths));
            Ok(Value::Message(mask))
        }
        Kind::Message(message) if is_well_known(message) => {
            DynamicMessage::deserialize(message.clone(), json)
                .map(Value::Message)
                .map_err(|_| expected(well_known(message)))
        }
        Kind::Message(message) => {
            // The value is not shown: a mistaken request has a URL or a key in place of a message.
            let object = json
                .as_object()
                .ok_or_else(|| Violations::one(place, "expected an object"))?;
            let mut inner = DynamicMessage::new(message.clone());
            fill(&mut inner, object, &format!("{place}."))?;
            Ok(Value::Message(inner))
        }
        // No request has a number of another kind; the limits' table refuses most of them at start-up.
        _ => Err(expected("nothing")),
    }
}

fn is_well_known(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
}

fn well_known(message: &MessageDescriptor) -> &'static str {
    match message.name() {
        "Timestamp" => "a timestamp such as 2026-07-01T12:00:00Z",
        "Duration" => "a duration such as 1.5s",
        "Any" => "an object with @type",
        _ => "another form",
    }
}

/// A whole number, written as a number or as a string.
fn integer(json: &Json) -> Option<i64> {
    /// Above it a double no longer holds every whole number.
    const EXACT: f64 = 9_007_199_254_740_992.0;
    match json {
        Json::String(text) => text.parse().ok(),
        Json::Number(number) => number.as_i64().or_else(|| {
            let float = number.as_f64()?;
            let whole = float.fract() == 0.0 && float.abs() <= EXACT;
            #[expect(clippy::cast_possible_truncation, reason = "whole and in range")]
            whole.then_some(float as i64)
        }),
        _ => None,
    }
}

fn enumerated(values: &EnumDescriptor, json: &Json) -> Option<i32> {
    if let Some(named) = json
        .as_str()
        .and_then(|name| values.get_value_by_name(name))
    {
        return Some(named.number());
    }
    let number = i32::try_from(integer(json)?).ok()?;
    values.get_value(number).map(|value| value.number())
}

fn base64(text: &str) -> Option<Bytes> {
    let engine = if text.contains(['-', '_']) {
        &URL_SAFE
    } else {
        &STANDARD
    };
    engine.decode(text).ok().map(Bytes::from)
}

/// The paths of a mask, in the spelling of the message whichever way they are written.
fn mask(text: &str) -> Vec<Value> {
    text.split(',')
        .map(str::trim)
        .filter(|path| !path.is_empty())
        .map(|path| {
            let mut snake = String::with_capacity(path.len() + 4);
            for c in path.chars() {
                if c.is_ascii_uppercase() {
                    snake.push('_');
                }
                snake.push(c.to_ascii_lowercase());
            }
            Value::String(snake)
        })
        .collect()
}

/// A name from outside as a message shows it: like a name if it looks like one.
fn plain(name: &str) -> String {
    let simple = |c: char| c.is_ascii_alphanumeric() || "_-.+".contains(c);
    if !name.is_empty() && name.len() <= 64 && name.chars().all(simple) {
        name.to_owned()
    } else {
        shown(name)
    }
}
