//! A message as a spool stores it, and blocks of them.
//!
//! Integers are little-endian: length of the rest (u32), flags (u8), time (u64), key (u64), length of the topic (u16),
//! topic, expiry in seconds (u32, if any), the wall clock (i64, with an expiry from feature level 11 on), length of the
//! properties (u32) and properties (if any), payload.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use crate::{
    limits::DEADLINE_RESOLUTION,
    protocol::{
        body::{BodyRef, Expiry},
        codec::QoS,
    },
    time::{ClusterTime, MessageTime, WallTime},
};

const AT_LEAST_ONCE: u8 = 0x01;
const IS_RETAINED: u8 = 0x02;
const HAS_EXPIRY: u8 = 0x04;
const HAS_PROPERTIES: u8 = 0x08;
const HAS_WALL: u8 = 0x10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpoolRecord<'a> {
    /// When it was published. Its expiry counts from here.
    pub time: ClusterTime,
    /// The same time by the wall clock, or the default. Stored only with an expiry.
    pub wall: WallTime,
    /// Records with the same key stay in order; see [`Self::key_of`].
    pub key: u64,
    /// QoS 2 is stored as QoS 1.
    pub qos: QoS,
    pub is_retained: bool,
    /// The parts of the name under which the consumer gets it.
    pub topic: [&'a str; 2],
    pub body: BodyRef<'a>,
}

impl<'a> SpoolRecord<'a> {
    /// A hash of the device that a canonical topic belongs to, or else of the publisher's client ID.
    pub(crate) fn key_of(topic: &str, client_id: &str) -> u64 {
        SipHasher13::new().hash(device_of(topic).unwrap_or(client_id).as_bytes())
    }

    pub(crate) fn expiry(&self) -> Option<Expiry> {
        let seconds = self.body.expiry?;
        let published = MessageTime {
            wall: self.wall,
            ..self.time.into()
        };
        Some(Expiry::new(published, seconds))
    }

    /// The record with its deadline on the cluster clock moved forward by the outage that it has waited through; `None` without one.
    pub(crate) fn aged(mut self, now: MessageTime) -> Option<Self> {
        let expiry = self.expiry()?;
        let left = expiry.left(now);
        if expiry.at.since(now.cluster) <= left + DEADLINE_RESOLUTION {
            return None;
        }
        let millis = left.as_millis() as u64;
        let seconds = millis.div_ceil(1_000).max(1);
        self.body.expiry = Some(expiry.seconds.min(seconds as u32));
        self.time = ClusterTime((now.cluster.0 + millis).saturating_sub(seconds * 1_000));
        self.wall = WallTime(expiry.wall.0 - seconds.cast_signed() * 1_000_000_000);
        Some(self)
    }

    /// Lengths were limited when the message came in, so they fit their fields.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (start, body) = (out.len(), self.body);
        let has_wall = body.expiry.is_some() && self.wall != WallTime::default();
        let flags = [
            (self.qos != QoS::AtMostOnce, AT_LEAST_ONCE),
            (self.is_retained, IS_RETAINED),
            (body.expiry.is_some(), HAS_EXPIRY),
            (!body.properties.is_empty(), HAS_PROPERTIES),
            (has_wall, HAS_WALL),
        ];
        out.extend_from_slice(&[0; 4]);
        out.push(
            flags
                .iter()
                .map(|(is_set, flag)| u8::from(*is_set) * flag)
                .sum(),
        );
        out.extend_from_slice(&self.time.0.to_le_bytes());
        out.extend_from_slice(&self.key.to_le_bytes());
        let [head, tail] = self.topic;
        out.extend_from_slice(&((head.len() + tail.len()) as u16).to_le_bytes());
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(tail.as_bytes());
        if let Some(seconds) = body.expiry {
            out.extend_from_slice(&seconds.to_le_bytes());
        }
        if has_wall {
            out.extend_from_slice(&self.wall.0.to_le_bytes());
        }
        if !body.properties.is_empty() {
            out.extend_from_slice(&(body.properties.len() as u32).to_le_bytes());
            out.extend_from_slice(body.properties);
        }
        out.extend_from_slice(body.payload);
        let length = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// Splits the first encoded record off `bytes`.
    #[inline]
    pub fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let length = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        bytes.split_at_checked(length.checked_add(4)?)
    }

    /// The time of an encoded record, if it has an expiry.
    #[inline]
    pub(crate) fn published_if_expiring(record: &[u8]) -> Option<ClusterTime> {
        let (flags, rest) = record.get(4..)?.split_first()?;
        let time = rest.first_chunk().filter(|_| flags & HAS_EXPIRY != 0)?;
        Some(ClusterTime(u64::from_le_bytes(*time)))
    }

    /// What follows the first `count` records of `data`.
    pub(crate) fn skip(data: &Bytes, count: u64) -> Bytes {
        let rest = (0..count).try_fold(&**data, |rest, _| Some(Self::split(rest)?.1));
        data.slice_ref(rest.unwrap_or_default())
    }

    /// Reads a record that [`Self::split`] gave.
    #[inline]
    pub fn decode(record: &'a [u8]) -> Option<Self> {
        let mut rest = record.get(4..)?;
        let [flags] = take(&mut rest)?;
        let time = ClusterTime(u64::from_le_bytes(take(&mut rest)?));
        let key = u64::from_le_bytes(take(&mut rest)?);
        let length = u16::from_le_bytes(take(&mut rest)?);
        let topic = std::str::from_utf8(rest.split_off(..usize::from(length))?).ok()?;
        let mut body = BodyRef::default();
        if flags & HAS_EXPIRY != 0 {
            body.expiry = Some(u32::from_le_bytes(take(&mut rest)?));
        }
        let mut wall = WallTime::default();
        if flags & HAS_WALL != 0 {
            wall = WallTime(i64::from_le_bytes(take(&mut rest)?));
        }
        if flags & HAS_PROPERTIES != 0 {
            let length = u32::from_le_bytes(take(&mut rest)?) as usize;
            body.properties = rest.split_off(..length)?;
        }
        body.payload = rest;
        Some(Self {
            time,
            wall,
            key,
            qos: QoS::from_bits(flags & AT_LEAST_ONCE)?,
            is_retained: flags & IS_RETAINED != 0,
            topic: ["", topic],
            body,
        })
    }

    /// A block of this record alone.
    pub fn to_block(&self) -> Block {
        let mut data = Vec::new();
        self.encode(&mut data);
        Block {
            data: data.into(),
            records: 1,
            time: self.time,
        }
    }
}

