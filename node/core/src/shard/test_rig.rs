//! A shard with clients for the tests of this folder: bytes in, decoded packets out.

use std::time::Duration;

use bytes::Bytes;

pub(super) use super::test_packets::ReceivedPacket;
use super::{test_packets::read_packet, *};
/// What the tests of this folder need besides the shard.
pub(super) use crate::{
    cluster::{
        lease,
        routing_table::RoutingTable,
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::{ConnId, LogPosition, NodeSet, ShardId, ShardSet},
    limits::Limits,
    protocol::reason::CloseReason,
};
use crate::{
    cluster::{
        link::{Batch, ConfirmationToken, Message},
        routing_table::{Peer, Routes},
        shard_messages::RequestId,
    },
    ids::{
        Actor, ClientId, Epoch, Incarnation, Index, NodeId, NodeSlot, Principal, ResourceId,
        SpaceId,
    },
    protocol::{
        codec::{self, ConnackCode, PacketId, PublishHead, QoS},
        topic::{TopicFilter, TopicName},
    },
    session::UnackedMessages,
    state::{
        catalog::{Catalog, Credential, Resource},
        retained::{RetainedMatches, RetainedMessage, SpaceRetained},
    },
};
pub(super) use std::sync::Arc;

pub(super) const ME: NodeSlot = NodeSlot(0);

pub(super) fn id(text: &str) -> ResourceId {
    format!("{text:0<20}")
        .parse()
        .expect("a test's ID is well formed")
}

pub(super) fn broker() -> Principal {
    Principal {
        space: SpaceId::Broker(id("broker")),
        actor: Actor::Broker,
    }
}

pub(super) fn device() -> Principal {
    Principal {
        space: SpaceId::Registry(id("reg")),
        actor: Actor::Device(id("dev")),
    }
}

pub(super) fn registry() -> Principal {
    Principal {
        space: SpaceId::Registry(id("reg")),
        actor: Actor::Registry,
    }
}

pub(super) fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    let resource = |kind: &str| match kind {
        "reg" | "other" => Resource::registry(id(kind), "folder".parse().unwrap(), kind),
        "alien" => Resource::device(id(kind), id("other"), kind),
        _ => Resource::device(id(kind), id("reg"), kind),
    };
    for kind in ["reg", "other", "dev", "dev2", "alien"] {
        catalog
            .create(resource(kind))
            .expect("the test's catalog is sound");
    }
    catalog
}

pub(super) fn incarnation(number: u64) -> Incarnation {
    Incarnation(LogPosition::new(Index(number), 0))
}

pub(super) fn peer(slot: u8, life: u64) -> Peer {
    Peer {
        node: NodeId(u64::from(slot)),
        slot: NodeSlot(slot),
        incarnation: incarnation(life),
    }
}

pub(super) fn table(index: u64, peers: Vec<Peer>, routes: Routes) -> Arc<RoutingTable> {
    let up = peers
        .iter()
        .fold(NodeSet::default(), |set, peer| set.with(peer.slot));
    Arc::new(RoutingTable {
        integrations: Default::default(),
        index: Index(index),
        as_of: LogPosition::new(Index(index), 0),
        me: ME,
        incarnation: incarnation(1),
        peers,
        up,
        routes,
        groups: Default::default(),
        streams: Default::default(),
        held_partitions: Default::default(),
        overfull_partitions: Default::default(),
        catalog: catalog(),
        revoked: Vec::new(),
        revoked_at: Vec::new(),
        level: crate::state::replica::FeatureLevel::NEWEST,
    })
}

pub(super) fn filter(text: &str) -> TopicFilter {
    TopicFilter::new(text).expect("a test's filter is well formed")
}

pub(super) fn view(text: &str, values: &[(&str, &str, QoS)]) -> RetainedMatches {
    let mut all = SpaceRetained::default();
    for (topic, payload, qos) in values {
        let value = RetainedMessage {
            body: Bytes::copy_from_slice(payload.as_bytes()).into(),
            qos: *qos,
        };
        all.set(
            &TopicName::new(topic).expect("a test's topic is well formed"),
            value,
        );
    }
    RetainedMatches::new(all, filter(text))
}

/// At QoS 1, or at QoS 0 without an identifier.
pub(super) fn publish(topic: &str, payload: &[u8], id: u16, retain: bool) -> Vec<u8> {
    let qos = if id == 0 {
        QoS::AtMostOnce
    } else {
        QoS::AtLeastOnce
    };
    publish_at(qos, topic, payload, id, retain)
}

pub(super) fn publish_at(qos: QoS, topic: &str, payload: &[u8], id: u16, retain: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    let head = PublishHead {
        dup: false,
        qos,
        retain,
        topic: &[topic],
        packet_id: PacketId::new(id),
        properties: None,
    };
    codec::encode_publish(&mut bytes, &head, payload).expect("it fits a packet");
    bytes
}

