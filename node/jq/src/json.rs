//! Reads and writes JSON as jq does.

use std::io::Write;

use bytes::Bytes;
use jaq_json::{Map, Rc, Val};

use crate::number;

const MAX_DEPTH: usize = 10_000;
/// Of a value in an error.
const EXCERPT_BYTES: usize = 60;

/// `None` unless jq reads the text as one value.
pub fn parse_json(text: &str) -> Option<Val> {
    parse_json_bytes(&Bytes::copy_from_slice(text.as_bytes()))
}

/// As [`parse_json`]. In a string, U+FFFD replaces what is not UTF-8. Strings share the allocation of `bytes`.
pub fn parse_json_bytes(bytes: &Bytes) -> Option<Val> {
    let mut reader = Reader {
        whole: bytes,
        rest: bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes),
        entries: Vec::new(),
    };
    let value = reader.value(0)?;
    reader.peek().is_none().then_some(value)
}

/// Compact, as jq prints it.
///
/// # Errors
/// An object has a key that is not a string.
#[expect(clippy::needless_pass_by_value, reason = "the released signature")]
pub fn to_json(value: Val) -> Result<String, String> {
    if let Some(key) = invalid_key(&value) {
        return Err(format!(
            "the key {} of an object is not a string",
            excerpt(key)
        ));
    }
    Ok(text(&value))
}

/// Stricter than equality: `21` is not `21.0`.
pub fn is_same_scalar(left: &Val, right: &Val) -> bool {
    match (left, right) {
        (Val::Num(_), Val::Num(_)) => text(left) == text(right),
        // Each of a message's results has its base64, which may be long.
        (Val::TStr(x), Val::TStr(y)) => std::ptr::eq(&x[..], &y[..]) || x == y,
        _ => left == right,
    }
}

pub(crate) fn text(value: &Val) -> String {
    let mut out = Vec::new();
    write(&mut out, value, usize::MAX);
    String::from_utf8(out).unwrap_or_default()
}

/// The beginning of a value, for an error.
pub(crate) fn excerpt(value: &Val) -> String {
    let mut out = Vec::new();
    write(&mut out, value, EXCERPT_BYTES);
    let text = String::from_utf8_lossy(&out);
    match text.len() > EXCERPT_BYTES {
        true => format!("{}...", &text[..text.floor_char_boundary(EXCERPT_BYTES)]),
        false => text.into_owned(),
    }
}

pub(crate) fn type_name(value: &Val) -> &'static str {
    match value {
        Val::Null => "null",
        Val::Bool(_) => "boolean",
        Val::Num(_) => "number",
        Val::TStr(_) | Val::BStr(_) => "string",
        Val::Arr(_) => "array",
        Val::Obj(_) => "object",
    }
}

/// Such as `string ("on")`, for an error.
pub(crate) fn describe(value: &Val) -> String {
    format!("{} ({})", type_name(value), excerpt(value))
}

fn invalid_key(value: &Val) -> Option<&Val> {
    match value {
        Val::Arr(items) => items.iter().find_map(invalid_key),
        Val::Obj(entries) => entries.iter().find_map(|(key, value)| match key {
            Val::TStr(_) => invalid_key(value),
            other => Some(other),
        }),
        _ => None,
    }
}

/// What follows the first `limit` bytes may be left out.
fn write(out: &mut Vec<u8>, value: &Val, limit: usize) {
    match value {
        Val::Null => out.extend(b"null"),
        Val::Bool(true) => out.extend(b"true"),
        Val::Bool(false) => out.extend(b"false"),
        Val::Num(number) => number::write(out, number),
        Val::TStr(bytes) | Val::BStr(bytes) => write_string(out, &bytes[..limit.min(bytes.len())]),
        Val::Arr(items) => {
            out.push(b'[');
            for (at, item) in items.iter().enumerate() {
                if out.len() > limit {
                    break;
                }
                out.extend((at > 0).then_some(b','));
                write(out, item, limit);
            }
            out.push(b']');
        }
        Val::Obj(entries) => {
            out.push(b'{');
            for (at, (key, item)) in entries.iter().enumerate() {
                if out.len() > limit {
                    break;
                }
                out.extend((at > 0).then_some(b','));
                write(out, key, limit);
                out.push(b':');
                write(out, item, limit);
            }
            out.push(b'}');
        }
    }
}

