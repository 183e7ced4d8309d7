//! Connections between clients and nodes: bytes both ways, and the record of what went over each.
//!
//! The record is what the invariants look at: what left the node when, what the client knew when.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
};

use mainstay_core::{
    cluster::shard_messages::ShardEvent,
    ids::{ConnId, Epoch, Incarnation, SessionKey, SpaceId},
    protocol::{
        codec::{self, ConnackCode, Kind, MAX_PACKET, Packet, PacketId, QoS, ReasonCode, Version},
        reason::CloseReason,
        topic::TopicFilter,
    },
    time::Moment,
};

use crate::{
    agenda::Ev,
    client::{AckHabit, ClientNo, Metadata, Terms},
    invariant::{
        Promise, message_expiry::MessageSource, session_expiry::Tenure,
        shared_groups::MemberRecord, stream_readers::Reading,
    },
    node::NodeNo,
    simulation::Simulation,
    trace::note,
};

/// A connection of the run, in the order of their making.
pub(crate) type ConnNo = usize;
/// A message of the run, in the order of their making.
pub(crate) type PubNo = usize;

/// A message that some client sent, or the will of one.
#[derive(Debug)]
pub(crate) struct Pub {
    pub(crate) conn: ConnNo,
    pub(crate) space: SpaceId,
    pub(crate) topic: Rc<str>,
    pub(crate) qos: QoS,
    pub(crate) stores: bool,
    pub(crate) is_will: bool,
    /// It is the result of a transform.
    pub(crate) is_republished: bool,
    /// The order of its sending among all that happened.
    pub(crate) sent: u64,
    /// Its place in the log.
    pub(crate) version: Option<u64>,
    /// How often the log delivered it.
    pub(crate) fired: u32,
    /// When its publisher had the acknowledgement.
    pub(crate) acked_at: Option<u64>,
    /// A later connection of the session has sent it again.
    pub(crate) is_resent: bool,
    /// The later connections that have sent it again.
    pub(crate) resent_by: Vec<ConnNo>,
    /// How often the bridge has repeated it without knowing whether it was published.
    pub(crate) unknown_outcomes: u32,
    pub(crate) metadata: Metadata,
    /// Its expiry starts no earlier, by [`Simulation::awake`].
    pub(crate) sent_at: u64,
    /// When a shard last read it from its publisher, by [`Simulation::awake`].
    pub(crate) read_at: Option<u64>,
    /// The time and the order at which the log first had it.
    pub(crate) logged: Option<(u64, u64)>,
    /// When it last entered the spool of a group, by [`Simulation::awake`].
    pub(crate) appended_at: Option<u64>,
    /// By how much later its expiry may start, because the log did not know the time.
    pub(crate) undated: u64,
}

impl Pub {
    /// The expiry interval in milliseconds. An interval of 0 lasts a second.
    pub(crate) fn lifetime(&self) -> Option<u64> {
        Some(u64::from(self.metadata.expiry?.max(1)) * 1_000)
    }

    /// Whether spools get it once, and after the earlier messages of its connection. Results of different keys overtake each other.
    pub(crate) fn is_ordered(&self) -> bool {
        !self.is_will && !self.is_resent && !self.is_republished
    }
}

/// A subscription as its client sees it.
#[derive(Clone, Debug)]
pub(crate) struct Sub {
    pub(crate) text: String,
    /// What it matches, by canonical names.
    pub(crate) canonical: Vec<TopicFilter>,
    /// What its node wants for its sake.
    pub(crate) interest: Vec<TopicFilter>,
    pub(crate) qos: QoS,
    pub(crate) no_local: bool,
    pub(crate) packet: u16,
    /// What was acknowledged of the stored topics when it was asked for.
    pub(crate) floor: BTreeMap<Rc<str>, u64>,
    /// The order of the client's getting the SUBACK.
    pub(crate) granted: Option<u64>,
    pub(crate) has_suback_left: bool,
    /// It was unsubscribed, or asked for again.
    pub(crate) has_ended: bool,
    /// It was asked for again.
    pub(crate) is_replaced: bool,
    /// Of a persistent session: it was live when its last connection ended.
    pub(crate) was_live: bool,
}

impl Sub {
    pub(crate) fn matches(&self, topic: &str) -> bool {
        self.canonical.iter().any(|filter| filter.matches(topic))
    }

