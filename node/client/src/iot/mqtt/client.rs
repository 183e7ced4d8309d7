//! One connection: sends messages, learns which of them the broker has taken, and acknowledges what it receives.
//!
//! MQTT has no answer to a message at QoS 0, and a broker that refuses one can only close the connection. So each is
//! followed by a PINGREQ: packets are handled in their order, and a closed connection answers none.

use std::{collections::VecDeque, io, time::Duration};

use bytes::{Buf, BytesMut};
use mainstay_core::{
    limits::PROPERTY_BYTES,
    protocol::codec::{
        ConnackCode, Connect, Packet, PacketId, PropertyId, PublishHead, PublishProperties, QoS,
        SubackCode, SubscriptionOptions, Version, encode_connect, encode_disconnect,
        encode_pingreq, encode_puback, encode_publish, encode_subscribe, encode_subscribe5, frame,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout, timeout_at},
};

use super::{Login, MqttError, properties, stream::Stream};
use crate::{
    iot::mqtt_error::{ANSWER_WITHIN, BrokerReason},
    output::Value,
    random,
};

/// Seconds of the CONNECT.
const KEEP_ALIVE: u16 = 60;
/// A ping goes when nothing else was sent for so long: half of [`KEEP_ALIVE`].
const PING_AFTER: Duration = Duration::from_secs(30);
/// Messages at QoS 0 that the broker has not confirmed yet: more would only wait in buffers.
const UNCONFIRMED: usize = 100;
/// How long to look for confirmations that arrived before the connection ended.
const LAST_ANSWERS_WITHIN: Duration = Duration::from_secs(2);
/// The largest payload that the broker's `limits.max_payload_bytes` allows.
const MAX_PAYLOAD: usize = 16 * 1024 * 1024;
/// The largest packet that is taken: header, topic with its length, packet ID, properties with their length and the
/// remaining expiry, and payload.
const MAX_PACKET: usize = 5 + 2 + u16::MAX as usize + 2 + 4 + PROPERTY_BYTES + 5 + MAX_PAYLOAD;

/// How the alert begins with which a server of TLS answers a CONNECT.
const TLS_ALERT: [u8; 2] = [21, 3];

/// A connection that has logged in.
pub(super) struct Client {
    stream: Box<dyn Stream>,
    version: Version,
    /// The broker's Maximum Packet Size.
    max_packet: usize,
    received: BytesMut,
    next_id: u16,
    /// Messages that were sent, whole or in part.
    published: u64,
    /// Of these the first so many were taken by the broker.
    confirmed: u64,
    /// For each PINGREQ without an answer: how many messages were sent before it.
    pings: VecDeque<u64>,
    last_sent: Instant,
    /// [`PING_AFTER`], or half of the Server Keep Alive.
    pub(super) ping_after: Duration,
    /// Messages that came before the answer to the subscription, as they may.
    early: VecDeque<Message>,
}

/// A message that arrived.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Message {
    pub(super) topic: String,
    pub(super) qos: QoS,
    pub(super) id: Option<PacketId>,
    pub(super) properties: Vec<(String, Value)>,
    pub(super) payload: Vec<u8>,
}

/// What one packet means to the caller.
enum Event {
    Message(Message),
    Acknowledged(PacketId),
    MessageRefused(BrokerReason),
    /// With the reason, if MQTT 5 gave one for a failure.
    Subscribed(SubackCode, Option<BrokerReason>),
    Connected,
    Other,
}

