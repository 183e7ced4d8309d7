//! One pass over the bytes of a request, against the limits of its message.
//!
//! It builds nothing, so that a small request cannot become a large structure before it is checked, and it accepts
//! no bytes that the generated decoder would refuse: what passes here decodes.

use prost::{
    DecodeError,
    bytes::Buf,
    encoding::{WireType, decode_key, decode_varint},
};

use super::{
    rules::{Choice, Field, Message, Shape, Table, Text},
    violation::{Violations, shown},
};

/// Messages inside each other. Requests of ours have at most six levels; the decoder refuses a hundred.
const DEPTH: usize = 32;
/// Elements of all lists and maps of a request together. An element can be two bytes on the wire and some hundred
/// in memory; so many make a request of 4 MiB at most 30 MiB. An import of 2,000 items has fewer than 80 each.
pub(super) const ELEMENTS: usize = 160_000;

/// Why a walk ended early.
#[derive(Debug)]
pub(super) enum Stop {
    /// These are no bytes of the message.
    Malformed,
    /// More than [`ELEMENTS`].
    TooMany,
}

impl From<DecodeError> for Stop {
    fn from(_: DecodeError) -> Self {
        Self::Malformed
    }
}

pub(super) struct Walk<'a> {
    table: &'a Table,
    elements: usize,
    pub(super) found: Violations,
}

/// What was seen of one field.
#[derive(Clone, Copy, Default)]
struct FieldUse {
    count: usize,
    filled: bool,
}

impl<'a> Walk<'a> {
    pub(super) fn new(table: &'a Table) -> Self {
        Self {
            table,
            elements: 0,
            found: Violations::default(),
        }
    }

    /// Walks one message; `path` leads to it and ends with a dot, or is empty.
    pub(super) fn message(
        &mut self,
        index: usize,
        mut bytes: &[u8],
        path: &str,
        depth: usize,
    ) -> Result<(), Stop> {
        if depth > DEPTH {
            return Err(Stop::Malformed);
        }
        let message = &self.table.messages[index];
        let mut seen = vec![FieldUse::default(); message.fields.len()];
        // The member of each oneof that came last is the one that is set.
        let mut chosen = vec![None; message.choices.len()];
        while bytes.has_remaining() {
            let (number, wire) = decode_key(&mut bytes)?;
            let Some(at) = message.fields.iter().position(|f| f.number == number) else {
                skip(wire, &mut bytes)?;
                continue;
            };
            let field = &message.fields[at];
            let count = &mut seen[at].count;
            let filled = match &field.shape {
                Shape::Varint | Shape::Enum(_) => {
                    self.numbers(field, count, wire, &mut bytes, path)?
                }
                _ => self.field(field, count, wire, &mut bytes, path, depth)?,
            };
            seen[at].filled = filled;
            for (choice, last) in message.choices.iter().zip(&mut chosen) {
                if choice.members.contains(&number) {
                    *last = Some(filled);
                }
            }
        }
        self.counts(message, &seen, path);
        for (choice, last) in message.choices.iter().zip(chosen) {
            self.choice(choice, last, path);
        }
        Ok(())
    }

    /// One occurrence of a field that is no number of variable length; whether it is more than its zero value.
    fn field(
        &mut self,
        field: &Field,
        count: &mut usize,
        wire: WireType,
        bytes: &mut &[u8],
        path: &str,
        depth: usize,
    ) -> Result<bool, Stop> {
        let nth = *count;
        *count += 1;
        if field.many {
            self.element()?;
        }
        let place = || place_of(field, nth, path);
        match &field.shape {
            // They can be packed, so they are not read here.
            Shape::Varint | Shape::Enum(_) => return Err(Stop::Malformed),
            Shape::Fixed32 => skip(expect(wire, WireType::ThirtyTwoBit)?, bytes)?,
            Shape::Fixed64 => skip(expect(wire, WireType::SixtyFourBit)?, bytes)?,
            Shape::Text => {
                let text = text(delimited(wire, bytes)?)?;
                self.text(&field.text, text, field.secret, "", &place);
                return Ok(!text.is_empty());
            }
            Shape::Bytes => {
                let blob = delimited(wire, bytes)?;
                let length = i64::try_from(blob.len()).unwrap_or(i64::MAX);
                if let Some(range) = field.text.length.as_ref().filter(|r| !r.contains(length)) {
                    let rule = format!("length must be {range} bytes, it is {length}");
                    self.found.add(place(), rule);
                }
                return Ok(!blob.is_empty());
            }
            Shape::Map => {
                let (key, value) = entry(delimited(wire, bytes)?)?;
                self.text(&field.key, key, field.secret, "key ", &place);
                let at = || format!("{path}{}[{}]", field.name, shown(key));
                self.text(&field.text, value, field.secret, "", &at);
            }
            Shape::Message(index) => {
                let inner = delimited(wire, bytes)?;
                self.message(*index, inner, &format!("{}.", place()), depth + 1)?;
            }
        }
        Ok(true)
    }

    /// One number, or a packed list of them; whether the last is more than zero.
    fn numbers(
        &mut self,
        field: &Field,
        count: &mut usize,
        wire: WireType,
        bytes: &mut &[u8],
        path: &str,
    ) -> Result<bool, Stop> {
        if wire != WireType::LengthDelimited || !field.many {
            expect(wire, WireType::Varint)?;
            return self.number(field, count, bytes, path);
        }
        let mut packed = delimited(wire, bytes)?;
        let mut filled = false;
        while packed.has_remaining() {
            filled = self.number(field, count, &mut packed, path)?;
        }
        Ok(filled)
    }

