//! Converts between values and standard JSON. The library reads and writes a superset.

use jaq_json::{Num, Val, read};
use serde_json::value::RawValue;

/// As in jq 1.6. The library's parser is recursive.
const MAX_DEPTH: usize = 256;

/// `None` unless the text is one JSON value, nested at most 256 levels deep.
pub fn parse_json(text: &str) -> Option<Val> {
    serde_json::from_str::<&RawValue>(text).ok()?;
    if text.len() > 2 * MAX_DEPTH && depth(text) > MAX_DEPTH {
        return None;
    }
    read::parse_single(text.as_bytes()).ok()
}

/// Compact, as jq prints it.
///
/// # Errors
/// An object has a key that is not a string.
pub fn to_json(value: Val) -> Result<String, String> {
    Ok(standard(value)?.to_string())
}

fn depth(json: &str) -> usize {
    let (mut depth, mut deepest, mut is_in_string) = (0, 0, false);
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => drop(bytes.next()),
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth -= 1,
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

fn standard(value: Val) -> Result<Val, String> {
    Ok(match value {
        Val::Num(Num::Float(number)) if number.is_nan() => Val::Null,
        Val::Num(Num::Float(number)) if number.is_infinite() => {
            Val::Num(Num::Float(f64::MAX.copysign(number)))
        }
        Val::Num(Num::Float(number)) if number.fract() == 0.0 && number.abs() < 1e17 => {
            Val::Num(Num::from_integral(number as i64))
        }
        // `"+01.5" | tonumber` keeps its text.
        Val::Num(Num::Dec(text)) if serde_json::from_str::<&RawValue>(&text).is_err() => {
            standard(Val::Num(Num::from_dec_str(&text)))?
        }
        Val::BStr(bytes) => Val::TStr(bytes),
        Val::Arr(items) => items
            .iter()
            .cloned()
            .map(standard)
            .collect::<Result<_, _>>()?,
        Val::Obj(entries) => {
            let entries = entries.iter().map(|(key, value)| match key {
                Val::TStr(_) => Ok((key.clone(), standard(value.clone())?)),
                other => Err(format!("the key {other} of an object is not a string")),
            });
            Val::obj(entries.collect::<Result<_, _>>()?)
        }
        other => other,
    })
}
