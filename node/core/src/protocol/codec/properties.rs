//! Properties of MQTT 5, section 2.2.2.
//!
//! They are validated once, when their packet is decoded, and stay encoded: most are forwarded without being read.

use std::fmt;

use super::property_id::Encoding;
use super::read::Reader;
use super::{EncodeError, Error, Field, Kind, PropertyId, Reason, ReasonCode, write};

impl PropertyId {
    /// The property with a numeric value.
    pub fn number(self, value: impl Into<u32>) -> Property<'static> {
        (self, Value::Number(value.into()))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Number(u32),
    Text(&'a str),
    Binary(&'a [u8]),
    Pair(&'a str, &'a str),
}

pub type Property<'a> = (PropertyId, Value<'a>);

/// The valid properties of one packet, as they are encoded. Empty before MQTT 5.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Properties<'a> {
    bytes: &'a [u8],
    /// The bits of those that are present.
    present: u64,
}

impl<'a> Properties<'a> {
    /// Reads the property length and the properties.
    #[inline]
    pub(super) fn read(reader: &mut Reader<'a>, kind: Kind) -> Result<Self, Error> {
        match Self::read_bytes(reader)? {
            [] => Ok(Self::default()),
            bytes => Self::parse(bytes, kind),
        }
    }

    pub(super) fn read_will(reader: &mut Reader<'a>) -> Result<Self, Error> {
        Self::parse_will(Self::read_bytes(reader)?)
    }

    #[inline]
    fn read_bytes(reader: &mut Reader<'a>) -> Result<&'a [u8], Error> {
        let len = reader.varint(Field::Properties)?;
        reader.take(len as usize, Field::Properties)
    }

    /// Validates the properties of a packet, without their length.
    ///
    /// # Errors
    /// A property is unknown, malformed, repeated, out of range or not allowed in this packet.
    pub fn parse(bytes: &'a [u8], kind: Kind) -> Result<Self, Error> {
        Self::validate(bytes, kind, PropertyId::WillDelay.bit())
    }

    /// As [`Self::parse`], for a will.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_will(bytes: &'a [u8]) -> Result<Self, Error> {
        let excluded = PropertyId::TopicAlias.bit() | PropertyId::SubscriptionId.bit();
        Self::validate(bytes, Kind::Publish, excluded)
    }

    fn validate(bytes: &'a [u8], kind: Kind, excluded: u64) -> Result<Self, Error> {
        let (mut reader, mut present) = (Reader::new(bytes), 0);
        while !reader.is_empty() {
            let id = match skip_plain(reader.rest()) {
                Some((id, rest)) => {
                    reader = Reader::new(rest);
                    id
                }
                None => next(&mut reader)?.0,
            };
            if !id.is_allowed_in(kind) || id.bit() & excluded != 0 {
                return Err(Error::PropertyNotAllowed { id });
            }
            let may_repeat = id == PropertyId::UserProperty
                || (id == PropertyId::SubscriptionId && kind == Kind::Publish);
            if present & id.bit() != 0 && !may_repeat {
                return Err(Error::PropertyRepeated { id });
            }
            present |= id.bit();
        }
        Ok(Self { bytes, present })
    }

    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// Whether one of a set of properties is present; see [`PropertyId::bit`].
    #[inline]
    pub fn has_any(self, set: u64) -> bool {
        self.present & set != 0
    }

    /// All of them, in order.
    pub fn iter(self) -> impl Iterator<Item = Property<'a>> {
        let mut reader = Reader::new(self.bytes);
        // They were validated, so only their end is an error.
        std::iter::from_fn(move || next(&mut reader).ok())
    }

    pub fn number(self, id: PropertyId) -> Option<u32> {
        match self.value(id)? {
            Value::Number(number) => Some(number),
            _ => None,
        }
    }

    pub fn text(self, id: PropertyId) -> Option<&'a str> {
        match self.value(id)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    fn value(self, id: PropertyId) -> Option<Value<'a>> {
        if !self.has_any(id.bit()) {
            return None;
        }
        let (_, value) = self.iter().find(|(other, _)| *other == id)?;
        Some(value)
    }

    /// Splits off the last property, if it is a user property with this name. Returns the others, and its value.
    pub fn split_last(self, name: &str) -> Option<(Self, &'a str)> {
        let (mut reader, mut present) = (Reader::new(self.bytes), 0);
        loop {
            let bytes = &self.bytes[..self.bytes.len() - reader.rest().len()];
            match next(&mut reader).ok()? {
                (_, Value::Pair(last, value)) if reader.is_empty() && last == name => {
                    return Some((Self { bytes, present }, value));
                }
                (id, _) => present |= id.bit(),
            }
        }
    }

    /// The encoded properties without those of a set. They are copied to `scratch` only if one is removed.
    pub fn without(self, set: u64, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        if !self.has_any(set) {
            return self.bytes;
        }
        scratch.clear();
        let mut reader = Reader::new(self.bytes);
        loop {
            let before = reader.rest();
            let Ok((id, _)) = next(&mut reader) else {
                return scratch;
            };
            if id.bit() & set == 0 {
                scratch.extend_from_slice(&before[..before.len() - reader.rest().len()]);
            }
        }
    }
}

