//! Who raises the feature level after an upgrade.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The value of `cluster.finalize`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Finalize {
    /// Automatically, once all nodes support the next level.
    #[default]
    Auto,
    /// By `mainstay cluster finalize`.
    Manual,
}
