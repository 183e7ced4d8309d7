//! What clients may take before they have logged in.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::config::{Error, error::rule};

/// The longest CONNECT that MQTT knows: client ID, will topic, will, username and password of 65,535 bytes each.
const LONGEST_CONNECT: usize = 327_700;
/// Less would refuse ordinary clients.
const LEAST_CONNECT: usize = 1_024;
/// Each may hold 30 KiB: 1.5 GiB.
const MOST_HALF_OPEN: usize = 50_000;

/// `[login]`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Login {
    /// Maximum size of a CONNECT packet; a larger one gets CONNACK 3. The default allows the largest will, plus names and a
    /// password of 1 KiB each. Default: 73,728.
    #[schemars(range(min = LEAST_CONNECT, max = LONGEST_CONNECT))]
    pub max_connect_bytes: usize,
    /// Timeout from accepting a connection to receiving the complete CONNECT, including the PROXY header, TLS handshake and
    /// WebSocket upgrade. Default: 30,000.
    #[schemars(range(min = 1_000, max = 60_000))]
    pub connect_timeout_ms: u64,
    /// Maximum connections on this node that have not sent a complete CONNECT, or wait for their turn to log in. Each uses up to
    /// 30 KiB during its TLS handshake. At the limit, a new connection replaces one that has sent no CONNECT in five seconds,
    /// or waits to be accepted. At least 10, or 0 for as many as fit into an eighth of the memory limit (or of the
    /// machine's memory), from 4,000 to 16,000. Default: 0.
    #[schemars(range(max = MOST_HALF_OPEN))]
    pub max_half_open: usize,
    /// Maximum total size of the pending CONNECT packets over 4 KiB and WebSocket requests over 8 KiB, at least
    /// `login.max_connect_bytes`. A packet that would exceed it gets CONNACK 3.
    /// Each connection may also buffer 4 KiB and one TLS record. Default: 16,777,216.
    pub max_held_bytes: usize,
    /// After a password has been verified once, check it with a faster keyed hash, also across restarts and on other nodes.
    /// Default: true.
    pub remember_passwords: bool,
    /// Also send other nodes an HMAC of each verified password, and keep theirs in memory. A failover is then faster, but the
    /// memory of a node allows fast guesses. Needs `login.remember_passwords`. Default: true.
    pub share_password_hmacs: bool,
    /// Accept MQTT 5 clients. If false they get CONNACK 1, on which many clients fall back to MQTT 3.1.1. Default: true.
    pub mqtt5: bool,
}

impl Default for Login {
    fn default() -> Self {
        Self {
            max_connect_bytes: 72 * 1024,
            connect_timeout_ms: 30_000,
            max_half_open: 0,
            max_held_bytes: 16 * 1024 * 1024,
            remember_passwords: true,
            share_password_hmacs: true,
            mqtt5: true,
        }
    }
}

impl Login {
    pub(super) fn validate(&self) -> Result<(), Error> {
        rule(
            !(1..10).contains(&self.max_half_open),
            "login.max_half_open",
            "must be at least 10, or 0 to derive it from the memory limit",
            &self.max_half_open,
        )?;
        rule(
            self.max_held_bytes >= self.max_connect_bytes,
            "login.max_held_bytes",
            format!(
                "must be at least max_connect_bytes ({})",
                self.max_connect_bytes
            ),
            &self.max_held_bytes,
        )
    }
}
