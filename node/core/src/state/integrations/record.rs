//! A message or event as the spools of an integration store it.
//!
//! The length of the rest (u32, little-endian), the key (u64), the header in postcard, the properties, the payload.

use std::{fmt, hash::Hasher};

use serde::{Deserialize, Serialize};
use siphasher::{
    sip::SipHasher13,
    sip128::{self, Hasher128},
};

use crate::{
    ids::{LogPosition, ResourceId},
    protocol::{body::BodyRef, codec::QoS, origin::MessageKind},
    state::{
        integrations::{ConnectionEvent, Integration, Provenance},
        spools::Block,
    },
    time::{ClusterTime, WallTime},
};

/// A message or connection event that waits for an integration. Spools store it with [`Self::encode`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IntegrationRecord<'a> {
    /// When it was published, on the clock of the publisher's node, which may be that of a site.
    pub at: WallTime,
    /// The device that published or connected; `None` for a registry or broker.
    pub device: Option<ResourceId>,
    /// The user that published or connected, from feature level 8 on.
    pub username: &'a str,
    /// Empty for a message of the API or of an inbound bridge.
    pub client_id: &'a str,
    /// Canonical. Empty for an event.
    pub topic: &'a str,
    pub qos: QoS,
    pub is_retained: bool,
    /// The body, with the expiry interval that it had at its arrival. Empty for an event.
    pub body: BodyRef<'a>,
    pub event: Option<ConnectionEvent>,
    /// Of a dead letter, also after it was replayed.
    pub failure: Option<Failure<'a>>,
    /// Takes the place of the hash of the [key](Self::key).
    pub assigned_key: Option<u64>,
    /// If a stream keeps the message, if it comes from a site, or if it is the dead letter of an inbound one.
    pub provenance: Option<Provenance>,
    pub arrival: Option<Arrival>,
}

/// Stored by the position of its fields.
#[derive(Serialize, Deserialize)]
struct Header<'a> {
    at: WallTime,
    device: Option<ResourceId>,
    client_id: &'a str,
    topic: &'a str,
    #[serde(borrow)]
    qos: ExtendedQos<'a>,
    is_retained: bool,
    event: Option<ConnectionEvent>,
    #[serde(borrow)]
    failure: Option<Failure<'a>>,
    expiry: Option<u32>,
    property_bytes: usize,
}

/// What later releases have added to the header. The first three variants are encoded exactly as [`QoS`] is.
#[derive(Serialize, Deserialize)]
enum ExtendedQos<'a> {
    AtMostOnce,
    AtLeastOnce,
    ExactlyOnce,
    WithUsername(QoS, &'a str),
    WithProvenance(QoS, &'a str, Provenance),
    Replayed(QoS, &'a str, Provenance, LogPosition),
    /// The provenance is followed by its replay and its source.
    WithArrival(
        QoS,
        &'a str,
        Arrival,
        Option<(Provenance, Option<LogPosition>, u64)>,
    ),
}

/// From feature level 11 on, a record has this if its message expires or comes from a site. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    pub wall: WallTime,
    pub cluster: ClusterTime,
    pub kind: MessageKind,
}

/// Why a message became a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure<'a> {
    /// The message's first offset in the backlog, which its ID depends on.
    pub offset: u64,
    pub at: WallTime,
    pub error: &'a str,
}

/// A UUID of version 7 that stays the same when its message is repeated or replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub [u8; 16]);

impl<'a> IntegrationRecord<'a> {
    /// Records with the same key stay in order. It is the device of the topic, else the publisher: its device, or its
    /// client ID.
    pub fn key(&self) -> &str {
        let of_topic = self
            .topic
            .strip_prefix("$devices/")
            .and_then(|rest| rest.split('/').next());
        of_topic
            .or_else(|| self.device.as_ref().map(ResourceId::as_str))
            .unwrap_or(self.client_id)
    }

    pub fn hashed_key(&self) -> u64 {
        self.assigned_key
            .unwrap_or_else(|| SipHasher13::new().hash(self.key().as_bytes()))
    }

    /// The number by which the message is identified, in place of its present `offset`, once it has moved between spools.
    pub fn serial(&self, offset: u64) -> u64 {
        let first = self.failure.map_or(offset, |failure| failure.offset);
        self.provenance.map_or(first, |origin| origin.serial)
    }

    /// See [`Provenance::source`].
    pub fn source(&self) -> u64 {
        self.provenance.map_or(0, |origin| origin.source)
    }

    /// The replay of a stream that has put it into a backlog, if any.
    pub fn replay(&self) -> Option<LogPosition> {
        self.provenance?.replay
    }

