//! A minimal MQTT 5 client that a test drives step by step. The protocol itself is tested in `cluster-tests/mqtt`.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use mainstay_core::protocol::codec::{
    Connect, Kind, MAX_PACKET, Packet, PacketId, Properties, PropertyId, PublishHead,
    PublishProperties, QoS, SubscriptionOptions, Version, encode_connect, encode_disconnect,
    encode_properties, encode_puback, encode_publish, encode_subscribe5, frame,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{Login, STEP_TIMEOUT};

/// The CONNACK codes that ask for another attempt: server unavailable, server busy.
const TEMPORARY: [u8; 2] = [0x88, 0x89];

/// A connection with a persistent session. Each step panics on an unexpected packet, and after [`STEP_TIMEOUT`].
#[derive(Debug)]
pub struct Client5 {
    stream: TcpStream,
    buffer: BytesMut,
    pub session_present: bool,
}

/// A message, with its properties as they are encoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message5 {
    pub properties: Vec<u8>,
    pub payload: Vec<u8>,
}

impl Client5 {
    /// Tries again and again until the node gives a final response, so it can be called while the node starts.
    ///
    /// # Errors
    /// The code of the CONNACK, which is 1 from a node that does not accept MQTT 5.
    pub async fn connect(address: &str, login: &Login, client_id: &str) -> Result<Self, u8> {
        let expiry = encode_properties([PropertyId::SessionExpiry.number(3_600_u32)]);
        let expiry = expiry.expect("it fits");
        let connect = Connect {
            version: Version::V5,
            properties: Properties::parse(&expiry, Kind::Connect).expect("it is valid"),
            client_id,
            username: Some(&login.username),
            password: Some(login.password.as_bytes()),
            ..Connect::default()
        };
        let mut packet = Vec::new();
        encode_connect(&mut packet, &connect).expect("it fits a packet");
        loop {
            match Self::attempt(address, &packet).await {
                Some(Err(code)) if TEMPORARY.contains(&code) => {}
                Some(result) => return result,
                None => {}
            }
            sleep(Duration::from_millis(5)).await;
        }
    }

    async fn attempt(address: &str, connect: &[u8]) -> Option<Result<Self, u8>> {
        let mut client = Self {
            stream: TcpStream::connect(address).await.ok()?,
            buffer: BytesMut::new(),
            session_present: false,
        };
        client.stream.write_all(connect).await.ok()?;
        let connack = client.next(|packet| match packet {
            Packet::Connack5(connack) => (connack.reason.code.0, connack.session_present),
            Packet::Connack(connack) if connack.code as u8 != 0 => (connack.code as u8, false),
            other => panic!("{other:?}"),
        });
        let code;
        (code, client.session_present) = connack.await?;
        Some(if code == 0 { Ok(client) } else { Err(code) })
    }

    /// Subscribes at QoS 1.
    pub async fn subscribe(&mut self, filter: &str) {
        let (filters, mut packet) = ([(filter, QoS::AtLeastOnce)], Vec::new());
        let options = SubscriptionOptions::default();
        encode_subscribe5(&mut packet, PacketId::MIN, &filters, options).expect("it fits");
        self.send(&packet).await;
        let suback = self.next(|packet| assert!(matches!(packet, Packet::Suback(_)), "{packet:?}"));
        suback.await.expect("a SUBACK");
    }

    /// Publishes at QoS 1, and returns the reason code of the PUBACK.
    pub async fn publish(&mut self, topic: &str, message: &Message5, retain: bool) -> u8 {
        let head = PublishHead {
            dup: false,
            qos: QoS::AtLeastOnce,
            retain,
            topic: &[topic],
            packet_id: Some(PacketId::MIN),
            properties: Some(PublishProperties {
                encoded: &message.properties,
                ..PublishProperties::default()
            }),
        };
        let mut packet = Vec::new();
        encode_publish(&mut packet, &head, &message.payload).expect("it fits a packet");
        self.send(&packet).await;
        let code = self.next(|packet| match packet {
            Packet::Puback(_) => 0,
            Packet::NegativeAck(ack) => ack.reason.code.0,
            other => panic!("{other:?}"),
        });
        code.await.expect("a PUBACK")
    }

    /// Acknowledges the next message, and returns it.
    pub async fn message(&mut self) -> Message5 {
        let message = self.next(|packet| match packet {
            Packet::Publish(publish) => {
                let properties = publish.properties.as_bytes().to_vec();
                let payload = publish.payload.to_vec();
                (
                    Message5 {
                        properties,
                        payload,
                    },
                    publish.packet_id,
                )
            }
            other => panic!("{other:?}"),
        });
        let (message, id) = message.await.expect("a message");
        if let Some(id) = id {
            let mut puback = Vec::new();
            encode_puback(&mut puback, id);
            self.send(&puback).await;
        }
        message
    }

    /// Sends a DISCONNECT and waits until the node closes the connection.
    pub async fn disconnect(mut self) {
        let mut packet = Vec::new();
        encode_disconnect(&mut packet);
        self.send(&packet).await;
        while self.next(|_| ()).await.is_some() {}
    }

    async fn send(&mut self, packet: &[u8]) {
        let sent = timeout(STEP_TIMEOUT, self.stream.write_all(packet)).await;
        let sent = sent.expect("the broker reads");
        sent.expect("the connection is open");
    }

    /// Passes the next packet to `handle`. Returns `None` if the connection has ended.
    async fn next<T>(&mut self, handle: impl FnOnce(Packet<'_>) -> T) -> Option<T> {
        loop {
            if let Some(found) = frame(&self.buffer, MAX_PACKET).expect("a valid header") {
                let packet = found.decode(Version::V5).expect("a well-formed packet");
                let (handled, length) = (handle(packet), found.len);
                self.buffer.advance(length);
                return Some(handled);
            }
            self.buffer.reserve(64 * 1024);
            let read = timeout(STEP_TIMEOUT, self.stream.read_buf(&mut self.buffer)).await;
            if matches!(read.expect("the broker responds"), Ok(0) | Err(_)) {
                return None;
            }
        }
    }
}
