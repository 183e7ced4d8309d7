//! DISCONNECT, section 3.14. Before MQTT 5 it has no body, and only clients send it.

use super::properties::write_packet;
use super::read::Reader;
use super::{
    EncodeError, Error, Kind, Packet, Properties, Property, Reason, ReasonCode, Version, ack,
};

/// A DISCONNECT of MQTT 5 with a reason code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disconnect5<'a> {
    pub reason: Reason<'a>,
    pub properties: Properties<'a>,
}

pub(super) fn decode(version: Version, body: &[u8]) -> Result<Packet<'_>, Error> {
    let reader = Reader::new(body);
    if version != Version::V5 || reader.is_empty() {
        return reader.end(Kind::Disconnect).map(|()| Packet::Disconnect);
    }
    let (code, properties) = ack::read_reason(reader, Kind::Disconnect)?;
    let reason = Reason::read(code, properties);
    Ok(Packet::Disconnect5(Disconnect5 { reason, properties }))
}

/// Appends a normal DISCONNECT of any version.
pub fn encode_disconnect(out: &mut Vec<u8>) {
    out.extend_from_slice(&[Kind::Disconnect.first_byte(), 0]);
}

/// Appends a DISCONNECT of MQTT 5.
///
/// # Errors
///
/// A property is too long; `out` is then as it was.
pub fn encode_disconnect5<'a>(
    out: &mut Vec<u8>,
    code: ReasonCode,
    properties: impl IntoIterator<Item = Property<'a>>,
) -> Result<(), EncodeError> {
    write_packet(out, Kind::Disconnect, &[code.0], properties, &[])
}
