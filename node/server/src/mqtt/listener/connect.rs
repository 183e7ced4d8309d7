//! The first packet: what a CONNECT must be, and what becomes of it. A function of bytes.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    ids::ClientId,
    limits::{CLIENT_ID_BYTES, TOPIC_BYTES},
    protocol::codec::{
        ConnackCode, Connect, Error, Frame, Packet, PropertyId, Version, decode, frame,
    },
    shard::{ConnectOptions, ControlPacket, LoginWill},
    state::replica::FeatureLevel,
};

use crate::mqtt::listener::reject::Reject;

/// The first byte of a CONNECT: its type, and flags that must be zero.
const CONNECT_BYTE: u8 = 0x10;
/// Bytes of an MQTT 5 CONNACK with the properties that it may not omit: session expiry and keep-alive.
const SHORTEST_CONNACK: u32 = 5 + 5 + 3;
/// What the identifier that [`client_id`] makes up adds to that.
const ASSIGNED_ID_BYTES: u32 = 3 + 5 + 32;

/// How much of the first packet is there.
pub(super) enum ReceivedConnect<'a> {
    /// Not all of it; it has so many bytes in all, where that is known.
    Part {
        length: Option<usize>,
    },
    Whole(Frame<'a>),
}

/// Finds the first packet, of at most so many bytes, and reads no more of it than its type and length.
///
/// # Errors
///
/// What is wrong with it, and the codec's words for it.
pub(super) fn find(
    bytes: &[u8],
    max_bytes: usize,
) -> Result<ReceivedConnect<'_>, (Reject, String)> {
    match bytes.first() {
        None => return Ok(ReceivedConnect::Part { length: None }),
        Some(&CONNECT_BYTE) => {}
        Some(other) => {
            let cause = format!("the first byte is {other:#04x}");
            return Err((Reject::ProtocolError, cause));
        }
    }
    let frame = frame(bytes, max_bytes).map_err(|error| (reject(&error), error.to_string()))?;
    Ok(match frame {
        Some(frame) => ReceivedConnect::Whole(frame),
        None => ReceivedConnect::Part {
            length: announced(bytes),
        },
    })
}

/// Reads the CONNECT that [`find`] has found.
///
/// # Errors
///
/// What is wrong with it, and the codec's words for it.
pub(super) fn read<'a>(frame: &Frame<'a>) -> Result<Connect<'a>, (Reject, String)> {
    match decode(frame.first_byte, frame.body) {
        Ok(Packet::Connect(connect)) => Ok(connect),
        Ok(_) => Err((Reject::ProtocolError, "not a CONNECT".to_owned())),
        Err(error) => Err((reject(&error), error.to_string())),
    }
}

fn reject(error: &Error) -> Reject {
    match error {
        Error::UnsupportedLevel { .. } => Reject::UnsupportedVersion,
        Error::PacketTooLarge { .. } => Reject::TooLarge,
        _ => Reject::ProtocolError,
    }
}

/// The length that the fixed header announces (section 2.2.3), once it is there.
fn announced(bytes: &[u8]) -> Option<usize> {
    let mut remaining = 0;
    for (at, &byte) in bytes.iter().skip(1).take(4).enumerate() {
        remaining |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return Some(2 + at + remaining);
        }
    }
    None
}

