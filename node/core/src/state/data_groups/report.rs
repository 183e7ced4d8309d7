//! What the leader of a data group tells the metadata log. All structs are stored by the position of their fields.

use serde::{Deserialize, Serialize};

use crate::{
    ids::Index,
    state::{
        data_groups::{DataGroupId, GroupMembers},
        spools::{PartitionId, SpoolBacklog},
    },
};

/// Counters are totals, so a lost or repeated report changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreReport {
    pub group: DataGroupId,
    /// The entry of the group's log that it describes. A report of an earlier one is ignored.
    pub index: Index,
    /// The store has applied the relay below this offset.
    pub relayed: u64,
    pub members: GroupMembers,
    /// No majority of the voters has free disk space.
    pub is_disk_full: bool,
    pub dropped: StoreDrops,
    /// Those that differ from the metadata state.
    pub partitions: Vec<(PartitionId, PartitionStatus)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionStatus {
    pub backlog: SpoolBacklog,
    /// It is full, and holds publishers.
    pub is_held: bool,
    /// It is at twice a limit.
    pub is_overfull: bool,
    pub is_closed: bool,
    /// The leader can neither read nor fetch one of its files.
    pub is_damaged: bool,
    /// Records that were acknowledged or became dead letters.
    pub completed: u64,
    /// Those of them that were acknowledged.
    pub delivered: u64,
    pub dropped: u64,
}

/// Records that a store has dropped, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreDrops {
    pub spool_full: u64,
    pub spool_deleted: u64,
    pub damaged: u64,
}

impl StoreDrops {
    /// The metadata state may be ahead of a store: it counts in advance what a surplus group may never report.
    pub(crate) fn at_least(self, other: Self) -> Self {
        Self {
            spool_full: self.spool_full.max(other.spool_full),
            spool_deleted: self.spool_deleted.max(other.spool_deleted),
            damaged: self.damaged.max(other.damaged),
        }
    }
}

impl PartitionStatus {
    /// How many of the reported backlog an older copy of the partition lacks. Records that came after the report are unknown.
    pub fn missing_in(&self, copy: Option<&Self>) -> u64 {
        self.appended()
            .saturating_sub(copy.map_or(0, Self::appended))
            .min(self.backlog.messages)
    }

    /// How many records of an older copy's backlog are reported as done. It is not known which, unless they are all.
    pub fn done_in(&self, copy: &Self) -> u64 {
        (self.completed + self.dropped)
            .saturating_sub(copy.completed + copy.dropped)
            .min(copy.backlog.messages)
    }

    /// Whether every record of a copy is reported as done, so that a recovery does not deliver them again. Both must
    /// be of a group with the same ID.
    pub fn supersedes(&self, copy: &Self) -> bool {
        self.backlog.messages == 0 && copy.appended() <= self.appended()
    }

    fn appended(&self) -> u64 {
        self.backlog.messages + self.completed + self.dropped
    }

    /// Whether it will never have a record again.
    pub(crate) fn is_finished(&self) -> bool {
        self.is_closed && self.backlog.messages == 0
    }
}
