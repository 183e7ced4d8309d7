//! The client against a broker of few words.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use clap::Parser;
use mainstay_core::protocol::codec::{
    Connack, ConnackCode, Packet, PublishHead, QoS, SubackCode, decode, encode_connack,
    encode_pingresp, encode_puback, encode_publish, encode_suback, frame,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::{
    MqttCommand, MqttError,
    client::{Client, MessageOptions},
    publisher::Publisher,
    run, stream,
};
use crate::{
    api::{Flags, Settings},
    output::{Format, Printer},
};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    flags: Flags,
    #[command(subcommand)]
    command: MqttCommand,
}

/// Answers one connection, as [`serve`] does.
async fn broker(
    code: ConnackCode,
    suback: SubackCode,
) -> (u16, tokio::task::JoinHandle<Vec<String>>) {
    broker_that_restarts(vec![(code, "refused")], suback).await
}

/// Answers one connection after the other, each with its own CONNACK and the message at which it closes. What came over all.
async fn broker_that_restarts(
    connections: Vec<(ConnackCode, &'static str)>,
    suback: SubackCode,
) -> (u16, tokio::task::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let served = tokio::spawn(async move {
        let mut seen = Vec::new();
        for (code, closes_at) in connections {
            let (socket, _) = listener.accept().await.unwrap();
            seen.extend(serve(socket, code, suback, closes_at).await);
        }
        seen
    });
    (port, served)
}

/// CONNACK with `code`, PUBACKs, PINGRESPs, SUBACK with `suback` and a message behind it. At the message `closes_at` it closes.
/// What came.
async fn serve(
    mut socket: TcpStream,
    code: ConnackCode,
    suback: SubackCode,
    closes_at: &str,
) -> Vec<String> {
    // As brokers do: what waits to be sent is lost if it closes.
    socket.set_nodelay(true).unwrap();
    let (mut input, mut seen, mut is_last) = (BytesMut::new(), Vec::new(), false);
    loop {
        let mut out = Vec::new();
        while let Some(found) = frame(&input, 1 << 20).unwrap() {
            match decode(found.first_byte, found.body).unwrap() {
                Packet::Connect(connect) => {
                    seen.push(format!("connect {:?}", connect.username));
                    encode_connack(
                        &mut out,
                        Connack {
                            session_present: false,
                            code,
                        },
                    );
                }
                Packet::Publish(publish) => {
                    let payload = String::from_utf8_lossy(publish.payload);
                    seen.push(format!("publish {} {payload}", publish.topic));
                    if payload == closes_at {
                        socket.write_all(&out).await.unwrap();
                        return seen;
                    }
                    is_last |= payload == LAST;
                    if let Some(id) = publish.packet_id {
                        encode_puback(&mut out, id);
                    }
                }
                Packet::Subscribe(subscribe) => {
                    encode_suback(&mut out, subscribe.packet_id, &[suback]).unwrap();
                    let head = PublishHead {
                        dup: false,
                        qos: QoS::AtLeastOnce,
                        retain: false,
                        topic: &["a/b"],
                        packet_id: mainstay_core::protocol::codec::PacketId::new(7),
                        properties: None,
                    };
                    encode_publish(&mut out, &head, b"hello").unwrap();
                }
                Packet::Puback(id) => seen.push(format!("puback {}", id.value())),
                Packet::Pingreq => encode_pingresp(&mut out),
                Packet::Disconnect => seen.push("disconnect".to_owned()),
                other => seen.push(format!("{other:?}")),
            }
            let length = found.len;
            input.advance(length);
        }
        socket.write_all(&out).await.unwrap();
        if is_last && !out.is_empty() {
            return seen;
        }
        if socket.read_buf(&mut input).await.unwrap() == 0 {
            return seen;
        }
    }
}

pub(super) async fn mqtt(
    port: u16,
    line: &str,
    format: Format,
) -> Result<String, crate::iot::Error> {
    let line = format!("mqtt {line} --plain --endpoint 127.0.0.1:{port}");
    let parsed = Line::try_parse_from(line.split_whitespace()).unwrap();
    let printer = Printer::capturing(format, None);
    let settings = Settings::load(&parsed.flags)?;
    run(&parsed.command, &settings, &printer).await?;
    Ok(String::from_utf8(printer.captured()).unwrap())
}

/// The broker closes when it has taken this message.
const LAST: &str = "last";
const GRANTED: SubackCode = SubackCode::Granted(QoS::AtLeastOnce);

#[tokio::test]
async fn a_publish_waits_for_its_acknowledgement() {
    let (port, served) = broker(ConnackCode::Accepted, GRANTED).await;
    mqtt(
        port,
        "publish -u are -P pass -t a/b -q 1 -m hi",
        Format::Text,
    )
    .await
    .unwrap();
    assert_eq!(
        served.await.unwrap(),
        ["connect Some(\"are\")", "publish a/b hi", "disconnect"]
    );
}

#[tokio::test]
async fn what_arrives_is_printed_and_acknowledged() {
    for (flags, format, printed) in [
        ("", Format::Text, "hello\n"),
        (
            "--details",
            Format::Text,
            "topic: a/b, qos: 1, message-id: 7, payload: hello\n",
        ),
        (
            "--details",
            Format::Json,
            "{\"topic\":\"a/b\",\"qos\":1,\"message_id\":7,\"payload\":\"hello\"}\n",
        ),
    ] {
        let (port, served) = broker(ConnackCode::Accepted, GRANTED).await;
        let line = format!("subscribe -u are -P p -t a/# -q 1 --count 1 {flags}");
        assert_eq!(mqtt(port, &line, format).await.unwrap(), printed);
        assert_eq!(served.await.unwrap()[1..], ["puback 7", "disconnect"]);
    }
}

#[tokio::test]
async fn refusals_say_why() {
    let (port, _served) = broker(ConnackCode::BadUsernameOrPassword, GRANTED).await;
    let error = mqtt(port, "publish -u a -P b -t t -m x", Format::Text)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("credentials (4)"), "{error}");
    let (port, _served) = broker(ConnackCode::Accepted, SubackCode::Failure).await;
    let error = mqtt(port, "subscribe -u a -P b -t t", Format::Text)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("not allowed"), "{error}");
    let error = mqtt(port, "publish -u a -P b -t t", Format::Text)
        .await
        .unwrap_err();
    assert!(error.is_usage(), "no message: {error}");
    assert!(matches!(
        error,
        crate::iot::Error::Mqtt(MqttError::Usage(_))
    ));
}

