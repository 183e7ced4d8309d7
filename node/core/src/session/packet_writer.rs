//! Writes the packets of one connection into its buffer, in its protocol version and within its Maximum Packet Size.
//!
//! Topic alias and remaining expiry are set here, at the last moment: a packet may have waited since it was encoded.

use bytes::Bytes;

use crate::{
    limits::{COPY_BYTES, TOPIC_ALIASES},
    protocol::{
        body::{BodyRef, Expiry},
        codec::{self, EncodedHead, PacketId, PublishHead, PublishProperties, QoS, ReasonCode},
    },
    session::{ConnectOptions, ControlPacket, OutBuf, Pool, TopicAliases},
};

/// Waiting messages are moved into the write buffer while it has less than this many bytes.
pub(crate) const PUMP_BYTES: usize = 64 * 1024;

/// Bytes that a topic alias adds to a PUBLISH at most: the property, and a digit of each length.
const ALIAS_BYTES: usize = 3 + 2;

/// A message as one or more subscribers get it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OutgoingPublish<'a> {
    /// The parts of its name.
    pub topic: [&'a str; 2],
    pub body: BodyRef<'a>,
    pub qos: QoS,
    pub retain: bool,
    pub dup: bool,
    pub subscription_ids: &'a [u32],
}

impl OutgoingPublish<'_> {
    /// Appends the packet, without the payload if that is above [`COPY_BYTES`]. Returns where in the packet its identifier is.
    #[inline]
    pub(crate) fn encode(
        &self,
        is_mqtt5: bool,
        packet_id: Option<PacketId>,
        out: &mut Vec<u8>,
    ) -> usize {
        let head = PublishHead {
            dup: self.dup,
            qos: self.qos,
            retain: self.retain,
            topic: &self.topic,
            packet_id,
            properties: is_mqtt5.then_some(PublishProperties {
                encoded: self.body.properties,
                expiry: self.body.expiry,
                topic_alias: None,
                subscription_ids: self.subscription_ids,
            }),
        };
        let payload = self.body.payload;
        // Lengths were limited when the message came in, far below what the format can express.
        let id_at = codec::encode_publish_head(out, &head, payload.len());
        if payload.len() <= COPY_BYTES {
            out.extend_from_slice(payload);
        }
        id_at.unwrap_or_default().unwrap_or_default()
    }
}

/// What [`OutgoingPublish::encode`] made, shared by all receivers that get the same bytes.
#[derive(Clone, Copy, Debug)]
pub struct EncodedPublish<'a> {
    /// The QoS that its head says.
    pub qos: QoS,
    /// The packet, or all before a shared payload.
    pub head: &'a [u8],
    /// Where its packet identifier goes; at QoS 0 it has none.
    pub id_at: usize,
    /// A payload above [`COPY_BYTES`], which follows the head.
    pub payload: Option<&'a Bytes>,
    /// With the interval that its head says.
    pub expiry: Option<Expiry>,
}

impl EncodedPublish<'_> {
    fn shared_len(&self) -> usize {
        self.payload.map_or(0, Bytes::len)
    }
}

/// Messages that were not sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SkippedCounts {
    pub expired: u64,
    pub too_large: u64,
    pub unreadable: u64,
}

#[derive(Debug, Default)]
pub(crate) struct PacketWriter {
    out: OutBuf,
    /// `None` for a plain client of MQTT 3.1.1, which pays nothing for the others.
    negotiated: Option<Box<Negotiated>>,
}

/// The state of a connection that is not plain MQTT 3.1.1.
#[derive(Debug, Default)]
pub(crate) struct Negotiated {
    pub options: ConnectOptions,
    /// The Server Keep Alive, if the client's own was overridden.
    pub keep_alive: Option<u16>,
    /// The Session Expiry Interval that the client was granted.
    pub session_expiry: u32,
    /// The one in its DISCONNECT.
    pub last_session_expiry: Option<u32>,
    /// What the DISCONNECT says, if more is known than the [`crate::protocol::reason::CloseReason`].
    pub close_reason: Option<Box<(ReasonCode, String)>>,
    /// Set if the client is a site, whose messages have origins.
    pub site: Option<Box<super::Site>>,
    pub incoming_aliases: TopicAliases,
    outgoing_aliases: TopicAliases,
    /// The CONNACK has left, and the driver has not seen what is in the buffer now.
    is_untouched: bool,
    /// Output was discarded of which a part may have left, so no further packet can follow.
    is_cut: bool,
}

impl PacketWriter {
    pub(crate) fn new(options: ConnectOptions) -> Self {
        let is_plain = options == ConnectOptions::default();
        Self {
            out: OutBuf::default(),
            negotiated: (!is_plain).then(|| {
                Box::new(Negotiated {
                    options,
                    ..Negotiated::default()
                })
            }),
        }
    }

    #[inline]
    pub(crate) fn options(&self) -> Option<&ConnectOptions> {
        self.negotiated
            .as_ref()
            .map(|negotiated| &negotiated.options)
    }

    #[inline]
    pub(crate) fn is_mqtt5(&self) -> bool {
        self.options().is_some_and(ConnectOptions::is_mqtt5)
    }

    #[inline]
    pub(crate) fn state_topic(&self) -> Option<&str> {
        Some(
            self.negotiated
                .as_ref()?
                .site
                .as_ref()?
                .state_topic
                .as_str(),
        )
    }

    /// `None` before MQTT 5.
    #[inline]
    pub(crate) fn mqtt5(&mut self) -> Option<&mut Negotiated> {
        self.negotiated
            .as_deref_mut()
            .filter(|negotiated| negotiated.options.is_mqtt5())
    }

