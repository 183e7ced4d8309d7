//! Reason codes of MQTT 5, section 2.4.

use std::fmt;

use super::Kind;

/// The result of an operation; 0x80 and above is a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReasonCode(pub u8);

/// Defines each code with its name and the packets that may carry it.
macro_rules! reason_codes {
    ($($constant:ident = $value:literal, $name:literal, $($kind:ident)|+;)+) => {
        impl ReasonCode {
            $(pub const $constant: Self = Self($value);)+

            fn name(self) -> &'static str {
                match self.0 {
                    $($value => $name,)+
                    _ => "unknown reason",
                }
            }

            pub(super) fn is_allowed_in(self, kind: Kind) -> bool {
                match self.0 {
                    $($value => matches!(kind, $(Kind::$kind)|+),)+
                    _ => false,
                }
            }
        }
    };
}

reason_codes! {
    SUCCESS = 0x00, "success", Connack | Puback | Pubrec | Pubrel | Pubcomp | Suback | Unsuback | Disconnect;
    GRANTED_QOS_1 = 0x01, "granted QoS 1", Suback;
    GRANTED_QOS_2 = 0x02, "granted QoS 2", Suback;
    DISCONNECT_WITH_WILL = 0x04, "disconnect with will message", Disconnect;
    NO_MATCHING_SUBSCRIBERS = 0x10, "no matching subscribers", Puback | Pubrec;
    NO_SUBSCRIPTION_EXISTED = 0x11, "no subscription existed", Unsuback;
    UNSPECIFIED_ERROR = 0x80, "unspecified error", Connack | Puback | Pubrec | Suback | Unsuback | Disconnect;
    MALFORMED_PACKET = 0x81, "malformed packet", Connack | Disconnect;
    PROTOCOL_ERROR = 0x82, "protocol error", Connack | Disconnect;
    IMPLEMENTATION_SPECIFIC = 0x83, "implementation specific error", Connack | Puback | Pubrec | Suback | Unsuback | Disconnect;
    UNSUPPORTED_VERSION = 0x84, "unsupported protocol version", Connack;
    CLIENT_ID_INVALID = 0x85, "client identifier not valid", Connack;
    BAD_USERNAME_OR_PASSWORD = 0x86, "bad user name or password", Connack;
    NOT_AUTHORIZED = 0x87, "not authorized", Connack | Puback | Pubrec | Suback | Unsuback | Disconnect;
    SERVER_UNAVAILABLE = 0x88, "server unavailable", Connack;
    SERVER_BUSY = 0x89, "server busy", Connack | Disconnect;
    BANNED = 0x8A, "banned", Connack;
    SERVER_SHUTTING_DOWN = 0x8B, "server shutting down", Disconnect;
    BAD_AUTHENTICATION_METHOD = 0x8C, "bad authentication method", Connack | Disconnect;
    KEEP_ALIVE_TIMEOUT = 0x8D, "keep-alive timeout", Disconnect;
    SESSION_TAKEN_OVER = 0x8E, "session taken over", Disconnect;
    TOPIC_FILTER_INVALID = 0x8F, "topic filter invalid", Suback | Unsuback | Disconnect;
    TOPIC_NAME_INVALID = 0x90, "topic name invalid", Connack | Puback | Pubrec | Disconnect;
    PACKET_ID_IN_USE = 0x91, "packet identifier in use", Puback | Pubrec | Suback | Unsuback;
    PACKET_ID_NOT_FOUND = 0x92, "packet identifier not found", Pubrel | Pubcomp;
    RECEIVE_MAXIMUM_EXCEEDED = 0x93, "receive maximum exceeded", Disconnect;
    TOPIC_ALIAS_INVALID = 0x94, "topic alias invalid", Disconnect;
    PACKET_TOO_LARGE = 0x95, "packet too large", Connack | Disconnect;
    MESSAGE_RATE_TOO_HIGH = 0x96, "message rate too high", Disconnect;
    QUOTA_EXCEEDED = 0x97, "quota exceeded", Connack | Puback | Pubrec | Suback | Disconnect;
    ADMINISTRATIVE_ACTION = 0x98, "administrative action", Disconnect;
    PAYLOAD_FORMAT_INVALID = 0x99, "payload format invalid", Connack | Puback | Pubrec | Disconnect;
    RETAIN_NOT_SUPPORTED = 0x9A, "retain not supported", Connack | Disconnect;
    QOS_NOT_SUPPORTED = 0x9B, "QoS not supported", Connack | Disconnect;
    USE_ANOTHER_SERVER = 0x9C, "use another server", Connack | Disconnect;
    SERVER_MOVED = 0x9D, "server moved", Connack | Disconnect;
    SHARED_SUBSCRIPTIONS_NOT_SUPPORTED = 0x9E, "shared subscriptions not supported", Suback | Disconnect;
    CONNECTION_RATE_EXCEEDED = 0x9F, "connection rate exceeded", Connack | Disconnect;
    MAXIMUM_CONNECT_TIME = 0xA0, "maximum connect time", Disconnect;
    SUBSCRIPTION_IDS_NOT_SUPPORTED = 0xA1, "subscription identifiers not supported", Suback | Disconnect;
    WILDCARDS_NOT_SUPPORTED = 0xA2, "wildcard subscriptions not supported", Suback | Disconnect;
}

impl ReasonCode {
    pub const fn is_failure(self) -> bool {
        self.0 >= 0x80
    }

    pub const fn because(self, text: &str) -> Reason<'_> {
        Reason { code: self, text }
    }
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (0x{:02X})", self.name(), self.0)
    }
}

/// A reason code with its Reason String, which is empty if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reason<'a> {
    pub code: ReasonCode,
    pub text: &'a str,
}
