//! A message as a stream stores it. Streams keep records for days, so this format omits absent fields and the derived key.
//!
//! Little-endian: the length of the rest (u32), the time (i64) and the serial number (u64). Then in postcard: the flags, the
//! client ID, the topic, and the optional fields in the order of their flags. The properties and the payload follow.

use serde::{Deserialize, Serialize};

use crate::{
    protocol::{body::BodyRef, codec::QoS},
    state::{
        PostcardError,
        integrations::{IntegrationRecord, Provenance},
        spools::{Block, SpoolId},
    },
    time::{ClusterTime, WallTime},
};

// The flags of a client's message fit the first byte of the varint.
const QOS: u16 = 0b11;
const IS_RETAINED: u16 = 1 << 2;
const HAS_DEVICE: u16 = 1 << 3;
const HAS_USERNAME: u16 = 1 << 4;
const HAS_EXPIRY: u16 = 1 << 5;
const HAS_PROPERTIES: u16 = 1 << 6;
const HAS_KEY: u16 = 1 << 7;
const HAS_BRIDGE: u16 = 1 << 8;
const IS_REPUBLISHED: u16 = 1 << 9;
const HAS_ARRIVAL: u16 = 1 << 10;
const HAS_SOURCE: u16 = 1 << 11;

impl<'a> IntegrationRecord<'a> {
    /// Encodes it in the format of `spool`, which is a stream or belongs to an integration.
    pub(crate) fn encode_for(&self, spool: SpoolId, out: &mut Vec<u8>) {
        match spool.is_of_stream() {
            true => self.encode_for_stream(out),
            false => self.encode(out),
        }
    }

    /// A block of this record alone, in the format of `spool`.
    pub(crate) fn to_block_for(self, spool: SpoolId, time: ClusterTime) -> Block {
        let mut data = Vec::new();
        self.encode_for(spool, &mut data);
        Block {
            data: data.into(),
            records: 1,
            time,
        }
    }

    fn encode_for_stream(&self, out: &mut Vec<u8>) {
        debug_assert!(self.event.is_none() && self.failure.is_none());
        let (start, body, origin) = (out.len(), self.body, self.provenance);
        let username = Some(self.username).filter(|name| !name.is_empty());
        let property_bytes = Some(body.properties.len()).filter(|length| *length > 0);
        let bridge = origin.and_then(|origin| origin.bridge);
        let source = Some(self.source().to_le_bytes()).filter(|bytes| *bytes != [0; 8]);
        let flags = [
            (self.is_retained, IS_RETAINED),
            (self.device.is_some(), HAS_DEVICE),
            (username.is_some(), HAS_USERNAME),
            (body.expiry.is_some(), HAS_EXPIRY),
            (property_bytes.is_some(), HAS_PROPERTIES),
            (self.assigned_key.is_some(), HAS_KEY),
            (bridge.is_some(), HAS_BRIDGE),
            (origin.is_some_and(|one| one.is_republished), IS_REPUBLISHED),
            (self.arrival.is_some(), HAS_ARRIVAL),
            (source.is_some(), HAS_SOURCE),
        ];
        let flags = flags.iter().map(|(is_set, flag)| u16::from(*is_set) * flag);
        let flags = flags.sum::<u16>() | self.qos as u16;

        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.at.0.to_le_bytes());
        out.extend_from_slice(&origin.map_or(0, |origin| origin.serial).to_le_bytes());
        put(out, Some((flags, self.client_id, self.topic)));
        put(out, self.device);
        put(out, username);
        put(out, body.expiry);
        put(out, property_bytes);
        put(out, self.assigned_key);
        put(out, bridge);
        put(out, self.arrival);
        put(out, source);
        out.extend_from_slice(body.properties);
        out.extend_from_slice(body.payload);
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    pub fn decode_from_stream(record: &'a [u8]) -> Option<Self> {
        let (at, rest) = record.get(4..)?.split_first_chunk()?;
        let (serial, rest) = rest.split_first_chunk()?;
        let ((flags, client_id, topic), rest) = postcard::take_from_bytes(rest).ok()?;
        let mut fields = OptionalFields { flags, rest };
        let device = fields.take(HAS_DEVICE).ok()?;
        let username = fields.take(HAS_USERNAME).ok()?.unwrap_or("");
        let expiry = fields.take(HAS_EXPIRY).ok()?;
        let property_bytes = fields.take(HAS_PROPERTIES).ok()?.unwrap_or(0);
        let assigned_key = fields.take(HAS_KEY).ok()?;
        let bridge = fields.take(HAS_BRIDGE).ok()?;
        let arrival = fields.take(HAS_ARRIVAL).ok()?;
        let provenance = Provenance {
            serial: u64::from_le_bytes(*serial),
            bridge,
            is_republished: flags & IS_REPUBLISHED != 0,
            replay: None,
            source: fields.take(HAS_SOURCE).ok()?.map_or(0, u64::from_le_bytes),
        };
        let (properties, payload) = fields.rest.split_at_checked(property_bytes)?;
        Some(Self {
            at: WallTime(i64::from_le_bytes(*at)),
            device,
            username,
            client_id,
            topic,
            qos: QoS::from_bits((flags & QOS) as u8)?,
            is_retained: flags & IS_RETAINED != 0,
            body: BodyRef {
                payload,
                properties,
                expiry,
            },
            event: None,
            failure: None,
            assigned_key,
            provenance: (provenance.serial != 0 || provenance.source != 0).then_some(provenance),
            arrival,
        })
    }
}