impl Client {
    /// Logs in on a fresh stream, with a clean session and a client ID of chance.
    pub(super) async fn login(stream: Box<dyn Stream>, login: &Login) -> Result<Self, MqttError> {
        let password = login.password();
        if password.is_some() && login.username.is_none() {
            return Err(MqttError::Usage("a password needs --username"));
        }
        let client_id = format!(
            "mainstay-{}",
            random::text::<12>().map_err(MqttError::Local)?
        );
        let mut client = Self {
            stream,
            version: if login.mqtt5 {
                Version::V5
            } else {
                Version::V3_1_1
            },
            max_packet: usize::MAX,
            received: BytesMut::new(),
            next_id: 1,
            published: 0,
            confirmed: 0,
            pings: VecDeque::new(),
            last_sent: Instant::now(),
            ping_after: PING_AFTER,
            early: VecDeque::new(),
        };
        let mut packet = Vec::new();
        let password = password.as_ref().map(|secret| secret.reveal().as_bytes());
        encode_connect(
            &mut packet,
            &Connect {
                version: client.version,
                clean_session: true,
                keep_alive: KEEP_ALIVE,
                client_id: &client_id,
                username: login.username.as_deref(),
                password,
                ..Connect::default()
            },
        )?;
        client.send(&packet).await?;
        while !matches!(client.answer().await?, Event::Connected) {}
        Ok(client)
    }

    /// Sends a message. At QoS 1 it returns when the broker has acknowledged it; at QoS 0 [`Client::confirm`] tells.
    /// `properties` are encoded, and sent only in MQTT 5.
    pub(super) async fn publish(
        &mut self,
        topic: &str,
        qos: QoS,
        properties: &[u8],
        payload: &[u8],
    ) -> Result<(), MqttError> {
        let id = (qos != QoS::AtMostOnce).then(|| self.take_id()).flatten();
        let mut packet = Vec::new();
        let head = PublishHead {
            dup: false,
            qos,
            retain: false,
            topic: &[topic],
            packet_id: id,
            properties: (self.version == Version::V5).then(|| PublishProperties {
                encoded: properties,
                ..PublishProperties::default()
            }),
        };
        encode_publish(&mut packet, &head, payload)?;
        if packet.len() > self.max_packet {
            let (bytes, max) = (packet.len(), self.max_packet);
            return Err(MqttError::PacketTooLarge { bytes, max });
        }
        self.published += 1;
        if let Some(sent) = id {
            self.send(&packet).await?;
            loop {
                match self.answer().await? {
                    Event::Acknowledged(acked) if acked == sent => break,
                    Event::MessageRefused(reason) => {
                        let topic = topic.to_owned();
                        return Err(MqttError::MessageRefused { topic, reason });
                    }
                    _ => {}
                }
            }
            self.confirmed = self.published;
            return Ok(());
        }
        encode_pingreq(&mut packet);
        self.pings.push_back(self.published);
        self.send(&packet).await?;
        while self.pings.len() > UNCONFIRMED {
            self.answer().await?;
        }
        Ok(())
    }

    /// Waits until the broker has taken all that was published.
    pub(super) async fn confirm(&mut self) -> Result<(), MqttError> {
        while !self.pings.is_empty() {
            self.answer().await?;
        }
        Ok(())
    }

    /// How many messages the broker has taken, after an error: its last answers may still wait here.
    pub(super) async fn confirmed(&mut self) -> u64 {
        let _ = timeout(LAST_ANSWERS_WITHIN, self.confirm()).await;
        self.confirmed
    }

    /// Whether the broker may not have taken a message, after an error.
    pub(super) async fn has_unconfirmed(&mut self) -> bool {
        self.confirmed().await < self.published
    }

    /// Subscribes to one filter.
    pub(super) async fn subscribe(&mut self, filter: &str, qos: QoS) -> Result<(), MqttError> {
        let Some(id) = self.take_id() else {
            return Err(MqttError::Silent);
        };
        let mut packet = Vec::new();
        let filters = [(filter, qos)];
        match self.version {
            Version::V5 => {
                encode_subscribe5(&mut packet, id, &filters, SubscriptionOptions::default())?;
            }
            _ => encode_subscribe(&mut packet, id, &filters)?,
        }
        self.send(&packet).await?;
        loop {
            match self.answer().await? {
                Event::Subscribed(SubackCode::Granted(_), _) => return Ok(()),
                Event::Subscribed(_, reason) => {
                    let filter = filter.to_owned();
                    return Err(MqttError::NotAllowed { filter, reason });
                }
                Event::Message(message) => self.early.push_back(message),
                _ => {}
            }
        }
    }

