//! `log.format`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    #[default]
    Auto,
    Text,
    /// One JSON object per line.
    Json,
}
