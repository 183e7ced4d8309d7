//! One node without input and output: its replica, control and one shard, driven in one thread as the real driver does.
//!
//! The log commits at once. Clients are sockets of bytes; what a node has to say to nobody is not there.

use std::{sync::Arc, time::Duration};

use mainstay_core::{
    cluster::{
        control::{Config, Control, Output},
        lease::LeaseEnd,
    },
    ids::{
        Actor, ClientId, Incarnation, Index, LogPosition, NodeId, Principal, ResourceId, ShardId,
        SpaceId,
    },
    limits::{CLIENT_ID_BYTES, Limits, PROPERTY_BYTES, TOPIC_BYTES},
    protocol::{
        codec::{self, Connect, Packet, PropertyId, Version},
        reason::CloseReason,
    },
    shard::{ClientActivity, ConnectOptions, Login, LoginWill, ProtocolViolation, Shard},
    state::{
        catalog::{Credential, Password, Resource},
        persistent_sessions::SessionLimits,
        replica::{Command, Entry, FeatureLevel, Lane, Replica},
    },
    time::{Moment, Timing},
};

/// The largest packet that a shard takes, and so what a socket may hold of one that is not whole.
const MAX_PACKET: usize = 5 + 2 + TOPIC_BYTES + 2 + MAX_PAYLOAD;
const MAX_PACKET_5: usize = MAX_PACKET + 4 + PROPERTY_BYTES;
const MAX_PAYLOAD: usize = 8 * 1024;
/// Steps of the node until it rests. A conversation has some hundred packets with a few answers each.
const MOST_STEPS: usize = 100_000;
const SHARD: ShardId = ShardId(0);

/// Small bounds, so that conversations meet them.
fn limits() -> Limits {
    Limits {
        max_payload: MAX_PAYLOAD,
        max_inbound_inflight: 8,
        send_window: 8,
        soft_messages: 8,
        soft_bytes: 8 * 1024,
        hard_messages: 200,
        hard_bytes: 128 * 1024,
        max_subscriptions: 16,
        ..Limits::default()
    }
}

/// A client's end of a connection.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Client {
    slot: u32,
    pub(crate) options: ConnectOptions,
    /// Came and was not handled.
    unread: Vec<u8>,
    /// What the node wrote.
    pub(crate) got: Vec<u8>,
    pub(crate) is_deaf: bool,
    /// Why it was closed, and the rule that was broken.
    pub(crate) end: Option<(CloseReason, Option<ProtocolViolation>)>,
    broke: Option<ProtocolViolation>,
}

pub(crate) struct Node {
    now: Moment,
    replica: Replica,
    control: Control,
    shard: Shard,
    pub(crate) clients: Vec<Client>,
}

impl Node {
    pub(crate) fn new() -> Self {
        let (window, timing) = (LeaseEnd::default(), Timing::default());
        let config = Config {
            spool_limits: Default::default(),
            node: NodeId(2),
            name: "n".into(),
            shards: 1,
            timing,
            space_limits: mainstay_core::state::replica::SpaceLimits::UNLIMITED,
            session_limits: SessionLimits::of(&limits()),
            rises_to: FeatureLevel::NEWEST,
        };
        let mut node = Self {
            now: Moment(10_000),
            replica: Replica::default(),
            control: Control::new(config, window.clone(), 1),
            shard: Shard::new(SHARD, 1, limits(), window, [1, 2]),
            clients: Vec::new(),
        };
        node.make_broker();
        let state = node.replica.clone();
        node.control.handle_applied(node.now, Vec::new(), state);
        node.control.handle_leadership(node.now, true, 1);
        node.control.handle_tick(node.now);
        node.settle();
        assert!(node.control.is_serving(node.now), "a node alone serves");
        node
    }

    /// The catalog, by a node that ends itself.
    fn make_broker(&mut self) {
        let seeder = NodeId(1);
        let incarnation = Incarnation(LogPosition::new(Index(1), 0));
        let broker = Resource::broker(broker(), id(2).into(), "b");
        let broker = broker.with_password(Password::new(id(3), "x"));
        let up = Entry::NodeUp {
            node: seeder,
            name: "seeder".into(),
            nonce: 1,
        };
        let end = Command::EndNode {
            node: seeder,
            incarnation,
        };
        let levels = (2..=FeatureLevel::NEWEST.0)
            .map(FeatureLevel)
            .map(|level| Command::RaiseLevel { level });
        let batch = Entry::Batch {
            incarnation,
            lane: Lane::Work,
            first: 1,
            commands: levels.chain([Command::create(broker), end]).collect(),
        };
        self.replica.apply(Index(1), &up);
        self.replica.apply(Index(2), &batch);
    }

