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
/// With `typed_keys`. InfluxDB 3 Core allows 500 columns in a table, and one message must not use them up.
const MAX_FIELDS: usize = 250;
/// With `typed_keys`, how the keys of strings, booleans and large integers end; and that of a number which would look like one.
const STRING: &str = "_str";
const BOOLEAN: &str = "_bool";
const INTEGER: &str = "_int";
const NUMBER: &str = "_num";
/// With `typed_keys`, it precedes a key that InfluxDB reserves.
const RESERVED_PREFIX: &str = "field";

struct Options<'a> {
    /// A field's key determines its type, so no message can fix a type that another one conflicts with.
    has_typed_keys: bool,
    /// The paths of the numbers that are written as integers.
    integers: Vec<&'a str>,
}

/// The fields of one point.
struct FieldSet<'a> {
    options: Options<'a>,
    tags: &'a BTreeMap<String, String>,
    /// Escaped.
    fields: BTreeMap<String, String>,
}

pub(crate) fn line(
    measurement: &Val,
    tags: &Val,
    fields: &Val,
    time: &Val,
    options: &Val,
) -> Result<Val, String> {
    let point = || {
        let tags = tag_set(tags)?;
        let mut line = name("measurement", utf8(measurement)?, &[' ', ','])?;
        if line.starts_with('#') {
            return Err("the measurement begins with #, which makes the line a comment".to_owned());
        }
        for (key, value) in &tags {
            line += &format!(",{key}={value}");
        }
        let mut set = FieldSet {
            options: Options::read(options)?,
            tags: &tags,
            fields: BTreeMap::new(),
        };
        set.add(None, fields)?;
        let set = set.fields;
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

impl<'a> Options<'a> {
    fn read(given: &'a Val) -> Result<Self, String> {
        let refused = || {
            let given = excerpt(given);
            format!(
                "the options are {given}; expected an object with typed_keys: false or integers: [\"KEY\"]"
            )
        };
        let Val::Obj(entries) = given else {
            return Err(refused());
        };
        let mut options = Self {
            has_typed_keys: true,
            integers: Vec::new(),
        };
        for (name, value) in entries.iter() {
            match (utf8(name)?, value) {
                ("typed_keys", Val::Bool(is_set)) => options.has_typed_keys = *is_set,
                ("integers", Val::Arr(keys)) => {
                    options.integers = keys.iter().map(utf8).collect::<Result<_, _>>()?;
                }
                _ => return Err(refused()),
            }
        }
        Ok(options)
    }
}

impl FieldSet<'_> {
    /// Adds the scalars in `value`, named by their paths.
    fn add(&mut self, path: Option<&str>, value: &Val) -> Result<(), String> {
        let is_typed = self.options.has_typed_keys;
        let is_integer = self
            .options
            .integers
            .contains(&path.unwrap_or(SCALAR_FIELD));
        let mut child = |key: &str, value| match path {
            Some(path) => self.add(Some(&format!("{path}_{key}")), value),
            None => self.add(Some(key), value),
        };
        let (text, suffix) = match value {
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
            Val::Num(number) if is_integer => (field_integer(number)?, ""),
            Val::Num(number) => {
                let text = field_number(number)?;
                let suffix = if text.ends_with('i') { INTEGER } else { "" };
                (text, suffix)
            }
            Val::Bool(boolean) => (boolean.to_string(), BOOLEAN),
            Val::TStr(_) | Val::BStr(_) => (field_string(value, is_typed)?, STRING),
        };
        let path = path.unwrap_or(SCALAR_FIELD);
        let mut key = match is_typed {
            true => name("field key", &typed_key(path, suffix), &DELIMITERS)?,
            false => name("field key", path, &DELIMITERS)?,
        };
        // InfluxDB 1 would drop a field named time, and InfluxDB 3 refuses one that is named like a tag.
        while key == TIME || self.tags.contains_key(&key) {
            key.push('_');
        }
        match self.fields.insert(key.clone(), text) {
            Some(_) => Err(format!("two readings have the field key {key}")),
            None if is_typed && self.fields.len() > MAX_FIELDS => Err(format!(
                "the point has more than {MAX_FIELDS} fields; select those that you need"
            )),
            None => Ok(()),
        }
    }
}

/// `suffix` is empty for a plain number.
fn typed_key(path: &str, suffix: &str) -> String {
    let is_reserved = path.is_empty() || path.starts_with('_');
    let key = [if is_reserved { RESERVED_PREFIX } else { "" }, path].concat();
    let looks_typed = |end: &&str| key.trim_end_matches('_').ends_with(end);
    match suffix {
        "" if [STRING, BOOLEAN, INTEGER, NUMBER].iter().any(looks_typed) => key + NUMBER,
        _ => key + suffix,
    }
}

fn field_integer(number: &Num) -> Result<String, String> {
    let integer = number::to_integer(number).and_then(|integer| i64::try_from(integer).ok());
    integer.map(|integer| format!("{integer}i")).ok_or_else(|| {
        let found = excerpt(&Val::Num(number.clone()));
        format!("{found} is listed in integers; expected a whole number of up to 64 bits")
    })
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

fn field_string(value: &Val, escapes_newlines: bool) -> Result<String, String> {
    let text = utf8(value)?;
    if text.contains('\n') && !escapes_newlines {
        let text = excerpt(value);
        return Err(format!(
            "the string {text} contains a newline, which a line cannot"
        ));
    }
    let escaped = text.replace('\\', r"\\").replace('"', r#"\""#);
    Ok(format!("\"{}\"", escaped.replace('\n', r"\\n")))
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
pub(crate) fn nanoseconds(time: &Val) -> Result<i64, String> {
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
