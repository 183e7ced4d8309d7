//! What a CONNECT negotiates beyond MQTT 3.1.1.

use crate::protocol::{
    codec::{Connect, PropertyId, Version},
    origin,
};

/// The default is a plain client of MQTT 3.1.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectOptions {
    pub version: Version,
    /// All its subscriptions have No Local and Retain As Published.
    pub is_bridge: bool,
    pub session_expiry: Option<u32>,
    pub receive_maximum: u16,
    pub maximum_packet_size: u32,
    pub topic_alias_maximum: u16,
    /// Whether acknowledgements may have a Reason String [MQTT-3.1.2-29].
    pub wants_reason_strings: bool,
    /// The client sent an empty identifier, and is told the one it got [MQTT-3.2.2-16].
    pub is_client_id_assigned: bool,
    /// The client is the bridge of another Mainstay; see [`origin`].
    pub offers_origins: bool,
}

impl ConnectOptions {
    pub fn of(connect: &Connect<'_>) -> Self {
        let number = |id| connect.properties.number(id);
        let short = |id| number(id).and_then(|value| u16::try_from(value).ok());
        Self {
            version: connect.version,
            is_bridge: connect.is_bridge,
            session_expiry: number(PropertyId::SessionExpiry),
            receive_maximum: short(PropertyId::ReceiveMaximum).unwrap_or(u16::MAX),
            maximum_packet_size: number(PropertyId::MaximumPacketSize).unwrap_or(u32::MAX),
            topic_alias_maximum: short(PropertyId::TopicAliasMaximum).unwrap_or(0),
            wants_reason_strings: number(PropertyId::RequestProblemInformation) != Some(0),
            is_client_id_assigned: connect.version == Version::V5 && connect.client_id.is_empty(),
            offers_origins: origin::find(connect.properties) == Some(origin::VERSION),
        }
    }

    #[inline]
    pub fn is_mqtt5(&self) -> bool {
        self.version == Version::V5
    }
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self::of(&Connect::default())
    }
}
