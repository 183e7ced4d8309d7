//! Field masks of any depth, by reflection.
//!
//! A path may end with a key of a map. Keys are compared without case: the only map has HTTP headers.

use prost_reflect::{DynamicMessage, FieldDescriptor, MapKey, ReflectMessage, Value};

/// The path names no field of this message.
#[derive(Debug)]
pub(super) struct UnknownField {
    pub(super) siblings: Vec<String>,
}

/// Copies one field, or clears it if `source` does not have it. Setting a member of a oneof clears the others.
pub(super) fn copy(
    source: &DynamicMessage,
    destination: &mut DynamicMessage,
    path: &str,
) -> Result<(), UnknownField> {
    let descriptor = source.descriptor();
    let unknown = || UnknownField {
        siblings: descriptor
            .fields()
            .map(|field| field.name().to_owned())
            .collect(),
    };
    let (name, rest) = path
        .split_once('.')
        .map_or((path, None), |(name, rest)| (name, Some(rest)));
    let field = descriptor.get_field_by_name(name).ok_or_else(unknown)?;
    let value = source.get_field(&field);
    match (rest, &*value) {
        (None, _) if source.has_field(&field) => {
            destination.set_field(&field, Value::clone(&value))
        }
        (None, _) => destination.clear_field(&field),
        (Some(key), Value::Map(entries)) => {
            let is_named = |own: &MapKey| {
                own.as_str()
                    .is_some_and(|own| own.eq_ignore_ascii_case(key))
            };
            let named = entries.iter().filter(|(own, _)| is_named(own));
            if let Value::Map(map) = destination.get_field_mut(&field) {
                map.retain(|own, _| !is_named(own));
                map.extend(named.map(|(key, value)| (key.clone(), value.clone())));
            }
        }
        (Some(rest), Value::Message(inner)) if has_parts(&field) => {
            // Clearing a part must not create its message.
            if !source.has_field(&field) && !destination.has_field(&field) {
                return copy(inner, &mut inner.clone(), rest);
            }
            if let Value::Message(own) = destination.get_field_mut(&field) {
                return copy(inner, own, rest);
            }
        }
        (Some(_), _) => return Err(unknown()),
    }
    Ok(())
}

/// The paths of the fields that `source` sets. An empty message counts only if `destination` lacks it.
pub(super) fn set_paths(source: &DynamicMessage, destination: &DynamicMessage) -> Vec<String> {
    let mut paths = Vec::new();
    for (field, value) in source.fields() {
        let own = destination.get_field(&field);
        match (value, &*own) {
            (Value::Message(inner), Value::Message(own))
                if has_parts(&field) && destination.has_field(&field) =>
            {
                let parts = set_paths(inner, own).into_iter();
                paths.extend(parts.map(|part| format!("{}.{part}", field.name())));
            }
            _ => paths.push(field.name().to_owned()),
        }
    }
    paths
}

/// A duration is one value.
fn has_parts(field: &FieldDescriptor) -> bool {
    let kind = field.kind();
    kind.as_message()
        .is_some_and(|message| message.package_name() != "google.protobuf")
}