    /// The next message, however long it takes; it is acknowledged only when [`Client::taken`] is called.
    pub(super) async fn next(&mut self) -> Result<Message, MqttError> {
        if let Some(message) = self.early.pop_front() {
            return Ok(message);
        }
        loop {
            while let Some(event) = self.buffered()? {
                if let Event::Message(message) = event {
                    return Ok(message);
                }
            }
            self.wait().await?;
            self.keep_alive().await?;
        }
    }

    /// Reads all that has arrived, for a caller that expects no message, and keeps the connection open.
    pub(super) async fn stay(&mut self) -> Result<(), MqttError> {
        while self.buffered()?.is_some() {}
        self.keep_alive().await
    }

    /// Waits until something arrives or a ping is due. Nothing is lost if it is given up.
    pub(super) async fn wait(&mut self) -> Result<(), MqttError> {
        if self.pings.is_empty() {
            self.read_until(self.last_sent + self.ping_after).await?;
        } else if !self.read_until(Instant::now() + ANSWER_WITHIN).await? {
            return Err(MqttError::Silent);
        }
        Ok(())
    }

    /// Sends a ping if one is due.
    async fn keep_alive(&mut self) -> Result<(), MqttError> {
        if !self.pings.is_empty() || self.last_sent.elapsed() < self.ping_after {
            return Ok(());
        }
        let mut packet = Vec::new();
        encode_pingreq(&mut packet);
        self.pings.push_back(self.published);
        self.send(&packet).await
    }

    /// Acknowledges a message after it was printed.
    pub(super) async fn taken(&mut self, message: &Message) -> Result<(), MqttError> {
        if let Some(id) = message.id {
            let mut packet = Vec::new();
            encode_puback(&mut packet, id);
            self.send(&packet).await?;
        }
        Ok(())
    }

    /// Ends the session in order. All that matters was answered before, so nothing can fail any more.
    pub(super) async fn disconnect(mut self) {
        let mut packet = Vec::new();
        encode_disconnect(&mut packet);
        let ended = async {
            self.send(&packet).await?;
            self.stream.shutdown().await.map_err(failed)?;
            let mut rest = [0; 1024];
            while self.stream.read(&mut rest).await.map_err(failed)? > 0 {}
            Ok::<(), MqttError>(())
        };
        let _ = timeout(Duration::from_secs(2), ended).await;
    }

    fn take_id(&mut self) -> Option<PacketId> {
        let id = PacketId::new(self.next_id);
        self.next_id = self.next_id.checked_add(1).unwrap_or(1);
        id
    }

    async fn send(&mut self, packet: &[u8]) -> Result<(), MqttError> {
        let sent = self.write(packet).await;
        if self.version != Version::V5 || !matches!(sent, Err(MqttError::Closed)) {
            return sent;
        }
        // The broker's DISCONNECT, which has the reason, may still wait to be read.
        let rest = async {
            loop {
                if let Err(error) = self.answer().await {
                    return error;
                }
            }
        };
        let error = timeout(LAST_ANSWERS_WITHIN, rest).await;
        Err(error.unwrap_or(MqttError::Closed))
    }

    /// Writes a packet; it may take as long as it goes on.
    async fn write(&mut self, packet: &[u8]) -> Result<(), MqttError> {
        let mut rest = packet;
        while !rest.is_empty() {
            let written = timeout(ANSWER_WITHIN, self.stream.write(rest)).await;
            match written.map_err(|_| MqttError::Silent)? {
                Ok(0) => return Err(MqttError::Closed),
                Ok(written) => rest = &rest[written..],
                Err(error) => return Err(failed(error)),
            }
        }
        let flushed = timeout(ANSWER_WITHIN, self.stream.flush()).await;
        flushed.map_err(|_| MqttError::Silent)?.map_err(failed)?;
        self.last_sent = Instant::now();
        Ok(())
    }

