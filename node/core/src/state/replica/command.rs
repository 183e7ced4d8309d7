//! What nodes propose to the Raft log.
//!
//! The encoding is postcard behind a version byte: new variants go to the end of an enum, a changed struct
//! is a new variant. So each release can read what the one before it wrote.

use std::{cell::Cell, ops::Range, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, de};

use crate::{
    ids::{
        ConnId, Epoch, Incarnation, Index, LogPosition, NodeId, Principal, ResourceId, SessionKey,
        SpaceId,
    },
    protocol::{
        body::Body,
        codec::{PacketId, QoS},
        origin::SiteOrigin,
        reason::CloseReason,
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::{Change, Credential, Edit, Resource, SessionGrant},
        config_file::FileCommand,
        data_groups::{DataGroupEdit, Relayed},
        groups::GroupSubscription,
        integrations::{ClientPeer, ForwardingReport},
        persistent_sessions::{PersistentSubscription, SessionLimits},
        replica::{FeatureLevel, SpaceLimits},
        spools::{Block, ChunkInfo, PartitionId, SpoolId, SpoolLimits},
        streams::{PositionUpdate, ReplayCounts},
    },
    time::{ClusterTime, WallTime},
};

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// A node starts a new incarnation, which is named by the position of this entry. The previous one ends.
    NodeUp {
        node: NodeId,
        /// The node's name from its settings.
        name: Arc<str>,
        /// A random number. A repeated entry with the nonce of the running incarnation changes nothing.
        nonce: u64,
    },
    /// Commands of one lane of a node, in order.
    Batch {
        /// The incarnation that proposed them. If it has ended, they are ignored.
        incarnation: Incarnation,
        lane: Lane,
        /// The number of the first command. Each lane counts from 1.
        first: u64,
        /// At most [`crate::limits::BATCH_COMMANDS`].
        commands: Vec<Command>,
    },
    /// Only in the log of a data group, as the next one: commands of its relay, from the offset `first` on.
    Relay { first: u64, commands: Vec<Relayed> },
    /// A node's `Append` and `Progress` commands, numbered as in a lane.
    Direct {
        incarnation: Incarnation,
        /// The end of the relay in the node's metadata state. Unless the store has applied that much, the entry is ignored:
        /// its partition, or an earlier will of its device, may be missing.
        relay_end: u64,
        first: u64,
        commands: Vec<Command>,
    },
}

/// Each incarnation proposes its commands in two lanes. The order is kept within a lane only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Lane {
    /// The duties of the leader, such as to end nodes. They must not wait behind thousands of other commands.
    Liveness,
    Work,
}