    /// Whether it takes a live message, which may be the client's own.
    pub(crate) fn takes(&self, topic: &str, is_own: bool) -> bool {
        !(is_own && self.no_local) && self.matches(topic)
    }
}

/// A connection, from the client's CONNECT to its end on both sides.
#[derive(Debug)]
pub(crate) struct Conn {
    pub(crate) client: ClientNo,
    pub(crate) node: NodeNo,
    pub(crate) life: u64,
    pub(crate) shard: usize,
    pub(crate) terms: Terms,
    /// By [`Simulation::awake`].
    pub(crate) opened: u64,
    /// The order of that.
    pub(crate) created: u64,
    pub(crate) incarnation: Option<Incarnation>,
    pub(crate) tenure: Tenure,
    pub(crate) id: Option<ConnId>,
    pub(crate) epoch: Option<Epoch>,
    pub(crate) will: Option<PubNo>,
    /// Towards the node; an empty piece is the end.
    up: VecDeque<(u64, Vec<u8>)>,
    pub(crate) up_last: u64,
    /// Towards the client; an empty piece is the end.
    down: VecDeque<(u64, Vec<u8>)>,
    down_last: u64,
    /// Bytes that left the node and that the client has not read.
    down_bytes: usize,
    unread: Vec<u8>,
    /// Read by the client, and not yet a whole packet.
    partial: Vec<u8>,
    left: Vec<u8>,
    pub(crate) connack_left: Option<u64>,
    /// The order of that.
    pub(crate) began: u64,
    pub(crate) is_accepted: bool,
    /// A CONNACK that refuses has left.
    pub(crate) is_refused: bool,
    pub(crate) sent_disconnect: bool,
    /// Its DISCONNECT asks for the will.
    pub(crate) keeps_will: bool,
    /// A takeover was committed before it sent DISCONNECT, so its will was due already.
    pub(crate) disconnected_late: bool,
    /// The node's DISCONNECT has left.
    is_disconnected: bool,
    /// What is in the node's write buffer came there no earlier, by [`Simulation::awake`].
    pub(crate) output_since: Option<u64>,
    /// The topic aliases that the node has set.
    pub(crate) aliases: BTreeMap<u32, String>,
    /// Identifiers of messages that left the node, and whose last acknowledgement the client has not sent.
    pub(crate) in_flight: BTreeSet<u16>,
    /// When its CONNECT reached the node.
    pub(crate) arrived: u64,
    pub(crate) ack_habit: AckHabit,
    /// Messages whose PUBACK that habit withholds.
    pub(crate) withheld: Vec<PacketId>,
    /// By publishing client: the connection of its last live message, and whether that was a will.
    pub(crate) last_from: BTreeMap<SessionKey, (Epoch, bool)>,
    pub(crate) closed_by_client: Option<u64>,
    pub(crate) closed_by_node: Option<u64>,
    pub(crate) close_reason: Option<CloseReason>,
    pub(crate) has_end_arrived: bool,
    /// Its shard was told that the session has another owner.
    pub(crate) was_told_end: bool,
    /// Ordinary subscriptions.
    pub(crate) subs: Vec<Sub>,
    /// The filters that it has subscribed to or unsubscribed from.
    pub(crate) changed_filters: BTreeSet<String>,
    pub(crate) shared: MemberRecord,
    pub(crate) reading: Option<Reading>,
    /// Messages without PUBACK or PUBREC, by packet identifier.
    pub(crate) unacked: BTreeMap<u16, PubNo>,
    /// Messages of QoS 2 with their PUBREC, and without PUBCOMP.
    pub(crate) unreleased: BTreeMap<u16, PubNo>,
    /// The last PUBLISH at QoS 2, which the client may send again until its PUBREC comes.
    pub(crate) again: Option<(u16, Vec<u8>)>,
    /// Messages that left the node for this client.
    pub(crate) left_pubs: BTreeSet<PubNo>,
    /// The last live message, by (publisher, will, topic, QoS).
    pub(crate) last_live: BTreeMap<(ConnNo, bool, Rc<str>, u8), PubNo>,
    /// The newest stored value that left, by topic.
    pub(crate) last_version: BTreeMap<Rc<str>, u64>,
    /// Messages that must still come.
    pub(crate) owed: BTreeSet<PubNo>,
    /// Of a persistent session: messages that must still come while it stays open, at whatever QoS.
    pub(crate) through: BTreeSet<PubNo>,
    /// Of a persistent session: live messages that left, each with its name.
    pub(crate) left_names: BTreeSet<(PubNo, String)>,
    /// Stored values that must still come: topic and least version.
    pub(crate) expects: BTreeMap<Rc<str>, u64>,
}

