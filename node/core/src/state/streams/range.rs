//! A part of a stream, as the API and replays read it. Its functions block while they read files.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{
    protocol::stream_position::StreamPosition,
    state::{
        integrations::IntegrationRecord,
        spools::{ChunkReadError, Partition, Segment, SpoolRecord},
    },
    time::WallTime,
};

/// Stored by the position of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRange {
    pub offsets: Range<u64>,
    /// Records from this time on are skipped. They do not end the range, since times can be out of order.
    pub until: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ScanOptions {
    /// Older records are skipped.
    pub since: Option<WallTime>,
    pub is_descending: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    #[error("the offset is beyond the end of the stream, whose next offset is {next}")]
    BeyondEnd { next: u64 },
    #[error(transparent)]
    Unreadable(#[from] ChunkReadError),
}

impl StreamRange {
    /// `from` is inclusive and `until` exclusive. A time as `from` stands for the first record that is not older;
    /// older ones can follow it, so a scan needs that time as [`ScanOptions::since`].
    ///
    /// # Errors
    /// [`RangeError`].
    pub fn new(
        partition: &Partition,
        from: StreamPosition,
        until: StreamPosition,
    ) -> Result<Self, RangeError> {
        let next = partition.next_offset();
        let start = match from {
            StreamPosition::Earliest => partition.next_pending(0),
            StreamPosition::Latest => next,
            StreamPosition::Offset(offset) if offset <= next => offset,
            StreamPosition::Offset(_) => return Err(RangeError::BeyondEnd { next }),
            StreamPosition::Time(time) => find_time(partition, time)?,
        };
        let (end, until) = match until {
            StreamPosition::Earliest => (start, None),
            StreamPosition::Latest => (next, None),
            StreamPosition::Offset(offset) => (offset.clamp(start, next), None),
            StreamPosition::Time(time) => (next, Some(time)),
        };
        let offsets = start..end;
        Ok(Self { offsets, until })
    }

    /// Passes its records to `take`, each with its offset, until `take` refuses one or `max_bytes` were scanned.
    /// Returns the offset at which to go on.
    ///
    /// # Errors
    /// [`ChunkReadError`]: a file is missing or damaged.
    pub fn scan(
        &self,
        partition: &Partition,
        max_bytes: usize,
        take: impl FnMut(u64, IntegrationRecord<'_>) -> bool,
    ) -> Result<u64, ChunkReadError> {
        self.scan_with(partition, ScanOptions::default(), max_bytes, take)
    }

    /// As [`Self::scan`]. A descending one returns the end of the offsets that are left.
    ///
    /// # Errors
    /// The same.
    pub fn scan_with(
        &self,
        partition: &Partition,
        ScanOptions {
            since,
            is_descending,
        }: ScanOptions,
        max_bytes: usize,
        mut take: impl FnMut(u64, IntegrationRecord<'_>) -> bool,
    ) -> Result<u64, ChunkReadError> {
        let overlaps = |earliest: WallTime, latest: WallTime| {
            self.until.is_none_or(|until| earliest < until)
                && since.is_none_or(|since| latest >= since)
        };
        let (mut left, mut scanned) = (self.offsets.clone(), 0);
        loop {
            let at = match is_descending {
                true => partition.previous_pending(left.end),
                false => Some(partition.next_pending(left.start)),
            };
            let at = at.filter(|at| left.contains(at));
            let Some((at, segment)) = at.and_then(|at| Some((at, partition.segment(at)?))) else {
                return Ok(if is_descending {
                    self.offsets.start
                } else {
                    self.offsets.end
                });
            };
            let mut done = segment.offsets();
            let times = match segment {
                Segment::Chunk(chunk) => chunk.times(),
                Segment::Block(..) => None,
            };
            if times.is_none_or(|times| overlaps(times.earliest, times.latest)) {
                let (first, data) = segment.read_piece(at)?;
                let mut records = split(first, &data);
                done = first..first + records.len() as u64;
                if !done.contains(&at) {
                    return Err(ChunkReadError);
                }
                records.retain(|(offset, _)| left.contains(offset));
                if is_descending {
                    records.reverse();
                }
                for (offset, bytes) in records {
                    let record =
                        IntegrationRecord::decode_from_stream(bytes).ok_or(ChunkReadError)?;
                    if scanned >= max_bytes
                        || overlaps(record.at, record.at) && !take(offset, record)
                    {
                        return Ok(offset + u64::from(is_descending));
                    }
                    scanned += bytes.len();
                }
            }
            match is_descending {
                true => left.end = done.start,
                false => left.start = done.end,
            }
        }
    }
}

/// Records have no links to their predecessors, so a piece is always split from its start.
fn split(first: u64, mut data: &[u8]) -> Vec<(u64, &[u8])> {
    let records = std::iter::from_fn(|| {
        let record;
        (record, data) = SpoolRecord::split(data)?;
        Some(record)
    });
    (first..).zip(records).collect()
}

/// Reads one file at most.
fn find_time(partition: &Partition, time: WallTime) -> Result<u64, ChunkReadError> {
    let range = StreamRange {
        offsets: partition.first_since(time)..partition.next_offset(),
        until: None,
    };
    range.scan(partition, usize::MAX, |_, record| record.at < time)
}