/// The CONNACK for a refused client whose first packet begins with `bytes`; empty where its version has none. Without
/// `speaks_mqtt5`, every MQTT 5 client gets the code on which clients fall back to 3.1.1.
pub(super) fn refusal(bytes: &[u8], why: Reject, cause: &str, speaks_mqtt5: bool) -> Vec<u8> {
    let header = bytes
        .iter()
        .skip(1)
        .take(4)
        .position(|byte| byte & 0x80 == 0);
    let body = header
        .filter(|_| bytes.first() == Some(&CONNECT_BYTE))
        .and_then(|last| bytes.get(last + 2..));
    let is_mqtt5 = body.and_then(Connect::version_of) == Some(Version::V5);
    let mut out = Vec::new();
    match why.reason(cause).filter(|_| is_mqtt5) {
        Some(mut reason) if speaks_mqtt5 => {
            let mut client = ConnectOptions {
                version: Version::V5,
                ..ConnectOptions::default()
            };
            let whole = frame(bytes, usize::MAX).ok().flatten();
            match whole.map(|frame| decode(frame.first_byte, frame.body)) {
                Some(Ok(Packet::Connect(connect))) => client = ConnectOptions::of(&connect),
                Some(Err(error)) if why == Reject::ProtocolError => {
                    reason.code = error.reason_code()
                }
                _ => {}
            }
            ControlPacket::Refused(ConnackCode::ServerUnavailable, reason)
                .encode(Some(&client), &mut out);
        }
        reason => {
            let why = reason.map_or(why, |_| Reject::UnsupportedVersion);
            if let Some(code) = why.connack() {
                ControlPacket::Refused(code, Default::default()).encode(None, &mut out);
            }
        }
    }
    out
}

/// Refuses what the node or the cluster does not speak.
pub(super) fn check_version(
    connect: &Connect<'_>,
    speaks_mqtt5: bool,
    level: FeatureLevel,
) -> Result<(), (Reject, &'static str)> {
    let is_mqtt5 = connect.version == Version::V5;
    if is_mqtt5 && !speaks_mqtt5 {
        return Err((
            Reject::UnsupportedVersion,
            "MQTT 5 is turned off (login.mqtt5)",
        ));
    }
    if (is_mqtt5 || connect.is_bridge) && level < FeatureLevel::MQTT5 {
        return Err((
            Reject::UnsupportedVersion,
            "MQTT 5 and the bridge protocol need feature level 7: finalize the upgrade",
        ));
    }
    if connect
        .properties
        .has_any(PropertyId::AuthenticationMethod.bit())
    {
        return Err((
            Reject::AuthenticationMethod,
            "enhanced authentication is not supported",
        ));
    }
    let options = ConnectOptions::of(connect);
    let assigned_id = if options.is_client_id_assigned {
        ASSIGNED_ID_BYTES
    } else {
        0
    };
    if options.maximum_packet_size < SHORTEST_CONNACK + assigned_id {
        return Err((
            Reject::TooLarge,
            "the Maximum Packet Size leaves no room for a CONNACK",
        ));
    }
    Ok(())
}

/// The client ID that the session gets. An empty one is made up of `random` if the session is clean
/// [MQTT-3.1.3-6], else refused [MQTT-3.1.3-8]. MQTT 5 tells the client its ID, so any session may have one; 3.1 has none.
pub(super) fn client_id(connect: &Connect<'_>, random: [u8; 16]) -> Result<ClientId, Reject> {
    if connect.client_id.len() > CLIENT_ID_BYTES {
        return Err(Reject::BadClientId);
    }
    if !connect.client_id.is_empty() {
        return Ok(ClientId(Arc::from(connect.client_id)));
    }
    if connect.version == Version::V3_1
        || (connect.version == Version::V3_1_1 && !connect.clean_session)
    {
        return Err(Reject::BadClientId);
    }
    Ok(ClientId(
        format!("auto-{:032x}", u128::from_le_bytes(random)).into(),
    ))
}

/// The keep-alive; zero turns it off (section 3.1.2.10).
pub(super) fn keep_alive(connect: &Connect<'_>) -> Duration {
    Duration::from_secs(u64::from(connect.keep_alive))
}

/// The will, if there is one.
pub(super) fn will(connect: &Connect<'_>) -> Result<Option<LoginWill>, Reject> {
    let Some(will) = &connect.will else {
        return Ok(None);
    };
    if will.topic.len() > TOPIC_BYTES {
        return Err(Reject::TooLarge);
    }
    Ok(Some(will.into()))
}
