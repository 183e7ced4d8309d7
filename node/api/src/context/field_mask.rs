//! Field masks of any depth, by reflection.
//!
//! A path may end with the name of an HTTP header, which is compared without case. Other maps are replaced as a whole.

use std::collections::BTreeSet;

use prost::Name;
use prost_reflect::{DynamicMessage, FieldDescriptor, MapKey, ReflectMessage, Value};
use prost_types::FieldMask;
use tonic::Status;

use crate::context::{changed_fields::reflect, to_proto::quoted};

/// The path that stands for all fields.
const ALL: &str = "*";
/// The path that stands for the fields that are set, as a mask without paths does.
const SET_FIELDS: &str = "";

/// The fields that a request replaces. A set, so that a mask cannot have one large field copied many times.
#[derive(Debug)]
pub(crate) struct Paths(BTreeSet<String>);

/// The path names no field of this message.
#[derive(Debug)]
pub(crate) struct UnknownField {
    pub(crate) siblings: Vec<String>,
}

impl Paths {
    pub(crate) fn of<M: Name>(
        mask: Option<&FieldMask>,
        request: &M,
        stored: &M,
    ) -> Result<Self, Status> {
        let mut paths: BTreeSet<_> = mask.iter().flat_map(|mask| mask.paths.clone()).collect();
        let request = reflect(request)?;
        if paths.is_empty() || paths.remove(SET_FIELDS) {
            paths.extend(set_paths(&request, &reflect(stored)?));
        }
        if paths.remove(ALL) {
            let descriptor = request.descriptor();
            paths.extend(descriptor.fields().map(|field| field.name().to_owned()));
        }
        Ok(Self(paths))
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.0.contains(path)
    }

    /// Returns `stored` with these fields of `request`.
    pub(crate) fn merge<M: Name + Default>(&self, request: &M, stored: &M) -> Result<M, Status> {
        let (request, mut merged) = (reflect(request)?, reflect(stored)?);
        for path in &self.0 {
            copy(&request, &mut merged, path).map_err(|unknown| unknown.status(path))?;
        }
        merged
            .transcode_to()
            .map_err(|error| Status::internal(error.to_string()))
    }
}

impl UnknownField {
    pub(crate) fn status(&self, path: &str) -> Status {
        Status::invalid_argument(format!(
            "update_mask: {} is not a field that can be updated; the fields at that level are {}",
            quoted(path),
            self.siblings.join(", ")
        ))
    }
}

/// Copies one field, or clears it if `source` does not have it. Setting a member of a oneof clears the others.
pub(crate) fn copy(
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
        (Some(key), Value::Map(entries)) if name == "headers" => {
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
pub(crate) fn set_paths(source: &DynamicMessage, destination: &DynamicMessage) -> Vec<String> {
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