pub(in crate::state) fn device_of(topic: &str) -> Option<&str> {
    let mut levels = topic.splitn(3, '/');
    levels
        .next()
        .filter(|first| matches!(*first, "$devices" | "$monitoring" | "$presence"))?;
    levels.next()
}

#[inline]
fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*bytes)
}

/// Encoded records. Stored by the position of its fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub data: Bytes,
    pub records: u32,
    /// That of the first record.
    pub time: ClusterTime,
}

// Debug output reaches logs, so it has no data.
impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Block")
            .field("bytes", &self.data.len())
            .field("records", &self.records)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD: SpoolRecord<'static> = SpoolRecord {
        time: ClusterTime(2),
        wall: WallTime(0),
        key: 3,
        qos: QoS::AtLeastOnce,
        is_retained: true,
        topic: ["", "t"],
        body: BodyRef {
            payload: b"p",
            properties: &[1, 1],
            expiry: Some(5),
        },
    };

    #[test]
    fn the_stored_form_is_fixed() {
        let stored = b"\x1f\0\0\0\x0f\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x01\0t\x05\0\0\0\x02\0\0\0\x01\x01p";
        assert_eq!(RECORD.to_block().data, stored[..]);
        assert_eq!(SpoolRecord::decode(stored), Some(RECORD));
        let dated = SpoolRecord {
            wall: WallTime(4),
            ..RECORD
        };
        assert_eq!(SpoolRecord::decode(&dated.to_block().data), Some(dated));
    }

    #[test]
    fn an_aged_record_expires_on_time_by_the_cluster_clock_alone() {
        const SECOND: i64 = 1_000_000_000;
        let record = SpoolRecord {
            time: ClusterTime(10_000),
            wall: WallTime(100 * SECOND),
            ..RECORD
        };
        let at = |wall| MessageTime {
            cluster: ClusterTime(10_500),
            wall: WallTime(wall),
            interrupted_until: ClusterTime(10_500),
        };
        assert_eq!(record.aged(at(100 * SECOND + SECOND / 2)), None);
        let aged = record.aged(at(103 * SECOND + SECOND / 2)).unwrap();
        let expiry = aged.expiry().unwrap();
        assert_eq!(
            (expiry.at, expiry.wall),
            (ClusterTime(12_000), WallTime(105 * SECOND))
        );
    }

    #[test]
    fn a_truncated_record_is_refused() {
        let data = RECORD.to_block().data;
        for length in 0..data.len() - 1 {
            assert_eq!(SpoolRecord::split(&data[..length]), None);
            assert_eq!(SpoolRecord::decode(&data[..length]), None);
        }
    }

    #[test]
    fn the_key_is_the_device_or_else_the_client() {
        let key = SpoolRecord::key_of;
        assert_eq!(key("$devices/d/events", "a"), key("$devices/d/state", "b"));
        assert_ne!(key("$devices/d/events", "a"), key("$devices/e/events", "a"));
        assert_eq!(key("x", "a"), key("y", "a"));
        assert_ne!(key("x", "a"), key("x", "b"));
    }
}
