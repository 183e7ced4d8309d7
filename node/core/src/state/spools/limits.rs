//! The size limits of spools.

use serde::{Deserialize, Serialize};

use crate::limits::CHUNK_BYTES;

/// Stored by the position of its fields. In a node's settings, a limit can be [`SpoolLimits::UNSET`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolLimits {
    pub spool_bytes: u64,
    /// Of all spools of one space.
    pub space_bytes: u64,
    /// Of all spools.
    pub cluster_bytes: u64,
}

/// The limits below feature level 11, and until a node has reported its disk.
impl Default for SpoolLimits {
    fn default() -> Self {
        Self {
            spool_bytes: 1 << 30,
            space_bytes: 2 << 30,
            cluster_bytes: 4 << 30,
        }
    }
}

impl SpoolLimits {
    /// A limit that follows the disks. Needs feature level 11.
    pub const UNSET: u64 = 0;
    /// Dead letters up to this fraction of a shared limit do not count as full by it.
    pub(crate) const SPARED_DEAD_LETTERS: u64 = 16;

    /// The limits at which a space may take this many bytes. One spool cannot take all of them, so that a single abandoned backlog
    /// does not evict the whole history of its tenant's streams. Likewise, one space leaves room for the others.
    pub(super) fn of_share(bytes: u64) -> Self {
        Self {
            spool_bytes: bytes / 4 * 3,
            space_bytes: bytes,
            cluster_bytes: bytes.saturating_add(bytes / 4),
        }
    }

    /// Takes the unset limits from `fallback`.
    pub(crate) fn or(self, fallback: Self) -> Self {
        self.zip(fallback, |own, other| match own {
            Self::UNSET => other,
            own => own,
        })
    }

    /// The size at which blocks are sealed. A full spool drops whole chunks, so they are small compared to its limit.
    pub fn chunk_bytes(self) -> u64 {
        (self.spool_bytes / 16).min(CHUNK_BYTES)
    }

    pub(crate) fn largest(self, other: Self) -> Self {
        self.zip(other, u64::max)
    }

    pub(super) fn at_most(self, bytes: u64) -> Self {
        self.zip(self, |own, _| own.min(bytes))
    }

    fn zip(self, other: Self, choose: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            spool_bytes: choose(self.spool_bytes, other.spool_bytes),
            space_bytes: choose(self.space_bytes, other.space_bytes),
            cluster_bytes: choose(self.cluster_bytes, other.cluster_bytes),
        }
    }
}