#[tokio::test]
async fn a_message_that_the_broker_refuses_is_an_error_at_each_qos() {
    // At QoS 1 the message is sent again, since the node may have restarted.
    for (qos, tries) in [(0, 1), (1, 3)] {
        let connections = vec![(ConnackCode::Accepted, "refused"); tries];
        let (port, served) = broker_that_restarts(connections, GRANTED).await;
        let line = format!("publish -u are -P p -t /device/events -q {qos} -m refused");
        let error = mqtt(port, &line, Format::Text).await.unwrap_err();
        let text = error.to_string();
        assert!(!error.is_usage(), "{text}");
        for part in [
            "did not accept the message",
            "\"/device/events\"",
            "single quotes",
            "logs ID",
        ] {
            assert!(text.contains(part), "no {part} in {text}");
        }
        assert_eq!(served.await.unwrap().len(), 2 * tries);
        let (port, served) = broker(ConnackCode::Accepted, GRANTED).await;
        let line = format!("publish -u are -P p -t a/b -q {qos} -m taken");
        mqtt(port, &line, Format::Text).await.unwrap();
        assert_eq!(
            served.await.unwrap()[1..],
            ["publish a/b taken", "disconnect"]
        );
    }
}

#[tokio::test]
async fn a_restart_of_the_broker_does_not_end_a_publish_at_qos_1() {
    let connections = vec![
        (ConnackCode::ServerUnavailable, ""),
        (ConnackCode::Accepted, "hi"),
        (ConnackCode::Accepted, ""),
    ];
    let (port, served) = broker_that_restarts(connections.clone(), GRANTED).await;
    let line = "publish -u a -P p -t t -q 1 -m hi";
    mqtt(port, line, Format::Text).await.unwrap();
    let login = "connect Some(\"a\")";
    let seen = [
        login,
        login,
        "publish t hi",
        login,
        "publish t hi",
        "disconnect",
    ];
    assert_eq!(served.await.unwrap(), seen);
    for line in [
        "publish -u a -P p -t t -q 0 -m hi",
        "publish -u a -P p -t t -q 1 -m hi --retry 0",
    ] {
        let (port, _served) = broker_that_restarts(connections[1..].to_vec(), GRANTED).await;
        let error = mqtt(port, line, Format::Text).await.unwrap_err();
        assert!(
            error.to_string().contains("did not accept"),
            "{line}: {error}"
        );
    }
}