fn write_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    for byte in String::from_utf8_lossy(bytes).bytes() {
        match byte {
            b'"' | b'\\' => out.extend([b'\\', byte]),
            b'\n' => out.extend(br"\n"),
            b'\r' => out.extend(br"\r"),
            b'\t' => out.extend(br"\t"),
            0x08 => out.extend(br"\b"),
            0x0c => out.extend(br"\f"),
            ..0x20 | 0x7f => write!(out, "\\u{byte:04x}").expect("a Vec takes all bytes"),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}

struct Reader<'a> {
    whole: &'a Bytes,
    rest: &'a [u8],
    /// Of the objects that are being read. Each is allocated at its final size, which halves the memory of small ones.
    entries: Vec<(Val, Val)>,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Option<Val> {
        match self.peek()? {
            b'[' | b'{' if depth >= MAX_DEPTH => None,
            b'[' => self.array(depth + 1),
            b'{' => self.object(depth + 1),
            b'"' => self.string(),
            _ => self.literal(),
        }
    }

    fn array(&mut self, depth: usize) -> Option<Val> {
        self.expect(b'[')?;
        let mut items = Vec::new();
        while self.expect(b']').is_none() {
            if !items.is_empty() {
                self.expect(b',')?;
            }
            items.push(self.value(depth)?);
        }
        Some(Val::Arr(Rc::new(items)))
    }

    fn object(&mut self, depth: usize) -> Option<Val> {
        self.expect(b'{')?;
        let first = self.entries.len();
        while self.expect(b'}').is_none() {
            if self.entries.len() > first {
                self.expect(b',')?;
            }
            let key = self.string()?;
            self.expect(b':')?;
            let value = self.value(depth)?;
            self.entries.push((key, value));
        }
        Some(Val::obj(self.entries.drain(first..).collect::<Map>()))
    }

    #[inline(never)]
    fn literal(&mut self) -> Option<Val> {
        let end = self
            .rest
            .iter()
            .position(|b| b" \t\r\n\"[]{},:".contains(b));
        match self.rest.split_off(..end.unwrap_or(self.rest.len()))? {
            b"null" => Some(Val::Null),
            b"true" => Some(Val::Bool(true)),
            b"false" => Some(Val::Bool(false)),
            other => number::parse(std::str::from_utf8(other).ok()?).map(Val::Num),
        }
    }

    #[inline(never)]
    fn string(&mut self) -> Option<Val> {
        self.expect(b'"')?;
        let mut unescaped = Vec::new();
        loop {
            let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | ..0x20);
            let end = self.rest.iter().position(is_special)?;
            let part = self.rest.split_off(..end)?;
            match self.rest.split_off_first()? {
                b'"' if unescaped.is_empty() && std::str::from_utf8(part).is_ok() => {
                    return Some(Val::utf8_str(self.whole.slice_ref(part)));
                }
                b'"' => {
                    unescaped.extend(part);
                    let text = String::from_utf8_lossy(&unescaped);
                    return Some(Val::utf8_str(text.into_owned()));
                }
                b'\\' => {
                    unescaped.extend(part);
                    unescaped.extend(self.escaped()?.encode_utf8(&mut [0; 4]).bytes());
                }
                _ => return None,
            }
        }
    }

    fn escaped(&mut self) -> Option<char> {
        Some(match *self.rest.split_off_first()? {
            byte @ (b'"' | b'\\' | b'/') => byte.into(),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => match self.code_unit()? {
                high @ 0xd800..0xdc00 => {
                    self.rest = self.rest.strip_prefix(br"\u")?;
                    char::decode_utf16([high, self.code_unit()?]).next()?.ok()?
                }
                unit => char::from_u32(unit.into()).unwrap_or(char::REPLACEMENT_CHARACTER),
            },
            _ => return None,
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let mut digits = self.rest.split_off(..4)?.iter();
        digits.try_fold(0, |unit, digit| {
            Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
        })
    }

    /// Skips white space.
    fn peek(&mut self) -> Option<u8> {
        while let [b' ' | b'\t' | b'\r' | b'\n', rest @ ..] = self.rest {
            self.rest = rest;
        }
        self.rest.first().copied()
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.rest = &self.rest[1..])
    }
}
