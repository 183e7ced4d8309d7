//! A segment: consecutive log entries, and marks. See `docs/reference/backup-format.md`.

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use mainstay_core::time::WallTime;
use mainstay_server::storage::backup_file::{StateDigest, StateHasher};
use serde::{Deserialize, Serialize};

use crate::commands::backup::encryption::invalid;

const FORMAT: u32 = 1;
/// Far above what a follower writes, so that a foreign object cannot exhaust the memory.
const MAX_BYTES: u64 = 256 << 20;

/// The state at `index` has all that was acknowledged before `before`, and nothing that was sent after `after`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::commands::backup) struct Mark {
    pub index: u64,
    pub before: WallTime,
    pub after: WallTime,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::commands::backup) struct Segment {
    mainstay_segment: u32,
    pub cluster_id: String,
    pub first_index: u64,
    /// Ascending, and none beyond the last entry.
    pub marks: Vec<Mark>,
    #[serde(skip)]
    pub entries: Vec<Bytes>,
}

impl Segment {
    pub(in crate::commands::backup) fn new(cluster_id: String, first_index: u64) -> Self {
        Self {
            mainstay_segment: FORMAT,
            cluster_id,
            first_index,
            marks: Vec::new(),
            entries: Vec::new(),
        }
    }

    /// One below the first, if it has no entries.
    pub(in crate::commands::backup) fn last_index(&self) -> u64 {
        self.first_index
            .saturating_add(self.entries.len() as u64)
            .saturating_sub(1)
    }

    pub(super) fn write(&self, out: impl Write) -> io::Result<()> {
        let mut content = serde_json::to_vec(self)?;
        content.push(b'\n');
        for entry in &self.entries {
            let length = u32::try_from(entry.len()).map_err(io::Error::other)?;
            content.extend_from_slice(&length.to_be_bytes());
            content.extend_from_slice(entry);
        }
        let mut compressed = GzEncoder::new(out, Compression::fast());
        compressed.write_all(&content)?;
        compressed.write_all(&checksum(&content)?)?;
        compressed.finish().map(drop)
    }

    pub(super) fn read(source: impl Read) -> io::Result<Self> {
        let mut content = Vec::new();
        MultiGzDecoder::new(source)
            .take(MAX_BYTES)
            .read_to_end(&mut content)
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof
                | io::ErrorKind::InvalidInput
                | io::ErrorKind::InvalidData => {
                    invalid(format!("it is truncated or damaged ({error})"))
                }
                _ => error,
            })?;
        let damaged = || invalid("it is damaged, or not a segment");
        let (body, digest) = content.split_last_chunk().ok_or_else(damaged)?;
        if checksum(body)? != *digest {
            return Err(damaged());
        }
        let length = body.len();
        let mut rest = Bytes::from(content).slice(..length);
        let line = rest.split_to(
            rest.iter()
                .position(|byte| *byte == b'\n')
                .ok_or_else(damaged)?
                + 1,
        );
        let segment = serde_json::from_slice(&line)
            .ok()
            .filter(|found: &Self| found.mainstay_segment == FORMAT);
        let mut segment = segment.ok_or_else(|| {
            invalid(format!(
                "it is not a segment of format {FORMAT}; a later release may read it"
            ))
        })?;
        while !rest.is_empty() {
            let length = rest.try_get_u32().ok().map(|length| length as usize);
            let length = length
                .filter(|length| *length <= rest.len())
                .ok_or_else(damaged)?;
            segment.entries.push(rest.split_to(length));
        }
        Ok(segment)
    }
}

fn checksum(content: &[u8]) -> io::Result<StateDigest> {
    let mut hasher = StateHasher::default();
    hasher.write_all(content)?;
    Ok(hasher.finish())
}
