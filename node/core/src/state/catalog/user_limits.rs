//! The limits that roles set for each of their users. Nodes enforce them, each for its own connections.

use serde::{Deserialize, Serialize};

/// `None` leaves a limit to the user's later roles, and 0 is no limit. Stored by the position of its fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLimits {
    pub max_connections: Option<u32>,
    pub messages_per_second: Option<u32>,
    pub bytes_per_second: Option<u32>,
}

impl UserLimits {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn or(self, later: Self) -> Self {
        Self {
            max_connections: self.max_connections.or(later.max_connections),
            messages_per_second: self.messages_per_second.or(later.messages_per_second),
            bytes_per_second: self.bytes_per_second.or(later.bytes_per_second),
        }
    }
}