impl Lane {
    /// In the order in which they are served.
    pub const ALL: [Self; 2] = [Self::Liveness, Self::Work];
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    Change(Box<Change>),
    /// A connection takes a session over. The position of this command is the epoch.
    Claim(Claim),
    /// A connection gives its session up.
    Release {
        key: SessionKey,
        /// Refused if the connection has lost the session meanwhile.
        epoch: Epoch,
        /// Whether the will is published.
        publishes_will: bool,
        /// Of a persistent session: below this position of its queue, messages may have been sent.
        sent: u64,
    },
    /// The node has its first connected subscriber of a canonical filter.
    AddInterest {
        space: SpaceId,
        filter: TopicFilter,
    },
    /// The node has lost its last connected subscriber of a canonical filter.
    RemoveInterest {
        space: SpaceId,
        filter: TopicFilter,
    },
    /// A message that goes through the log.
    Publish(LoggedPublish),
    /// Ends a node's incarnation. Proposed by the leader, or by the node itself when it shuts down.
    EndNode {
        node: NodeId,
        /// If the node runs another one, nothing happens.
        incarnation: Incarnation,
    },
    /// Ends up to [`crate::limits::SWEEP_BATCH`] sessions (their wills are published) or interest entries that an ended
    /// incarnation left.
    Sweep {
        incarnation: Incarnation,
    },
    /// A connection changes its persistent session.
    UpdateSession {
        /// Refused if the connection has lost the session meanwhile.
        epoch: Epoch,
        update: SessionUpdate,
    },
    /// Ends persistent sessions that had no connection for too long, removes entries that ended ones left, and gives
    /// changed limits to sessions; all in bounded numbers.
    Expire {
        /// A leader of 0.1.0 has its time of day here, by which sessions end. A leader of this build has 0, by which
        /// none does. From [`FeatureLevel::CLOCK`] on it means nothing: the cluster's clock decides.
        at: WallTime,
    },
    /// From here on the cluster uses what the next feature level brought; every member has said that it knows it. A
    /// command of level 2, as all that follow.
    RaiseLevel {
        /// The new level: one above the present one, else nothing happens.
        level: FeatureLevel,
    },
    /// The cluster's clock goes on, and the time of those that lost their connection before begins. A command of level
    /// 2.
    AdvanceClock {
        /// What the clock showed when its proposer began to count. If it shows anything else now, nothing happens: the
        /// step is a repeated one, or a former leader's.
        from: ClusterTime,
        /// The milliseconds that passed since; at most [`crate::limits::CLOCK_STEP_MOST`].
        millis: u32,
    },
    /// What each space may have from here on; the leader's settings. A command of level 3.
    LimitSpaces(SpaceLimits),
    /// What a node has in its settings for persistent sessions. If it had something else there before, this holds for all
    /// sessions from here on. A command of level 4.
    LimitSessions(SessionLimits),
    /// A member is to leave the cluster: from here on the leader takes its vote, and drops it once it runs no incarnation. A
    /// command of level 6, as the next one.
    RemoveMember {
        node: NodeId,
        /// Whether a node with this ID may join again. If not, it is refused for good.
        may_return: bool,
    },
    /// A node that is no member any more gives its slot back. If it runs an incarnation, nothing happens.
    ForgetNode {
        node: NodeId,
    },
    /// `Release` with what MQTT 5, integrations or presence need. A command of level 7.
    ReleaseAt {
        key: SessionKey,
        epoch: Epoch,
        publishes_will: bool,
        sent: u64,
        terms: Option<ReleaseTerms>,
        /// When and why the connection was closed, if it is of a device or its space has an integration.
        cause: Option<(WallTime, CloseReason)>,
    },
    /// A connection joins a group, or changes its subscription there. A command of level 7, as the next four.
    JoinGroup(Box<GroupJoin>),
    /// A session leaves the group that it joined by this filter.
    LeaveGroup {
        epoch: Epoch,
        asked: TopicFilter,
    },
    Append {
        partition: PartitionId,
        block: Block,
    },
    /// These records were acknowledged. Progress only adds, so it is right whichever consumer reports it, and when.
    Progress {
        partition: PartitionId,
        done: Vec<Range<u64>>,
    },
    /// What a node has in its settings for spools.
    LimitSpools {
        node: NodeId,
        limits: SpoolLimits,
    },
    /// `Claim` of a device, or in a space that has an integration. A command of level 7, as the next three.
    ClaimAt {
        claim: Claim,
        at: WallTime,
        /// Only if the space has an integration.
        peer: Option<Box<ClientPeer>>,
    },
    /// The leader's wall clock, for the events, wills and presence changes of the duty that follows. A node that extends a
    /// handover proposes it as a heartbeat.
    SetWallClock(WallTime),
    Forwarded(Box<ForwardingReport>),
    EndSession(Box<SessionEnd>),
    /// `JoinGroup` of a client with this Maximum Packet Size. A command of level 8.
    JoinGroupWithMaxPacket(Box<GroupJoin>, u32),
    /// Drops the messages of a chunk that no node can read. A command of level 8.
    SkipChunk(ChunkInfo),
    /// A command of level 8, as the next two.
    DataGroups(Box<DataGroupEdit>),
    /// `Forwarded` for any partition, with the number of its messages for which a transform had no result.
    ForwardedFrom(PartitionId, Box<ForwardingReport>, u32),
    /// A client has sent DISCONNECT, and its `Release` waits for a data group.
    DropWill {
        key: SessionKey,
        epoch: Epoch,
    },
    /// From feature level 9 on, as all that follow.
    ClaimWithGrant(Box<GrantedClaim>),
    File(Box<FileCommand>),
    /// A backup was confirmed as stored at this time.
    RecordBackup(WallTime),
    ReleaseFenced(Box<FencedRelease>),
    /// Marks all these members as [`super::Departure::Evacuated`] or none, or removes that mark.
    Evacuate {
        nodes: Vec<NodeId>,
        is_cancelled: bool,
    },
    /// From feature level 10 on, as all that follow.
    ClaimDated(Box<DatedClaim>),
    /// Follows a late claim: later connections of its client have retained messages on these topics.
    KeepRetained {
        epoch: Epoch,
        topics: Vec<TopicName>,
    },
    /// `ForwardedFrom`, with the ID of a replay and what became of its messages among them.
    ForwardedWithReplay(
        PartitionId,
        Box<ForwardingReport>,
        u32,
        Box<(LogPosition, ReplayCounts)>,
    ),
    UpdatePositions {
        at: WallTime,
        /// The node's estimate of the cluster clock.
        time: ClusterTime,
        updates: Vec<PositionUpdate>,
    },
    /// `None` says that no follower is expected any more.
    RecordFollower(Option<BackupFollower>),
    /// A command of an API call, which is refused unless the caller's token is still valid. From feature level 11 on.
    WithToken {
        token: ResourceId,
        /// The proposer's wall clock, by which tokens expire.
        at: WallTime,
        #[serde(deserialize_with = "inner_command")]
        command: Box<Self>,
    },
    /// The bytes of a node's disk that the spools of one log may take.
    ReportDisk {
        node: NodeId,
        share: u64,
    },
    /// Deletes a group that has no member, with its backlog. From feature level 11 on.
    DeleteGroup(SpoolId),
}

