//! How full the disks are: this node's own by its free bytes, the cluster's by what its voters say of theirs.
//!
//! Every node looks at its own disk and tells the leader (`upkeep`), whether it serves clients or not: its vote may be
//! needed all the same. The leader judges whether a majority has room, and says so in its answers. All nodes refuse what makes the state larger when a majority
//! has none: were it each for itself, those with room would fill the disks of the others. Apply never asks here.

use std::{
    collections::BTreeMap,
    num::NonZeroU64,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_core::ids::NodeId;
use tokio::time::Instant;

use crate::storage::raft_log::{ByteCount, DiskSpace};

/// A voter whose last report is older than this does not count. Voters report four times in this time.
pub(super) const HEARD_WITHIN: Duration = Duration::from_secs(2);

/// The largest part of a disk that the bytes count for: a small disk must not be full from the start.
const MOST_SHARE: u64 = 4;

/// The part that stays free unless somebody sets one …
const DEFAULT_PERCENT: u8 = 1;
/// … and the most that it comes to: a large disk that is shared with others must not be full with much room left.
const DEFAULT_PART: ByteCount = ByteCount::mib(1024);

/// The share of spools on a full disk, up to a sixteenth of that disk. A consumer that keeps up needs some, and one full
/// disk must not stop a cluster whose majority has space.
const LEAST_SPOOL_SHARE: ByteCount = ByteCount::mib(64);

/// How much of the data folder's disk stays free; the larger of the two counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinFree {
    /// In bytes, but no more than a quarter of the disk.
    pub bytes: u64,
    /// As a part of the disk's size, if one was set.
    pub percent: Option<u8>,
}

impl MinFree {
    /// The bytes of this disk that stay free.
    pub(super) fn of(self, total: ByteCount) -> ByteCount {
        let part = |percent| total.0 / 100 * u64::from(percent);
        let part = match self.percent {
            Some(percent) => part(percent),
            None => part(DEFAULT_PERCENT).min(DEFAULT_PART.0),
        };
        ByteCount(self.bytes.min(total.0 / MOST_SHARE).max(part))
    }
}

/// How full a node's disk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Enough,
    /// The state must not grow any more if it depends on this disk.
    Low,
    /// What is left is for the next snapshot and for what makes the state smaller: a node that others can do without
    /// takes no more entries.
    Full,
}

impl Level {
    /// The level with so much left beside the next snapshot. It goes back only when there is an eighth more, so that a
    /// disk at its mark does not change its mind with each file.
    pub(super) fn next(self, left: ByteCount, mark: ByteCount) -> Self {
        let lacks = |least: u64, before: bool| left.0 < least + if before { least / 8 } else { 0 };
        if lacks(mark.0 / 2, self == Self::Full) {
            Self::Full
        } else if lacks(mark.0, self >= Self::Low) {
            Self::Low
        } else {
            Self::Enough
        }
    }
}

/// What a node has found on its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) room: DiskSpace,
    /// What the next snapshot may take, without what is written of it already.
    pub(super) next_snapshot: ByteCount,
}

impl Found {
    /// What is left once the next snapshot is written.
    pub(super) fn left(&self) -> ByteCount {
        ByteCount(self.room.free.0.saturating_sub(self.next_snapshot.0))
    }

    /// What the spools of one space may take in each of the node's logs, in whole MiB. `stored` are the bytes of each log's spool files.
    ///
    /// The limit of all spaces is a quarter higher, which is half of what spools and the free space have together. A node that catches
    /// up by a snapshot keeps its old files while it fetches the new ones, a recovery may have to copy them, and wills are stored up
    /// to twice a limit.
    pub(super) fn spool_share(&self, mark: ByteCount, stored: &[u64]) -> u64 {
        let room = (self.left().0 + stored.iter().sum::<u64>()).saturating_sub(mark.0);
        let least = LEAST_SPOOL_SHARE.0.min(self.room.total.0 / 16);
        let share = (room / 5 * 2).max(least) / stored.len().max(1) as u64;
        (share >> 20).max(1) << 20
    }
}

/// This node's disk, which all its logs share.
#[derive(Debug, Default)]
pub(super) struct OwnDisk {
    level: AtomicU8,
    spare: AtomicU64,
    share: AtomicU64,
    /// What the next snapshot of each group may take.
    reserved: Mutex<BTreeMap<u32, u64>>,
}

