//! PUBLISH, section 3.3.
//!
//! A message is encoded once for all its receivers. [`encode_publish`] returns where the packet identifier is, and
//! [`patch_packet_id`] sets it in the copy for each receiver.

use std::fmt;

use super::read::Reader;
use super::{
    EncodeError, Error, Field, Kind, PacketId, Properties, PropertyId, QoS, Version,
    properties::write_number, write,
};

const DUP: u8 = 0x08;
const QOS: u8 = 0x06;
const RETAIN: u8 = 0x01;
/// The Message Expiry Interval with its identifier.
const EXPIRY_BYTES: usize = 5;

/// A PUBLISH as it lies in the read buffer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Whether it may have been sent before, section 3.3.1.1.
    pub dup: bool,
    /// Its quality of service.
    pub qos: QoS,
    /// Whether it is to be stored, or comes from what was stored, section 3.3.1.3.
    pub retain: bool,
    /// Topic name without wildcards. Empty only if the packet has a topic alias.
    pub topic: &'a str,
    /// `None` at QoS 0 and only there [MQTT-2.3.1-5].
    pub packet_id: Option<PacketId>,
    pub properties: Properties<'a>,
    /// Payload; may be empty.
    pub payload: &'a [u8],
}

impl fmt::Debug for Publish<'_> {
    /// Leaves the payload out: debug output ends in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Publish")
            .field("dup", &self.dup)
            .field("qos", &self.qos)
            .field("retain", &self.retain)
            .field("topic", &self.topic)
            .field("packet_id", &self.packet_id)
            .field("properties", &self.properties)
            .field("payload_len", &self.payload.len())
            .finish()
    }
}

impl<'a> Publish<'a> {
    #[inline(always)]
    pub(super) fn decode(version: Version, flags: u8, body: &'a [u8]) -> Result<Self, Error> {
        let qos = QoS::from_bits((flags >> 1) & 0b11).ok_or(Error::QosReserved)?;
        let dup = flags & DUP != 0;
        if dup && qos == QoS::AtMostOnce && version != Version::V3_1 {
            return Err(Error::DupAtQos0);
        }
        let mut reader = Reader::new(body);
        let is_mqtt5 = version == Version::V5;
        let topic = match body {
            [0, 0, ..] if is_mqtt5 => reader.text(Field::Topic)?,
            _ => reader.topic(Field::Topic)?,
        };
        let packet_id = match qos {
            QoS::AtMostOnce => None,
            QoS::AtLeastOnce | QoS::ExactlyOnce => Some(reader.packet_id(Kind::Publish)?),
        };
        let mut properties = Properties::default();
        if is_mqtt5 {
            properties = Properties::read(&mut reader, Kind::Publish)?;
            if topic.is_empty() && !properties.has_any(PropertyId::TopicAlias.bit()) {
                return Err(Error::Empty {
                    field: Field::Topic,
                });
            }
        }
        Ok(Self {
            dup,
            qos,
            retain: flags & RETAIN != 0,
            topic,
            packet_id,
            properties,
            payload: reader.rest(),
        })
    }
}

/// What [`encode_publish`] writes before the payload.
#[derive(Debug, Clone, Copy)]
pub struct PublishHead<'a> {
    /// Whether it may have been sent before; written as false at QoS 0 [MQTT-3.3.1-2].
    pub dup: bool,
    /// Its quality of service.
    pub qos: QoS,
    pub retain: bool,
    /// Topic name in parts that are written one behind the other, so that a receiver's own form of
    /// it (an alias, a prefix) needs no string of its own.
    pub topic: &'a [&'a str],
    /// `None` at QoS 1 and 2 leaves room, to be filled by [`patch_packet_id`] before it is sent.
    /// Not written at QoS 0.
    pub packet_id: Option<PacketId>,
    /// `None` before MQTT 5.
    pub properties: Option<PublishProperties<'a>>,
}

/// The properties of an outgoing PUBLISH.
#[derive(Debug, Clone, Copy, Default)]
pub struct PublishProperties<'a> {
    /// Encoded properties other than the following.
    pub encoded: &'a [u8],
    pub expiry: Option<u32>,
    pub topic_alias: Option<u16>,
    pub subscription_ids: &'a [u32],
}

impl PublishProperties<'_> {
    #[inline]
    fn len(&self) -> usize {
        let ids = self.subscription_ids.iter();
        let ids: usize = ids.map(|id| 1 + write::varint_len(*id as usize)).sum();
        self.encoded.len()
            + self.expiry.map_or(0, |_| EXPIRY_BYTES)
            + self.topic_alias.map_or(0, |_| 3)
            + ids
    }

    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        write::varint(out, self.len());
        for id in self.subscription_ids {
            write_number(out, PropertyId::SubscriptionId, *id);
        }
        if let Some(alias) = self.topic_alias {
            write_number(out, PropertyId::TopicAlias, alias.into());
        }
        out.extend_from_slice(self.encoded);
        // Last, where `EncodedHead` expects it.
        if let Some(seconds) = self.expiry {
            write_number(out, PropertyId::MessageExpiry, seconds);
        }
    }
}

