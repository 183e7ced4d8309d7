//! The mask of a `Set` request whose JSON body has none.
//!
//! Protobuf does not encode `""`, `[]`, `0` or `false`. Without a mask, `"rules": []` would thus keep the stored rules.

use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use serde_json::{Map, Value as Json};

use super::decode::named;

const MASK: &str = "update_mask";

/// Names the fields that `body` sets to an empty value. `message` has been filled from it.
pub(super) fn add(message: &mut DynamicMessage, body: &Map<String, Json>) {
    let prefix = match message.descriptor().full_name() {
        "mainstay.v1.SetIssuerRequest" => "spec.",
        "mainstay.v1.SetRoleRequest" | "mainstay.v1.SetStreamConnectionRequest" => "",
        _ => return,
    };
    let empty = empty_fields(message, body);
    let empty = empty.iter().filter_map(|path| path.strip_prefix(prefix));
    let mask = message.get_field_by_name_mut(MASK);
    let paths = mask.and_then(|mask| mask.as_message_mut()?.get_field_by_name_mut("paths"));
    if let Some(Value::List(paths)) = paths
        && paths.is_empty()
    {
        // The empty path stands for the fields that are set.
        paths.extend(empty.chain([""]).map(|path| Value::String(path.to_owned())));
    }
}

fn empty_fields(message: &DynamicMessage, object: &Map<String, Json>) -> Vec<String> {
    let mut paths = Vec::new();
    for (name, json) in object.iter().filter(|(_, json)| !json.is_null()) {
        let Some(field) = named(&message.descriptor(), name) else {
            continue;
        };
        if !message.has_field(&field) {
            paths.push(field.name().to_owned());
        } else if let (Value::Message(inner), Json::Object(object)) =
            (&*message.get_field(&field), json)
        {
            let inner = empty_fields(inner, object).into_iter();
            paths.extend(inner.map(|path| format!("{}.{path}", field.name())));
        }
    }
    paths
}