impl OwnDisk {
    /// Returns what the next snapshots of all groups may take.
    pub(super) fn reserve(&self, group: u32, next_snapshot: ByteCount) -> ByteCount {
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        reserved.insert(group, next_snapshot.0);
        ByteCount(reserved.values().sum())
    }

    /// Free bytes above the reserve at the last check; 0 while the disk is low.
    pub(super) fn spare(&self) -> u64 {
        self.spare.load(Ordering::Relaxed)
    }

    /// [`Found::spool_share`] at the last check.
    pub(super) fn share(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.share.load(Ordering::Relaxed))
    }

    pub(super) fn set_share(&self, bytes: u64) {
        self.share.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_spare(&self, bytes: u64) {
        self.spare.store(bytes, Ordering::Relaxed);
    }
}

/// What this node knows of the disks of one group's members.
#[derive(Debug, Default)]
pub(super) struct Disks {
    own: Arc<OwnDisk>,
    cluster_full: AtomicBool,
    is_reported_by_renewal: AtomicBool,
    /// Names of the members whose disks are low.
    low: Mutex<Vec<String>>,
    /// What the others last said, to this node as the leader.
    told: Mutex<BTreeMap<NodeId, DiskReport>>,
}

/// What a node said of its disk and its memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskReport {
    pub(super) at: Instant,
    pub(super) is_low: bool,
    pub(super) is_memory_low: bool,
}

impl Disks {
    pub(super) fn new(own: Arc<OwnDisk>) -> Self {
        Self {
            own,
            ..Self::default()
        }
    }

    pub(super) fn own(&self) -> Level {
        match self.own.level.load(Ordering::Relaxed) {
            0 => Level::Enough,
            1 => Level::Low,
            _ => Level::Full,
        }
    }

    pub(super) fn set_own(&self, level: Level) {
        self.own.level.store(level as u8, Ordering::Relaxed);
    }

    /// Whether the cluster has no room for what makes the state larger, as far as this node knows.
    pub(super) fn is_cluster_full(&self) -> bool {
        self.cluster_full.load(Ordering::Relaxed)
    }

    /// The names of the members whose disks are low, as far as this node knows.
    pub(super) fn low(&self) -> Vec<String> {
        let low = self.low.lock().unwrap_or_else(PoisonError::into_inner);
        low.clone()
    }

    /// The leader said so, or this node is the leader and found it. Returns whether that is news.
    pub(super) fn set_cluster(&self, full: bool, low: Vec<String>) -> bool {
        *self.low.lock().unwrap_or_else(PoisonError::into_inner) = low;
        self.cluster_full.swap(full, Ordering::Relaxed) != full
    }

    pub(super) fn note_reported_by_renewal(&self) {
        self.is_reported_by_renewal.store(true, Ordering::Relaxed);
    }

    /// Whether no lease renewal has carried a report since the last call. None does while this node has no incarnation, or to
    /// a leader of 0.2.0.
    pub(super) fn take_report_due(&self) -> bool {
        !self.is_reported_by_renewal.swap(false, Ordering::Relaxed)
    }

    /// Whether this node leaves it to the others to store more. Asked by `service` for each append.
    pub(super) fn refuses_entries(&self) -> bool {
        self.own() == Level::Full && !self.is_cluster_full()
    }

    /// A node says how its disk and its memory are.
    pub(super) fn hear(&self, node: NodeId, is_low: bool, is_memory_low: bool) {
        let at = Instant::now();
        self.told().insert(
            node,
            DiskReport {
                at,
                is_low,
                is_memory_low,
            },
        );
    }

    /// What a node said lately.
    pub(super) fn said(&self, node: NodeId) -> Option<DiskReport> {
        let told = self.told().get(&node).copied()?;
        (told.at.elapsed() < HEARD_WITHIN).then_some(told)
    }