/// Why a node may disconnect a client that breaks no rule.
const DISCONNECTS: [ReasonCode; 6] = [
    ReasonCode::KEEP_ALIVE_TIMEOUT,
    ReasonCode::SESSION_TAKEN_OVER,
    ReasonCode::SERVER_SHUTTING_DOWN,
    ReasonCode::SERVER_BUSY,
    ReasonCode::NOT_AUTHORIZED,
    ReasonCode::QUOTA_EXCEEDED,
];

/// The Session Present flag of a CONNACK that accepts.
pub(crate) fn acceptance(packet: &Packet<'_>) -> Option<bool> {
    match packet {
        Packet::Connack(connack) if connack.code == ConnackCode::Accepted => {
            Some(connack.session_present)
        }
        Packet::Connack5(connack) if !connack.reason.code.is_failure() => {
            Some(connack.session_present)
        }
        _ => None,
    }
}

/// The message that a payload names.
pub(crate) fn pub_of(payload: &[u8]) -> Option<PubNo> {
    let text = std::str::from_utf8(payload).ok()?;
    text.strip_prefix('p')?.split_once(':')?.0.parse().ok()
}

impl Conn {
    pub(crate) fn new(
        client: ClientNo,
        node: NodeNo,
        life: u64,
        shard: usize,
        terms: Terms,
        opened: u64,
    ) -> Self {
        Self {
            client,
            node,
            life,
            shard,
            terms,
            opened,
            created: 0,
            incarnation: None,
            tenure: Tenure::default(),
            id: None,
            epoch: None,
            will: None,
            up: VecDeque::new(),
            up_last: 0,
            down: VecDeque::new(),
            down_last: 0,
            down_bytes: 0,
            unread: Vec::new(),
            partial: Vec::new(),
            left: Vec::new(),
            connack_left: None,
            began: 0,
            is_accepted: false,
            is_refused: false,
            sent_disconnect: false,
            keeps_will: false,
            disconnected_late: false,
            is_disconnected: false,
            output_since: None,
            aliases: BTreeMap::new(),
            in_flight: BTreeSet::new(),
            arrived: 0,
            ack_habit: AckHabit::default(),
            withheld: Vec::new(),
            last_from: BTreeMap::new(),
            closed_by_client: None,
            closed_by_node: None,
            close_reason: None,
            has_end_arrived: false,
            was_told_end: false,
            subs: Vec::new(),
            changed_filters: BTreeSet::new(),
            shared: MemberRecord::default(),
            reading: None,
            unacked: BTreeMap::new(),
            unreleased: BTreeMap::new(),
            again: None,
            left_pubs: BTreeSet::new(),
            last_live: BTreeMap::new(),
            last_version: BTreeMap::new(),
            owed: BTreeSet::new(),
            through: BTreeSet::new(),
            left_names: BTreeSet::new(),
            expects: BTreeMap::new(),
        }
    }

    pub(crate) fn version(&self) -> Version {
        self.terms.options.version
    }

    pub(crate) fn is_mqtt5(&self) -> bool {
        self.terms.options.is_mqtt5()
    }

    pub(crate) fn is_will_cancelled(&self) -> bool {
        self.terms.will_delay > 0 && self.tenure.is_resumed
    }

    /// Bytes that the socket takes now.
    pub(crate) fn room(&self, socket_bytes: usize) -> usize {
        if self.closed_by_client.is_some() {
            // What is sent to a closed socket is lost, and does not block.
            return usize::MAX;
        }
        socket_bytes.saturating_sub(self.down_bytes)
    }

    /// Whether a client and a node both hold it.
    pub(crate) fn is_open(&self) -> bool {
        self.closed_by_client.is_none() && self.closed_by_node.is_none()
    }

    /// Whether nothing is on its way in either direction.
    pub(crate) fn is_quiet(&self) -> bool {
        self.up.is_empty() && self.down.is_empty() && self.unread.is_empty()
    }

    /// The subscription above QoS 0 that entitled it to a message sent after `since`.
    pub(crate) fn is_entitled(
        &self,
        space: SpaceId,
        of: SpaceId,
        (topic, is_own): (&str, bool),
        since: u64,
    ) -> bool {
        space == of
            && self.subs.iter().any(|sub| {
                sub.qos >= QoS::AtLeastOnce
                    && !sub.has_ended
                    && sub.granted.is_some_and(|granted| granted < since)
                    && sub.takes(topic, is_own)
            })
    }
}

