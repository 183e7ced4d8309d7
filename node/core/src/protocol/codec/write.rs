//! What the encoders in this folder share: fixed header, text, and the checks of lengths.
//!
//! All lengths are checked before the first byte is appended, so that a refused packet leaves the
//! write buffer as it was.

use super::{EncodeError, Field, Kind, PacketId};

/// The largest remaining length, in bytes: four digits to the base 128.
pub(super) const MAX_REMAINING: usize = 268_435_455;

/// Appends the fixed header. `remaining` comes from [`body_len`], so it fits four digits.
#[inline]
pub(super) fn header(out: &mut Vec<u8>, first_byte: u8, remaining: usize) {
    debug_assert!(remaining <= MAX_REMAINING, "lengths are checked before");
    out.push(first_byte);
    varint(out, remaining);
}

#[inline]
pub(super) fn varint(out: &mut Vec<u8>, value: usize) {
    let mut rest = value;
    loop {
        let digit = (rest & 0x7f) as u8;
        rest >>= 7;
        if rest == 0 {
            out.push(digit);
            return;
        }
        out.push(digit | 0x80);
    }
}

/// Checks the length of a body.
#[inline]
pub(super) const fn body_len(len: usize) -> Result<usize, EncodeError> {
    if len > MAX_REMAINING {
        return Err(EncodeError::BodyTooLong { len });
    }
    Ok(len)
}

/// The length of a field with its two-byte prefix.
#[inline]
pub(super) fn field_len(len: usize, field: Field) -> Result<usize, EncodeError> {
    if len > usize::from(u16::MAX) {
        return Err(EncodeError::FieldTooLong { field, len });
    }
    Ok(2 + len)
}

/// Appends bytes behind a two-byte length; the length was checked by [`field_len`].
#[inline]
pub(super) fn bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    prefix(out, bytes.len());
    out.extend_from_slice(bytes);
}

#[inline]
pub(super) fn prefix(out: &mut Vec<u8>, len: usize) {
    debug_assert!(len <= usize::from(u16::MAX), "lengths are checked before");
    out.extend_from_slice(&(len as u16).to_be_bytes());
}

#[inline]
pub(super) fn packet_id(out: &mut Vec<u8>, id: PacketId) {
    out.extend_from_slice(&id.value().to_be_bytes());
}

/// Appends a packet that is a packet identifier and nothing else.
#[inline]
pub(super) fn only_packet_id(out: &mut Vec<u8>, kind: Kind, id: PacketId) {
    let [high, low] = id.value().to_be_bytes();
    out.extend_from_slice(&[kind.first_byte(), 2, high, low]);
}

/// Bytes that [`varint`] writes.
#[inline]
pub(super) const fn varint_len(value: usize) -> usize {
    match value {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}

/// The length of encoded properties with their prefix; 0 before MQTT 5.
pub(super) fn properties_len(properties: Option<&[u8]>) -> usize {
    properties.map_or(0, |bytes| varint_len(bytes.len()) + bytes.len())
}

/// Appends encoded properties behind their length; nothing before MQTT 5.
pub(super) fn properties(out: &mut Vec<u8>, properties: Option<&[u8]>) {
    if let Some(bytes) = properties {
        varint(out, bytes.len());
        out.extend_from_slice(bytes);
    }
}