/// Refuses a second level of [`Command::WithToken`], so that no input can exhaust the stack.
fn inner_command<'de, D: Deserializer<'de>>(input: D) -> Result<Box<Command>, D::Error> {
    thread_local!(static IS_INSIDE: Cell<bool> = const { Cell::new(false) });
    if IS_INSIDE.replace(true) {
        return Err(de::Error::custom("a command has two tokens"));
    }
    let command = Box::deserialize(input);
    IS_INSIDE.set(false);
    command
}

/// The last confirmation of `mainstay backup follow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFollower {
    /// The latest time that can be restored.
    pub restorable_until: WallTime,
    /// Without a later confirmation, the follower counts as stopped or lagging from then on.
    pub deadline: WallTime,
}

/// A claim that says when its CONNECT arrived. `at` and `peer` are as in [`Command::ClaimAt`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatedClaim {
    pub claim: Claim,
    pub at: Option<WallTime>,
    pub peer: Option<ClientPeer>,
    pub grant: Option<Arc<SessionGrant>>,
    pub date: ConnectDate,
    pub order: ClaimOrder,
}

/// When a CONNECT reached its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectDate {
    /// By that node's clock.
    pub arrived: WallTime,
    /// From then until its claim was proposed.
    pub waited_ms: u32,
}

/// What the proposer of a claim knows of the client's other CONNECTs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimOrder {
    /// No claim below this position had a later one.
    Newest(LogPosition),
    /// A later one was accepted. The connection only becomes a former owner, whose messages count.
    Late,
    /// Its node may be behind the log. The claim changes nothing, and is proposed again.
    Unknown,
}

/// [`Command::ReleaseAt`] of a connection whose messages may still be on their way to a data group. Each group stores them before
/// the will and the client's later messages, or never.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencedRelease {
    pub key: SessionKey,
    pub epoch: Epoch,
    pub publishes_will: bool,
    pub sent: u64,
    pub terms: Option<ReleaseTerms>,
    pub cause: Option<(WallTime, CloseReason)>,
}

/// A claim whose login has granted rules or attributes. `at` and `peer` are as in [`Command::ClaimAt`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedClaim {
    pub claim: Claim,
    pub at: Option<WallTime>,
    pub peer: Option<ClientPeer>,
    pub grant: Arc<SessionGrant>,
}

/// An administrator's request to disconnect a client or delete its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEnd {
    pub key: SessionKey,
    pub kind: SessionEndKind,
    /// The state that the API read. Refused if it would affect a connection or session that began later.
    pub as_of: Index,
    pub wall_time: WallTime,
    /// The node's estimate of the cluster clock, which control fills in. Session expiry and will delay count from here.
    pub at: Option<ClusterTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionEndKind {
    /// A persistent session stays.
    Disconnect,
    Delete,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupJoin {
    /// Refused if the connection has lost its session meanwhile.
    pub epoch: Epoch,
    pub conn: ConnId,
    pub subscription: GroupSubscription,
    /// The connection's number for the subscription.
    pub number: u32,
    /// How many messages the connection may leave unacknowledged.
    pub window: u16,
}

/// How an MQTT 5 connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseTerms {
    /// The node's estimate of the cluster clock. Session expiry and will delay count from here.
    pub at: ClusterTime,
    /// The Session Expiry Interval of the client's DISCONNECT.
    pub expiry_secs: Option<u32>,
}

