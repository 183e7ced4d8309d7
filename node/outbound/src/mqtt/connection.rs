//! A connection that has logged in.
//!
//! Packets are queued without waiting, and written by [`Connection::flush`], [`Connection::read`] and
//! [`Connection::wait`]. All three can be cancelled without losing anything.

use std::{
    fmt,
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use mainstay_core::{
    limits::PROPERTY_BYTES,
    protocol::{
        body::BodyRef,
        codec::{
            self, ConnackCode, Connect, Kind, Packet, PacketId, Properties, PropertyId,
            PublishHead, PublishProperties, QoS, SubscriptionOptions, Version, encode_connect,
            encode_disconnect, encode_pingreq, encode_puback, encode_publish, encode_subscribe,
            encode_subscribe5, frame,
        },
        origin,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout, timeout_at},
};

use super::error::{Error, RESPONSE_TIMEOUT};
use crate::Stream;

/// The largest packet that is accepted: header, topic with its length, packet ID, properties with their length and the
/// remaining expiry, and payload.
pub const MAX_PACKET: usize = 5 + 2 + u16::MAX as usize + 2 + 4 + PROPERTY_BYTES + 5 + MAX_PAYLOAD;
/// The largest payload that `limits.max_payload_bytes` allows.
const MAX_PAYLOAD: usize = 16 * 1024 * 1024;
/// Acknowledgements would pile up without limit for a broker that sends and never reads.
const MAX_UNSENT: usize = 2 * MAX_PACKET;
const READ_BYTES: usize = 16 * 1024;
/// What an empty buffer keeps after a large packet.
const IDLE_BUFFER_BYTES: usize = 256 * 1024;
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How the alert begins with which a TLS server responds to a CONNECT.
const TLS_ALERT: [u8; 2] = [21, 3];

pub struct Connection {
    stream: Box<dyn Stream>,
    version: Version,
    limits: BrokerLimits,
    has_session: bool,
    origins: Option<origin::Response>,
    input: Vec<u8>,
    /// Bytes of `input` that were returned as packets.
    consumed: usize,
    /// Bytes of a skipped packet that have not arrived yet.
    skipping: usize,
    output: Vec<u8>,
    /// Bytes of `output` that the stream has taken.
    written: usize,
    next_id: PacketId,
    /// PINGREQs without a response.
    pings: usize,
    ping_after: Duration,
    last_sent: Instant,
    /// Since when nothing has arrived, or since when a PINGRESP is expected if that is later.
    silent_since: Instant,
}

/// What the broker announced in its CONNACK. Before MQTT 5 it announces nothing, so all is allowed.
#[derive(Clone, Copy, Debug)]
pub struct BrokerLimits {
    pub max_packet: usize,
    pub receive_maximum: usize,
    pub has_qos_1: bool,
    pub has_retain: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct OutgoingMessage<'a> {
    /// In parts, which are joined.
    pub topic: &'a [&'a str],
    pub qos: QoS,
    pub retain: bool,
    /// Its properties and expiry are sent only in MQTT 5.
    pub body: BodyRef<'a>,
}

/// See [`Connection::skip_publish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkippedPublish {
    /// With its packet ID at QoS 1, which is still to be acknowledged.
    Done(Option<PacketId>),
    /// Its packet ID has not arrived yet.
    Incomplete,
}

impl Connection {
    /// Logs in on a new stream. The keep-alive must not be 0.
    ///
    /// # Errors
    /// The broker refused the login, or the connection failed.
    pub async fn open(stream: Box<dyn Stream>, connect: &Connect<'_>) -> Result<Self, Error> {
        let mut connection = Self {
            stream,
            version: connect.version,
            limits: BrokerLimits::new(Properties::default()),
            has_session: false,
            origins: None,
            input: Vec::new(),
            consumed: 0,
            skipping: 0,
            output: Vec::new(),
            written: 0,
            next_id: PacketId::MIN,
            pings: 0,
            ping_after: Duration::from_secs(connect.keep_alive.into()) / 2,
            last_sent: Instant::now(),
            silent_since: Instant::now(),
        };
        encode_connect(&mut connection.output, connect).map_err(Error::Encode)?;
        let accepted = timeout(RESPONSE_TIMEOUT, connection.await_connack()).await;
        accepted.map_err(|_| Error::Timeout)??;
        Ok(connection)
    }