impl Conn {
    /// Whether one filter has matched a topic since before `since`, at whatever QoS: asked for again it stays.
    pub(crate) fn is_subscribed_since(&self, (topic, is_own): (&str, bool), since: u64) -> bool {
        let is_before = |sub: &Sub| sub.granted.is_some_and(|granted| granted < since);
        let matching = self.subs.iter().enumerate();
        let mut first = matching.filter(|(_, sub)| is_before(sub) && sub.matches(topic));
        first.any(|(at, first)| {
            let mut same = self.subs[at..].iter().filter(|sub| sub.text == first.text);
            same.all(|sub| (!sub.has_ended || sub.is_replaced) && !(is_own && sub.no_local))
        })
    }
}

impl Simulation {
    /// A client sends bytes; empty: it closes.
    pub(crate) fn send_up(&mut self, conn: ConnNo, bytes: Vec<u8>) {
        let wait = self.rng.within(0, 3);
        let conns = &mut self.conns[conn];
        let at = conns.up_last.max(self.now + wait);
        conns.up_last = at;
        conns.up.push_back((at, bytes));
        self.agenda.put(at, Ev::ToNode(conn));
    }

    /// The front of what a client sent is at its node.
    pub(crate) fn arrives_at_node(&mut self, conn: ConnNo) {
        let now = self.now;
        let record = &mut self.conns[conn];
        if let Some(&(at, _)) = record.up.front().filter(|(at, _)| *at > now) {
            // The front was postponed until the login. Each packet needs an event, or all later ones lag by one.
            self.agenda.put(at, Ev::ToNode(conn));
            return;
        }
        let Some((_, bytes)) = record.up.pop_front() else {
            return;
        };
        let (n, life, shard) = (record.node, record.life, record.shard);
        let Some(id) = record.id else {
            if record.closed_by_node.is_none() {
                // Before its login: the node's front keeps it.
                record.up.push_front((now + 5, bytes));
                self.agenda.put(now + 5, Ev::ToNode(conn));
            }
            return;
        };
        let node = &mut self.nodes[n];
        if !node.is_alive || node.life != life {
            return;
        }
        let driver = &mut node.shards[shard];
        if let Some(socket) = driver.sockets.get_mut(&id.slot)
            && socket.conn == conn
        {
            socket.has_ended |= bytes.is_empty();
            socket.rest.extend_from_slice(&bytes);
            self.socket_ready(n, shard, id.slot);
        }
    }

    pub(crate) fn logged_in(&mut self, conn: ConnNo, id: ConnId) {
        let record = &mut self.conns[conn];
        record.id = Some(id);
        record.incarnation = self.nodes[record.node].shards[record.shard]
            .core
            .incarnation();
        self.counts.add("login");
    }

    /// Bytes leave a node for a client.
    pub(crate) fn leave(&mut self, conn: ConnNo, bytes: Vec<u8>) {
        let n = self.conns[conn].node;
        self.check_lease(n, "client bytes");
        let mut left = std::mem::take(&mut self.conns[conn].left);
        left.extend_from_slice(&bytes);
        // A connection that has lost its session is told so, and nothing else.
        let is_disconnect = left.first() == Some(&((Kind::Disconnect as u8) << 4));
        let mut used = 0;
        loop {
            match codec::frame(&left[used..], MAX_PACKET) {
                Ok(Some(frame)) => {
                    match frame.decode(self.conns[conn].version()) {
                        Ok(packet) => self.packet_left(conn, &packet),
                        Err(error) => self.violate("codec", &format!("a node sent: {error}")),
                    }
                    used += frame.len;
                }
                Ok(None) => break,
                Err(error) => {
                    self.violate("codec", &format!("a node sent: {error}"));
                    break;
                }
            }
            if self.failed.is_some() {
                break;
            }
        }
        if !is_disconnect {
            self.check_owner(conn);
        }
        left.drain(..used);
        self.conns[conn].left = left;
        self.send_down(conn, bytes);
    }

    fn send_down(&mut self, conn: ConnNo, bytes: Vec<u8>) {
        let wait = self.rng.within(0, 3);
        let record = &mut self.conns[conn];
        let at = record.down_last.max(self.now + wait);
        record.down_last = at;
        record.down_bytes += bytes.len();
        record.down.push_back((at, bytes));
        self.agenda.put(at, Ev::ToClient(conn));
    }