#[tokio::test]
async fn between_messages_a_publisher_connects_again_unless_one_may_be_lost() {
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let accepted = |closes_at| (ConnackCode::Accepted, closes_at);
        let connections = vec![accepted("lost"), accepted("lost")];
        let (port, served) = broker_that_restarts(connections, GRANTED).await;
        let line = format!("mqtt publish -u a -P p -t t -l --plain --endpoint 127.0.0.1:{port}");
        let line = Line::try_parse_from(line.split(' ')).unwrap();
        let MqttCommand::Publish(publish) = &line.command else {
            panic!("{:?}", line.command);
        };
        let settings = Settings::load(&line.flags).unwrap();
        let mut publisher =
            Publisher::connect(publish.login(), MessageOptions::default(), &settings)
                .await
                .unwrap();
        publisher.publish(qos, LAST.as_bytes()).await.unwrap();
        publisher.confirm().await.unwrap();
        let closed = publisher.wait().await;
        assert!(closed.is_err());
        publisher.resume(closed).await.unwrap();
        publisher.publish(qos, b"two").await.unwrap();
        publisher.confirm().await.unwrap();
        assert_eq!(publisher.confirmed().await, 2);
        if qos == QoS::AtMostOnce {
            publisher.publish(qos, b"lost").await.unwrap();
            let closed = publisher.wait().await;
            assert!(publisher.resume(closed).await.is_err());
            assert_eq!(publisher.confirmed().await, 2);
        } else {
            publisher.disconnect().await;
        }
        assert!(served.await.unwrap().contains(&"publish t two".to_owned()));
    }
}

#[tokio::test]
async fn a_client_knows_how_many_messages_were_taken() {
    let login = |port| {
        let line = format!("mqtt publish -u a -P p -t t -l --plain --endpoint 127.0.0.1:{port}");
        Line::try_parse_from(line.split(' ')).unwrap()
    };
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        let (port, _served) = broker(ConnackCode::Accepted, GRANTED).await;
        let line = login(port);
        let MqttCommand::Publish(publish) = &line.command else {
            panic!("{:?}", line.command);
        };
        let settings = Settings::load(&line.flags).unwrap();
        let stream = stream::open(publish.login(), &settings).await.unwrap();
        let mut client = Client::login(stream, publish.login()).await.unwrap();
        for _ in 0..250 {
            client
                .publish("t", qos, MessageOptions::default(), b"taken")
                .await
                .unwrap();
        }
        client.confirm().await.unwrap();
        let mut sent = client
            .publish("t", qos, MessageOptions::default(), b"refused")
            .await;
        while sent.is_ok() {
            sent = client
                .publish("t", qos, MessageOptions::default(), b"too late")
                .await;
        }
        assert!(matches!(sent, Err(MqttError::Closed)), "{sent:?}");
        assert_eq!(client.confirmed().await, 250);
    }
}

#[tokio::test]
async fn topics_that_no_broker_takes_are_wrong_usage() {
    // Nothing listens there, and nobody asks.
    for line in [
        "publish -u a -P b -m x -t a/+",
        "publish -u a -P b -m x --topic=",
        "subscribe -u a -P b -t a/#/b",
    ] {
        let error = mqtt(1, line, Format::Text).await.unwrap_err();
        assert!(error.is_usage(), "{line}: {error}");
    }
}

