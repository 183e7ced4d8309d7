//! When the records of a stream's chunk were published, so that neither a search nor retention opens its file.

use serde::{Deserialize, Serialize};

use crate::{
    state::spools::SpoolRecord,
    time::{ClusterTime, WallTime},
};

/// Records are not sorted by time: a site's backlog can be days older than its neighbours. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChunkTimes {
    pub earliest: WallTime,
    pub latest: WallTime,
    /// The age of the chunk counts from here.
    pub newest_block: ClusterTime,
}

impl ChunkTimes {
    /// The time of a stream's record, which follows its length.
    pub(crate) fn of_record(record: &[u8]) -> Option<WallTime> {
        let bytes = record.get(4..)?.first_chunk()?;
        Some(WallTime(i64::from_le_bytes(*bytes)))
    }

    pub(super) fn new(mut data: &[u8], newest_block: ClusterTime) -> Self {
        let (mut earliest, mut latest) = (WallTime(i64::MAX), WallTime(i64::MIN));
        while let Some((record, rest)) = SpoolRecord::split(data) {
            let at = Self::of_record(record).unwrap_or_default();
            (earliest, latest, data) = (earliest.min(at), latest.max(at), rest);
        }
        Self {
            earliest,
            latest,
            newest_block,
        }
    }
}