/// What a connection changes in its persistent session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionUpdate {
    /// Adds subscriptions. Matching retained messages are put into the queue.
    Subscribe(Vec<PersistentSubscription>),
    /// Removes subscriptions, by the filters as the client wrote them.
    Unsubscribe(Vec<TopicFilter>),
    /// The client has acknowledged all messages below this position of the queue.
    Consume(u64),
    /// The client has received the QoS 2 messages at these positions (PUBREC). A PUBREL may leave when this is applied.
    Receive(Vec<u64>),
    /// The client has released a QoS 2 message that it published (PUBREL). The PUBCOMP may leave when this is applied.
    ReleasePacketId(PacketId),
    /// The client has acknowledged the messages at these positions, but not one before them.
    Forget(Vec<u64>),
    /// The message at this position, which no connection has sent, gets this packet identifier, and later ones count on from it.
    /// From feature level 10 on.
    Renumber(u64, PacketId),
    /// Continues the search for the retained messages of new subscriptions. From feature level 11 on.
    ScanRetained,
    /// Makes room in the send window for the messages that the connection withholds. From feature level 11 on.
    WidenWindow,
}

impl Entry {
    /// An empty batch of an incarnation that never exists, at which nodes take a digest or a backup of their state. Every release
    /// applies it as a no-op, so it needs no feature level.
    pub const MARKER: Self = Self::Batch {
        incarnation: Incarnation(LogPosition(0)),
        lane: Lane::Liveness,
        first: 0,
        commands: Vec::new(),
    };
}

impl Command {
    /// `Forwarded`, which level 7 knows, unless the backlog is partitioned or messages were filtered.
    pub(crate) fn forwarded(
        partition: PartitionId,
        report: ForwardingReport,
        filtered: u32,
    ) -> Self {
        match partition == report.spool.partition() && filtered == 0 {
            true => Self::Forwarded(Box::new(report)),
            false => Self::ForwardedFrom(partition, Box::new(report), filtered),
        }
    }

    /// Whether it leaves a larger state behind, for longer than its connection lasts. While no majority of the
    /// voters has space on its disks, such commands are refused before they are proposed.
    pub fn grows(&self) -> bool {
        match self {
            Self::Change(change) => change.edit.grows(),
            Self::Publish(store) => store.grows(),
            Self::Append { .. } => true,
            Self::Forwarded(report) => report.grows(),
            Self::File(command) => command.grows(),
            Self::WithToken { command, .. } => command.grows(),
            _ => false,
        }
    }

    /// `Release`, which all levels know, unless there is more to say.
    pub fn release(
        key: SessionKey,
        epoch: Epoch,
        publishes_will: bool,
        sent: u64,
        terms: Option<ReleaseTerms>,
        cause: Option<(WallTime, CloseReason)>,
    ) -> Self {
        match (terms, cause) {
            (None, None) => Self::Release {
                key,
                epoch,
                publishes_will,
                sent,
            },
            _ => Self::ReleaseAt {
                key,
                epoch,
                publishes_will,
                sent,
                terms,
                cause,
            },
        }
    }

    /// Creates a resource, at no time of day and without an operation.
    pub fn create(resource: Resource) -> Self {
        Self::Change(Box::new(Change {
            at: WallTime::default(),
            edit: Edit::Create(Box::new(resource)),
            operation: None,
        }))
    }
}

impl From<crate::state::data_groups::RemainingKeys> for Command {
    fn from(keys: crate::state::data_groups::RemainingKeys) -> Self {
        Self::DataGroups(Box::new(DataGroupEdit::RemainingKeys(keys)))
    }
}

/// A connection's claim to a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub key: SessionKey,
    /// The connection on its node.
    pub conn: ConnId,
    /// How the client logged in. Refused if this was revoked meanwhile.
    pub credential: Credential,
    /// What is published if the connection ends without DISCONNECT.
    pub will: Option<Arc<StoredWill>>,
    pub session: SessionRequest,
}