#[tokio::test]
async fn a_subscriber_keeps_its_connection_while_messages_come_and_loses_none() {
    let (ours, mut theirs) = tokio::io::duplex(1 << 16);
    let message = |payload: &[u8]| {
        let mut packet = Vec::new();
        let head = PublishHead {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: false,
            topic: &["t"],
            packet_id: None,
            properties: None,
        };
        encode_publish(&mut packet, &head, payload).unwrap();
        packet
    };
    let served = tokio::spawn(async move {
        let mut input = BytesMut::new();
        loop {
            let mut out = Vec::new();
            while let Some(found) = frame(&input, 1 << 20).unwrap() {
                match decode(found.first_byte, found.body).unwrap() {
                    Packet::Connect(_) => {
                        let (session_present, code) = (false, ConnackCode::Accepted);
                        encode_connack(
                            &mut out,
                            Connack {
                                session_present,
                                code,
                            },
                        );
                    }
                    Packet::Subscribe(subscribe) => {
                        out.extend(message(b"early"));
                        encode_suback(&mut out, subscribe.packet_id, &[GRANTED]).unwrap();
                    }
                    Packet::Pingreq => out.extend(message(b"pinged")),
                    other => panic!("{other:?}"),
                }
                let length = found.len;
                input.advance(length);
            }
            theirs.write_all(&out).await.unwrap();
            let more = theirs.read_buf(&mut input);
            match tokio::time::timeout(Duration::from_millis(2), more).await {
                Ok(Ok(0)) => return,
                Ok(read) => drop(read.unwrap()),
                // Silence of the client; messages go on.
                Err(_) => theirs.write_all(&message(b"steady")).await.unwrap(),
            }
        }
    });
    let line = Line::try_parse_from("mqtt publish -u a -P p -t t -m x".split(' ')).unwrap();
    let MqttCommand::Publish(publish) = &line.command else {
        panic!("{:?}", line.command);
    };
    let mut client = Client::login(Box::new(ours), publish.login())
        .await
        .unwrap();
    client.connection.set_ping_after(Duration::from_millis(50));
    client.subscribe("t", QoS::AtMostOnce).await.unwrap();
    let mut payloads = Vec::new();
    while payloads.last().is_none_or(|last| last != b"pinged") {
        let next = tokio::time::timeout(Duration::from_secs(20), client.next()).await;
        payloads.push(next.unwrap().unwrap().payload);
        assert!(payloads.len() < 5_000, "no ping among the messages");
    }
    assert!(
        payloads.iter().any(|payload| payload == b"early"),
        "{payloads:?}"
    );
    drop(client);
    served.await.unwrap();
}

#[tokio::test]
async fn the_longest_message_that_a_broker_may_send_is_taken() {
    let (ours, mut theirs) = tokio::io::duplex(1 << 20);
    let topic = "t".repeat(usize::from(u16::MAX));
    let payload = vec![b'x'; 16 * 1024 * 1024];
    let mut packets = vec![0x20, 2, 0, 0];
    let head = PublishHead {
        dup: false,
        qos: QoS::AtLeastOnce,
        retain: false,
        topic: &[&topic],
        packet_id: mainstay_core::protocol::codec::PacketId::new(7),
        properties: None,
    };
    encode_publish(&mut packets, &head, &payload).unwrap();
    let served = tokio::spawn(async move {
        // The client may have given up.
        let _ = theirs.write_all(&packets).await;
        theirs
    });
    let line = Line::try_parse_from("mqtt publish -u a -P p -t t -m x".split(' ')).unwrap();
    let MqttCommand::Publish(publish) = &line.command else {
        panic!("{:?}", line.command);
    };
    let login = publish.login();
    let mut client = Client::login(Box::new(ours), login).await.unwrap();
    let message = client.next().await.unwrap();
    assert_eq!((message.topic, message.payload), (topic, payload));
    served.await.unwrap();
}

#[tokio::test]
async fn a_broker_that_closes_each_idle_connection_at_once_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let served = tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            let _ = socket.read(&mut [0; 1024]).await;
            let _ = socket.write_all(&[0x20, 2, 0, 0]).await;
        }
    });
    let line =
        format!("mqtt publish -u a -P p -t t -l --plain --retry 2 --endpoint 127.0.0.1:{port}");
    let line = Line::try_parse_from(line.split(' ')).unwrap();
    let MqttCommand::Publish(publish) = &line.command else {
        panic!("{:?}", line.command);
    };
    let settings = Settings::load(&line.flags).unwrap();
    let mut publisher = Publisher::connect(publish.login(), MessageOptions::default(), &settings)
        .await
        .unwrap();
    // A connection may seem long on a slow machine, so the number is no exact one.
    let mut connections = 1;
    let began = std::time::Instant::now();
    loop {
        let closed = publisher.wait().await;
        if publisher.resume(closed).await.is_err() {
            break;
        }
        connections += 1;
        assert!(connections < 50, "no end");
    }
    assert!(connections >= 3, "tried again twice");
    assert!(began.elapsed() >= Duration::from_millis(250 + 500));
    served.abort();
}
