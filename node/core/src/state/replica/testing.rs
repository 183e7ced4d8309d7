//! A cluster's log for the tests of this folder: names of things, and a replica that is fed entry by entry.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use crate::{
    ids::{
        Actor, ClientId, ConnId, Epoch, Incarnation, Index, LogPosition, NodeId, NodeSet, NodeSlot,
        Principal, ResourceId, SessionKey, ShardId, SpaceId,
    },
    protocol::{
        body::BodyRef,
        codec::QoS,
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::{
            Change, Credential, Edit, Export, FULL_QUEUE_LABEL, HOLD_PUBLISHERS, Identity,
            Password, Resource, SessionGrant, TopicForm,
        },
        groups::{GroupName, GroupSubscription},
        integrations::{
            ClientPeer, EncodedTarget, ForwardingReport, IntegrationEdit, IntegrationSettings,
            StreamConnection,
        },
        persistent_sessions::{PersistentSubscription, SessionLimits},
        replica::{
            Claim, Command, Delivery, DeliveryPath, Effect, Entry, FeatureLevel, GrantedClaim,
            GroupJoin, Lane, LoggedPublish, Outcome, Publisher, Replica, SessionEnd,
            SessionEndKind, StoredWill,
        },
        spools::{Block, SpoolId, SpoolRecord},
    },
    time::{ClusterTime, WallTime},
};

/// A replica and what it was fed.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) replica: Replica,
    pub(super) entries: Vec<Entry>,
    sequences: std::collections::BTreeMap<(Incarnation, Lane), u64>,
}

impl Log {
    /// A log with the catalog of these tests, and node 1 up.
    pub(super) fn start() -> (Self, Incarnation) {
        let mut log = Self::default();
        let one = log.up(1, 1);
        let created = log.run(one, catalog().into_iter().map(Command::create).collect());
        assert!(created.iter().all(|effect| match effect {
            Effect::Answer { outcome, .. } => matches!(outcome, Outcome::Done(_)),
            other => *other == Effect::Catalog { revoked: None },
        }));
        (log, one)
    }

    pub(super) fn start_at_newest_level() -> (Self, Incarnation) {
        let (mut log, one) = Self::start();
        log.raise_to(one, FeatureLevel::NEWEST);
        (log, one)
    }

    pub(super) fn raise_to(&mut self, incarnation: Incarnation, wanted: FeatureLevel) {
        while self.replica.level() < wanted {
            let level = self.replica.level().next();
            self.one(incarnation, Command::RaiseLevel { level });
        }
    }

    /// Appends an entry and applies it.
    pub(super) fn push(&mut self, entry: Entry) -> Vec<Effect> {
        self.entries.push(entry);
        let index = self.index();
        let applied = self.replica.apply(index, self.entries.last().unwrap());
        assert_eq!(applied.index, index);
        applied.effects
    }