    pub fn version(&self) -> Version {
        self.version
    }

    pub fn limits(&self) -> BrokerLimits {
        self.limits
    }

    /// Whether the broker resumed a session.
    pub fn has_session(&self) -> bool {
        self.has_session
    }

    /// What the CONNACK says about an offer of origins. Only a Mainstay says anything.
    pub fn origins(&self) -> Option<origin::Response> {
        self.origins
    }

    /// The idle time before a ping. It starts as half of the keep-alive, or of the Server Keep Alive.
    pub fn set_ping_after(&mut self, idle: Duration) {
        self.ping_after = idle;
    }

    /// Returns the packet ID, which is not sent at QoS 0. IDs recur after 65,535 packets.
    ///
    /// # Errors
    /// [`Error::PacketTooLarge`] or [`Error::Encode`].
    pub fn publish(&mut self, message: &OutgoingMessage<'_>) -> Result<PacketId, Error> {
        let (id, start) = (self.next_id, self.output.len());
        let head = PublishHead {
            dup: false,
            qos: message.qos,
            retain: message.retain,
            topic: message.topic,
            packet_id: Some(id),
            properties: (self.version == Version::V5).then(|| PublishProperties {
                encoded: message.body.properties,
                expiry: message.body.expiry,
                ..PublishProperties::default()
            }),
        };
        encode_publish(&mut self.output, &head, message.body.payload).map_err(Error::Encode)?;
        let (bytes, max) = (self.output.len() - start, self.limits.max_packet);
        if bytes > max {
            self.output.truncate(start);
            return Err(Error::PacketTooLarge { bytes, max });
        }
        self.next_id = id.next();
        Ok(id)
    }

    /// The options are sent only in MQTT 5.
    ///
    /// # Errors
    /// [`Error::Encode`].
    pub fn subscribe(
        &mut self,
        filters: &[(&str, QoS)],
        options: SubscriptionOptions,
    ) -> Result<PacketId, Error> {
        let id = self.next_id;
        self.next_id = id.next();
        let encoded = match self.version {
            Version::V5 => encode_subscribe5(&mut self.output, id, filters, options),
            _ => encode_subscribe(&mut self.output, id, filters),
        };
        encoded.map(|()| id).map_err(Error::Encode)
    }

    pub fn acknowledge(&mut self, id: PacketId) {
        encode_puback(&mut self.output, id);
    }

    pub fn ping(&mut self) {
        if self.pings == 0 {
            self.silent_since = Instant::now();
        }
        self.pings += 1;
        encode_pingreq(&mut self.output);
    }

    pub fn awaits_ping_response(&self) -> bool {
        self.pings > 0
    }

    /// Since when the broker has sent nothing although a ping awaits its response.
    pub fn silent_since(&self) -> Option<Instant> {
        self.awaits_ping_response().then_some(self.silent_since)
    }

    pub fn unsent_bytes(&self) -> usize {
        self.output.len() - self.written
    }

    /// Queues a ping if one is due, and returns whether it did.
    pub fn keep_alive(&mut self) -> bool {
        let is_due = self.pings == 0 && self.last_sent.elapsed() >= self.ping_after;
        if is_due {
            self.ping();
        }
        is_due
    }

