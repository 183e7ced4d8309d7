//! PUBACK, PUBREC, PUBREL, PUBCOMP and UNSUBACK (sections 3.4 to 3.7 and 3.11).
//!
//! In MQTT 3.1.1 each is only a packet identifier. MQTT 5 uses the same bytes for a success, except in UNSUBACK.

use super::properties::write_packet;
use super::read::Reader;
use super::{
    EncodeError, Error, Field, Kind, Packet, PacketId, Properties, Reason, ReasonCode, Version,
    write,
};

/// A PUBACK, PUBREC, PUBREL or PUBCOMP of MQTT 5 with a reason code of 0x80 or above.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NegativeAck<'a> {
    pub kind: Kind,
    pub packet_id: PacketId,
    pub reason: Reason<'a>,
}

/// `success` makes the packet unless it reports a failure.
#[inline]
pub(super) fn decode<'a>(
    version: Version,
    kind: Kind,
    body: &'a [u8],
    success: fn(PacketId) -> Packet<'a>,
) -> Result<Packet<'a>, Error> {
    let mut reader = Reader::new(body);
    let packet_id = reader.packet_id(kind)?;
    if version != Version::V5 || reader.is_empty() {
        reader.end(kind)?;
        return Ok(success(packet_id));
    }
    let (code, properties) = read_reason(reader, kind)?;
    if !code.is_failure() {
        return Ok(success(packet_id));
    }
    let reason = Reason::read(code, properties);
    Ok(Packet::NegativeAck(NegativeAck {
        kind,
        packet_id,
        reason,
    }))
}

/// The end of an MQTT 5 packet: a reason code, and properties unless they are omitted.
pub(super) fn read_reason(
    mut reader: Reader<'_>,
    kind: Kind,
) -> Result<(ReasonCode, Properties<'_>), Error> {
    let code = ReasonCode::read(reader.byte(Field::ReturnCode)?, kind)?;
    if reader.is_empty() {
        return Ok((code, Properties::default()));
    }
    let properties = Properties::read(&mut reader, kind)?;
    reader.end(kind)?;
    Ok((code, properties))
}

pub(super) fn decode_unsuback(version: Version, body: &[u8]) -> Result<PacketId, Error> {
    let kind = Kind::Unsuback;
    let mut reader = Reader::new(body);
    let id = reader.packet_id(kind)?;
    if version != Version::V5 {
        return reader.end(kind).map(|()| id);
    }
    Properties::read(&mut reader, kind)?;
    if reader.is_empty() {
        return Err(Error::NoEntries { kind });
    }
    for &value in reader.rest() {
        ReasonCode::read(value, kind)?;
    }
    Ok(id)
}

/// Appends a PUBACK, section 3.4.
#[inline]
pub fn encode_puback(out: &mut Vec<u8>, id: PacketId) {
    write::only_packet_id(out, Kind::Puback, id);
}

/// Appends a PUBREC, section 3.5.
pub fn encode_pubrec(out: &mut Vec<u8>, id: PacketId) {
    write::only_packet_id(out, Kind::Pubrec, id);
}

/// Appends a PUBREL, section 3.6.
pub fn encode_pubrel(out: &mut Vec<u8>, id: PacketId) {
    write::only_packet_id(out, Kind::Pubrel, id);
}

/// Appends a PUBCOMP, section 3.7.
pub fn encode_pubcomp(out: &mut Vec<u8>, id: PacketId) {
    write::only_packet_id(out, Kind::Pubcomp, id);
}

/// Appends an UNSUBACK, section 3.11.
pub fn encode_unsuback(out: &mut Vec<u8>, id: PacketId) {
    write::only_packet_id(out, Kind::Unsuback, id);
}

/// Appends an UNSUBACK of MQTT 5, with one code for each filter.
///
/// # Errors
///
/// More codes than a packet can hold; `out` is then as it was.
pub(crate) fn encode_unsuback5(
    out: &mut Vec<u8>,
    id: PacketId,
    codes: &[ReasonCode],
) -> Result<(), EncodeError> {
    let codes: Vec<u8> = codes.iter().map(|code| code.0).collect();
    write_packet(out, Kind::Unsuback, &id.value().to_be_bytes(), None, &codes)
}

/// Appends an acknowledgement of MQTT 5 that reports a failure.
///
/// # Errors
///
/// The reason string is too long; `out` is then as it was.
pub(crate) fn encode_negative_ack(
    out: &mut Vec<u8>,
    ack: &NegativeAck<'_>,
) -> Result<(), EncodeError> {
    let [high, low] = ack.packet_id.value().to_be_bytes();
    let head = [high, low, ack.reason.code.0];
    if ack.reason.text.is_empty() {
        write::header(out, ack.kind.first_byte(), head.len());
        out.extend_from_slice(&head);
        return Ok(());
    }
    write_packet(out, ack.kind, &head, ack.reason.property(), &[])
}
