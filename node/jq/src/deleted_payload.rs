//! Tells `{topic, payload} | del(.payload)` from `{topic}`. The objects are equal, but a transform sends the original
//! payload only for the latter.
//!
//! An object that loses its payload gets keys at known addresses, which later edits and copies keep.

use jaq_json::{Map, Val};

/// A valid result has one of these fields.
static MARKS: [&str; 4] = ["topic", "retain", "payload", "payload_base64"];

/// Whether a key `payload` or `payload_base64` was deleted from the object.
#[must_use]
pub fn has_lost_payload(entries: &Map) -> bool {
    let is_mark = |key: &Val| match key {
        Val::TStr(key) => MARKS.iter().any(|mark| mark.as_ptr() == key.as_ptr()),
        _ => false,
    };
    entries.keys().any(is_mark)
}

pub(crate) fn is_payload(key: &Val) -> bool {
    is_named(key, "payload") || is_named(key, "payload_base64")
}

pub(crate) fn mark(entries: &mut Map) {
    let marked = |key| {
        let mark = MARKS.iter().find(|mark| is_named(&key, mark));
        mark.map_or(key, |mark| Val::utf8_str(*mark))
    };
    let old: Vec<_> = entries.drain(..).collect();
    entries.extend(old.into_iter().map(|(key, value)| (marked(key), value)));
}

fn is_named(key: &Val, name: &str) -> bool {
    matches!(key, Val::TStr(key) if **key == name)
}