/// Appends a PUBLISH. Returns where its packet identifier lies, in bytes from the start of the
/// packet; `None` at QoS 0.
///
/// # Errors
///
/// A topic or a packet above what the format can express; `out` is then as it was.
#[inline]
pub fn encode_publish(
    out: &mut Vec<u8>,
    head: &PublishHead<'_>,
    payload: &[u8],
) -> Result<Option<usize>, EncodeError> {
    let packet_id_at = encode_publish_head(out, head, payload.len())?;
    out.extend_from_slice(payload);
    Ok(packet_id_at)
}

/// Appends a PUBLISH up to its payload of `payload_len` bytes, which the caller sends behind it:
/// for large payloads, which are shared and not copied. Returns the same as [`encode_publish`].
///
/// # Errors
///
/// As [`encode_publish`].
#[inline]
pub(crate) fn encode_publish_head(
    out: &mut Vec<u8>,
    head: &PublishHead<'_>,
    payload_len: usize,
) -> Result<Option<usize>, EncodeError> {
    let topic_len: usize = head.topic.iter().map(|part| part.len()).sum();
    let identified = head.qos != QoS::AtMostOnce;
    let head_len = write::field_len(topic_len, Field::Topic)? + if identified { 2 } else { 0 };
    let properties_len = head.properties.as_ref().map(PublishProperties::len);
    let head_len = head_len + properties_len.map_or(0, |len| write::varint_len(len) + len);
    let remaining = write::body_len(head_len.saturating_add(payload_len))?;

    let start = out.len();
    let mut first_byte = Kind::Publish.first_byte() | (head.qos.bits() << 1);
    first_byte |= if head.dup && identified { DUP } else { 0 };
    first_byte |= if head.retain { RETAIN } else { 0 };
    write::header(out, first_byte, remaining);
    write::prefix(out, topic_len);
    // An empty part would still cost a call of `memcpy`.
    for part in head.topic.iter().filter(|part| !part.is_empty()) {
        out.extend_from_slice(part.as_bytes());
    }
    let packet_id_at = identified.then(|| out.len() - start);
    if identified {
        let id = head.packet_id.map_or(0, PacketId::value);
        out.extend_from_slice(&id.to_be_bytes());
    }
    if let Some(properties) = &head.properties {
        properties.write(out);
    }
    Ok(packet_id_at)
}

/// The parts of an MQTT 5 PUBLISH that [`encode_publish`] or [`encode_publish_head`] wrote, to be changed for one receiver
/// without validating them again.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EncodedHead<'a> {
    first_byte: u8,
    /// Empty to send only the alias.
    pub topic: &'a str,
    pub topic_alias: Option<u16>,
    /// Replaces the interval of a packet that has one.
    pub expiry: Option<u32>,
    properties: &'a [u8],
    /// What there is of the payload.
    payload: &'a [u8],
}

/// The topic name in the head of a PUBLISH of any version.
pub(crate) fn topic_of_head(head: &[u8]) -> Option<&str> {
    let (mut reader, field) = (Reader::new(head), Field::Properties);
    reader.byte(field).ok()?;
    reader.varint(field).ok()?;
    std::str::from_utf8(reader.bytes(field).ok()?).ok()
}

impl<'a> EncodedHead<'a> {
    pub(crate) fn split(head: &'a [u8]) -> Option<Self> {
        let (mut reader, field) = (Reader::new(head), Field::Properties);
        let first_byte = reader.byte(field).ok()?;
        reader.varint(field).ok()?;
        let topic = std::str::from_utf8(reader.bytes(field).ok()?).ok()?;
        if first_byte & QOS != 0 {
            reader.u16(field).ok()?;
        }
        let len = reader.varint(field).ok()?;
        let properties = reader.take(len as usize, field).ok()?;
        Some(Self {
            first_byte,
            topic,
            topic_alias: None,
            expiry: None,
            properties,
            payload: reader.rest(),
        })
    }

    /// Appends the packet; the caller sends `shared_len` more bytes of payload behind it.
    pub(crate) fn write(&self, out: &mut Vec<u8>, packet_id: Option<PacketId>, shared_len: usize) {
        let replaced = self.expiry.map_or(0, |_| EXPIRY_BYTES);
        let head = PublishHead {
            dup: self.first_byte & DUP != 0,
            qos: QoS::from_bits((self.first_byte & QOS) >> 1).unwrap_or_default(),
            retain: self.first_byte & RETAIN != 0,
            topic: &[self.topic],
            packet_id,
            properties: Some(PublishProperties {
                encoded: &self.properties[..self.properties.len().saturating_sub(replaced)],
                expiry: self.expiry,
                topic_alias: self.topic_alias,
                subscription_ids: &[],
            }),
        };
        // It was encoded before, and callers stay far below what the format can express.
        let _ = encode_publish_head(out, &head, self.payload.len() + shared_len);
        out.extend_from_slice(self.payload);
    }
}

/// Writes a receiver's own packet identifier into its copy of a shared PUBLISH. `packet` begins at
/// the start of that packet, `packet_id_at` is what its encoder returned.
///
/// An offset beyond `packet` changes nothing.
#[inline]
pub fn patch_packet_id(packet: &mut [u8], packet_id_at: usize, id: PacketId) {
    let place = packet.get_mut(packet_id_at..packet_id_at.saturating_add(2));
    debug_assert!(place.is_some(), "the offset belongs to this packet");
    if let Some(place) = place {
        place.copy_from_slice(&id.value().to_be_bytes());
    }
}
