//! Writes one point in InfluxDB's line protocol, using only what InfluxDB 1, 2 and 3 read alike.

use std::collections::BTreeMap;

use jaq_json::{Num, Val};

use crate::{
    json::{self, describe, excerpt},
    number::{self, EXACT},
};

/// Of a reading that is neither an object nor an array.
const SCALAR_FIELD: &str = "value";
/// The name of the timestamp's column.
const TIME: &str = "time";
/// The characters that are escaped in a key or a tag's value.
const DELIMITERS: [char; 3] = [' ', ',', '='];

pub(crate) fn line(measurement: &Val, tags: &Val, fields: &Val, time: &Val) -> Result<Val, String> {
    let point = || {
        let tags = tag_set(tags)?;
        let mut line = name("measurement", utf8(measurement)?, &[' ', ','])?;
        if line.starts_with('#') {
            return Err("the measurement begins with #, which makes the line a comment".to_owned());
        }
        for (key, value) in &tags {
            line += &format!(",{key}={value}");
        }
        let mut set = BTreeMap::new();
        flatten(None, fields, &tags, &mut set)?;
        if set.is_empty() {
            let fields = excerpt(fields);
            return Err(format!("{fields} has no number, string or boolean"));
        }
        for (at, (key, value)) in set.iter().enumerate() {
            line.push(if at == 0 { ' ' } else { ',' });
            line += &format!("{key}={value}");
        }
        Ok(format!("{line} {}", nanoseconds(time)?))
    };
    let line = point().map_err(|error: String| format!("influx_line: {error}"));
    line.map(Val::utf8_str)
}

/// Escaped, and sorted as InfluxDB prefers. The protocol has no empty tag.
fn tag_set(tags: &Val) -> Result<BTreeMap<String, String>, String> {
    let Val::Obj(tags) = tags else {
        return Err(format!(
            "the tags are {}; expected an object",
            describe(tags)
        ));
    };
    let mut set = BTreeMap::new();
    for (key, value) in tags.iter() {
        let key = name("tag key", utf8(key)?, &DELIMITERS)?;
        let value = match value {
            _ if key == TIME => return Err("the tag key time is reserved".to_owned()),
            Val::Null => continue,
            Val::Bool(_) | Val::Num(_) => json::text(value),
            other => escape("tag value", utf8(other)?, &DELIMITERS)?,
        };
        set.extend((!value.is_empty()).then_some((key, value)));
    }
    Ok(set)
}

/// Adds the scalars in `value`, named by their paths.
fn flatten(
    path: Option<&str>,
    value: &Val,
    tags: &BTreeMap<String, String>,
    set: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    let mut child = |key: &str, value| match path {
        Some(path) => flatten(Some(&format!("{path}_{key}")), value, tags, set),
        None => flatten(Some(key), value, tags, set),
    };
    let text = match value {
        Val::Obj(entries) => {
            let mut entries = entries.iter();
            return entries.try_for_each(|(key, value)| child(utf8(key)?, value));
        }
        Val::Arr(items) => {
            let mut items = items.iter().enumerate();
            return items.try_for_each(|(at, item)| child(&at.to_string(), item));
        }
        Val::Null => return Ok(()),
        // A failed reading, which jq also prints as null.
        Val::Num(Num::Float(double)) if double.is_nan() => return Ok(()),
        Val::Num(number) => field_number(number)?,
        Val::Bool(boolean) => boolean.to_string(),
        Val::TStr(_) | Val::BStr(_) => field_string(value)?,
    };
    let mut key = name("field key", path.unwrap_or(SCALAR_FIELD), &DELIMITERS)?;
    // InfluxDB 1 would drop a field named time, and InfluxDB 3 refuses one that is named like a tag.
    while key == TIME || tags.contains_key(&key) {
        key.push('_');
    }
    match set.insert(key.clone(), text) {
        Some(_) => Err(format!("two readings have the field key {key}")),
        None => Ok(()),
    }
}

/// A float, so that 21 and 21.5 fit the same field, unless that would round an integer.
fn field_number(number: &Num) -> Result<String, String> {
    let double = number::to_double(number);
    match number {
        Num::Int(integer) if double.abs() > EXACT - 1.0 => Ok(format!("{integer}i")),
        Num::Int(_) | Num::Float(_) | Num::Dec(_) if double.is_finite() => {
            Ok(json::text(&double.into()))
        }
        _ => Err(format!(
            "{} is beyond the range of a field; convert it with tostring",
            excerpt(&Val::Num(number.clone()))
        )),
    }
}

fn field_string(value: &Val) -> Result<String, String> {
    let text = utf8(value)?;
    if text.contains('\n') {
        let text = excerpt(value);
        return Err(format!(
            "the string {text} contains a newline, which a line cannot"
        ));
    }
    let escaped = text.replace('\\', r"\\").replace('"', r#"\""#);
    Ok(format!("\"{escaped}\""))
}

fn name(what: &str, text: &str, delimiters: &[char]) -> Result<String, String> {
    if text.is_empty() || text.starts_with('_') {
        let text = excerpt(&text.to_owned().into());
        return Err(format!(
            "the {what} {text} is empty or begins with _, which is reserved"
        ));
    }
    escape(what, text, delimiters)
}

/// The versions of InfluxDB disagree about a backslash, and it could escape the delimiter that follows.
fn escape(what: &str, text: &str, delimiters: &[char]) -> Result<String, String> {
    if text.contains(|c: char| c == '\\' || c.is_ascii_control()) {
        let text = excerpt(&text.to_owned().into());
        return Err(format!(
            "the {what} {text} contains a backslash or a control character"
        ));
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        out.extend(delimiters.contains(&c).then_some('\\'));
        out.push(c);
    }
    Ok(out)
}

fn utf8(value: &Val) -> Result<&str, String> {
    let text = match value {
        Val::TStr(bytes) | Val::BStr(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    };
    text.ok_or_else(|| format!("expected a UTF-8 string, found {}", describe(value)))
}

/// The magnitude gives the unit, as with `precision=auto` in InfluxDB 3. A double has no more than microseconds.
fn nanoseconds(time: &Val) -> Result<i64, String> {
    let micros = |micros: f64| Some(micros.round() as i64 * 1_000);
    let nanos = match time {
        Val::Num(number) => match number::to_double(number) {
            seconds @ 0.0..5e9 => micros(seconds * 1e6),
            millis @ 5e9..5e12 => micros(millis * 1e3),
            value @ 5e12..5e15 => micros(value),
            nanos @ 5e15..9.2e18 => {
                Some(number::to_integer(number).map_or(nanos as i64, |n| n as i64))
            }
            _ => None,
        },
        _ => None,
    };
    nanos.ok_or_else(|| {
        format!(
            "the time is {}; expected RFC 3339 or a Unix time after 1970, such as .timestamp_ns",
            describe(time)
        )
    })
}