pub(super) fn subscribe(id: u16, filters: &[(&str, QoS)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let id = PacketId::new(id).expect("not zero");
    codec::encode_subscribe(&mut bytes, id, filters).expect("it fits a packet");
    bytes
}

pub(super) fn unsubscribe(id: u16, filters: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let id = PacketId::new(id).expect("not zero");
    codec::encode_unsubscribe(&mut bytes, id, filters).expect("it fits a packet");
    bytes
}

pub(super) fn puback(id: u16) -> Vec<u8> {
    only_id(codec::encode_puback, id)
}

pub(super) fn pubrec(id: u16) -> Vec<u8> {
    only_id(codec::encode_pubrec, id)
}

pub(super) fn pubrel(id: u16) -> Vec<u8> {
    only_id(codec::encode_pubrel, id)
}

pub(super) fn pubcomp(id: u16) -> Vec<u8> {
    only_id(codec::encode_pubcomp, id)
}

fn only_id(encode: fn(&mut Vec<u8>, PacketId), id: u16) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes, PacketId::new(id).expect("not zero"));
    bytes
}

/// What a client sends next for what it got, if anything.
pub(super) fn ack(got: &ReceivedPacket) -> Option<Vec<u8>> {
    match got {
        ReceivedPacket::Publish {
            qos, id: Some(id), ..
        } => Some(match qos {
            QoS::ExactlyOnce => pubrec(*id),
            _ => puback(*id),
        }),
        ReceivedPacket::Pubrec(id) => Some(pubrel(*id)),
        ReceivedPacket::Pubrel(id) => Some(pubcomp(*id)),
        _ => None,
    }
}

pub(super) fn received(
    topic: &str,
    payload: &str,
    qos: QoS,
    retain: bool,
    id: Option<u16>,
) -> ReceivedPacket {
    ReceivedPacket::Publish {
        topic: topic.to_owned(),
        payload: payload.into(),
        qos,
        retain,
        id,
    }
}

pub(super) struct Rig {
    pub(super) shard: Shard,
    pub(super) now: Moment,
    pub(super) window: lease::LeaseEnd,
    next: u64,
}

impl Rig {
    pub(super) fn new(shards: u8, limits: Limits, table: Arc<RoutingTable>) -> Self {
        let window = lease::LeaseEnd::default();
        window.set(Moment(u64::MAX));
        let mut shard = Shard::new(ShardId(0), shards, limits, window.clone(), [1, 2]);
        let now = Moment(1_000_000);
        shard.handle_event(now, ShardEvent::AdoptTable(table));
        shard.handle_event(now, ShardEvent::Serve(incarnation(1)));
        let mut rig = Self {
            shard,
            now,
            window,
            next: 100,
        };
        assert!(matches!(
            rig.requests()[..],
            [ControlRequest::TableAdopted(_)]
        ));
        rig
    }

    /// One shard, one node.
    pub(super) fn alone() -> Self {
        Self::with(Limits::default())
    }

    pub(super) fn with(limits: Limits) -> Self {
        Self::new(1, limits, table(1, Vec::new(), Routes::default()))
    }

    pub(super) fn event(&mut self, event: ShardEvent) {
        self.shard.handle_event(self.now, event);
    }

