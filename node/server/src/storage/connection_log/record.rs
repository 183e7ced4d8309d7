//! A line as it stands in a file: `<crc32c> <wall> <seq> <resource> <level> <message>` and a line break.
//!
//! Text, so that a person can read the file without the node, and so that reading finds its way again behind
//! damaged bytes: no message holds a line break.

use std::fmt::Write;

use mainstay_core::{ids::ResourceId, time::WallTime};

use super::{
    Level,
    line::{CLIENT_ID_BYTES, MESSAGE_BYTES, USER_BYTES},
};

/// Bytes of a record at most: its message, and 8 + 20 + 20 + 20 + 4 with spaces and line break before it.
pub(super) const RECORD_BYTES: usize = MESSAGE_BYTES + CLIENT_ID_BYTES + USER_BYTES + 96;

/// A record, borrowed from the bytes that hold it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) spot: LineId,
    pub(super) resource: ResourceId,
    pub(super) level: Level,
    pub(super) message: &'a str,
}

impl<'a> Record<'a> {
    /// Appends the record with its line break.
    pub(super) fn write(&self, to: &mut Vec<u8>) {
        let mut text = String::with_capacity(80 + self.message.len());
        // Writing to a String does not fail.
        let _ = write!(
            text,
            "{} {} {} {} {}",
            self.spot.wall.0, self.spot.seq, self.resource, self.level, self.message
        );
        let crc = crc32c::crc32c(text.as_bytes());
        to.extend_from_slice(format!("{crc:08x} ").as_bytes());
        to.extend_from_slice(text.as_bytes());
        to.push(b'\n');
    }

    /// Reads a record without its line break; `None` if it is damaged.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (crc, rest) = bytes.split_at_checked(9)?;
        let crc = std::str::from_utf8(crc).ok()?.strip_suffix(' ')?;
        if u32::from_str_radix(crc, 16).ok()? != crc32c::crc32c(rest) {
            return None;
        }
        let mut parts = std::str::from_utf8(rest).ok()?.splitn(5, ' ');
        Some(Self {
            spot: LineId {
                wall: WallTime(parts.next()?.parse().ok()?),
                seq: parts.next()?.parse().ok()?,
            },
            resource: parts.next()?.parse().ok()?,
            level: Level::of_name(parts.next()?)?,
            message: parts.next()?,
        })
    }
}

/// A line's place among those of its node: no two have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LineId {
    pub wall: WallTime,
    /// Tells apart what happened in the same nanosecond.
    pub seq: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_single_damaged_byte_is_noticed() {
        let record = Record {
            spot: LineId {
                wall: WallTime(1_700_000_000_000_000_001),
                seq: 7,
            },
            resource: "arenou2oj4ct42eq8g3n".parse().unwrap(),
            level: Level::Info,
            message: "disconnected: client disconnected",
        };
        let mut bytes = Vec::new();
        record.write(&mut bytes);
        assert_eq!(bytes.pop(), Some(b'\n'));
        assert_eq!(Record::parse(&bytes), Some(record));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(Record::parse(&damaged), None, "byte {at}");
            assert_eq!(Record::parse(&bytes[..at]), None, "cut at {at}");
        }
    }
}
