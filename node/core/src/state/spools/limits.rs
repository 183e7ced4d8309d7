//! The size limits of spools.

use serde::{Deserialize, Serialize};

use crate::limits::CHUNK_BYTES;

/// Stored by the position of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpoolLimits {
    pub spool_bytes: u64,
    /// Of all spools of one space.
    pub space_bytes: u64,
    /// Of all spools.
    pub cluster_bytes: u64,
}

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
    /// The size at which blocks are sealed. A full spool drops whole chunks, so they are small compared to its limit.
    pub fn chunk_bytes(self) -> u64 {
        (self.spool_bytes / 16).min(CHUNK_BYTES)
    }

    pub(super) fn largest(self, other: Self) -> Self {
        Self {
            spool_bytes: self.spool_bytes.max(other.spool_bytes),
            space_bytes: self.space_bytes.max(other.space_bytes),
            cluster_bytes: self.cluster_bytes.max(other.cluster_bytes),
        }
    }
}