    /// The index of the last entry.
    pub(super) fn index(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    /// The place of the last entry's first command.
    pub(super) fn position(&self) -> LogPosition {
        LogPosition::new(self.index(), 0)
    }

    pub(super) fn up(&mut self, node: u64, nonce: u64) -> Incarnation {
        let name = format!("node-{node}").into();
        self.push(Entry::NodeUp {
            node: NodeId(node),
            name,
            nonce,
        });
        Incarnation(self.position())
    }

    /// Applies commands in a batch of their own, in order after the earlier ones.
    pub(super) fn run(&mut self, incarnation: Incarnation, commands: Vec<Command>) -> Vec<Effect> {
        let last = self.sequences.entry((incarnation, Lane::Work)).or_default();
        let first = *last + 1;
        *last += commands.len() as u64;
        let mut effects = self.push(Entry::Batch {
            incarnation,
            lane: Lane::Work,
            first,
            commands,
        });
        for effect in &mut effects {
            if let Effect::Deliver(delivery) = effect {
                assert_eq!(delivery.at.index(), self.position().index());
                let delivery = Arc::make_mut(delivery);
                delivery.at = LogPosition::default();
                // These are for subscription options; the MQTT 5 conformance suite checks them.
                (delivery.is_retained, delivery.publisher) = (false, None);
                // The tests of tails check it.
                delivery.client = None;
            }
        }
        effects
    }

    /// Applies one command: what it did, and its outcome.
    pub(super) fn one(
        &mut self,
        incarnation: Incarnation,
        command: Command,
    ) -> (Vec<Effect>, Outcome) {
        let mut effects = self.run(incarnation, vec![command]);
        match effects.pop() {
            Some(Effect::Answer { outcome, .. }) => (effects, outcome),
            other => panic!("the last effect is no answer: {other:?}"),
        }
    }

    /// Claims a session and checks that it got it.
    pub(super) fn claim(&mut self, incarnation: Incarnation, claim: Claim) -> (Vec<Effect>, Epoch) {
        let (effects, outcome) = self.one(incarnation, Command::Claim(claim));
        assert_eq!(outcome, Outcome::Done(self.position()));
        (effects, Epoch(self.position()))
    }
}

pub(super) fn id(text: &str) -> ResourceId {
    format!("{text:0<20}").parse().unwrap()
}

pub(super) fn space() -> SpaceId {
    SpaceId::Registry(id("registry"))
}

fn catalog() -> [Resource; 2] {
    let password = |name| Password::new(id(name), "$argon2id$");
    [
        Resource::registry(id("registry"), "folder".parse().unwrap(), "registry")
            .with_password(password("pwregistry")),
        Resource::device(id("device"), id("registry"), "device")
            .with_password(password("pwdevice")),
    ]
}

pub(super) fn key(client: &str) -> SessionKey {
    let principal = Principal {
        space: space(),
        actor: Actor::Device(id("device")),
    };
    SessionKey {
        principal,
        client_id: ClientId(client.into()),
    }
}

pub(super) fn conn(slot: u32) -> ConnId {
    ConnId {
        shard: ShardId(0),
        slot,
        generation: 1,
    }
}

/// A claim of the device, with a will if a topic is given for it.
pub(super) fn claim(client: &str, slot: u32, will: Option<&str>) -> Claim {
    Claim {
        key: key(client),
        conn: conn(slot),
        credential: Credential::Password(id("pwdevice")),
        will: will.map(|topic| {
            let topic = TopicName::new(topic).unwrap();
            let payload = Bytes::from_static(b"gone");
            StoredWill {
                topic,
                body: payload.into(),
                delay_secs: 0,
                qos: QoS::AtLeastOnce,
                is_retained: false,
            }
            .into()
        }),
        session: None.into(),
    }
}

pub(super) fn claim_at(claim: Claim, nanos: i64, peer: Option<ClientPeer>) -> Command {
    Command::ClaimAt {
        claim,
        at: WallTime(nanos),
        peer: peer.map(Box::new),
    }
}

/// With an attribute, which permits or denies nothing by itself.
pub(super) fn granted_claim(
    claim: Claim,
    at: Option<WallTime>,
    peer: Option<ClientPeer>,
) -> Command {
    let attributes = [("site".into(), "north".into())].into();
    let grant = Arc::new(SessionGrant::new(&Identity::default(), &attributes, None).unwrap());
    Command::ClaimWithGrant(Box::new(GrantedClaim {
        claim,
        at,
        peer,
        grant,
    }))
}

pub(super) fn claim_of(command: &Command) -> Option<&Claim> {
    match command {
        Command::Claim(claim) | Command::ClaimAt { claim, .. } => Some(claim),
        Command::ClaimWithGrant(granted) => Some(&granted.claim),
        _ => None,
    }
}

pub(super) fn end_session(client: &str, kind: SessionEndKind, as_of: Index) -> Command {
    Command::EndSession(Box::new(SessionEnd {
        key: key(client),
        kind,
        as_of,
        wall_time: WallTime(9_000_000),
        at: Some(ClusterTime(500)),
    }))
}

/// Bounds of a persistent session that a test can reach.
pub(super) const TERMS: SessionLimits = SessionLimits {
    expiry_secs: 100,
    messages: 130,
    bytes: 1 << 20,
    space_sessions: 4,
    space_bytes: 1 << 20,
};

/// A claim of a persistent session of the device.
pub(super) fn claim_persistent(client: &str, slot: u32) -> Claim {
    Claim {
        session: Some(TERMS).into(),
        ..claim(client, slot, None)
    }
}

pub(super) fn subscription(filter: &str, qos: QoS) -> PersistentSubscription {
    let asked = TopicFilter::new(filter).unwrap();
    PersistentSubscription {
        canonical: vec![asked.clone()],
        asked,
        form: TopicForm::Canonical,
        qos,
        aliased: Vec::new(),
        options: Default::default(),
    }
}

pub(super) fn store(epoch: Epoch, topic: &str, payload: &'static [u8]) -> Command {
    Command::Publish(LoggedPublish {
        space: space(),
        publisher: Publisher::Session(epoch),
        topic: TopicName::new(topic).unwrap(),
        body: Bytes::from_static(payload).into(),
        qos: QoS::AtLeastOnce,
        path: DeliveryPath::Retain,
        packet_id: None,
        spooled_at: None,
    })
}

pub(super) fn shared(group: &str, filter: &str) -> TopicFilter {
    TopicFilter::new(&format!("$share/{group}/{filter}")).unwrap()
}

pub(super) fn join(epoch: Epoch, group: &str, filter: &str) -> Command {
    let (asked, filter) = (shared(group, filter), TopicFilter::new(filter).unwrap());
    let name = GroupName {
        asked,
        canonical: vec![filter.clone()],
        filter,
        form: TopicForm::Canonical,
        aliased: Vec::new(),
    };
    Command::JoinGroup(Box::new(GroupJoin {
        epoch,
        conn: conn(1),
        subscription: GroupSubscription {
            name: Arc::new(name),
            qos: QoS::AtLeastOnce,
            options: Default::default(),
        },
        number: 1,
        window: 8,
    }))
}

/// A block of records that take `bytes` each, at least 24.
pub(super) fn block(records: u32, bytes: usize) -> Block {
    let empty = SpoolRecord {
        time: ClusterTime(7),
        wall: Default::default(),
        key: 1,
        qos: QoS::AtLeastOnce,
        is_retained: false,
        topic: ["", "t"],
        body: BodyRef::default(),
    };
    let payload = vec![b'x'; bytes - empty.to_block().data.len()];
    let body = BodyRef::from(&payload[..]);
    let one = SpoolRecord { body, ..empty }.to_block();
    Block {
        data: one.data.repeat(records as usize).into(),
        records,
        ..one
    }
}

/// Decides whether a registry or broker holds its publishers while a queue or spool is full.
pub(super) fn hold(replica: &Replica, id: ResourceId, holds: bool) -> Command {
    let resource = replica.catalog().get(&id).unwrap();
    let mut settings = resource.settings.clone();
    let value = if holds { HOLD_PUBLISHERS } else { "drop" };
    settings
        .labels
        .insert(FULL_QUEUE_LABEL.into(), value.into());
    catalog_edit(Edit::Update {
        id,
        expected: resource.version,
        settings: Box::new(settings),
    })
}

pub(super) fn catalog_edit(edit: Edit) -> Command {
    Command::Change(Box::new(Change {
        at: WallTime(5),
        edit,
        operation: None,
    }))
}

pub(super) fn integration_edit(edit: IntegrationEdit) -> Command {
    catalog_edit(Edit::Integration(Box::new(edit)))
}

pub(super) fn integration_settings(name: &str, filter: &str) -> IntegrationSettings {
    let target = EncodedTarget(Bytes::from_static(b"secret"));
    IntegrationSettings::new(name, vec![TopicFilter::new(filter).unwrap()], target)
}

/// In the registry, with the ID of its name.
pub(super) fn bridge_settings(name: &str, filter: &str) -> IntegrationSettings {
    IntegrationSettings {
        target: EncodedTarget(Bytes::from_static(&[4 << 3 | 2, 0])),
        ..integration_settings(name, filter)
    }
}

pub(super) fn create_integration(settings: IntegrationSettings) -> Command {
    integration_edit(IntegrationEdit::Create {
        id: id(&settings.name),
        space: space(),
        settings,
    })
}

pub(super) fn stream_connection(folder: &str, database: &str) -> StreamConnection {
    StreamConnection {
        id: id("connection"),
        folder: folder.parse().unwrap(),
        database: database.into(),
        created_at: WallTime(5),
        settings: integration_settings("", "unused"),
    }
}

pub(super) fn export(database: &str, filter: &str) -> Export {
    Export {
        id: id("export"),
        name: "export".into(),
        filter: filter.into(),
        database: database.into(),
        stream: "stream".into(),
        service_account: "".into(),
        created_at: WallTime(5),
    }
}

pub(super) fn report(spool: SpoolId, owner: Incarnation, done: Range<u64>) -> ForwardingReport {
    ForwardingReport {
        spool,
        owner,
        done: vec![done],
        dead_letters: None,
        health: None,
    }
}

pub(super) fn add(filter: &str) -> Command {
    Command::AddInterest {
        space: space(),
        filter: TopicFilter::new(filter).unwrap(),
    }
}

pub(super) fn remove(filter: &str) -> Command {
    Command::RemoveInterest {
        space: space(),
        filter: TopicFilter::new(filter).unwrap(),
    }
}

/// The effect of a message at QoS 1.
pub(super) fn deliver(topic: &str, payload: &'static [u8]) -> Effect {
    // Its place is looked at where the effects come from.
    Effect::Deliver(
        Delivery {
            client: None,
            at: LogPosition::default(),
            space: space(),
            topic: TopicName::new(topic).unwrap(),
            body: Bytes::from_static(payload).into(),
            is_retained: false,
            publisher: None,
            qos: QoS::AtLeastOnce,
            last_message: 0,
        }
        .into(),
    )
}

pub(super) fn batch(
    incarnation: Incarnation,
    lane: Lane,
    first: u64,
    commands: Vec<Command>,
) -> Entry {
    Entry::Batch {
        incarnation,
        lane,
        first,
        commands,
    }
}

pub(super) fn end(node: u64, incarnation: Incarnation) -> Command {
    Command::EndNode {
        node: NodeId(node),
        incarnation,
    }
}

pub(super) fn down(node: u64, slot: u8, incarnation: Incarnation) -> Effect {
    Effect::NodeDown {
        node: NodeId(node),
        slot: NodeSlot(slot),
        incarnation,
    }
}

pub(super) fn interest(filter: &str, slots: &[u8]) -> Effect {
    let nodes = slots
        .iter()
        .fold(NodeSet::default(), |set, slot| set.with(NodeSlot(*slot)));
    Effect::Interest {
        space: space(),
        filter: TopicFilter::new(filter).unwrap(),
        nodes,
    }
}

pub(super) fn sequences(effects: &[Effect]) -> Vec<u64> {
    let answer = |effect: &Effect| match effect {
        Effect::Answer { sequence, .. } => Some(*sequence),
        _ => None,
    };
    effects.iter().filter_map(answer).collect()
}
