//! A part of a stream, as the API and replays read it. Its functions block while they read files.

use std::ops::{ControlFlow, Range};

use serde::{Deserialize, Serialize};

use crate::{
    protocol::stream_position::StreamPosition,
    state::{
        integrations::IntegrationRecord,
        spools::{ChunkReadError, ChunkTimes, Partition},
    },
    time::WallTime,
};

/// Stored by the position of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamRange {
    pub offsets: Range<u64>,
    /// Records from this time on are skipped. They do not end the range, since nodes' clocks differ.
    pub until: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    #[error("the offset is beyond the end of the stream, whose next offset is {next}")]
    BeyondEnd { next: u64 },
    #[error(transparent)]
    Unreadable(#[from] ChunkReadError),
}

impl StreamRange {
    /// `from` is inclusive and `until` exclusive. A time as `from` stands for the first record that is not older.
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
        mut take: impl FnMut(u64, IntegrationRecord<'_>) -> bool,
    ) -> Result<u64, ChunkReadError> {
        let is_late = |time: WallTime| self.until.is_some_and(|until| time >= until);
        let mut scanned = 0;
        let stopped = partition.visit_pending(
            self.offsets.clone(),
            |times| is_late(times.earliest),
            |offset, _, bytes| {
                let Some(record) = IntegrationRecord::decode_from_stream(bytes) else {
                    return ControlFlow::Break(Err(ChunkReadError));
                };
                if scanned >= max_bytes || !is_late(record.at) && !take(offset, record) {
                    return ControlFlow::Break(Ok(offset));
                }
                scanned += bytes.len();
                ControlFlow::Continue(())
            },
        )?;
        stopped.unwrap_or(Ok(self.offsets.end))
    }
}

/// Reads one file at most.
fn find_time(partition: &Partition, time: WallTime) -> Result<u64, ChunkReadError> {
    let found = partition.visit_pending(
        partition.first_since(time)..partition.next_offset(),
        |_: &ChunkTimes| false,
        |offset, _, bytes| match ChunkTimes::of_record(bytes).is_none_or(|at| at >= time) {
            true => ControlFlow::Break(offset),
            false => ControlFlow::Continue(()),
        },
    )?;
    Ok(found.unwrap_or(partition.next_offset()))
}
