//! Writes JSON values straight into a buffer, since the targets do so for every message.

use std::{borrow::Cow, io::Write};

use base64::{Engine, engine::general_purpose::STANDARD};
use mainstay_core::{
    ids::ResourceId,
    state::integrations::{ConnectionChange, IntegrationRecord},
    time::WallTime,
};
use prost_types::Timestamp;
use serde_json::value::RawValue;

const INFALLIBLE: &str = "a Vec takes all bytes";

pub(crate) fn write_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect(INFALLIBLE);
}

/// With its quotes.
pub(crate) fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len() + 1;
    out.resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
    STANDARD
        .encode_slice(bytes, &mut out[start..])
        .expect("the buffer was resized to fit");
}

/// RFC 3339 in UTC, with its quotes and 0, 3, 6 or 9 fractional digits, as in the JSON of protobuf.
pub(crate) fn write_time(out: &mut Vec<u8>, time: WallTime) {
    const SECOND: i64 = 1_000_000_000;
    let time = Timestamp {
        seconds: time.0.div_euclid(SECOND),
        nanos: time.0.rem_euclid(SECOND) as i32,
    };
    write!(out, "\"{time}\"").expect(INFALLIBLE);
}

/// Of a connect or disconnect event, an object with its fields.
pub(crate) fn payload<'a>(record: &IntegrationRecord<'a>) -> Cow<'a, [u8]> {
    if record.event.is_none() {
        return record.body.payload.into();
    }
    let mut object = vec![b'{'];
    write_event(&mut object, record);
    object.push(b'}');
    object.into()
}

/// `message`, `connected` or `disconnected`.
pub(crate) fn event_name(record: &IntegrationRecord<'_>) -> &'static str {
    match record.event.map(|event| event.change) {
        None => "message",
        Some(ConnectionChange::Connected(_)) => "connected",
        Some(ConnectionChange::Disconnected(_)) => "disconnected",
    }
}

/// JSON as it is, other text as a string.
pub(crate) fn write_value(out: &mut Vec<u8>, text: &str) {
    match serde_json::from_str::<&RawValue>(text) {
        Ok(value) => out.extend_from_slice(value.get().as_bytes()),
        Err(_) => write_string(out, text),
    }
}

/// The fields of a connect or disconnect event, without braces; nothing for a message. What is not known is empty.
pub(crate) fn write_event(out: &mut Vec<u8>, record: &IntegrationRecord<'_>) {
    let Some(event) = record.event else {
        return;
    };
    out.extend_from_slice(match event.change {
        ConnectionChange::Connected(_) => br#""event":"connected","device_id":"#,
        ConnectionChange::Disconnected(_) => br#""event":"disconnected","device_id":"#,
    });
    write_string(out, record.device.as_ref().map_or("", ResourceId::as_str));
    out.extend_from_slice(br#","username":"#);
    write_string(out, record.username);
    out.extend_from_slice(br#","client_id":"#);
    write_string(out, record.client_id);
    write!(out, r#","connection_id":"{}","#, event.connection.0.0).expect(INFALLIBLE);
    let written = match event.change {
        ConnectionChange::Connected(None) => write!(out, r#""address":"","protocol":"""#),
        ConnectionChange::Connected(Some(peer)) => match peer.address {
            Some(address) => write!(
                out,
                r#""address":"{address}","protocol":"{}""#,
                peer.version
            ),
            None => write!(out, r#""address":"","protocol":"{}""#, peer.version),
        },
        ConnectionChange::Disconnected(reason) => write!(out, r#""reason":"{}""#, reason.label()),
    };
    written.expect(INFALLIBLE);
}

#[cfg(test)]
mod tests {
    use mainstay_core::{
        ids::{Epoch, LogPosition},
        protocol::codec::Version,
        state::integrations::{ClientPeer, ConnectionEvent, DisconnectReason},
    };

    use super::*;

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = b"=".to_vec();
        write(&mut out);
        String::from_utf8(out)
            .unwrap()
            .strip_prefix('=')
            .unwrap()
            .to_owned()
    }

    #[test]
    fn values_are_quoted_and_appended() {
        assert_eq!(
            written(|out| write_string(out, "a\"\\\n\0é")),
            r#""a\"\\\n\u0000é""#
        );
        for (bytes, expected) in [
            ("", r#""""#),
            ("f", r#""Zg==""#),
            ("fo", r#""Zm8=""#),
            ("foo", r#""Zm9v""#),
        ] {
            assert_eq!(written(|out| write_base64(out, bytes.as_bytes())), expected);
        }
        for (nanos, expected) in [
            (0, r#""1970-01-01T00:00:00Z""#),
            (-1_000_000, r#""1969-12-31T23:59:59.999Z""#),
            (
                1_709_210_096_000_000_007,
                r#""2024-02-29T12:34:56.000000007Z""#,
            ),
        ] {
            assert_eq!(written(|out| write_time(out, WallTime(nanos))), expected);
        }
    }

    #[test]
    fn events_have_the_fields_of_their_kind() {
        let fields = |change| {
            let event = Some(ConnectionEvent {
                connection: Epoch(LogPosition(7)),
                change,
            });
            let record = IntegrationRecord {
                username: "u",
                client_id: "c\"",
                event,
                ..IntegrationRecord::default()
            };
            written(|out| write_event(out, &record))
        };
        let peer = ClientPeer {
            address: "192.0.2.1:4000".parse().ok(),
            version: Version::V5,
        };
        assert_eq!(
            fields(ConnectionChange::Connected(Some(peer))),
            r#""event":"connected","device_id":"","username":"u","client_id":"c\"","connection_id":"7","address":"192.0.2.1:4000","protocol":"5""#
        );
        assert!(
            fields(ConnectionChange::Connected(None))
                .ends_with(r#""7","address":"","protocol":"""#)
        );
        assert_eq!(
            fields(ConnectionChange::Disconnected(DisconnectReason::NodeDown)),
            r#""event":"disconnected","device_id":"","username":"u","client_id":"c\"","connection_id":"7","reason":"node_down""#
        );
    }
}
