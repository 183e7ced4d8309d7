//! The client side of one MQTT connection, shared by the CLI and the bridge.
//!
//! It does framing, the login, packet IDs and keep-alive. What to send again, and when to reconnect, is up to the caller.

mod error;

mod connection;

pub use connection::{BrokerLimits, Connection, MAX_PACKET, OutgoingMessage, SkippedPublish};
pub use error::{BrokerReason, Error, RESPONSE_TIMEOUT};
