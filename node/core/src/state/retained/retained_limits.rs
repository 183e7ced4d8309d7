//! How much a space may retain.

use serde::{Deserialize, Serialize};

/// The bounds of each space: a registry with its devices, or a broker. Stored by the position of its fields, so it cannot
/// get another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetainedLimits {
    /// Bytes of all topics and payloads.
    pub bytes: u64,
    pub topics: u64,
}

impl RetainedLimits {
    pub(crate) const UNLIMITED: Self = Self {
        bytes: u64::MAX,
        topics: u64::MAX,
    };
}

impl Default for RetainedLimits {
    fn default() -> Self {
        Self::UNLIMITED
    }
}