#[inline]
fn put(out: &mut Vec<u8>, field: Option<impl Serialize>) {
    if let Some(value) = field {
        postcard::to_extend(&value, out).expect("a Vec takes all bytes");
    }
}

struct OptionalFields<'a> {
    flags: u16,
    rest: &'a [u8],
}

impl<'a> OptionalFields<'a> {
    fn take<T: Deserialize<'a>>(&mut self, flag: u16) -> Result<Option<T>, PostcardError> {
        if self.flags & flag == 0 {
            return Ok(None);
        }
        let (value, rest) = postcard::take_from_bytes(self.rest)?;
        self.rest = rest;
        Ok(Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ids::{LogPosition, ResourceId},
        protocol::origin::MessageKind,
        state::{
            integrations::Arrival,
            spools::{ChunkTimes, SpoolRecord},
        },
    };

    fn record(flags: u16) -> IntegrationRecord<'static> {
        let has = |flag| flags & flag != 0;
        IntegrationRecord {
            at: WallTime(0x0102),
            device: has(HAS_DEVICE).then_some(ResourceId::HIGHEST),
            username: if has(HAS_USERNAME) { "user" } else { "" },
            client_id: "id",
            topic: "t",
            qos: QoS::from_bits((flags & QOS).min(2) as u8).unwrap(),
            is_retained: has(IS_RETAINED),
            body: BodyRef {
                payload: b"payload",
                properties: if has(HAS_PROPERTIES) { b"PP" } else { b"" },
                expiry: has(HAS_EXPIRY).then_some(5),
            },
            assigned_key: has(HAS_KEY).then_some(6),
            provenance: Some(Provenance {
                serial: 1 << 63 | 3,
                bridge: has(HAS_BRIDGE).then_some(SpoolId(LogPosition(7))),
                is_republished: has(IS_REPUBLISHED),
                replay: None,
                source: u64::from(has(HAS_SOURCE)) * 8,
            }),
            arrival: has(HAS_ARRIVAL).then_some(Arrival {
                wall: WallTime(9),
                cluster: ClusterTime(10),
                kind: MessageKind::Expired,
            }),
            ..IntegrationRecord::default()
        }
    }

    fn encoded(flags: u16) -> Vec<u8> {
        let mut bytes = Vec::new();
        record(flags).encode_for_stream(&mut bytes);
        bytes
    }

    #[test]
    fn every_combination_of_fields_round_trips() {
        for flags in 0..2 * HAS_SOURCE {
            let (bytes, record) = (encoded(flags), record(flags));
            assert_eq!(SpoolRecord::split(&bytes), Some((&bytes[..], &[][..])));
            assert_eq!(ChunkTimes::of_record(&bytes), Some(record.at));
            assert_eq!(IntegrationRecord::decode_from_stream(&bytes), Some(record));
            if record.arrival.is_some() && record.assigned_key.is_none() {
                let of_integration = record.to_block(ClusterTime(0)).data;
                assert_eq!(IntegrationRecord::decode(&of_integration), Some(record));
            }
            for end in 0..bytes.len() - record.body.payload.len() {
                assert_eq!(IntegrationRecord::decode_from_stream(&bytes[..end]), None);
            }
        }
    }

    #[test]
    fn the_stored_bytes_do_not_change() {
        let plain = b"\x1d\0\0\0\x02\x01\0\0\0\0\0\0\x03\0\0\0\0\0\0\x80\x01\x02id\x01tpayload";
        assert_eq!(encoded(1), plain);
        let full = b"\xfe\x07\x02id\x01t\x14zzzzzzzzzzzzzzzzzzzz\x04user\x05\x02\x06\x07PPpayload";
        assert_eq!(encoded(0x3fe)[20..], *full);
        let of_site = b"\x81\x18\x02id\x01t\x12\x0a\x01\x08\0\0\0\0\0\0\0payload";
        assert_eq!(encoded(1 | HAS_ARRIVAL | HAS_SOURCE)[20..], *of_site);
    }
}
