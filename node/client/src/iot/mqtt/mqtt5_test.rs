//! MQTT 5 against a scripted broker, for responses that a real node does not give on demand. `cluster-tests/tests/mqtt_cli.rs`
//! tests the rest with a real node.

use bytes::{Buf, BytesMut};
use mainstay_core::protocol::codec::{
    Kind, PropertyId, PublishHead, PublishProperties, QoS, ReasonCode, Value, encode_connack5,
    encode_disconnect5, encode_properties, encode_publish, frame,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::mqtt_test::mqtt;
use crate::output::Format;

const ACCEPTED: &[u8] = &[0x20, 3, 0, 0, 0];
const PUBACK: &[u8] = &[0x40, 2, 0, 1];
const SUBACK: &[u8] = &[0x90, 4, 0, 1, 0, 0];
/// Text that would break a line, clear the terminal and reverse the direction of writing.
const HOSTILE: &str = "a\n\u{1b}[2J\u{202e}\"";
const ESCAPED: &str = r#""a\n\u{1b}[2J\u{202e}\"""#;

/// On each connection, sends one response for each packet, which must be of the expected kind, and then closes.
async fn broker(connections: Vec<Vec<(Kind, Vec<u8>)>>) -> (u16, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let served = tokio::spawn(async move {
        for script in connections {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut input = BytesMut::new();
            for (kind, response) in script {
                let length = loop {
                    if let Some(found) = frame(&input, 1 << 20).unwrap() {
                        assert_eq!(found.first_byte >> 4, kind as u8);
                        break found.len;
                    }
                    assert_ne!(socket.read_buf(&mut input).await.unwrap(), 0, "no {kind}");
                };
                input.advance(length);
                socket.write_all(&response).await.unwrap();
            }
        }
    });
    (port, served)
}

fn disconnect(code: ReasonCode, text: &str) -> Vec<u8> {
    let mut packet = Vec::new();
    let properties = [PropertyId::ReasonString, PropertyId::ServerReference];
    let properties = properties.map(|id| (id, Value::Text(text)));
    encode_disconnect5(&mut packet, code, properties).unwrap();
    packet
}

#[tokio::test]
async fn a_publish_is_repeated_after_a_temporary_reason_only() {
    let mut busy = Vec::new();
    encode_connack5(&mut busy, false, ReasonCode::SERVER_BUSY, None).unwrap();
    let publish = |response| vec![(Kind::Connect, ACCEPTED.into()), (Kind::Publish, response)];
    let line = "publish --mqtt5 -u a -P p -t t -q 1 -m hi";
    let (port, served) = broker(vec![
        vec![(Kind::Connect, busy)],
        publish(disconnect(ReasonCode::SERVER_SHUTTING_DOWN, "drain")),
        publish(PUBACK.into()),
    ])
    .await;
    mqtt(port, line, Format::Text).await.unwrap();
    served.await.unwrap();

    let revoked = disconnect(ReasonCode::NOT_AUTHORIZED, HOSTILE);
    let (port, _served) = broker(vec![publish(revoked)]).await;
    let error = mqtt(port, line, Format::Text).await.unwrap_err();
    let reason = format!("not authorized (0x87): {ESCAPED}; server reference: {ESCAPED}");
    let expected = format!("the broker closed the connection: {reason}");
    assert_eq!(error.to_string(), expected);
}

#[tokio::test]
async fn received_properties_stay_text() {
    let encoded = encode_properties([
        (PropertyId::ContentType, Value::Text(HOSTILE)),
        (PropertyId::UserProperty, Value::Pair(HOSTILE, HOSTILE)),
        (PropertyId::CorrelationData, Value::Binary(&[0xff, 1])),
    ]);
    let head = PublishHead {
        dup: false,
        qos: QoS::AtMostOnce,
        retain: false,
        topic: &["t"],
        packet_id: None,
        properties: Some(PublishProperties {
            encoded: &encoded.unwrap(),
            ..PublishProperties::default()
        }),
    };
    let mut response = SUBACK.to_vec();
    encode_publish(&mut response, &head, b"x").unwrap();
    let printed = async |format| {
        let script = vec![
            (Kind::Connect, ACCEPTED.into()),
            (Kind::Subscribe, response.clone()),
        ];
        let (port, _served) = broker(vec![script]).await;
        let line = "subscribe --mqtt5 -u a -P p -t t --count 1 --details";
        mqtt(port, line, format).await.unwrap()
    };
    assert_eq!(
        printed(Format::Text).await,
        format!(
            "topic: t, qos: 0, message-id: 0, content-type: {ESCAPED}, correlation-data-hex: \"ff01\", \
             user-property: {ESCAPED}={ESCAPED}, payload: x\n"
        )
    );
    let json: serde_json::Value = serde_json::from_str(&printed(Format::Json).await).unwrap();
    let expected = serde_json::json!({
        "content_type": HOSTILE,
        "correlation_data_hex": "ff01",
        "user_properties": [{"name": HOSTILE, "value": HOSTILE}],
    });
    assert_eq!(json["properties"], expected);
}

#[tokio::test]
async fn a_subscriber_follows_the_server_keep_alive() {
    let mut connack = Vec::new();
    let keep_alive = PropertyId::ServerKeepAlive.number(1_u16);
    encode_connack5(&mut connack, false, ReasonCode::SUCCESS, [keep_alive]).unwrap();
    let message = vec![0x30, 5, 0, 1, b't', 0, b'x'];
    let (port, _served) = broker(vec![vec![
        (Kind::Connect, connack),
        (Kind::Subscribe, SUBACK.into()),
        (Kind::Pingreq, message),
    ]])
    .await;
    let line = "subscribe --mqtt5 -u a -P p -t t --count 1";
    // The client's own keep-alive would give the first ping after 30 s.
    let within = std::time::Duration::from_secs(20);
    let printed = tokio::time::timeout(within, mqtt(port, line, Format::Text)).await;
    assert_eq!(printed.unwrap().unwrap(), "x\n");
}
