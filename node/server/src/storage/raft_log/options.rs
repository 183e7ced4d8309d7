//! How a log is opened.

use super::units::ByteCount;

/// The first segment of a new log is at most this large, so that a first start does not wait for
/// the disk to be filled with zeros; the next ones are larger and prepared in the background.
pub(super) const FIRST_SEGMENT: ByteCount = ByteCount::mib(1);

/// How a log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Options {
    /// Size of a segment file. Default 64 MiB, 4 KiB to 1 GiB. Smaller ones purge in smaller steps.
    pub segment_size: ByteCount,
    /// Entries kept in memory when they are on disk already. Default 16 MiB: what a follower that
    /// was away for a moment needs. At least the last entry is kept.
    pub tail: ByteCount,
    /// Opens a log whose last segment was truncated, with the entries that are left. Nothing may be appended then.
    pub accepts_truncation: bool,
    #[cfg(test)]
    pub(crate) plant_unsynced_committed: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_size: ByteCount::mib(64),
            tail: ByteCount::mib(16),
            accepts_truncation: false,
            #[cfg(test)]
            plant_unsynced_committed: false,
        }
    }
}

impl Options {
    /// Returns whether the mistake that the power-cut test must find is to be made.
    pub(super) fn plants(&self) -> bool {
        #[cfg(test)]
        return self.plant_unsynced_committed;
        #[cfg(not(test))]
        return false;
    }
}