/// The session that a claim asks for. The first two variants are stored as `Option<SessionLimits>` was before level 7.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionRequest {
    /// Clean session 1, which ends a persistent session of that name [MQTT-3.1.2-6].
    Clean,
    /// Clean session 0.
    Persistent(SessionLimits),
    /// Of MQTT 5, or with a larger send window. From level 7 on.
    Negotiated(Box<SessionTerms>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionTerms {
    pub clean_start: bool,
    pub expiry: SessionExpiry,
    pub limits: SessionLimits,
    /// The send window of a persistent session.
    pub window: u16,
    /// The node's estimate of the cluster clock.
    pub at: ClusterTime,
}

/// How long a session is to outlast its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionExpiry {
    /// As long as the limit allows: clean session 0.
    Limit,
    /// MQTT 5 without a Session Expiry Interval. That means 0, except that a resumed session of MQTT 3.1.1 keeps its
    /// expiry: its client may have fallen back to 3.1.1 until now, and would lose its queue.
    Unspecified,
    Seconds(u32),
}

impl SessionRequest {
    /// Whether it creates a persistent session if there is none.
    pub(crate) fn is_persistent(&self) -> bool {
        match self {
            Self::Clean => false,
            Self::Persistent(_) => true,
            Self::Negotiated(terms) => !matches!(
                terms.expiry,
                SessionExpiry::Unspecified | SessionExpiry::Seconds(0)
            ),
        }
    }
}

impl From<Option<SessionLimits>> for SessionRequest {
    fn from(limits: Option<SessionLimits>) -> Self {
        limits.map_or(Self::Clean, Self::Persistent)
    }
}

/// A will. Its topic is canonical, and the client has the right to publish to it. `format.rs` has its stored form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredWill {
    pub topic: TopicName,
    /// Its expiry restarts when it is published.
    pub body: Body,
    /// The QoS it is published with.
    pub qos: QoS,
    /// Whether it is a retained message: in a permanent topic, or with RETAIN 1 in a broker.
    pub is_retained: bool,
    /// The Will Delay Interval.
    pub delay_secs: u32,
}

/// Who publishes a message that goes through the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Publisher {
    /// A connection. Refused if it has lost its session.
    Session(Epoch),
    /// The API, as this principal. Refused if that is deleted or disabled.
    Api(Principal),
}

/// A message that goes through the log: a retained one, one for persistent sessions, or one that a persistent session
/// publishes at QoS 2. `format.rs` has its stored form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedPublish {
    pub space: SpaceId,
    pub publisher: Publisher,
    pub topic: TopicName,
    /// An empty payload removes the retained message of the topic.
    pub body: Body,
    pub qos: QoS,
    /// How it comes to subscribers that have no queue in the log.
    pub path: DeliveryPath,
    /// At QoS 2 from a persistent session: until the client releases this identifier, a message with the same one is a
    /// repetition and is ignored.
    pub packet_id: Option<PacketId>,
    /// Set if apply also stores it for groups, integrations and streams. From feature level 10 on, and with
    /// [`DeliveryPath::Links`] from level 11 on.
    pub spooled_at: Option<SpoolStamp>,
}

/// What the records of a message need beside the message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpoolStamp {
    /// The time of arrival by both clocks.
    pub at: (WallTime, ClusterTime),
    /// From feature level 11 on.
    pub site: Option<Box<SiteOrigin>>,
}

impl LoggedPublish {
    pub(crate) fn site(&self) -> Option<&SiteOrigin> {
        self.spooled_at.as_ref()?.site.as_deref()
    }

    /// Whether it makes the state larger: all do, except those that remove a retained message.
    pub fn grows(&self) -> bool {
        self.path != DeliveryPath::Retain
            || !self.body.payload.is_empty()
            || self.spooled_at.is_some() && self.body.bytes() > 0
    }
}

/// How a message in the log comes to its subscribers. Persistent sessions that take it at QoS 1 or 2 get it from their
/// queues in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryPath {
    /// It is a retained message, and each node delivers it to connected subscribers when it applies the command.
    Retain,
    /// Each node delivers it to connected subscribers when it applies the command.
    Log,
    /// The log entry only stores the message; connected subscribers get the message by links.
    /// The position is that up to which the publisher's node knew all
    /// subscriptions: both ways go by it, so that a session that changes a subscription meanwhile gets the message
    /// once.
    Links(LogPosition),
}

impl DeliveryPath {
    /// The log position whose subscriptions decide which persistent sessions get the message.
    pub(crate) fn as_of(self) -> LogPosition {
        match self {
            Self::Retain | Self::Log => LogPosition(u64::MAX),
            Self::Links(as_of) => as_of,
        }
    }
}