    /// `offset` is the record's own. The time is part of the ID, since offsets recur after a backup is restored.
    pub fn id(&self, integration: &Integration, offset: u64) -> MessageId {
        let offset = self.serial(offset);
        let mut hasher = sip128::SipHasher13::new();
        hasher.write(integration.id.as_str().as_bytes());
        for number in [integration.spool.0.0, offset, self.at.0.cast_unsigned()] {
            hasher.write(&number.to_le_bytes());
        }
        if self.source() != 0 {
            hasher.write(&self.source().to_le_bytes());
        }
        let mut id = hasher.finish128().as_bytes();
        id[..6].copy_from_slice(&(self.at.0 / 1_000_000).to_be_bytes()[2..]);
        id[6] = id[6] & 0x0f | 0x70;
        id[8] = id[8] & 0x3f | 0x80;
        MessageId(id)
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let (start, body) = (out.len(), self.body);
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.hashed_key().to_le_bytes());
        let qos = match (self.qos, self.username, self.provenance) {
            (qos, name, origin) if let Some(arrival) = self.arrival => {
                let origin = origin.map(|origin| (origin, origin.replay, origin.source));
                ExtendedQos::WithArrival(qos, name, arrival, origin)
            }
            (qos, name, Some(origin)) => match origin.replay {
                Some(replay) => ExtendedQos::Replayed(qos, name, origin, replay),
                None => ExtendedQos::WithProvenance(qos, name, origin),
            },
            (QoS::AtMostOnce, "", None) => ExtendedQos::AtMostOnce,
            (QoS::AtLeastOnce, "", None) => ExtendedQos::AtLeastOnce,
            (QoS::ExactlyOnce, "", None) => ExtendedQos::ExactlyOnce,
            (qos, name, None) => ExtendedQos::WithUsername(qos, name),
        };
        let header = Header {
            at: self.at,
            device: self.device,
            client_id: self.client_id,
            topic: self.topic,
            qos,
            is_retained: self.is_retained,
            event: self.event,
            failure: self.failure,
            expiry: body.expiry,
            property_bytes: body.properties.len(),
        };
        postcard::to_extend(&header, out).expect("a Vec takes all bytes");
        out.extend_from_slice(body.properties);
        out.extend_from_slice(body.payload);
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    pub fn decode(record: &'a [u8]) -> Option<Self> {
        let (header, rest): (Header<'a>, _) = postcard::take_from_bytes(record.get(12..)?).ok()?;
        let (properties, payload) = rest.split_at_checked(header.property_bytes)?;
        let mut arrival = None;
        let (qos, username, provenance) = match header.qos {
            ExtendedQos::AtMostOnce => (QoS::AtMostOnce, "", None),
            ExtendedQos::AtLeastOnce => (QoS::AtLeastOnce, "", None),
            ExtendedQos::ExactlyOnce => (QoS::ExactlyOnce, "", None),
            ExtendedQos::WithUsername(qos, name) => (qos, name, None),
            ExtendedQos::WithProvenance(qos, name, origin) => (qos, name, Some(origin)),
            ExtendedQos::Replayed(qos, name, origin, replay) => {
                let replay = Some(replay);
                (qos, name, Some(Provenance { replay, ..origin }))
            }
            ExtendedQos::WithArrival(qos, name, stored, origin) => {
                arrival = Some(stored);
                let origin = origin.map(|(origin, replay, source)| Provenance {
                    replay,
                    source,
                    ..origin
                });
                (qos, name, origin)
            }
        };
        let mut decoded = Self {
            at: header.at,
            device: header.device,
            username,
            client_id: header.client_id,
            topic: header.topic,
            qos,
            is_retained: header.is_retained,
            body: BodyRef {
                payload,
                properties,
                expiry: header.expiry,
            },
            event: header.event,
            failure: header.failure,
            assigned_key: None,
            provenance,
            arrival,
        };
        if decoded.client_id.is_empty() && decoded.key().is_empty() {
            decoded.assigned_key =
                Some(Self::key_hash(record)).filter(|key| *key != decoded.hashed_key());
        }
        Some(decoded)
    }

    /// A hash of the [key](Self::key) of an encoded record.
    pub fn key_hash(record: &[u8]) -> u64 {
        let bytes = record.get(4..).and_then(|rest| rest.first_chunk());
        bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
    }

    pub(crate) fn set_key_hash(record: &mut [u8], hash: u64) {
        if let Some(bytes) = record.get_mut(4..12) {
            bytes.copy_from_slice(&hash.to_le_bytes());
        }
    }

    /// A block of this record alone.
    pub fn to_block(&self, time: ClusterTime) -> Block {
        let mut data = Vec::new();
        self.encode(&mut data);
        Block {
            data: data.into(),
            records: 1,
            time,
        }
    }
}

impl MessageId {
    /// The ID of a transform's result, counted from 0. The other bits are a hash, so it differs from all other IDs.
    #[must_use]
    pub fn of_result(self, number: u8) -> Self {
        self.of_nth_result(number.into())
    }

    #[must_use]
    pub(crate) fn of_nth_result(mut self, number: u16) -> Self {
        let [high, low] = number.to_be_bytes();
        (self.0[14], self.0[15]) = (self.0[14] ^ high, self.0[15] ^ low);
        self
    }

    /// The usual text of a UUID, in ASCII.
    pub fn hyphenated(self) -> [u8; 36] {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let (mut text, mut at) = ([b'-'; 36], 0);
        for (index, byte) in self.0.into_iter().enumerate() {
            at += usize::from(matches!(index, 4 | 6 | 8 | 10));
            text[at] = DIGITS[usize::from(byte >> 4)];
            text[at + 1] = DIGITS[usize::from(byte & 0x0f)];
            at += 2;
        }
        text
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(std::str::from_utf8(&self.hyphenated()).map_err(|_| fmt::Error)?)
    }
}
