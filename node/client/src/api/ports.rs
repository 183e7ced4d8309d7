//! The default ports of a node.

/// The port of the API where an address names none.
pub const API_PORT: u16 = 8443;
/// The port of MQTT over TLS where an address names none.
pub(crate) const MQTT_PORT: u16 = 8883;
/// The port of plain MQTT where an address names none.
pub(crate) const PLAIN_MQTT_PORT: u16 = 1883;