    /// The next packet among the bytes that have arrived.
    ///
    /// # Errors
    /// The packet is malformed, or a DISCONNECT. Later calls return the same error.
    pub fn next_packet(&mut self) -> Result<Option<Packet<'_>>, Error> {
        let (input, version) = (&self.input[self.consumed..], self.version);
        if input.starts_with(b"HTTP/") {
            return Err(Error::SpeaksHttp);
        }
        if input.starts_with(&TLS_ALERT) {
            return Err(Error::SpeaksTls);
        }
        let malformed = |error| Error::Protocol { version, error };
        let Some(found) = frame(input, MAX_PACKET).map_err(malformed)? else {
            return Ok(None);
        };
        let packet = found.decode(version).map_err(malformed)?;
        match &packet {
            Packet::Disconnect5(disconnect) => {
                let server = disconnect.properties.text(PropertyId::ServerReference);
                return Err(Error::Disconnected {
                    reason: disconnect.reason.into(),
                    server: server.map(str::to_owned),
                });
            }
            Packet::Pingresp => self.pings = self.pings.saturating_sub(1),
            _ => {}
        }
        self.consumed += found.len;
        Ok(Some(packet))
    }

    /// Passes over the packet that [`Self::next_packet`] has refused as malformed or too large. `None` unless it is a PUBLISH
    /// at QoS 0, or at QoS 1 with a packet ID.
    pub fn skip_publish(&mut self) -> Option<SkippedPublish> {
        self.take_publish().map(|(skipped, _)| skipped)
    }

    /// Skips a PUBLISH, and returns its bytes that have arrived. Only a packet that is too large can lack some.
    pub fn take_publish(&mut self) -> Option<(SkippedPublish, &[u8])> {
        let input = &self.input[self.consumed..];
        let first = input
            .first()
            .filter(|first| *first >> 4 == Kind::Publish as u8)?;
        let len = match frame(input, MAX_PACKET) {
            Ok(found) => found?.len,
            Err(codec::Error::PacketTooLarge { len, .. }) => len,
            Err(_) => return None,
        };
        let arrived = &input[..len.min(input.len())];
        let id = match QoS::from_bits((first >> 1) & 0b11)? {
            QoS::AtMostOnce => None,
            QoS::AtLeastOnce => match number_after_topic(arrived) {
                Some(id) => Some(PacketId::new(id)?),
                None => {
                    return (arrived.len() < len).then_some((SkippedPublish::Incomplete, arrived));
                }
            },
            QoS::ExactlyOnce => return None,
        };
        self.skipping = len - arrived.len();
        self.consumed += arrived.len();
        Some((SkippedPublish::Done(id), arrived))
    }

    /// Writes all queued packets, for as long as that makes progress.
    ///
    /// # Errors
    /// The connection failed. Packets may still be readable.
    pub async fn flush(&mut self) -> Result<(), Error> {
        while !self.output.is_empty() {
            let written = timeout(RESPONSE_TIMEOUT, poll_fn(|cx| self.poll_write(cx))).await;
            written.map_err(|_| Error::Timeout)??;
        }
        Ok(())
    }

    /// Waits for more bytes, when a response is expected.
    ///
    /// # Errors
    /// The connection failed, or nothing arrived in time.
    pub async fn read(&mut self) -> Result<(), Error> {
        let read = timeout(RESPONSE_TIMEOUT, poll_fn(|cx| self.poll_transfer(cx))).await;
        read.map_err(|_| Error::Timeout)?
    }

    /// Waits until more bytes arrive or [`Self::keep_alive`] is due.
    ///
    /// # Errors
    /// The connection failed, or a ping got no response in time.
    pub async fn wait(&mut self) -> Result<(), Error> {
        if self.output.len() - self.written > MAX_UNSENT {
            return Err(Error::Timeout);
        }
        let expects_response = self.pings > 0;
        let deadline = match expects_response {
            true => self.silent_since + RESPONSE_TIMEOUT,
            false => self.last_sent + self.ping_after,
        };
        match timeout_at(deadline, poll_fn(|cx| self.poll_transfer(cx))).await {
            Ok(result) => result,
            Err(_) if expects_response => Err(Error::Timeout),
            Err(_) => Ok(()),
        }
    }

    /// Sends what is queued and a DISCONNECT, and lets the broker close first. Failures no longer matter.
    pub async fn disconnect(mut self) {
        encode_disconnect(&mut self.output);
        let closed = async {
            self.flush().await?;
            self.stream.shutdown().await?;
            let mut rest = vec![0; READ_BYTES];
            while self.stream.read(&mut rest).await? > 0 {}
            Ok::<(), Error>(())
        };
        let _ = timeout(DISCONNECT_TIMEOUT, closed).await;
    }

    async fn await_connack(&mut self) -> Result<(), Error> {
        loop {
            match self.next_packet()? {
                Some(Packet::Connack(connack)) if connack.code != ConnackCode::Accepted => {
                    return Err(Error::Refused(connack.code));
                }
                Some(Packet::Connack(connack)) => {
                    self.has_session = connack.session_present;
                    return Ok(());
                }
                Some(Packet::Connack5(connack)) if connack.reason.code.is_failure() => {
                    return Err(Error::Refused5(connack.reason.into()));
                }
                Some(Packet::Connack5(connack)) => {
                    let keep_alive = connack.properties.number(PropertyId::ServerKeepAlive);
                    let limits = BrokerLimits::new(connack.properties);
                    let origins =
                        origin::find(connack.properties).and_then(origin::Response::parse);
                    (self.has_session, self.limits) = (connack.session_present, limits);
                    self.origins = origins;
                    if let Some(seconds @ 1..) = keep_alive {
                        self.ping_after = Duration::from_secs(seconds.into()) / 2;
                    }
                    return Ok(());
                }
                Some(_) => {}
                None => self.read().await?,
            }
        }
    }

    /// Writes what the stream takes, and is ready when bytes have arrived.
    fn poll_transfer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let mut written = Poll::Ready(Ok(()));
        while !self.output.is_empty() && matches!(written, Poll::Ready(Ok(()))) {
            written = self.poll_write(cx);
        }
        match written {
            // Reading finds the close too, after the last acknowledgements and its reason.
            Poll::Ready(Ok(()) | Err(Error::Closed)) | Poll::Pending => self.poll_read(cx),
            failed => failed,
        }
    }

    /// One step. `output` is empty only after the stream was flushed.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let (stream, rest) = (Pin::new(&mut self.stream), &self.output[self.written..]);
        if rest.is_empty() {
            ready!(stream.poll_flush(cx))?;
            self.output.clear();
            self.output.shrink_to(IDLE_BUFFER_BYTES);
            self.written = 0;
            return Poll::Ready(Ok(()));
        }
        match ready!(stream.poll_write(cx, rest))? {
            0 => return Poll::Ready(Err(Error::Closed)),
            bytes => self.written += bytes,
        }
        self.last_sent = Instant::now();
        if self.written < self.output.len() && self.written > self.output.len() / 2 {
            self.output.drain(..std::mem::take(&mut self.written));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.input.drain(..std::mem::take(&mut self.consumed));
        if self.input.is_empty() {
            self.input.shrink_to(IDLE_BUFFER_BYTES);
        }
        self.input.reserve(READ_BYTES);
        if ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx))? == 0 {
            return Poll::Ready(Err(Error::Closed));
        }
        self.consumed = self.skipping.min(self.input.len());
        self.skipping -= self.consumed;
        self.silent_since = Instant::now();
        Poll::Ready(Ok(()))
    }
}

/// `publish` is the beginning of a PUBLISH with a valid Remaining Length.
fn number_after_topic(publish: &[u8]) -> Option<u16> {
    let number = |at: usize| Some(u16::from_be_bytes(*publish.get(at..)?.first_chunk()?));
    let header = 2 + publish[1..].iter().position(|digit| digit & 0x80 == 0)?;
    number(header + 2 + usize::from(number(header)?))
}

impl BrokerLimits {
    fn new(connack: Properties<'_>) -> Self {
        let size = |id| connack.number(id).map_or(usize::MAX, |size| size as usize);
        Self {
            max_packet: size(PropertyId::MaximumPacketSize),
            receive_maximum: size(PropertyId::ReceiveMaximum),
            has_qos_1: connack.number(PropertyId::MaximumQos) != Some(0),
            has_retain: connack.number(PropertyId::RetainAvailable) != Some(0),
        }
    }
}

// The buffers hold passwords and payloads.
impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("version", &self.version)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}
