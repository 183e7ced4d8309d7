//! How a node sends its clients to other nodes before it ends.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{Error, error::rule};

/// An hour: more is a mistake in the unit.
const LONGEST_DELAY: u64 = 3_600;
const HIGHEST_RATE: u32 = 1_000_000;
const MAX_REFERENCE_BYTES: usize = 1_024;

/// `[drain]`
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Drain {
    /// How long a node that is shutting down keeps accepting clients after `/readyz` starts to fail. Set it to the time that the
    /// [load balancer](../install/load-balancer.md) needs to detect the failure. Default: 3.
    #[schemars(range(max = LONGEST_DELAY))]
    pub delay_seconds: u64,
    /// Connections closed per second during a drain; 0 closes all of them within 3 s. Default: 0.
    #[schemars(range(max = HIGHEST_RATE))]
    pub rate: u32,
    /// Address that a draining node sends to its MQTT 5 clients as the Server Reference, with the reason Use Another Server, such
    /// as `"mqtt2.example.org:8883"`. If unset, the reason is Server Shutting Down.
    pub server_reference: Option<String>,
}

impl Default for Drain {
    fn default() -> Self {
        Self {
            delay_seconds: 3,
            rate: 0,
            server_reference: None,
        }
    }
}

impl Drain {
    pub(super) fn validate(&self) -> Result<(), Error> {
        let Some(address) = &self.server_reference else {
            return Ok(());
        };
        rule(
            (1..=MAX_REFERENCE_BYTES).contains(&address.len())
                && !address.contains(char::is_control),
            "drain.server_reference",
            format!("must be 1 to {MAX_REFERENCE_BYTES} bytes on one line, such as host:port"),
            &format!("{address:?}"),
        )
    }
}