    fn told(&self) -> std::sync::MutexGuard<'_, BTreeMap<NodeId, DiskReport>> {
        self.told.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the cluster must not store more, for a leader that has led for so long: some voter's disk is low, and those that
/// have room are no majority. Each of `voters` is whether its disk is low, if that is known. One that is away has no entries
/// to take; without a low one there is nothing to spare. `None` as long as one that has not been heard yet may have room.
pub(super) fn is_cluster_full(voters: &[Option<bool>], led: Duration) -> Option<bool> {
    if led < HEARD_WITHIN && voters.contains(&None) {
        return None;
    }
    let low = voters.iter().filter(|voter| **voter == Some(true)).count();
    let with_room = voters.iter().filter(|voter| **voter == Some(false)).count();
    Some(low > 0 && with_room <= voters.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_replaces_one_report() {
        let disks = Disks::default();
        assert!(disks.take_report_due());
        disks.note_reported_by_renewal();
        assert!(!disks.take_report_due());
        assert!(disks.take_report_due());
    }

    #[test]
    fn min_free_space_is_the_larger_of_bytes_and_percent() {
        let mark = |bytes, percent| {
            let percent = Some(percent);
            MinFree { bytes, percent }.of(ByteCount(1_000)).0
        };
        assert_eq!(mark(60, 5), 60);
        assert_eq!(mark(60, 10), 100);
        assert_eq!(mark(800, 5), 250, "a small disk");
    }

    #[test]
    fn a_part_that_nobody_set_is_bounded() {
        let four_tb = ByteCount::mib(4_000_000);
        let mark = |percent| MinFree { bytes: 0, percent }.of(four_tb);
        assert_eq!(mark(None), ByteCount::mib(1024));
        assert_eq!(mark(Some(1)), ByteCount::mib(40_000));
        let (bytes, percent) = (0, None);
        assert_eq!(MinFree { bytes, percent }.of(ByteCount(1_000)).0, 10);
    }

    #[test]
    fn the_share_of_spools_does_not_shrink_as_they_fill_it() {
        let share = |free, stored: &[u64]| {
            let (total, free) = (ByteCount::mib(10_000), ByteCount::mib(free));
            let found = Found {
                room: DiskSpace { total, free },
                next_snapshot: ByteCount::mib(100),
            };
            let stored = Vec::from_iter(stored.iter().map(|mib| mib << 20));
            found.spool_share(ByteCount::mib(900), &stored) >> 20
        };
        assert_eq!(share(9_000, &[0]), 3_200);
        assert_eq!(share(5_000, &[4_000]), 3_200);
        assert_eq!(share(5_000, &[1_000, 3_000]), 1_600, "with a data group");
        assert_eq!(share(0, &[0]), 64);
    }

    #[test]
    fn a_level_goes_back_only_with_some_room_to_spare() {
        let mark = ByteCount(800);
        let mut level = Level::Enough;
        let mut after = |left| {
            level = level.next(ByteCount(left), mark);
            level
        };
        assert_eq!(after(800), Level::Enough);
        assert_eq!(after(799), Level::Low);
        assert_eq!(after(899), Level::Low);
        assert_eq!(after(900), Level::Enough);
        assert_eq!(after(399), Level::Full);
        assert_eq!(after(449), Level::Full);
        assert_eq!(after(450), Level::Low);
        assert_eq!(after(1_000), Level::Enough);
    }

    #[test]
    fn a_majority_with_room_is_enough() {
        let (low, room, away) = (Some(true), Some(false), None);
        for (voters, full) in [
            (&[room][..], false),
            (&[low], true),
            (&[low, room, room], false),
            (&[low, low, room], true),
            (&[low, away, room], true),
            (&[room, away, away], false),
            (&[low, low, room, room, room], false),
        ] {
            assert_eq!(
                is_cluster_full(voters, HEARD_WITHIN),
                Some(full),
                "{voters:?}"
            );
        }
    }

    #[test]
    fn a_new_leader_hears_all_before_it_judges() {
        let (low, room, not_yet) = (Some(true), Some(false), None);
        let new = Duration::ZERO;
        assert_eq!(is_cluster_full(&[low, not_yet, room], new), None);
        assert_eq!(is_cluster_full(&[low, room, room], new), Some(false));
        assert_eq!(is_cluster_full(&[low, low, room], new), Some(true));
    }

    #[test]
    fn a_full_node_takes_entries_only_when_the_others_need_it() {
        let disks = Disks::default();
        assert!(!disks.refuses_entries());
        disks.set_own(Level::Full);
        assert!(disks.refuses_entries());
        let full = || disks.set_cluster(true, vec!["n1".to_owned()]);
        assert!(full() && !full());
        assert_eq!(disks.low(), ["n1"]);
        assert!(!disks.refuses_entries());
    }
}
