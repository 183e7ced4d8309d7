//! MQTT 3.1, 3.1.1 and 5 on bytes, for the server and for the client that tests and simulation need.
//!
//! [`frame()`] cuts one packet off a read buffer, [`Frame::decode`] reads it without an allocation, the
//! `encode_…` functions append a packet to a write buffer. Called by `shard` and
//! `session`. It decides what is malformed and nothing else: what a well-formed packet means, and
//! whether it is allowed now, is decided by its callers. It never panics on bytes from a peer.
//!
//! Sections and rules are those of MQTT 3.1.1, except where the feature exists only in MQTT 5.

mod ack;
mod connack;
mod connect;
mod disconnect;
mod empty;
mod error;
mod frame;
mod kind;
mod packet_id;
mod properties;
mod property_id;
mod publish;
mod qos;
mod read;
mod reason_code;
mod suback;
mod subscribe;
mod unsubscribe;
mod version;
mod write;

#[cfg(test)]
mod roundtrip_test;
#[cfg(test)]
mod rules_test;

pub use ack::{
    NegativeAck, encode_puback, encode_pubcomp, encode_pubrec, encode_pubrel, encode_unsuback,
};
pub(crate) use ack::{encode_negative_ack, encode_unsuback5};
pub use connack::{Connack, Connack5, ConnackCode, encode_connack, encode_connack5};
pub use connect::{Connect, Will, encode_connect};
pub use disconnect::{Disconnect5, encode_disconnect, encode_disconnect5};
pub use empty::{encode_pingreq, encode_pingresp};
pub use error::{EncodeError, Error, Field};
pub use frame::{Frame, MAX_PACKET, frame};
pub use kind::Kind;
pub use packet_id::PacketId;
pub use properties::{Properties, Property, Value, encode_properties};
pub use property_id::PropertyId;
pub(crate) use publish::{EncodedHead, encode_publish_head, topic_of_head};
pub use publish::{Publish, PublishHead, PublishProperties, encode_publish, patch_packet_id};
pub use qos::QoS;
pub use reason_code::{Reason, ReasonCode};
pub(crate) use suback::encode_suback5;
pub use suback::{Suback, SubackCode, SubackCodes, encode_suback};
pub use subscribe::{
    RetainHandling, Subscribe, SubscriptionOptions, encode_subscribe, encode_subscribe5,
};
pub use unsubscribe::{Unsubscribe, UnsubscribeFilters, encode_unsubscribe, encode_unsubscribe5};
pub use version::Version;

/// The first byte of an AUTH packet of MQTT 5. No connection negotiates a method, so it is never allowed.
const AUTH: u8 = 0xf0;
/// MQTT 3.1 sets DUP on a repeated PUBREL, SUBSCRIBE or UNSUBSCRIBE too.
const DUP: u8 = 0x08;

/// One decoded packet; what is of variable length borrows from the read buffer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet<'a> {
    /// Client to server, section 3.1.
    Connect(Connect<'a>),
    /// Server to client, section 3.2.
    Connack(Connack),
    /// Both ways, section 3.3.
    Publish(Publish<'a>),
    /// Both ways, section 3.4.
    Puback(PacketId),
    /// Both ways, section 3.5.
    Pubrec(PacketId),
    /// Both ways, section 3.6.
    Pubrel(PacketId),
    /// Both ways, section 3.7.
    Pubcomp(PacketId),
    /// Client to server, section 3.8.
    Subscribe(Subscribe<'a>),
    /// Server to client, section 3.9.
    Suback(Suback<'a>),
    /// Client to server, section 3.10.
    Unsubscribe(Unsubscribe<'a>),
    /// Server to client, section 3.11.
    Unsuback(PacketId),
    /// Client to server, section 3.12.
    Pingreq,
    /// Server to client, section 3.13.
    Pingresp,
    /// Client to server, section 3.14.
    Disconnect,
    /// Server to client, in MQTT 5.
    Connack5(Connack5<'a>),
    /// Both ways, in MQTT 5.
    NegativeAck(NegativeAck<'a>),
    /// Both ways, in MQTT 5.
    Disconnect5(Disconnect5<'a>),
}

/// Decodes one packet of MQTT 3.1.1 from its first byte and its body, as [`frame()`] gave them.
///
/// Packets that only a server may send are decoded as well; refusing them is the caller's part.
///
/// # Errors
///
/// The rule that the packet breaks; the connection must then be closed [MQTT-4.8.0-1].
/// [`Error::UnsupportedLevel`] alone has an answer before that: CONNACK 1 [MQTT-3.1.2-2].
#[inline]
pub fn decode(first_byte: u8, body: &[u8]) -> Result<Packet<'_>, Error> {
    decode_as(Version::V3_1_1, first_byte, body)
}

#[inline]
fn decode_as(version: Version, first_byte: u8, body: &[u8]) -> Result<Packet<'_>, Error> {
    let flags = first_byte & 0x0f;
    match Kind::of(first_byte) {
        Ok(Kind::Publish) => Publish::decode(version, flags, body).map(Packet::Publish),
        Ok(kind) => {
            kind.check_flags(if version == Version::V3_1 {
                flags & !DUP
            } else {
                flags
            })?;
            decode_other(version, kind, body)
        }
        Err(_) if version == Version::V5 && first_byte == AUTH => {
            Err(Error::AuthenticationWithoutMethod)
        }
        Err(error) => Err(error),
    }
}

/// Decodes what is not a PUBLISH; the flags are checked already.
fn decode_other(version: Version, kind: Kind, body: &[u8]) -> Result<Packet<'_>, Error> {
    match kind {
        Kind::Puback => ack::decode(version, kind, body, Packet::Puback),
        Kind::Pubrec => ack::decode(version, kind, body, Packet::Pubrec),
        Kind::Pubrel => ack::decode(version, kind, body, Packet::Pubrel),
        Kind::Pubcomp => ack::decode(version, kind, body, Packet::Pubcomp),
        Kind::Unsuback => ack::decode_unsuback(version, body).map(Packet::Unsuback),
        Kind::Connect => Connect::decode(body).map(Packet::Connect),
        // A server without MQTT 5 refuses in the format of MQTT 3.1.1.
        Kind::Connack if version == Version::V5 && body.len() > 2 => {
            Connack5::decode(body).map(Packet::Connack5)
        }
        Kind::Connack => Connack::decode(body).map(Packet::Connack),
        Kind::Publish => Publish::decode(version, 0, body).map(Packet::Publish),
        Kind::Subscribe => Subscribe::decode(version, body).map(Packet::Subscribe),
        Kind::Suback => Suback::decode(version, body).map(Packet::Suback),
        Kind::Unsubscribe => Unsubscribe::decode(version, body).map(Packet::Unsubscribe),
        Kind::Pingreq => empty::decode(kind, body).map(|()| Packet::Pingreq),
        Kind::Pingresp => empty::decode(kind, body).map(|()| Packet::Pingresp),
        Kind::Disconnect => disconnect::decode(version, body),
    }
}
