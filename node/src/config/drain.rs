//! How a node sends its clients to other nodes before it ends.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An hour: more is a mistake in the unit.
const LONGEST_DELAY: u64 = 3_600;
const HIGHEST_RATE: u32 = 1_000_000;

/// `[drain]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Drain {
    /// How long a node that is shutting down keeps accepting clients after `/readyz` starts to fail. Set it to the time that the
    /// [load balancer](load-balancer.md) needs to detect the failure. Default: 3.
    #[schemars(range(max = LONGEST_DELAY))]
    pub delay_seconds: u64,
    /// Connections closed per second during a drain; 0 closes all of them within 3 s. Default: 0.
    #[schemars(range(max = HIGHEST_RATE))]
    pub rate: u32,
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            delay_seconds: 3,
            rate: 0,
        }
    }
}