    /// A client whose login was right. `None`: its CONNECT is refused before any shard knows of it, as the listener does.
    pub(crate) fn connect(&mut self, bytes: &[u8]) -> Option<usize> {
        let frame = codec::frame(bytes, MAX_PACKET).ok()??;
        let Ok(Packet::Connect(connect)) = frame.decode(Connect::version_of(frame.body)?) else {
            return None;
        };
        let login = self.login(&connect)?;
        let conn = self.shard.handle_login(self.now, login, None, None).ok()?;
        self.clients.push(Client {
            slot: conn.slot,
            options: ConnectOptions::of(&connect),
            unread: bytes[frame.len..].to_vec(),
            ..Client::default()
        });
        self.settle();
        Some(self.clients.len() - 1)
    }

    fn login(&self, connect: &Connect<'_>) -> Option<Login> {
        let is_nameless = connect.client_id.is_empty();
        let may_be_nameless = match connect.version {
            Version::V3_1 => false,
            Version::V3_1_1 => connect.clean_session,
            Version::V5 => true,
        };
        let shortest_connack = if is_nameless { 53 } else { 13 };
        let is_refused = (is_nameless && !may_be_nameless)
            || ConnectOptions::of(connect).maximum_packet_size < shortest_connack
            || connect
                .properties
                .has_any(PropertyId::AuthenticationMethod.bit())
            || connect.client_id.len() > CLIENT_ID_BYTES
            || connect
                .will
                .is_some_and(|will| will.topic.len() > TOPIC_BYTES);
        if is_refused {
            return None;
        }
        let client_id = match is_nameless {
            true => format!("auto-{}", self.clients.len()).into(),
            false => Arc::from(connect.client_id),
        };
        Some(Login {
            principal: Principal {
                space: SpaceId::Broker(broker()),
                actor: Actor::Broker,
            },
            credential: Credential::Password(id(3)),
            client_id: ClientId(client_id),
            keep_alive: Duration::from_secs(connect.keep_alive.into()),
            will: connect.will.as_ref().map(LoginWill::from),
            options: ConnectOptions::of(connect),
            is_clean: connect.clean_session,
            address: None,
            expires_at: None,
        })
    }

    /// One read of a client's socket.
    pub(crate) fn give(&mut self, at: usize, bytes: &[u8]) {
        self.clients[at].unread.extend_from_slice(bytes);
        self.read(at);
    }

    /// The client's socket ends.
    pub(crate) fn lose(&mut self, at: usize) {
        let client = &self.clients[at];
        if client.end.is_none() {
            self.shard
                .handle_lost(self.now, client.slot, CloseReason::IoError);
        }
        self.settle();
    }