    fn packet_left(&mut self, conn: ConnNo, packet: &Packet<'_>) {
        let message = match packet {
            Packet::Publish(publish) => pub_of(publish.payload),
            _ => None,
        };
        note!(
            self,
            "conn {conn} <- n{} {packet:?}{}",
            self.conns[conn].node,
            message.map_or(String::new(), |no| format!(" p{no}"))
        );
        self.check_served(conn, packet);
        if self.conns[conn].is_disconnected {
            self.violate("codec", &format!("a node sent {packet:?} after DISCONNECT"));
        }
        if self.reader_packet_left(conn, packet) {
            self.conns[conn].is_disconnected = matches!(packet, Packet::Disconnect5(_));
            return;
        }
        match packet {
            Packet::Connack(_) | Packet::Connack5(_) => {
                let session_present = acceptance(packet);
                self.connack_left(conn, session_present.is_some());
                if let Some(session_present) = session_present {
                    self.conns[conn].began = self.order();
                    self.take_up(conn, session_present);
                }
            }
            Packet::Disconnect5(disconnect)
                if DISCONNECTS.contains(&disconnect.reason.code)
                    && self.conns[conn].connack_left.is_some() =>
            {
                self.conns[conn].is_disconnected = true;
                self.counts.add("DISCONNECT sent by a node");
            }
            // A repeated PUBLISH gets two PUBRECs, and the client answers both.
            Packet::NegativeAck(ack) if ack.kind == Kind::Pubcomp => {}
            Packet::NegativeAck(ack)
                if ack.reason.code == ReasonCode::NOT_AUTHORIZED
                    && self.was_restricted(self.conns[conn].client, self.conns[conn].created) => {}
            Packet::Puback(id) => {
                let acked = self.conns[conn].unacked.get(&id.value()).copied();
                match acked {
                    Some(message) => self.puback_left(conn, message),
                    None => self.violate(
                        Promise::PubackMeansTaken,
                        &format!("conn {conn}: PUBACK {id} for nothing"),
                    ),
                }
            }
            Packet::Pubrec(id) => {
                let record = &self.conns[conn];
                let known = record.unacked.get(&id.value());
                let known = known.or_else(|| record.unreleased.get(&id.value()));
                match known.copied() {
                    Some(message) => self.puback_left(conn, message),
                    None => self.violate(
                        Promise::PubackMeansTaken,
                        &format!("conn {conn}: PUBREC {id} for nothing"),
                    ),
                }
            }
            Packet::Publish(publish) => {
                let Some(message) = pub_of(publish.payload) else {
                    return self.violate("codec", "a message that nobody sent");
                };
                let user = self.clients[self.conns[conn].client].user;
                if let Some(ledger) = user.and_then(|user| user.ledger) {
                    return self.user_publish_left(conn, (ledger, message), publish);
                }
                if let Some(group) = self.delivering_group(conn, message) {
                    return self.shared_publish_left(conn, (group, message), publish);
                }
                let topic = self.resolve_topic(conn, publish);
                self.check_negotiated(conn, message, publish);
                self.check_expiry(conn, message, publish, MessageSource::Subscription);
                self.publish_left(conn, message, &topic, publish.retain);
            }
            Packet::Suback(suback) => {
                let id = suback.packet_id.value();
                self.conns[conn].shared.handle_suback_left(id);
                self.suback_left(conn, id);
            }
            Packet::Pubrel(_) | Packet::Pubcomp(_) | Packet::Unsuback(_) | Packet::Pingresp => {}
            other => self.violate("codec", &format!("a node sent {other:?}")),
        }
    }

    /// The node closed its side.
    pub(crate) fn closed_by_node(&mut self, conn: ConnNo, why: Option<CloseReason>) {
        let at = self.awake();
        self.conns[conn].tenure.closed.get_or_insert(at);
        note!(
            self,
            "conn {conn} closed by n{}: {why:?}",
            self.conns[conn].node
        );
        self.counts.add(match why {
            Some(why) => why.label(),
            None => "closed without a reason",
        });
        self.conns[conn].close_reason = why;
        self.conns[conn].closed_by_node = Some(self.now);
        self.send_down(conn, Vec::new());
    }

