//! MQTT over WebSocket (chapter 6 of the standard) as a layer over bytes, between TLS and MQTT.
//!
//! `listener` answers the HTTP request and hands the session on; a shard takes MQTT out of frames and puts it into
//! them. Nothing here touches a socket. Heads of frames and the rules of the request are the library's.

mod session;
mod upgrade;

#[cfg(test)]
mod session_test;

pub(crate) use session::Session;
pub use session::{End, Violation};
pub(crate) use upgrade::{REQUEST_BYTES, Refusal, Upgrade, read_upgrade};
