//! Packet types.

use std::fmt;

/// The type of a packet, section 2.2.1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Kind {
    /// 1, section 3.1.
    Connect = 1,
    /// 2, section 3.2.
    Connack = 2,
    /// 3, section 3.3.
    Publish = 3,
    /// 4, section 3.4.
    Puback = 4,
    /// 5, section 3.5.
    Pubrec = 5,
    /// 6, section 3.6.
    Pubrel = 6,
    /// 7, section 3.7.
    Pubcomp = 7,
    /// 8, section 3.8.
    Subscribe = 8,
    /// 9, section 3.9.
    Suback = 9,
    /// 10, section 3.10.
    Unsubscribe = 10,
    /// 11, section 3.11.
    Unsuback = 11,
    /// 12, section 3.12.
    Pingreq = 12,
    /// 13, section 3.13.
    Pingresp = 13,
    /// 14, section 3.14.
    Disconnect = 14,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connect => "CONNECT",
            Self::Connack => "CONNACK",
            Self::Publish => "PUBLISH",
            Self::Puback => "PUBACK",
            Self::Pubrec => "PUBREC",
            Self::Pubrel => "PUBREL",
            Self::Pubcomp => "PUBCOMP",
            Self::Subscribe => "SUBSCRIBE",
            Self::Suback => "SUBACK",
            Self::Unsubscribe => "UNSUBSCRIBE",
            Self::Unsuback => "UNSUBACK",
            Self::Pingreq => "PINGREQ",
            Self::Pingresp => "PINGRESP",
            Self::Disconnect => "DISCONNECT",
        })
    }
}