    /// The next packet, within the time that answers have.
    async fn answer(&mut self) -> Result<Event, MqttError> {
        loop {
            if let Some(event) = self.buffered()? {
                return Ok(event);
            }
            if !self.read_until(Instant::now() + ANSWER_WITHIN).await? {
                return Err(MqttError::Silent);
            }
        }
    }

    /// Whether anything came before that time.
    async fn read_until(&mut self, end: Instant) -> Result<bool, MqttError> {
        let read = self.stream.read_buf(&mut self.received);
        match timeout_at(end, read).await {
            Err(_) => Ok(false),
            Ok(Ok(0)) => Err(MqttError::Closed),
            Ok(Ok(_)) => Ok(true),
            Ok(Err(error)) => Err(failed(error)),
        }
    }

    /// The next packet of what has arrived.
    fn buffered(&mut self) -> Result<Option<Event>, MqttError> {
        if self.received.starts_with(b"HTTP/") {
            return Err(MqttError::OtherProtocol("HTTP and not MQTT:"));
        }
        if self.received.starts_with(&TLS_ALERT) {
            let advice = "TLS: leave --plain out, or";
            return Err(MqttError::OtherProtocol(advice));
        }
        let version = self.version;
        let malformed = |source| MqttError::Protocol { version, source };
        let Some(found) = frame(&self.received, MAX_PACKET).map_err(malformed)? else {
            return Ok(None);
        };
        let event = match found.decode(version).map_err(malformed)? {
            Packet::Publish(publish) => Event::Message(Message {
                topic: publish.topic.to_owned(),
                qos: publish.qos,
                id: publish.packet_id,
                properties: properties::entries(publish.properties),
                payload: publish.payload.to_vec(),
            }),
            Packet::Puback(id) => Event::Acknowledged(id),
            Packet::NegativeAck(ack) => Event::MessageRefused(ack.reason.into()),
            Packet::Suback(suback) => match suback.codes().next() {
                Some(code) => {
                    let text = suback.properties.text(PropertyId::ReasonString);
                    let reason = code.reason_code().because(text.unwrap_or_default());
                    Event::Subscribed(code, (version == Version::V5).then(|| reason.into()))
                }
                None => Event::Other,
            },
            Packet::Connack(connack) => match connack.code {
                ConnackCode::Accepted => Event::Connected,
                ConnackCode::UnacceptableProtocolVersion if version == Version::V5 => {
                    return Err(MqttError::NoMqtt5);
                }
                code => return Err(MqttError::Refused(code)),
            },
            Packet::Connack5(connack) if connack.reason.code.is_failure() => {
                return Err(MqttError::Refused5(connack.reason.into()));
            }
            Packet::Connack5(connack) => {
                let number = |id| connack.properties.number(id);
                if let Some(seconds @ 1..) = number(PropertyId::ServerKeepAlive) {
                    self.ping_after = Duration::from_secs(seconds.into()) / 2;
                }
                if let Some(bytes) = number(PropertyId::MaximumPacketSize) {
                    self.max_packet = bytes as usize;
                }
                Event::Connected
            }
            Packet::Disconnect5(disconnect) => {
                let server = disconnect.properties.text(PropertyId::ServerReference);
                return Err(MqttError::Disconnected {
                    reason: disconnect.reason.into(),
                    server: server.map(str::to_owned),
                });
            }
            Packet::Pingresp => {
                if let Some(published) = self.pings.pop_front() {
                    self.confirmed = published;
                }
                Event::Other
            }
            _ => Event::Other,
        };
        let length = found.len;
        self.received.advance(length);
        Ok(Some(event))
    }
}

/// What a failed read or write means. A broker that closes while something is on its way to it resets the connection.
fn failed(error: io::Error) -> MqttError {
    match error.kind() {
        io::ErrorKind::BrokenPipe
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::NotConnected
        | io::ErrorKind::UnexpectedEof => MqttError::Closed,
        _ => MqttError::Socket(error),
    }
}