    fn number(
        &mut self,
        field: &Field,
        count: &mut usize,
        bytes: &mut &[u8],
        path: &str,
    ) -> Result<bool, Stop> {
        let nth = *count;
        *count += 1;
        if field.many {
            self.element()?;
        }
        let place = || place_of(field, nth, path);
        // Negative numbers stand on the wire as their two's complement.
        let number = decode_varint(bytes)?.cast_signed();
        if let Shape::Enum(values) = &field.shape {
            #[expect(
                clippy::cast_possible_truncation,
                reason = "enums are read so from the wire"
            )]
            let known = values.get_value(number as i32).is_some();
            if !known {
                let rule = format!("{number} is not a value of {}", values.name());
                self.found.add(place(), rule);
            }
        }
        if let Some(range) = field.value.as_ref().filter(|r| !r.contains(number)) {
            let rule = format!("must be {range} (value {number})");
            self.found.add(place(), rule);
        }
        Ok(number != 0)
    }

    fn text(
        &mut self,
        limits: &Text,
        text: &str,
        secret: bool,
        what: &str,
        place: &dyn Fn() -> String,
    ) {
        let value = || {
            if secret {
                String::new()
            } else {
                let name = if what.is_empty() { "value" } else { "key" };
                format!(" ({name} {})", shown(text))
            }
        };
        if let Some(range) = &limits.length {
            let length = i64::try_from(text.chars().count()).unwrap_or(i64::MAX);
            if !range.contains(length) {
                let rule = format!(
                    "{what}length must be {range} characters, it is {length}{}",
                    value()
                );
                self.found.add(place(), rule);
            }
        }
        if let Some(pattern) = &limits.pattern
            && !pattern.whole.is_match(text)
        {
            let rule = format!("{what}must match {}{}", pattern.text, value());
            self.found.add(place(), rule);
        }
    }

    fn counts(&mut self, message: &Message, seen: &[FieldUse], path: &str) {
        for (field, seen) in message.fields.iter().zip(seen) {
            let place = || format!("{path}{}", field.name);
            if field.required && !seen.filled {
                self.found.add(place(), "required, but not given");
            }
            let count = i64::try_from(seen.count).unwrap_or(i64::MAX);
            if let Some(range) = field.size.as_ref().filter(|r| !r.contains(count)) {
                let rule = format!("number of elements must be {range}, it is {count}");
                self.found.add(place(), rule);
            }
            // A text that must have some length is checked where it stands, and here where it is left out.
            if seen.count == 0 && !field.many && matches!(field.shape, Shape::Text) {
                let limits = &field.text;
                let too_short = limits.length.as_ref().filter(|range| !range.contains(0));
                if let Some(range) = too_short.filter(|_| !field.required) {
                    let rule = format!("length must be {range} characters, it is 0");
                    self.found.add(place(), rule);
                }
            }
        }
    }

    fn choice(&mut self, choice: &Choice, last: Option<bool>, path: &str) {
        if last != Some(true) {
            let rule = format!("exactly one of {} must be set", choice.names);
            self.found.add(format!("{path}{}", choice.name), rule);
        }
    }

    fn element(&mut self) -> Result<(), Stop> {
        self.elements += 1;
        if self.elements > ELEMENTS {
            return Err(Stop::TooMany);
        }
        Ok(())
    }
}

/// How an answer names one occurrence of a field.
fn place_of(field: &Field, nth: usize, path: &str) -> String {
    if field.many && !matches!(field.shape, Shape::Map) {
        format!("{path}{}[{nth}]", field.name)
    } else {
        format!("{path}{}", field.name)
    }
}

/// Key and value of an entry of a map; one that is left out is empty.
fn entry(mut bytes: &[u8]) -> Result<(&str, &str), Stop> {
    let (mut key, mut value) = ("", "");
    while bytes.has_remaining() {
        let (number, wire) = decode_key(&mut bytes)?;
        match number {
            1 => key = text(delimited(wire, &mut bytes)?)?,
            2 => value = text(delimited(wire, &mut bytes)?)?,
            _ => skip(wire, &mut bytes)?,
        }
    }
    Ok((key, value))
}

fn expect(wire: WireType, wanted: WireType) -> Result<WireType, Stop> {
    if wire == wanted {
        Ok(wire)
    } else {
        Err(Stop::Malformed)
    }
}

fn text(bytes: &[u8]) -> Result<&str, Stop> {
    std::str::from_utf8(bytes).map_err(|_| Stop::Malformed)
}

fn delimited<'b>(wire: WireType, bytes: &mut &'b [u8]) -> Result<&'b [u8], Stop> {
    expect(wire, WireType::LengthDelimited)?;
    let length = decode_varint(bytes)?;
    take(bytes, usize::try_from(length).unwrap_or(usize::MAX))
}

fn take<'b>(bytes: &mut &'b [u8], length: usize) -> Result<&'b [u8], Stop> {
    let (taken, rest) = bytes.split_at_checked(length).ok_or(Stop::Malformed)?;
    *bytes = rest;
    Ok(taken)
}

fn skip(wire: WireType, bytes: &mut &[u8]) -> Result<(), Stop> {
    match wire {
        WireType::Varint => {
            decode_varint(bytes)?;
        }
        WireType::SixtyFourBit => {
            take(bytes, 8)?;
        }
        WireType::ThirtyTwoBit => {
            take(bytes, 4)?;
        }
        WireType::LengthDelimited => {
            delimited(wire, bytes)?;
        }
        // No field of ours is a group, and no encoder of today writes one.
        WireType::StartGroup | WireType::EndGroup => return Err(Stop::Malformed),
    }
    Ok(())
}
