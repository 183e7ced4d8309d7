//! The payload that a result is sent with.

use bytes::Bytes;
use mainstay_jq::{Map, Program, Rc, Val, is_same_scalar, to_json};

use super::input::Input;

/// The bytes of a result's `payload`, or `None` if they are the original ones.
pub(super) fn changed_payload(
    program: &Program,
    input: &Input<'_>,
    result: &Map,
) -> Result<Option<Bytes>, String> {
    let base64 = field(result, "payload_base64");
    if base64.is_some_and(|text| !is_same_scalar(text, &input.payload_base64)) {
        return Err(
            "a program cannot set payload_base64; expected {payload: (TEXT | @base64d)}".to_owned(),
        );
    }
    let bytes = match field(result, "payload") {
        Some(value) if is_passed_on(value, program, input) => return Ok(None),
        Some(Val::TStr(bytes) | Val::BStr(bytes)) => Bytes::clone(bytes),
        Some(other) => to_json(other.clone())?.into(),
        None => {
            return Err("a result has no payload; expected {payload: VALUE}, or {topic, payload} to send the original".to_owned());
        }
    };
    Ok((bytes != input.bytes).then_some(bytes))
}

/// Whether it is the very value that the program got, and not merely an equal one.
fn is_passed_on(value: &Val, program: &Program, input: &Input<'_>) -> bool {
    match (value, &input.payload) {
        (Val::Obj(new), Val::Obj(old)) => Rc::ptr_eq(new, old) && !input.repeats_key(),
        (Val::Arr(new), Val::Arr(old)) => Rc::ptr_eq(new, old) && !input.repeats_key(),
        (Val::TStr(new) | Val::BStr(new), Val::TStr(old) | Val::BStr(old)) => {
            std::ptr::eq(&new[..], &old[..])
        }
        // Numbers, booleans and null have no address. Writing one anew keeps its value.
        (_, old) => !program.computes_payload() && is_same_scalar(value, old),
    }
}

/// A lookup would allocate its key.
pub(super) fn field<'a>(fields: &'a Map, name: &str) -> Option<&'a Val> {
    let mut fields = fields.iter();
    fields.find_map(|(key, value)| is_named(key, name).then_some(value))
}

pub(super) fn is_named(key: &Val, name: &str) -> bool {
    matches!(key, Val::TStr(key) if **key == name)
}

pub(super) fn kind(value: &Val) -> &'static str {
    match value {
        Val::Null => "null",
        Val::Bool(_) => "a boolean",
        Val::Num(_) => "a number",
        Val::TStr(_) | Val::BStr(_) => "a string",
        Val::Arr(_) => "an array",
        Val::Obj(_) => "an object",
    }
}
