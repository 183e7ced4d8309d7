//! Commands that open a group and fill its spool with numbered records, for the tests and the simulation.

use std::{ops::Range, sync::Arc};

use mainstay_core::{
    ids::{ClientId, ConnId, NodeId, ResourceId, SessionKey, ShardId},
    limits::Limits,
    protocol::{
        body::BodyRef,
        codec::{QoS, SubscriptionOptions},
        topic::TopicFilter,
    },
    state::{
        catalog::{Credential, Password, Resource, TopicForm},
        groups::{GroupName, GroupSubscription},
        persistent_sessions::SessionLimits,
        replica::{Claim, Command, GroupJoin, Replica, SessionRequest},
        spools::{PartitionId, Segment, SpoolLimits, SpoolRecord},
    },
    time::ClusterTime,
};

/// A chunk is sealed after four records.
const SPOOL_BYTES: u64 = 16 * 600;
pub(super) const CONN: ConnId = ConnId {
    shard: ShardId(0),
    slot: 0,
    generation: 0,
};

/// Creates a broker with a persistent session, and sets a small limit for spools.
pub(super) fn connect(node: NodeId) -> Vec<Command> {
    let limits = SpoolLimits {
        spool_bytes: SPOOL_BYTES,
        ..SpoolLimits::default()
    };
    let claim = Claim {
        key: worker(),
        conn: CONN,
        credential: Credential::Password(password_id()),
        will: None,
        session: SessionRequest::Persistent(SessionLimits::of(&Limits::default())),
    };
    vec![
        Command::create(broker()),
        Command::LimitSpools { node, limits },
        Command::Claim(claim),
    ]
}

/// Lets the session join a group; `None` until the state has applied [`connect`].
pub(super) fn join(state: &Replica) -> Option<Command> {
    join_as(state, &worker(), "t")
}

/// Lets a session join the group of a topic; `None` until the state has its claim.
pub(super) fn join_as(state: &Replica, session: &SessionKey, topic: &str) -> Option<Command> {
    let filter = TopicFilter::new(topic).unwrap();
    let name = GroupName {
        asked: TopicFilter::new(&format!("$share/g/{topic}")).unwrap(),
        filter: filter.clone(),
        form: TopicForm::Canonical,
        canonical: vec![filter],
        aliased: Vec::new(),
    };
    Some(Command::JoinGroup(Box::new(GroupJoin {
        epoch: state.session(session)?.epoch,
        conn: CONN,
        subscription: GroupSubscription {
            name: Arc::new(name),
            qos: QoS::AtLeastOnce,
            options: SubscriptionOptions::default(),
        },
        number: 0,
        window: 1,
    })))
}

/// That of the group; `None` until the state has applied [`join`].
pub(super) fn partition(state: &Replica) -> Option<PartitionId> {
    let (spool, _) = state.groups().iter().next()?;
    Some(spool.partition())
}

/// Appends a record that carries the offset it should get.
pub(super) fn append(partition: PartitionId, offset: u64) -> Command {
    let payload = offset.to_le_bytes();
    let record = SpoolRecord {
        time: ClusterTime(0),
        wall: Default::default(),
        key: 0,
        qos: QoS::AtLeastOnce,
        is_retained: false,
        topic: ["", "t"],
        body: BodyRef {
            payload: &payload,
            ..BodyRef::default()
        },
    };
    let block = record.to_block();
    Command::Append { partition, block }
}

/// Consumes all records below `end`.
pub(super) fn consume(partition: PartitionId, end: u64) -> Command {
    let done = std::iter::once(partition.first_offset()..end).collect();
    Command::Progress { partition, done }
}

/// The first of these offsets whose record is not pending, or cannot be read as [`append`] made it.
pub(super) fn first_unreadable(state: &Replica, mut offsets: Range<u64>) -> Option<u64> {
    offsets.find(|offset| partition(state).and_then(|id| read(state, id, *offset)) != Some(*offset))
}

/// The number that a pending record carries.
pub(super) fn read(state: &Replica, id: PartitionId, offset: u64) -> Option<u64> {
    let partition = state.spools().partition(id)?;
    let segment = partition.segment(offset);
    let segment = segment.filter(|_| !partition.is_done(offset))?;
    let data = match segment {
        Segment::Chunk(chunk) => chunk.read().ok()?,
        Segment::Block(_, block) => block.data.clone(),
    };
    let mut split = SpoolRecord::split(&data)?;
    for _ in segment.offsets().start..offset {
        split = SpoolRecord::split(split.1)?;
    }
    let payload = SpoolRecord::decode(split.0)?.body.payload;
    Some(u64::from_le_bytes(payload.try_into().ok()?))
}

fn worker() -> SessionKey {
    SessionKey {
        principal: broker().principal(),
        client_id: ClientId("worker".into()),
    }
}

fn broker() -> Resource {
    let id = "broker00000000000001".parse().unwrap();
    Resource::broker(id, "folder".parse().unwrap(), "workers")
        .with_password(Password::new(password_id(), "hash"))
}

fn password_id() -> ResourceId {
    "password000000000001".parse().unwrap()
}
