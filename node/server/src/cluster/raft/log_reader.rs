//! Reads entries of the log for openraft.

use super::{codec, types::LogEntry};
use crate::runtime::tasks::blocking;
use crate::storage::raft_log::{ByteCount, Index, Plan, Reader};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};

/// Reads entries and the vote.
#[derive(Debug, Clone)]
pub struct LogReader {
    pub(super) reader: Reader,
}

impl LogReader {
    /// Reads the entries there are in `from..to`, up to `limit` but at least one.
    pub(super) async fn read(
        &self,
        from: Index,
        to: Index,
        limit: ByteCount,
    ) -> io::Result<Vec<LogEntry>> {
        let plan = self.reader.plan(from, to, limit)?;
        if plan.is_in_memory() {
            return load(plan);
        }
        blocking(move || load(plan)).await?
    }
}

pub(super) fn load(plan: Plan) -> io::Result<Vec<LogEntry>> {
    let entries = plan.load()?;
    entries
        .iter()
        .map(|(index, bytes)| codec::decode_entry(*index, bytes))
        .collect()
}

pub(super) fn bounds(range: &impl RangeBounds<u64>) -> (Index, Index) {
    let from = match range.start_bound() {
        Bound::Included(from) => Index(*from),
        Bound::Excluded(before) => Index(*before).next(),
        Bound::Unbounded => Index(0),
    };
    let to = match range.end_bound() {
        Bound::Included(last) => Index(*last).next(),
        Bound::Excluded(to) => Index(*to),
        Bound::Unbounded => Index(u64::MAX),
    };
    (from, to)
}
