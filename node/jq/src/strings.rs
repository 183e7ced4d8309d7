//! Functions that read or build strings.
//!
//! The result of `@base64d` keeps its bytes even if they are not UTF-8, so that `tobytes` and a payload can have them.

use std::borrow::Cow;

use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use jaq_json::Val;

use crate::{
    json::{describe, parse_json_bytes},
    number,
};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true),
);

pub(crate) fn text(value: &Val) -> Result<Cow<'_, str>, String> {
    match value {
        Val::TStr(bytes) | Val::BStr(bytes) => Ok(String::from_utf8_lossy(bytes)),
        other => Err(format!("{} is not a string", describe(other))),
    }
}

/// Unlike jq, it accepts white space around the number, such as the end of a line.
pub(crate) fn to_number(value: &Val) -> Result<Val, String> {
    let parsed = match value {
        Val::Num(number) => Some(number.clone()),
        other => text(other)
            .ok()
            .and_then(|text| number::parse(text.trim_ascii())),
    };
    let refused = || format!("{} cannot be parsed as a number", describe(value));
    parsed.map(Val::Num).ok_or_else(refused)
}

pub(crate) fn from_json(value: &Val) -> Result<Val, String> {
    let parsed = match value {
        Val::TStr(bytes) => parse_json_bytes(bytes),
        _ => None,
    };
    parsed.ok_or_else(|| format!("{} cannot be parsed as one JSON value", describe(value)))
}

pub(crate) fn to_bytes(value: &Val) -> Result<Val, String> {
    fn append(out: &mut Vec<u8>, value: &Val) -> Option<()> {
        match value {
            Val::Num(number) => out.push(number::to_integer(number)?.try_into().ok()?),
            Val::TStr(bytes) | Val::BStr(bytes) => out.extend_from_slice(bytes),
            Val::Arr(items) => items.iter().try_for_each(|item| append(out, item))?,
            _ => return None,
        }
        Some(())
    }
    let mut out = Vec::new();
    append(&mut out, value)
        .ok_or_else(|| format!("{} cannot be converted to bytes", describe(value)))?;
    Ok(Val::byte_str(out))
}

/// jq would replace the bytes of a binary reading, and so falsify it.
pub(crate) fn explode(value: &Val) -> Result<Val, String> {
    match text(value)? {
        Cow::Borrowed(text) => Ok(text.chars().map(|c| Val::from(c as usize)).collect()),
        Cow::Owned(_) => Err("cannot explode a string that is not UTF-8; use tobytes".to_owned()),
    }
}

pub(crate) fn implode(value: &Val) -> Result<Val, String> {
    let character = |item: &Val| match item {
        Val::Num(number) => {
            let code = Some(number::to_double(number)).filter(|code| !code.is_nan())?;
            let character = u32::try_from(code as i64).ok().and_then(char::from_u32);
            Some(character.unwrap_or(char::REPLACEMENT_CHARACTER))
        }
        _ => None,
    };
    let text: Option<String> = match value {
        Val::Arr(items) => items.iter().map(character).collect(),
        _ => None,
    };
    let refused = || format!("{} is not an array of code points", describe(value));
    text.map(Val::utf8_str).ok_or_else(refused)
}

/// Also those that overlap.
pub(crate) fn indices(value: &Val, part: &Val) -> Result<Val, String> {
    if let (Val::BStr(bytes), Val::BStr(part)) = (value, part) {
        let starts = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(part));
        return Ok(starts.filter(|_| !part.is_empty()).map(Val::from).collect());
    }
    let (whole, part) = (text(value)?, text(part)?);
    let starts = whole.char_indices().enumerate();
    let starts = starts.filter(|(_, (at, _))| !part.is_empty() && whole[*at..].starts_with(&*part));
    Ok(starts.map(|(index, _)| Val::from(index)).collect())
}

/// Padding is optional, and ends the data.
pub(crate) fn decode_base64(value: &Val) -> Result<Val, String> {
    let text = text(value)?;
    let bytes = BASE64.decode(text.split('=').next().unwrap_or_default());
    let refused = |_| format!("{} is not valid base64 data", describe(value));
    bytes.map(Val::utf8_str).map_err(refused)
}

pub(crate) fn decode_uri(value: &Val) -> Result<Val, String> {
    let text = text(value)?;
    let decode = || {
        let mut parts = text.as_bytes().split(|byte| *byte == b'%');
        let mut out = parts.next()?.to_vec();
        for part in parts {
            let (digits, rest) = part.split_first_chunk::<2>()?;
            let [high, low] = digits.map(|digit| char::from(digit).to_digit(16));
            out.push((high? << 4 | low?) as u8);
            out.extend(rest);
        }
        String::from_utf8(out).ok()
    };
    let refused = || format!("{} is not a valid URI encoding", describe(value));
    decode().map(Val::utf8_str).ok_or_else(refused)
}