    /// Time passes as a driver sees it, tick by tick.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        loop {
            self.now = end.min(self.now + Duration::from_millis(500));
            self.shard.handle_tick(self.now, &|_| None);
            if self.now == end {
                return;
            }
        }
    }

    pub(super) fn login(&self, principal: Principal, client: &str) -> Login {
        Login {
            principal,
            credential: Credential::Password(id("password")),
            client_id: ClientId(client.into()),
            keep_alive: Duration::from_secs(60),
            will: None,
            address: None,
            expires_at: None,
            is_clean: true,
            options: Default::default(),
        }
    }

    pub(super) fn start(&mut self, login: Login) -> ConnId {
        let conn = self
            .shard
            .handle_login(self.now, login, None, None)
            .expect("the shard serves");
        let claim = self.requests().pop();
        assert!(matches!(claim, Some(ControlRequest::Login(login)) if login.claim.conn == conn));
        conn
    }

    pub(super) fn claim(&mut self, conn: ConnId) -> Epoch {
        self.next += 1;
        let epoch = Epoch(LogPosition::new(Index(self.next), 0));
        self.event(ShardEvent::Claimed {
            conn,
            epoch,
            session: None,
        });
        self.shard.outbox().notes.clear();
        epoch
    }

    /// A client that has its CONNACK.
    pub(super) fn client(&mut self, principal: Principal, client: &str) -> ConnId {
        let login = self.login(principal, client);
        let conn = self.start(login);
        self.claim(conn);
        assert_eq!(
            self.read(conn),
            [ReceivedPacket::Connack(ConnackCode::Accepted)]
        );
        self.shard.outbox().resume.clear();
        conn
    }

    /// A client with one live subscription that has acknowledged a message, so that its publishers are held to its
    /// pace.
    pub(super) fn subscriber(&mut self, principal: Principal, text: &str, qos: QoS) -> ConnId {
        let conn = self.newcomer(principal, text, qos);
        let connection = self.shard.connections.get_mut(conn.slot);
        let unacked = connection.expect("it is there").outbound.unacked();
        *unacked = UnackedMessages::acknowledged(self.shard.settings.limits.send_window);
        conn
    }

    /// A client with one live subscription.
    pub(super) fn newcomer(&mut self, principal: Principal, text: &str, qos: QoS) -> ConnId {
        self.next += 1;
        let conn = self.client(principal, &format!("subscriber {}", self.next));
        self.send(conn, &subscribe(1, &[(text, qos)]));
        self.grant(Vec::new());
        assert!(matches!(
            self.read(conn)[..],
            [ReceivedPacket::Suback(1, _)]
        ));
        conn
    }

    /// Answers the one Subscribe request that is there; its filters.
    pub(super) fn grant(&mut self, views: Vec<RetainedMatches>) -> Vec<String> {
        let (id, filters) = self.subscribe_request();
        self.event(ShardEvent::Subscribed { id, views });
        filters
    }

    pub(super) fn subscribe_request(&mut self) -> (RequestId, Vec<String>) {
        let requests = self.requests();
        match &requests[..] {
            [ControlRequest::Subscribe { id, filters, .. }] => {
                (*id, filters.iter().map(|f| f.as_str().to_owned()).collect())
            }
            other => panic!("expected one Subscribe, got {other:?}"),
        }
    }

    /// Sends bytes that must be handled whole.
    pub(super) fn send(&mut self, conn: ConnId, bytes: &[u8]) {
        assert_eq!(self.feed(conn, bytes), bytes.len(), "handled in part only");
    }

    pub(super) fn feed(&mut self, conn: ConnId, bytes: &[u8]) -> usize {
        self.shard.handle_input(self.now, conn.slot, bytes)
    }

    /// What the client gets when its socket takes all.
    pub(super) fn read(&mut self, conn: ConnId) -> Vec<ReceivedPacket> {
        let mut bytes = Vec::new();
        while let Some(out) = self.shard.output(conn.slot) {
            let length = out.len();
            if length == 0 {
                break;
            }
            bytes.extend(out.chunks().flatten());
            out.consume(length);
            self.shard.handle_flushed(self.now, conn.slot, length);
        }
        let mut packets = Vec::new();
        let mut rest = &bytes[..];
        while let Some(frame) = codec::frame(rest, codec::MAX_PACKET).expect("well formed") {
            let packet = codec::decode(frame.first_byte, frame.body).expect("well formed");
            packets.push(read_packet(&packet));
            rest = &rest[frame.len..];
        }
        assert!(rest.is_empty(), "half a packet");
        packets
    }

    pub(super) fn requests(&mut self) -> Vec<ControlRequest> {
        std::mem::take(&mut self.shard.outbox().requests)
    }

    pub(super) fn resumed(&mut self) -> Vec<u32> {
        std::mem::take(&mut self.shard.outbox().resume)
    }

    /// Messages and answers for a sibling since the last look.
    pub(super) fn sibling(&mut self, shard: u8) -> (Vec<Sent>, Vec<ConfirmationToken>) {
        open(&mut self.shard.outbox().siblings[usize::from(shard)])
    }

    pub(super) fn node(&mut self, slot: u8, life: u64) -> (Vec<Sent>, Vec<ConfirmationToken>) {
        let peers = &mut self.shard.outbox().peers;
        peers
            .iter_mut()
            .find(|(to, of, _)| *to == NodeSlot(slot) && *of == incarnation(life))
            .map(|(_, _, outgoing)| open(outgoing))
            .unwrap_or_default()
    }

    pub(super) fn is_closed(&self, conn: ConnId) -> Option<CloseReason> {
        self.shard.closing(conn.slot)
    }
}

/// A message of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) topic: String,
    pub(super) payload: Vec<u8>,
    pub(super) token: Option<ConfirmationToken>,
}

fn open(outgoing: &mut OutgoingBatch) -> (Vec<Sent>, Vec<ConfirmationToken>) {
    let messages = outgoing.batch.iter().map(|message| {
        let message = message.expect("well formed");
        let (topic, payload) = (message.topic.to_owned(), message.body.payload.to_vec());
        Sent {
            topic,
            payload,
            token: message.token,
        }
    });
    let messages = messages.collect();
    outgoing.batch.clear();
    (messages, std::mem::take(&mut outgoing.taken))
}

pub(super) fn batch(space: SpaceId, messages: &[(&str, &str, QoS, Option<u64>)]) -> Batch {
    let mut batch = Batch::default();
    for (topic, payload, qos, token) in messages {
        let token = token.map(|rest| ConfirmationToken::new(ShardId(3), rest));
        batch.push(&Message {
            space,
            topic,
            body: payload.as_bytes().into(),
            qos: *qos,
            token,
            as_of: LogPosition::default(),
        });
    }
    batch
}
