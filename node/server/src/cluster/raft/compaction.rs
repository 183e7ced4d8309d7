//! When a snapshot is due by what the log takes on the disk, and how much of the log stays behind it.
//!
//! openraft counts entries, and one entry may be a million times as large as another. Here are plain numbers; `upkeep`
//! carries out what follows.

use crate::storage::raft_log::ByteCount;

/// A log below this is no reason for a snapshot, on a disk that is large enough …
const FLOOR: ByteCount = ByteCount::mib(64);
/// … and on a small one, this part of it …
const FLOOR_SHARE: u64 = 16;
/// … but not less than this.
const LEAST_FLOOR: ByteCount = ByteCount::mib(4);
/// What stays for followers that were away for a moment: a second or more of the largest messages a disk can take …
const KEEP: ByteCount = ByteCount::mib(1024);
/// … and on a small disk, this part of it.
const KEEP_SHARE: u64 = 8;
/// Spool chunks are a second copy of the log's newest bytes, and a start reads all of the log. So they count against what
/// stays, down to this: two seconds of a disk that reads 125 MB/s.
const KEEP_BESIDE_SPOOLS: ByteCount = ByteCount::mib(256);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CompactionSizes {
    pub(super) total: ByteCount,
    /// The log since the last snapshot, as far as it is applied.
    pub(super) log: ByteCount,
    /// The last snapshot.
    pub(super) snapshot: ByteCount,
    /// By how much the state is smaller than in the last snapshot, at least.
    pub(super) shrunk: ByteCount,
    pub(super) spools: SpoolSizes,
    /// Whether the disk comes near its mark.
    pub(super) is_tight: bool,
}

/// Bytes of spool chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SpoolSizes {
    /// In the state.
    pub(super) present: ByteCount,
    /// Sealed since the last snapshot.
    pub(super) sealed: ByteCount,
    /// Kept on disk only because the last snapshot names them, at most.
    pub(super) consumed: ByteCount,
}

impl CompactionSizes {
    /// Whether a snapshot is due: the log has outgrown the last one. So what is written for snapshots is never more than
    /// for the log, however large the state is. On a tight disk a snapshot is due as soon as it gives back a quarter of
    /// that: the log, and what was deleted since the last one. To delete adds next to nothing to the log.
    ///
    /// Neither does consuming a spool, so consumed chunks count by themselves. After the last one the floor does not apply:
    /// the cluster may stay idle.
    pub(super) fn is_due(&self) -> bool {
        let floor = (self.total.0 / FLOOR_SHARE).clamp(LEAST_FLOOR.0, FLOOR.0);
        let max = floor.max(self.snapshot.0);
        let consumed = self.spools.consumed.0;
        if self.spools.present.0 == 0 && consumed > self.snapshot.0 {
            return true;
        }
        if self.is_tight {
            self.log.0.saturating_add(self.shrunk.0 + consumed) >= max / 4
        } else {
            // If this waited for low disk space, a burst of writes could use the space that the snapshot needs.
            let freed = self.snapshot.0.saturating_sub(self.next_snapshot().0);
            self.log.0.max(consumed) >= max || freed >= floor.max(self.snapshot.0 / 2)
        }
    }

    /// What the next snapshot takes at most: the state has grown by no more than the log since the last one. What was
    /// sealed is on the disk already.
    pub(super) fn next_snapshot(&self) -> ByteCount {
        let max = self.snapshot.0.saturating_add(self.log.0);
        ByteCount(max.saturating_sub(self.shrunk.0 + self.spools.sealed.0))
    }

    /// How much of the log stays behind a snapshot.
    pub(super) fn keep(&self) -> ByteCount {
        if self.is_tight {
            ByteCount(0)
        } else {
            let keep = ByteCount(KEEP.0.saturating_sub(self.spools.present.0));
            keep.max(KEEP_BESIDE_SPOOLS)
                .min(ByteCount(self.total.0 / KEEP_SHARE))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: CompactionSizes = CompactionSizes {
        total: ByteCount::mib(100 << 10),
        log: ByteCount(0),
        snapshot: ByteCount(0),
        shrunk: ByteCount(0),
        spools: SpoolSizes {
            present: ByteCount(0),
            sealed: ByteCount(0),
            consumed: ByteCount(0),
        },
        is_tight: false,
    };

    /// With a snapshot of 2 MiB; all in MiB.
    fn with_spools(present: u64, sealed: u64, consumed: u64) -> CompactionSizes {
        let [present, sealed, consumed] = [present, sealed, consumed].map(ByteCount::mib);
        CompactionSizes {
            snapshot: ByteCount::mib(2),
            spools: SpoolSizes {
                present,
                sealed,
                consumed,
            },
            ..LARGE
        }
    }

    fn first_due(of: CompactionSizes) -> u64 {
        let is_due = |mib: &u64| {
            let log = ByteCount::mib(*mib);
            CompactionSizes { log, ..of }.is_due()
        };
        (0..10_000).find(is_due).unwrap()
    }

    #[test]
    fn small_states_make_no_snapshots_all_the_time_and_large_ones_are_not_written_for_little() {
        assert_eq!(first_due(LARGE), 64);
        let snapshot = ByteCount::mib(3_000);
        assert_eq!(first_due(CompactionSizes { snapshot, ..LARGE }), 3_000);
    }

    #[test]
    fn consumed_chunks_make_a_snapshot_due_without_any_log() {
        assert!(!with_spools(900, 0, 63).is_due() && with_spools(900, 0, 64).is_due());
        assert!(with_spools(0, 0, 4).is_due(), "the backlog is drained");
        assert!(
            !with_spools(0, 0, 1).is_due(),
            "it writes more than it frees"
        );
        let tight = CompactionSizes {
            is_tight: true,
            ..with_spools(900, 0, 16)
        };
        assert!(tight.is_due());
    }

    #[test]
    fn sealed_chunks_count_neither_for_the_next_snapshot_nor_twice_beside_the_log() {
        let sealed = CompactionSizes {
            log: ByteCount::mib(50),
            ..with_spools(48, 48, 0)
        };
        assert_eq!(sealed.next_snapshot(), ByteCount::mib(4));
        assert_eq!(with_spools(24, 0, 0).keep(), ByteCount::mib(1000));
        assert_eq!(with_spools(2_400, 0, 0).keep(), ByteCount::mib(256));
    }

    #[test]
    fn a_small_or_tight_disk_keeps_less() {
        let total = ByteCount::mib(256);
        let small = CompactionSizes { total, ..LARGE };
        assert_eq!((first_due(small), small.keep()), (16, ByteCount::mib(32)));
        let tight = CompactionSizes {
            is_tight: true,
            ..LARGE
        };
        assert_eq!((first_due(tight), tight.keep()), (16, ByteCount(0)));
        assert_eq!(LARGE.keep(), ByteCount::mib(1024));
    }

    #[test]
    fn what_was_deleted_makes_the_next_snapshot_smaller_and_due() {
        let deleted = |mib| CompactionSizes {
            snapshot: ByteCount::mib(120),
            log: ByteCount::mib(1),
            shrunk: ByteCount::mib(mib),
            ..LARGE
        };
        assert_eq!(deleted(110).next_snapshot(), ByteCount::mib(11));
        assert!(!deleted(64).is_due() && deleted(65).is_due());
        let on_tight = |mib| CompactionSizes {
            is_tight: true,
            ..deleted(mib)
        };
        assert!(!on_tight(28).is_due() && on_tight(29).is_due());
    }
}
