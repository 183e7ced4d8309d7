//! What a client did that ends its connection: the words and the rule, for the line in the log.

use crate::limits::{PROPERTY_BYTES, TOPIC_ALIASES};
use crate::protocol::{
    codec::{self, Kind, ReasonCode},
    reason::CloseReason,
    topic,
};

/// A broken rule of the standard, or a bound that was passed. Its text holds nothing that a client wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolViolation {
    /// The bytes are not an MQTT packet, or the packet is too long.
    #[error("{0}")]
    Packet(codec::Error),
    /// A malformed topic filter, or a topic that is too long.
    #[error("{0}")]
    Topic(topic::Error),
    /// A payload above [`crate::limits::Limits::max_payload`].
    #[error("payload of {len} bytes exceeds the limit of {max}")]
    Payload {
        /// Its length, in bytes.
        len: usize,
        /// The bound, in bytes.
        max: usize,
    },
    /// A second CONNECT.
    #[error("a second CONNECT")]
    SecondConnect,
    /// A packet that only a server sends.
    #[error("{0} from a client")]
    Direction(Kind),
    #[error("properties of {len} bytes exceed the limit of {PROPERTY_BYTES}")]
    Properties { len: usize },
    #[error("topic alias {0} is not between 1 and {TOPIC_ALIASES}")]
    TopicAliasRange(u16),
    #[error("topic alias {0} has no topic")]
    TopicAliasUnknown(u16),
    #[error("a Subscription Identifier in a PUBLISH from a client")]
    SubscriptionId,
    #[error("more than {0} messages at QoS 2 without PUBREL")]
    ReceiveMaximum(u16),
    #[error("a Session Expiry Interval in DISCONNECT after 0 in CONNECT")]
    LateSessionExpiry,
    #[error("a malformed user property mainstay-origin")]
    MalformedOrigin,
    #[error("No Local on a shared subscription")]
    SharedNoLocal,
}

impl ProtocolViolation {
    /// The rule: its number in the standard, or the section where it has none.
    pub fn rule(&self) -> &'static str {
        match self {
            Self::Packet(error) => error.rule(),
            Self::Topic(error) => error.rule(),
            Self::Payload { .. } | Self::Properties { .. } => "broker limit",
            Self::SecondConnect => "MQTT-3.1.0-2",
            Self::Direction(_) => "table 2.1",
            Self::TopicAliasRange(_) | Self::TopicAliasUnknown(_) => "MQTT 5, section 3.3.2.3.4",
            Self::SubscriptionId => "MQTT 5, section 3.3.4",
            Self::ReceiveMaximum(_) => "MQTT 5, section 4.9",
            Self::LateSessionExpiry => "MQTT 5, section 3.14.2.2.2",
            Self::SharedNoLocal => "MQTT 5, section 3.8.3.1",
            Self::MalformedOrigin => "protocol of Mainstay's bridges",
        }
    }

    /// What an MQTT 5 client is told.
    pub(crate) fn reason_code(&self) -> ReasonCode {
        match self {
            Self::Packet(error) => error.reason_code(),
            Self::Topic(topic::Error::TooLong { .. }) => ReasonCode::TOPIC_NAME_INVALID,
            Self::Topic(_) => ReasonCode::MALFORMED_PACKET,
            Self::Payload { .. } | Self::Properties { .. } => ReasonCode::QUOTA_EXCEEDED,
            Self::MalformedOrigin => ReasonCode::PAYLOAD_FORMAT_INVALID,
            Self::TopicAliasRange(_) => ReasonCode::TOPIC_ALIAS_INVALID,
            Self::ReceiveMaximum(_) => ReasonCode::RECEIVE_MAXIMUM_EXCEEDED,
            Self::SecondConnect
            | Self::Direction(_)
            | Self::TopicAliasUnknown(_)
            | Self::SubscriptionId
            | Self::SharedNoLocal
            | Self::LateSessionExpiry => ReasonCode::PROTOCOL_ERROR,
        }
    }

    /// The reason that is counted.
    pub fn reason(&self) -> CloseReason {
        match self {
            Self::Payload { .. }
            | Self::Properties { .. }
            | Self::Packet(codec::Error::PacketTooLarge { .. })
            | Self::Topic(topic::Error::TooLong { .. }) => CloseReason::TooLarge,
            _ => CloseReason::ProtocolError,
        }
    }
}