    /// The node does not take it: CONNACK 3, and the end.
    pub(crate) fn refuse(&mut self, conn: ConnNo) {
        self.conns[conn].closed_by_node = Some(self.now);
        self.send_down(conn, Vec::new());
    }

    /// The process is gone; clients notice sooner or later.
    pub(crate) fn drop_conns_of(&mut self, n: NodeNo) {
        for conn in 0..self.conns.len() {
            let record = &mut self.conns[conn];
            if record.node == n && record.closed_by_node.is_none() {
                record.closed_by_node = Some(self.now);
                record.down.clear();
                let at = self.now + self.rng.within(0, 2_000);
                self.conns[conn].down.push_back((at, Vec::new()));
                self.conns[conn].down_last = at;
                self.agenda.put(at, Ev::ToClient(conn));
            }
        }
    }

    /// The front of what a node sent is at the client.
    pub(crate) fn arrives_at_client(&mut self, conn: ConnNo) {
        let now = self.now;
        while let Some((_, bytes)) = self.conns[conn].down.pop_front_if(|(at, _)| *at <= now) {
            let record = &mut self.conns[conn];
            if bytes.is_empty() {
                record.has_end_arrived = true;
            }
            record.unread.extend_from_slice(&bytes);
        }
        self.client_reads(conn);
    }

    /// The client takes bytes off its socket; a slow one does later.
    pub(crate) fn client_reads(&mut self, conn: ConnNo) {
        let client = self.conns[conn].client;
        let is_mine = self.clients[client].conn == Some(conn);
        if is_mine && self.clients[client].is_slow && !self.conns[conn].has_end_arrived {
            return;
        }
        let record = &mut self.conns[conn];
        let taken = std::mem::take(&mut record.unread);
        let mut bytes = std::mem::take(&mut record.partial);
        bytes.extend_from_slice(&taken);
        let mut used = 0;
        while let Ok(Some(frame)) = codec::frame(&bytes[used..], MAX_PACKET) {
            used += frame.len;
            if let (true, Ok(packet)) = (is_mine, frame.decode(self.conns[conn].version())) {
                self.client_got(client, conn, &packet);
            }
        }
        bytes.drain(..used);
        let record = &mut self.conns[conn];
        record.partial = bytes;
        record.down_bytes = record.down_bytes.saturating_sub(taken.len());
        let (n, life, shard, id) = (record.node, record.life, record.shard, record.id);
        if let Some(id) = id
            && !taken.is_empty()
            && self.nodes[n].is_alive
            && self.nodes[n].life == life
        {
            self.socket_writable(n, shard, id.slot);
        }
        if self.conns[conn].has_end_arrived && is_mine {
            self.client_lost(client, conn);
        }
    }

    /// An event reaches the shard of a connection.
    pub(crate) fn on_event(&mut self, n: NodeNo, shard: usize, event: &ShardEvent) {
        match event {
            ShardEvent::Claimed {
                conn: id, epoch, ..
            } => {
                if let Some(conn) = self.conn_of(n, shard, *id) {
                    self.conns[conn].epoch = Some(*epoch);
                } else if let Some(estimate) = self.nodes[n].shards[shard].clock {
                    // The shard dates the release of this claim, though it may have no socket left.
                    self.note_clock(estimate.read(Moment(self.now)));
                }
            }
            ShardEvent::AdoptTable(table) => self.nodes[n].shards[shard].level = table.level,
            ShardEvent::Clock(estimate) => {
                self.nodes[n].shards[shard].clock = Some(*estimate);
                self.note_shard_clock(n, shard);
            }
            ShardEvent::WallClock(clock) => {
                self.nodes[n].shards[shard].wall_clock = Some(*clock);
                self.note_shard_clock(n, shard);
            }
            ShardEvent::HandoverEnded { conn: id, session } => {
                if let Some((conn, session)) = self.conn_of(n, shard, *id).zip(session.as_ref()) {
                    self.inherit(conn, &session.subscriptions);
                }
            }
            ShardEvent::SessionLost { conn: id, .. } => {
                if let Some(conn) = self.conn_of(n, shard, *id) {
                    self.conns[conn].was_told_end = true;
                }
            }
            _ => {}
        }
    }

    fn conn_of(&self, n: NodeNo, shard: usize, id: ConnId) -> Option<ConnNo> {
        let socket = self.nodes[n].shards[shard].sockets.get(&id.slot)?;
        (self.conns[socket.conn].id == Some(id)).then_some(socket.conn)
    }
}
