//! When the records of a stream's chunk were published, so that neither a search nor retention opens its file.

use serde::{Deserialize, Serialize};

use crate::{
    state::spools::{Block, SpoolRecord},
    time::{ClusterTime, WallTime},
};

/// Records have the time of their publisher's node, so they are not sorted by it. Stored by the position of its fields.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkTimes {
    pub earliest: WallTime,
    pub latest: WallTime,
    /// The age of the chunk counts from here.
    pub newest_block: ClusterTime,
}

impl ChunkTimes {
    pub(super) const EMPTY: Self = Self {
        earliest: WallTime(i64::MAX),
        latest: WallTime(i64::MIN),
        newest_block: ClusterTime(0),
    };

    /// The time of a record in the format of integrations, which follows its length and key.
    pub fn of_record(record: &[u8]) -> Option<WallTime> {
        Some(postcard::take_from_bytes(record.get(12..)?).ok()?.0)
    }

    pub(super) fn include(&mut self, block: &Block) {
        self.newest_block = self.newest_block.max(block.time);
        let mut data = &*block.data;
        while let Some((record, rest)) = SpoolRecord::split(data) {
            let at = Self::of_record(record).unwrap_or_default();
            (self.earliest, self.latest, data) = (self.earliest.min(at), self.latest.max(at), rest);
        }
    }
}