    /// Lets time pass, timer by timer.
    pub(crate) fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        loop {
            let timers = self.shard.next_deadline().into_iter();
            let next = timers.chain([self.control.next_deadline()]).min();
            let next = next.unwrap_or(until).max(Moment(self.now.0 + 1));
            self.now = next.min(until);
            self.control.handle_tick(self.now);
            self.shard.handle_tick(self.now, &|_| None);
            self.settle();
            if self.now == until {
                return;
            }
        }
    }

    /// Whether the client's next packet would be looked at.
    pub(crate) fn is_read(&self, at: usize) -> bool {
        self.shard.wants_input(self.clients[at].slot)
    }

    fn read(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if client.end.is_some() {
            return;
        }
        let used = self
            .shard
            .handle_input(self.now, client.slot, &client.unread);
        client.unread.drain(..used);
    }

    /// Carries out everything until nothing is left to do.
    ///
    /// # Panics
    /// If it never ends, or if something is kept that should not be.
    pub(crate) fn settle(&mut self) {
        for _ in 0..MOST_STEPS {
            let mut is_quiet = true;
            while let Some(output) = self.control.poll_output() {
                is_quiet = false;
                self.carry_out(output);
            }
            is_quiet &= !self.take_outbox();
            if is_quiet {
                self.check();
                return;
            }
        }
        panic!("the node never comes to rest");
    }

    fn carry_out(&mut self, output: Output) {
        let now = self.now;
        match output {
            Output::Shard(_, event) => self.shard.handle_event(now, event),
            Output::Propose { id, entry } => {
                let index = Index(self.replica.applied().0 + 1);
                let applied = self.replica.apply(index, &entry);
                self.control.handle_proposed(now, id, Ok(index));
                let state = self.replica.clone();
                self.control.handle_applied(now, vec![applied], state);
            }
            Output::ReadIndex { id } => {
                let index = Some(self.replica.applied());
                self.control.handle_read_index(now, id, index);
            }
            Output::Renew { id, renewal } => self.control.handle_renewal(now, id, renewal),
            Output::Confirm { id } => {
                let index = Some(self.replica.applied());
                self.control.handle_confirmed(now, id, index);
            }
            Output::AnswerRenewal { reply, granted } => {
                self.control.handle_renewed(now, reply, granted)
            }
            Output::AnswerCommand { .. }
            | Output::AllNodesReached { .. }
            | Output::Links { .. }
            | Output::Report(_)
            | Output::Forward { .. }
            | Output::ProposeToGroup { .. }
            | Output::Drained => {}
        }
    }

    /// Whether there was anything.
    fn take_outbox(&mut self) -> bool {
        self.shard.finish_round(self.now);
        if self.shard.outbox().is_empty() {
            return false;
        }
        let outbox = self.shard.outbox();
        outbox.close_before_requests = false;
        let requests = std::mem::take(&mut outbox.requests);
        let notes = std::mem::take(&mut outbox.notes);
        let dirty = std::mem::take(&mut outbox.dirty);
        let resumed = std::mem::take(&mut outbox.resume);
        assert!(outbox.is_empty(), "for a node alone: {outbox:?}");
        for note in notes {
            if let ClientActivity::RuleBroken { slot, breach } = note
                && let Some(client) = self.client(slot)
            {
                assert_eq!(client.broke, None, "one rule ends a connection");
                client.broke = Some(breach);
            }
        }
        for request in requests {
            self.control.handle_request(self.now, SHARD, request);
        }
        for slot in dirty {
            self.flush(slot);
        }
        for slot in resumed {
            let is_it = |client: &Client| client.slot == slot && client.end.is_none();
            if let Some(at) = self.clients.iter().position(is_it) {
                self.read(at);
            }
        }
        true
    }

    fn client(&mut self, slot: u32) -> Option<&mut Client> {
        let open = self
            .clients
            .iter_mut()
            .filter(|client| client.end.is_none());
        open.into_iter().find(|client| client.slot == slot)
    }

    fn flush(&mut self, slot: u32) {
        let is_deaf = self.client(slot).is_some_and(|client| client.is_deaf);
        while let Some(output) = self.shard.output(slot) {
            let length = output.len();
            let most = limits().hard_bytes + MAX_PACKET;
            assert!(length <= most, "{length} bytes for a client");
            if length == 0 || is_deaf {
                break;
            }
            let bytes: Vec<u8> = output.chunks().flatten().copied().collect();
            output.consume(length);
            self.shard.handle_flushed(self.now, slot, length);
            if let Some(client) = self.client(slot) {
                client.got.extend(bytes);
            }
        }
        let Some(why) = self.shard.closing(slot) else {
            return;
        };
        if let Some(client) = self.client(slot) {
            client.end = Some((why, client.broke));
            client.unread.clear();
        }
        self.shard.forget(self.now, slot);
    }

    /// What holds whenever the node rests.
    fn check(&mut self) {
        let mut open = 0;
        for client in &self.clients {
            let Some((why, breach)) = client.end else {
                open += 1;
                let unread = client.unread.len();
                let max = if client.options.is_mqtt5() {
                    MAX_PACKET_5
                } else {
                    MAX_PACKET
                };
                let is_whole = !matches!(codec::frame(&client.unread, max), Ok(None));
                let is_read = self.shard.wants_input(client.slot);
                assert!(!is_read || !is_whole, "{unread} bytes are forgotten");
                continue;
            };
            let of_rule = matches!(why, CloseReason::ProtocolError | CloseReason::TooLarge);
            assert_eq!(of_rule, breach.is_some(), "closed for {why:?}: {breach:?}");
            let told = breach.map(|breach| breach.reason());
            assert!(told.is_none_or(|told| told == why), "{why:?}: {breach:?}");
        }
        let counters = self.shard.counters();
        let closed = counters.closed.iter().sum::<u64>();
        assert_eq!(counters.connections, open, "connections that are counted");
        assert_eq!(
            closed,
            self.clients.len() as u64 - open,
            "reasons that are counted"
        );
    }
}

fn id(number: u8) -> ResourceId {
    ResourceId::from_random([number; 17])
}

fn broker() -> ResourceId {
    id(1)
}
