//! Values of requests, made from what flags say.

use std::{collections::BTreeMap, time::Duration};

use prost_reflect::{DynamicMessage, MapKey, Value};
use prost_types::Timestamp;

pub(super) use crate::api::typed;
use crate::api::{Error, pool};

pub(super) fn text(text: impl Into<String>) -> Value {
    Value::String(text.into())
}

pub(super) fn texts(texts: &[impl AsRef<str>]) -> Value {
    Value::List(texts.iter().map(|one| text(one.as_ref())).collect())
}

pub(super) fn map(entries: &BTreeMap<String, String>) -> Value {
    let entries = entries.iter();
    Value::Map(
        entries
            .map(|(key, value)| (MapKey::String(key.clone()), text(value)))
            .collect(),
    )
}

/// A message of the API with these fields.
pub(super) fn message(name: &str, fields: Vec<(&str, Value)>) -> Result<Value, Error> {
    let unknown = || Error::Unknown {
        name: name.to_owned(),
    };
    let descriptor = pool().get_message_by_name(name).ok_or_else(unknown)?;
    let mut message = DynamicMessage::new(descriptor);
    for (field, value) in fields {
        message
            .try_set_field_by_name(field, value)
            .map_err(|_| unknown())?;
    }
    Ok(Value::Message(message))
}

pub(super) fn mask(paths: &[impl AsRef<str>]) -> Result<Value, Error> {
    message("google.protobuf.FieldMask", vec![("paths", texts(paths))])
}

pub(super) fn duration(duration: Duration) -> Result<Value, Error> {
    let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    message(
        "google.protobuf.Duration",
        vec![
            ("seconds", Value::I64(seconds)),
            ("nanos", Value::I32(duration.subsec_nanos().cast_signed())),
        ],
    )
}

pub(super) fn time(time: &Timestamp) -> Result<Value, Error> {
    message(
        "google.protobuf.Timestamp",
        vec![
            ("seconds", Value::I64(time.seconds)),
            ("nanos", Value::I32(time.nanos)),
        ],
    )
}

/// A text field of an answer, empty if it is not there.
pub(crate) fn text_of(message: &DynamicMessage, field: &str) -> String {
    let value = message.get_field_by_name(field);
    value
        .and_then(|value| value.as_str().map(str::to_owned))
        .unwrap_or_default()
}

/// A map of texts of an answer.
pub(super) fn map_of(message: &DynamicMessage, field: &str) -> BTreeMap<String, String> {
    let value = message.get_field_by_name(field);
    let Some(entries) = value.as_deref().and_then(Value::as_map) else {
        return BTreeMap::new();
    };
    entries
        .iter()
        .filter_map(|(key, value)| Some((key.as_str()?.to_owned(), value.as_str()?.to_owned())))
        .collect()
}

/// A list of messages of an answer.
pub(super) fn list_of(message: &mut DynamicMessage, field: &str) -> Vec<DynamicMessage> {
    let Some(Value::List(items)) = message.take_field_by_name(field) else {
        return Vec::new();
    };
    items
        .into_iter()
        .filter_map(|item| match item {
            Value::Message(message) => Some(message),
            _ => None,
        })
        .collect()
}
