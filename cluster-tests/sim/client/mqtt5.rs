//! What MQTT 5 adds to a client: the terms of each connection, and the metadata of its messages.

use mainstay_core::{
    protocol::codec::{
        self, Properties, PropertyId, PublishHead, PublishProperties, ReasonCode, Value, Version,
    },
    shard::ConnectOptions,
    state::replica::FeatureLevel,
};

use crate::{
    client::ClientNo,
    conn::{ConnNo, PubNo},
    node::NodeNo,
    simulation::Simulation,
};

/// Seconds that outlast every run.
pub(crate) const LONG: u32 = 3_600;

/// What a client chose for one connection; the default is MQTT 3.1.1.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terms {
    pub(crate) options: ConnectOptions,
    pub(crate) is_clean: bool,
    pub(crate) will_delay: u32,
    /// Of the subscriptions that it makes.
    pub(crate) no_local: bool,
}

/// The metadata of a message; empty from MQTT 3.1.1.
#[derive(Debug, Default)]
pub(crate) struct Metadata {
    /// The properties as the publisher encodes them.
    pub(crate) sent: Vec<u8>,
    /// Those that must arrive unaltered.
    pub(crate) forwarded: Vec<u8>,
    pub(crate) expiry: Option<u32>,
}

impl Simulation {
    /// `None`: the client needs MQTT 5, which this shard does not admit yet.
    pub(super) fn draw_terms(&mut self, c: ClientNo, n: NodeNo, shard: usize) -> Option<Terms> {
        // Only MQTT 5 carries offsets.
        let is_reader = self.clients[c].reader.is_some();
        let is_admitted =
            (self.p.mqtt5 || is_reader) && self.nodes[n].shards[shard].level >= FeatureLevel::MQTT5;
        let (is_kept, is_brief) = (self.clients[c].kept.is_some(), self.clients[c].is_brief);
        let version = self.version_to_resend(c).unwrap_or_else(|| {
            let is_mqtt5 = is_admitted && self.rng.chance(if is_brief { 7 } else { 4 }, 8);
            if is_mqtt5 || is_reader {
                Version::V5
            } else {
                Version::V3_1_1
            }
        });
        if version != Version::V5 {
            return Some(Terms {
                is_clean: !is_kept,
                ..Terms::default()
            });
        }
        let session_expiry = match (is_kept, is_brief) {
            (_, true) => Some(*self.rng.pick(&[1, 2, 3, 3])),
            (true, _) => Some(*self.rng.pick(&[LONG, u32::MAX])),
            _ => *self.rng.pick(&[None, Some(0)]),
        };
        let options = ConnectOptions {
            version,
            session_expiry,
            receive_maximum: *self.rng.pick(&[1, 3, 10, u16::MAX, u16::MAX]),
            topic_alias_maximum: *self.rng.pick(&[0, 2, 100]),
            ..ConnectOptions::default()
        };
        is_admitted.then(|| Terms {
            options,
            is_clean: (is_brief || !is_kept) && self.rng.chance(1, if is_kept { 6 } else { 2 }),
            will_delay: *self.rng.pick(&[0, 1, 1, 2, LONG]),
            no_local: self.rng.chance(1, 3),
        })
    }

    pub(super) fn draw_metadata(&mut self, conn: ConnNo, no: PubNo) -> Metadata {
        if !self.conns[conn].is_mqtt5() || self.rng.chance(1, 4) {
            return Metadata::default();
        }
        let name = format!("p{no}");
        let mut all = vec![
            (PropertyId::UserProperty, Value::Pair("k", &name)),
            (PropertyId::UserProperty, Value::Pair("k", "again")),
            (PropertyId::CorrelationData, Value::Binary(name.as_bytes())),
            (PropertyId::ResponseTopic, Value::Text("a")),
            (PropertyId::ContentType, Value::Text("text/plain")),
            PropertyId::PayloadFormat.number(1_u8),
        ];
        let count = self.rng.place(all.len() + 1);
        let mut chosen: Vec<_> = (0..count)
            .map(|_| all.swap_remove(self.rng.place(all.len())))
            .collect();
        let encode =
            |list: &[_]| codec::encode_properties(list.iter().copied()).expect("they are short");
        let forwarded = encode(&chosen);
        let expiry = *self.rng.pick(&[
            None,
            None,
            None,
            Some(0),
            Some(1),
            Some(2),
            Some(4),
            Some(LONG),
        ]);
        if let Some(seconds) = expiry {
            chosen.insert(
                self.rng.place(count + 1),
                PropertyId::MessageExpiry.number(seconds),
            );
        }
        Metadata {
            sent: encode(&chosen),
            forwarded,
            expiry,
        }
    }

    /// A will's properties, as the listener decodes them.
    pub(super) fn will_properties(&self, will: PubNo) -> Vec<u8> {
        let record = &self.pubs[will];
        let delay = self.conns[record.conn].terms.will_delay;
        let delay =
            codec::encode_properties((delay > 0).then(|| PropertyId::WillDelay.number(delay)));
        [delay.expect("it is short"), record.metadata.sent.clone()].concat()
    }

    /// Whether the node's Receive Maximum allows another message at QoS 1 or 2.
    pub(super) fn has_send_quota(&self, conn: ConnNo) -> bool {
        let record = &self.conns[conn];
        let open = record.unacked.len() + record.unreleased.len();
        !record.is_mqtt5() || open < usize::from(self.p.limits.max_inbound_inflight)
    }

    /// A DISCONNECT, which in MQTT 5 may keep the will and change the session's expiry.
    pub(super) fn draw_disconnect(&mut self, c: ClientNo, conn: ConnNo) -> Vec<u8> {
        let mut bytes = Vec::new();
        if !self.conns[conn].is_mqtt5() || self.rng.chance(1, 3) {
            codec::encode_disconnect(&mut bytes);
            return bytes;
        }
        let code = *self
            .rng
            .pick(&[ReasonCode::SUCCESS, ReasonCode::DISCONNECT_WITH_WILL]);
        let expiry = self
            .rng
            .pick(&[None, Some(0), Some(2)])
            .filter(|_| self.clients[c].is_brief);
        self.conns[conn].keeps_will = code != ReasonCode::SUCCESS;
        self.conns[conn].tenure.last_expiry = expiry;
        let property = expiry.map(|seconds| PropertyId::SessionExpiry.number(seconds));
        codec::encode_disconnect5(&mut bytes, code, property).expect("it is short");
        bytes
    }
}

/// The properties of a PUBLISH in a version.
pub(super) fn publish_properties(
    version: Version,
    encoded: &[u8],
) -> Option<PublishProperties<'_>> {
    (version == Version::V5).then(|| PublishProperties {
        encoded,
        ..PublishProperties::default()
    })
}

/// Appends a PUBLISH that was sent in one version again, in another.
pub(super) fn resend(out: &mut Vec<u8>, (from, bytes): &(Version, Vec<u8>), to: Version) {
    let frame = codec::frame(bytes, codec::MAX_PACKET).ok().flatten();
    let Some(Ok(codec::Packet::Publish(publish))) = frame.map(|frame| frame.decode(*from)) else {
        unreachable!("the client encoded it");
    };
    let head = PublishHead {
        dup: true,
        qos: publish.qos,
        retain: publish.retain,
        topic: &[publish.topic],
        packet_id: publish.packet_id,
        properties: publish_properties(to, Properties::as_bytes(publish.properties)),
    };
    codec::encode_publish(out, &head, publish.payload).expect("it was encoded before");
}
