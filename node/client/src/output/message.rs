//! A message as a value, by its descriptor: fields in the order in which they are declared, empty ones left out.
//!
//! It follows proto3's JSON mapping: times are RFC 3339, durations are seconds, 64-bit integers are texts, bytes are base64,
//! an `Any` shows the message in it behind `@type`.

use std::collections::BTreeMap;

use prost_reflect::{
    DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, ReflectMessage,
    Value as Dynamic, prost_types::Timestamp,
};

use super::Value;

/// How fields are called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Names {
    /// As in the message: snake_case.
    Fields,
    /// As in the HTTP API: camelCase.
    Rest,
}

/// The value of a message.
pub(crate) fn of_message(message: &DynamicMessage, names: Names) -> Value {
    match message.descriptor().full_name() {
        "google.protobuf.Timestamp" => time(message),
        "google.protobuf.Duration" => duration(message),
        "google.protobuf.Any" => any(message, names),
        _ => Value::Map(fields(message, names)),
    }
}

fn fields(message: &DynamicMessage, names: Names) -> Vec<(String, Value)> {
    let descriptor = message.descriptor();
    // The declaration's order, which the descriptor's own iterator does not keep: it goes by number.
    let declared = descriptor.descriptor_proto().field.iter();
    declared
        .filter_map(|declared| descriptor.get_field_by_name(declared.name()))
        .filter(|field| message.has_field(field))
        .map(|field| {
            let name = match names {
                Names::Fields => field.name(),
                Names::Rest => field.json_name(),
            };
            let value = of_field(&field, &message.get_field(&field), names);
            (name.to_owned(), value)
        })
        .collect()
}

fn of_field(field: &FieldDescriptor, value: &Dynamic, names: Names) -> Value {
    match value {
        Dynamic::Map(entries) => {
            let kind = match field.kind() {
                Kind::Message(entry) => entry.map_entry_value_field().kind(),
                other => other,
            };
            // Maps have no order of their own; by key, the same map prints the same.
            let sorted: BTreeMap<String, Value> = entries
                .iter()
                .map(|(key, value)| (key_text(key), scalar(&kind, value, names)))
                .collect();
            Value::Map(sorted.into_iter().collect())
        }
        Dynamic::List(items) => {
            let kind = field.kind();
            Value::List(items.iter().map(|i| scalar(&kind, i, names)).collect())
        }
        value => scalar(&field.kind(), value, names),
    }
}

fn scalar(kind: &Kind, value: &Dynamic, names: Names) -> Value {
    match value {
        Dynamic::Bool(value) => Value::Bool(*value),
        Dynamic::I32(number) => Value::Number((*number).into()),
        Dynamic::U32(number) => Value::Number((*number).into()),
        Dynamic::I64(number) => Value::Text(number.to_string()),
        Dynamic::U64(number) => Value::Text(number.to_string()),
        Dynamic::F32(number) => real(f64::from(*number)),
        Dynamic::F64(number) => real(*number),
        Dynamic::String(text) => Value::Text(text.clone()),
        Dynamic::Bytes(bytes) => Value::Text(base64(bytes)),
        Dynamic::EnumNumber(number) => match kind {
            Kind::Enum(of) => enum_name(of, *number),
            _ => Value::Number((*number).into()),
        },
        Dynamic::Message(message) => of_message(message, names),
        // Lists and maps are taken apart by `of_field`, and do not nest.
        Dynamic::List(_) | Dynamic::Map(_) => Value::Null,
    }
}

fn enum_name(of: &EnumDescriptor, number: i32) -> Value {
    match of.get_value(number) {
        Some(value) => Value::Text(value.name().to_owned()),
        None => Value::Number(number.into()),
    }
}

fn real(number: f64) -> Value {
    serde_json::Number::from_f64(number).map_or(Value::Null, Value::Number)
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}

fn time(message: &DynamicMessage) -> Value {
    let time: Timestamp = message.transcode_to().unwrap_or_default();
    Value::Text(time.to_string())
}

fn duration(message: &DynamicMessage) -> Value {
    let duration: prost_types::Duration = message.transcode_to().unwrap_or_default();
    Value::Text(duration.to_string())
}

/// The message in it, if it is one of the API's; else its type alone.
fn any(message: &DynamicMessage, names: Names) -> Value {
    let any: prost_reflect::prost_types::Any = message.transcode_to().unwrap_or_default();
    let mut entries = vec![("@type".to_owned(), Value::Text(any.type_url.clone()))];
    let name = any.type_url.rsplit('/').next().unwrap_or_default();
    let pool = message.descriptor().parent_pool().clone();
    let inner = pool
        .get_message_by_name(name)
        .and_then(|descriptor| DynamicMessage::decode(descriptor, &*any.value).ok());
    match inner.map(|inner| of_message(&inner, names)) {
        Some(Value::Map(fields)) => entries.extend(fields),
        Some(value) => entries.push(("value".to_owned(), value)),
        None => {}
    }
    Value::Map(entries)
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let word = chunk
            .iter()
            .fold(0_u32, |word, byte| (word << 8) | u32::from(*byte))
            << (8 * (3 - chunk.len()));
        for place in 0..4 {
            if place > chunk.len() {
                text.push('=');
            } else {
                let digit = (word >> (18 - 6 * place)) & 63;
                text.push(char::from(ALPHABET[digit as usize]));
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base64_of_rfc_4648() {
        for (bytes, text) in [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
            ("foobar", "Zm9vYmFy"),
        ] {
            assert_eq!(base64(bytes.as_bytes()), text);
        }
    }
}
