//! The packet layer of the test client, over any byte stream.
//!
//! [`Client`](super::Client) drives a connection in the background. A test that decides about every read and write (a slow
//! consumer, a malformed packet, TLS or WebSocket framing) drives it step by step instead: nothing is read or sent between steps.

use std::{io, time::Duration};

use bytes::{Buf, BytesMut};
use mainstay_core::protocol::codec::{
    MAX_PACKET, Packet, PacketId, PublishHead, QoS, decode, encode_pingreq, encode_puback,
    encode_publish, encode_subscribe, frame,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    time::timeout,
};

/// Longer than any step takes unless it hangs.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// A byte stream, and what was read from it but not decoded yet.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    stream: S,
    buffer: BytesMut,
}

impl<S: AsyncRead + Unpin> Connection<S> {
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            buffer: BytesMut::new(),
        }
    }

    pub fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Bytes that were read but not decoded yet.
    pub(super) fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Reads once. Returns the number of bytes, which is 0 at the end of the stream.
    pub(super) async fn read(&mut self) -> io::Result<usize> {
        self.buffer.reserve(4096);
        self.stream.read_buf(&mut self.buffer).await
    }

    /// Passes the next packet to `handle` if all of it has been read. Fails if it is malformed.
    pub(super) fn take<T>(
        &mut self,
        handle: impl FnOnce(Packet<'_>) -> T,
    ) -> Result<Option<T>, String> {
        let Some(found) = frame(&self.buffer, MAX_PACKET).map_err(|error| error.to_string())?
        else {
            return Ok(None);
        };
        let packet = decode(found.first_byte, found.body).map_err(|error| error.to_string())?;
        let (handled, length) = (handle(packet), found.len);
        self.buffer.advance(length);
        Ok(Some(handled))
    }
}

impl Connection {
    pub(super) fn into_split(self) -> (Connection<OwnedReadHalf>, OwnedWriteHalf) {
        let (stream, writer) = self.stream.into_split();
        let buffer = self.buffer;
        (Connection { stream, buffer }, writer)
    }
}

/// The steps of a test. Each panics on an unexpected packet, and after [`STEP_TIMEOUT`].
impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Sends any bytes, in one write.
    pub async fn send(&mut self, bytes: &[u8]) {
        let sending = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        let sent = timeout(STEP_TIMEOUT, sending).await;
        sent.expect("the broker reads")
            .expect("the connection is open");
    }

    /// Passes the next packet to `handle`. Returns `None` if the connection has ended.
    pub async fn next<T>(&mut self, mut handle: impl FnMut(Packet<'_>) -> T) -> Option<T> {
        loop {
            if let Some(handled) = self.take(&mut handle).expect("the packet is well-formed") {
                return Some(handled);
            }
            let read = timeout(STEP_TIMEOUT, self.read()).await;
            if matches!(read.expect("the broker responds"), Ok(0) | Err(_)) {
                return None;
            }
        }
    }

    /// The return code of the CONNACK.
    pub async fn connack(&mut self) -> u8 {
        let code = self.next(|packet| match packet {
            Packet::Connack(connack) => connack.code as u8,
            other => panic!("{other:?}"),
        });
        code.await.expect("a CONNACK")
    }

    /// The packet ID of the next PUBACK.
    pub async fn puback(&mut self) -> u16 {
        let id = self.next(|packet| match packet {
            Packet::Puback(id) => id.value(),
            other => panic!("{other:?}"),
        });
        id.await.expect("a PUBACK")
    }

    pub async fn suback(&mut self) {
        let suback = self.next(|packet| assert!(matches!(packet, Packet::Suback(_)), "{packet:?}"));
        suback.await.expect("a SUBACK");
    }

    pub async fn subscribe(&mut self, filter: &str, qos: QoS) {
        self.send(&subscribe_packet(filter, qos)).await;
        self.suback().await;
    }

    /// Acknowledges the next message, and returns its payload.
    pub async fn message(&mut self) -> Option<Vec<u8>> {
        let message = self.next(|packet| match packet {
            Packet::Publish(publish) => (publish.payload.to_vec(), publish.packet_id),
            other => panic!("{other:?}"),
        });
        let (payload, id) = message.await?;
        if let Some(id) = id {
            self.acknowledge(id).await;
        }
        Some(payload)
    }

    pub async fn acknowledge(&mut self, id: PacketId) {
        let mut puback = Vec::new();
        encode_puback(&mut puback, id);
        self.send(&puback).await;
    }

    pub async fn ping(&mut self) {
        let mut ping = Vec::new();
        encode_pingreq(&mut ping);
        self.send(&ping).await;
        let response =
            self.next(|packet| assert!(matches!(packet, Packet::Pingresp), "{packet:?}"));
        response.await.expect("a PINGRESP");
    }

    /// Whether the connection ends without another byte.
    pub async fn ended(&mut self) -> bool {
        self.buffer.is_empty() && self.next(|packet| panic!("{packet:?}")).await.is_none()
    }
}

/// A PUBLISH at QoS 1 with this packet ID, or at QoS 0 without one.
pub fn publish_packet(topic: &str, payload: &[u8], id: Option<u16>) -> Vec<u8> {
    let head = PublishHead {
        properties: None,
        dup: false,
        qos: id.map_or(QoS::AtMostOnce, |_| QoS::AtLeastOnce),
        retain: false,
        topic: &[topic],
        packet_id: id.and_then(PacketId::new),
    };
    let mut packet = Vec::new();
    encode_publish(&mut packet, &head, payload).expect("it fits a packet");
    packet
}

pub fn subscribe_packet(filter: &str, qos: QoS) -> Vec<u8> {
    let mut packet = Vec::new();
    encode_subscribe(&mut packet, PacketId::MIN, &[(filter, qos)]).expect("it fits a packet");
    packet
}
