//! Property identifiers of MQTT 5, section 2.2.2.2.

use std::fmt;

use super::Kind;

/// How a value is encoded, and which values are valid.
#[derive(Clone, Copy)]
pub(super) enum Encoding {
    /// A byte that is 0 or 1.
    Flag,
    U16,
    NonZeroU16,
    U32,
    NonZeroU32,
    NonZeroVarint,
    Text,
    Topic,
    Binary,
    Pair,
}

/// Defines each property with its encoding and the packets that may carry it (table 2-4).
macro_rules! property_ids {
    ($($variant:ident = $value:literal, $name:literal, $encoding:ident, $($kind:ident)|+;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u8)]
        pub enum PropertyId {
            $($variant = $value,)+
        }

        impl PropertyId {
            #[inline]
            pub(super) fn from_byte(byte: u8) -> Option<Self> {
                match byte {
                    $($value => Some(Self::$variant),)+
                    _ => None,
                }
            }

            #[inline]
            pub(super) fn encoding(self) -> Encoding {
                match self {
                    $(Self::$variant => Encoding::$encoding,)+
                }
            }

            #[inline]
            pub(super) fn is_allowed_in(self, kind: Kind) -> bool {
                match self {
                    $(Self::$variant => matches!(kind, $(Kind::$kind)|+),)+
                }
            }
        }

        impl fmt::Display for PropertyId {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(match self {
                    $(Self::$variant => $name,)+
                })
            }
        }
    };
}

// A will counts as a PUBLISH; `Properties::read_will` handles the differences.
property_ids! {
    PayloadFormat = 0x01, "Payload Format Indicator", Flag, Publish;
    MessageExpiry = 0x02, "Message Expiry Interval", U32, Publish;
    ContentType = 0x03, "Content Type", Text, Publish;
    ResponseTopic = 0x08, "Response Topic", Topic, Publish;
    CorrelationData = 0x09, "Correlation Data", Binary, Publish;
    SubscriptionId = 0x0B, "Subscription Identifier", NonZeroVarint, Publish | Subscribe;
    SessionExpiry = 0x11, "Session Expiry Interval", U32, Connect | Connack | Disconnect;
    AssignedClientId = 0x12, "Assigned Client Identifier", Text, Connack;
    ServerKeepAlive = 0x13, "Server Keep Alive", U16, Connack;
    AuthenticationMethod = 0x15, "Authentication Method", Text, Connect | Connack;
    AuthenticationData = 0x16, "Authentication Data", Binary, Connect | Connack;
    RequestProblemInformation = 0x17, "Request Problem Information", Flag, Connect;
    WillDelay = 0x18, "Will Delay Interval", U32, Publish;
    RequestResponseInformation = 0x19, "Request Response Information", Flag, Connect;
    ResponseInformation = 0x1A, "Response Information", Text, Connack;
    ServerReference = 0x1C, "Server Reference", Text, Connack | Disconnect;
    ReasonString = 0x1F, "Reason String", Text, Connack | Puback | Pubrec | Pubrel | Pubcomp | Suback | Unsuback | Disconnect;
    ReceiveMaximum = 0x21, "Receive Maximum", NonZeroU16, Connect | Connack;
    TopicAliasMaximum = 0x22, "Topic Alias Maximum", U16, Connect | Connack;
    TopicAlias = 0x23, "Topic Alias", U16, Publish;
    MaximumQos = 0x24, "Maximum QoS", Flag, Connack;
    RetainAvailable = 0x25, "Retain Available", Flag, Connack;
    UserProperty = 0x26, "User Property", Pair,
        Connect | Connack | Publish | Puback | Pubrec | Pubrel | Pubcomp | Subscribe | Suback | Unsubscribe | Unsuback | Disconnect;
    MaximumPacketSize = 0x27, "Maximum Packet Size", NonZeroU32, Connect | Connack;
    WildcardsAvailable = 0x28, "Wildcard Subscription Available", Flag, Connack;
    SubscriptionIdsAvailable = 0x29, "Subscription Identifier Available", Flag, Connack;
    SharedSubscriptionsAvailable = 0x2A, "Shared Subscription Available", Flag, Connack;
}

impl PropertyId {
    /// Its bit in a set of properties.
    #[inline]
    pub const fn bit(self) -> u64 {
        1 << self as u8
    }
}