    /// Bytes to be written.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.out.len()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// The buffer, for the driver to write.
    #[inline]
    pub(crate) fn output(&mut self) -> &mut OutBuf {
        if let Some(negotiated) = &mut self.negotiated {
            negotiated.is_untouched &= self.out.is_empty();
        }
        &mut self.out
    }

    /// The driver has written some of the buffer.
    #[inline]
    pub(crate) fn handle_flushed(&mut self) {
        if let Some(negotiated) = &mut self.negotiated {
            negotiated.is_untouched = self.out.is_empty();
        }
    }

    /// Gives the buffer's memory back if it is empty.
    #[inline]
    pub(crate) fn release(&mut self, pool: &mut Pool) {
        self.out.release(pool);
    }

    /// Forgets what was to be written.
    pub(crate) fn discard(&mut self, pool: &mut Pool) {
        if let Some(negotiated) = &mut self.negotiated {
            negotiated.is_cut |= !negotiated.is_untouched && !self.out.is_empty();
        }
        self.out.clear(pool);
    }

    /// For a client that will get no CONNACK [MQTT-3.14.0-1].
    pub(crate) fn forbid_disconnect(&mut self) {
        if let Some(negotiated) = &mut self.negotiated {
            negotiated.is_cut = true;
        }
    }

    /// Whether the client can be sent a DISCONNECT.
    pub(crate) fn can_disconnect(&mut self) -> bool {
        self.mqtt5().is_some_and(|mqtt5| !mqtt5.is_cut)
    }

    #[inline]
    pub(crate) fn write(&mut self, pool: &mut Pool, packet: &ControlPacket<'_>) {
        let options = self
            .negotiated
            .as_ref()
            .map(|negotiated| &negotiated.options);
        self.out
            .append(pool, |buffer| packet.encode(options, buffer));
    }

    /// It is the same in all versions, and shorter than the CONNACK that the client has accepted.
    #[inline]
    pub(crate) fn write_puback(&mut self, pool: &mut Pool, id: PacketId) {
        self.out
            .append(pool, |buffer| codec::encode_puback(buffer, id));
    }

    /// Whether a packet is within the client's Maximum Packet Size [MQTT-3.1.2-24].
    #[inline]
    pub(super) fn fits(&self, packet: &EncodedPublish<'_>) -> bool {
        self.options().is_none_or(|options| {
            packet.head.len() + packet.shared_len() <= options.maximum_packet_size as usize
        })
    }

    /// Encodes and writes a message for this client alone. Returns `false` if it does not fit; `take_id` is then not called.
    #[inline]
    pub(super) fn write_message(
        &mut self,
        pool: &mut Pool,
        message: &OutgoingPublish<'_>,
        payload: &Bytes,
        take_id: impl FnOnce() -> Option<PacketId>,
    ) -> bool {
        let payload = Some(payload).filter(|payload| payload.len() > COPY_BYTES);
        if !self.is_mqtt5() {
            self.out
                .append(pool, |buffer| _ = message.encode(false, take_id(), buffer));
            self.append_payload(payload);
            return true;
        }
        let mut head = pool.take();
        let id_at = message.encode(true, None, &mut head);
        let packet = EncodedPublish {
            qos: message.qos,
            head: &head,
            id_at,
            payload,
            expiry: None,
        };
        let fits = self.fits(&packet);
        if fits {
            self.write_encoded(pool, &packet, take_id(), None);
        }
        pool.put(head);
        fits
    }

    /// Writes a packet that [fits](Self::fits). `expiry` replaces the interval in its head.
    #[inline]
    pub(super) fn write_encoded(
        &mut self,
        pool: &mut Pool,
        packet: &EncodedPublish<'_>,
        id: Option<PacketId>,
        expiry: Option<u32>,
    ) {
        let negotiated = self.negotiated.as_deref_mut();
        let rewriting = negotiated.filter(|negotiated| {
            negotiated.options.is_mqtt5()
                && (expiry.is_some() || negotiated.options.topic_alias_maximum > 0)
        });
        let rewritten = rewriting.and_then(|negotiated| negotiated.rewrite(packet, expiry));
        self.out.append(pool, |buffer| {
            if let Some(head) = rewritten {
                return head.write(buffer, id, packet.shared_len());
            }
            let start = buffer.len();
            buffer.extend_from_slice(packet.head);
            if let (Some(id), Some(copy)) = (id, buffer.get_mut(start..)) {
                codec::patch_packet_id(copy, packet.id_at, id);
            }
        });
        self.append_payload(packet.payload);
    }

    #[inline]
    fn append_payload(&mut self, payload: Option<&Bytes>) {
        if let Some(payload) = payload {
            self.out.append_shared(payload.clone());
        }
    }
}

impl Negotiated {
    /// The packet with a topic alias, if there is one, and with another expiry.
    #[inline(never)]
    fn rewrite<'a>(
        &mut self,
        packet: &EncodedPublish<'a>,
        expiry: Option<u32>,
    ) -> Option<EncodedHead<'a>> {
        let mut head = EncodedHead::split(packet.head)?;
        head.expiry = expiry;
        // Where there is no room for the property, the topic alone must do.
        if packet.head.len() + packet.shared_len() + ALIAS_BYTES
            <= self.options.maximum_packet_size as usize
        {
            head.topic_alias = self.outgoing_aliases.find(head.topic);
            let next = self.outgoing_aliases.next_alias();
            if head.topic_alias.is_some() {
                head.topic = "";
            } else if next <= self.options.topic_alias_maximum.min(TOPIC_ALIASES) {
                self.outgoing_aliases.set(next, Some(head.topic));
                head.topic_alias = Some(next);
            }
        }
        Some(head)
    }
}