impl fmt::Debug for Properties<'_> {
    /// Leaves the values out: debug output ends in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.iter().map(|(id, _)| id))
            .finish()
    }
}

/// Skips a property whose texts are plain ASCII, which needs no further validation.
/// Returns its identifier and what follows; `None` for any other, valid or not.
#[inline]
fn skip_plain(bytes: &[u8]) -> Option<(PropertyId, &[u8])> {
    let (&byte, rest) = bytes.split_first()?;
    let id = PropertyId::from_byte(byte)?;
    let is_text = |byte: u8| byte.wrapping_sub(1) < 0x7f;
    let rest = match id.encoding() {
        Encoding::Text => skip_text(rest, is_text)?,
        Encoding::Pair => skip_text(skip_text(rest, is_text)?, is_text)?,
        Encoding::Topic if !rest.starts_with(&[0, 0]) => {
            skip_text(rest, |byte| is_text(byte) & (byte != b'+') & (byte != b'#'))?
        }
        _ => return None,
    };
    Some((id, rest))
}

#[inline]
fn skip_text(bytes: &[u8], is_plain: impl Fn(u8) -> bool) -> Option<&[u8]> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
    // No early exit, so that the compiler can use vector instructions.
    text.iter()
        .fold(true, |all, byte| all & is_plain(*byte))
        .then_some(rest)
}

#[inline]
fn next<'a>(reader: &mut Reader<'a>) -> Result<Property<'a>, Error> {
    let value = reader.byte(Field::Properties)?;
    let id = PropertyId::from_byte(value).ok_or(Error::UnknownProperty { value })?;
    let field = Field::Property(id);
    let number = match id.encoding() {
        Encoding::Text => return Ok((id, Value::Text(reader.text(field)?))),
        Encoding::Topic => return Ok((id, Value::Text(reader.topic(field)?))),
        Encoding::Binary => return Ok((id, Value::Binary(reader.bytes(field)?))),
        Encoding::Pair => return Ok((id, Value::Pair(reader.text(field)?, reader.text(field)?))),
        Encoding::Flag => reader.byte(field)?.into(),
        Encoding::U16 | Encoding::NonZeroU16 => reader.u16(field)?.into(),
        Encoding::U32 | Encoding::NonZeroU32 => reader.u32(field)?,
        Encoding::NonZeroVarint => reader.varint(field)?,
    };
    let is_valid = match id.encoding() {
        Encoding::Flag => number <= 1,
        Encoding::NonZeroU16 | Encoding::NonZeroU32 | Encoding::NonZeroVarint => number != 0,
        _ => true,
    };
    if !is_valid {
        return Err(Error::PropertyValue { id, value: number });
    }
    Ok((id, Value::Number(number)))
}

/// Encodes properties, without their length. A number is truncated to the size of its property.
///
/// # Errors
/// [`EncodeError::FieldTooLong`].
pub fn encode_properties<'a>(
    properties: impl IntoIterator<Item = Property<'a>>,
) -> Result<Vec<u8>, EncodeError> {
    let mut out = Vec::new();
    for (id, value) in properties {
        let fields: &[&[u8]] = match value {
            Value::Number(number) => {
                write_number(&mut out, id, number);
                continue;
            }
            Value::Text(text) => &[text.as_bytes()],
            Value::Binary(bytes) => &[bytes],
            Value::Pair(name, value) => &[name.as_bytes(), value.as_bytes()],
        };
        out.push(id as u8);
        for field in fields {
            write::field_len(field.len(), Field::Property(id))?;
            write::bytes(&mut out, field);
        }
    }
    Ok(out)
}

#[inline]
pub(super) fn write_number(out: &mut Vec<u8>, id: PropertyId, number: u32) {
    out.push(id as u8);
    let bytes = number.to_be_bytes();
    match id.encoding() {
        Encoding::Flag => out.push(bytes[3]),
        Encoding::U16 | Encoding::NonZeroU16 => out.extend_from_slice(&bytes[2..]),
        Encoding::NonZeroVarint => write::varint(out, number as usize),
        _ => out.extend_from_slice(&bytes),
    }
}

impl<'a> Reason<'a> {
    pub(super) fn read(code: ReasonCode, properties: Properties<'a>) -> Self {
        code.because(
            properties
                .text(PropertyId::ReasonString)
                .unwrap_or_default(),
        )
    }

    /// The Reason String as a property.
    pub(crate) fn property(self) -> Option<Property<'a>> {
        (!self.text.is_empty()).then_some((PropertyId::ReasonString, Value::Text(self.text)))
    }
}

/// Appends an MQTT 5 packet of a variable header, properties and a payload.
pub(super) fn write_packet<'a>(
    out: &mut Vec<u8>,
    kind: Kind,
    head: &[u8],
    list: impl IntoIterator<Item = Property<'a>>,
    payload: &[u8],
) -> Result<(), EncodeError> {
    let encoded = encode_properties(list)?;
    let len = head.len() + write::properties_len(Some(&encoded)) + payload.len();
    write::header(out, kind.first_byte(), write::body_len(len)?);
    out.extend_from_slice(head);
    write::properties(out, Some(&encoded));
    out.extend_from_slice(payload);
    Ok(())
}
