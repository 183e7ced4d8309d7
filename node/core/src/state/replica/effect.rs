//! What the node has to do after a command was applied.
//!
//! Apply returns the same list of effects on every node; `cluster/control` picks those that concern its own.

use std::sync::Arc;

use crate::{
    ids::{
        ConnId, Epoch, Incarnation, Index, LogPosition, NodeId, NodeSet, NodeSlot, Principal,
        SessionKey, SpaceId,
    },
    protocol::{
        body::Body,
        codec::QoS,
        reason::{CloseReason, DropReason},
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::{Conflict, RevokedAccess},
        discards::Discard,
        persistent_sessions::{Message, QueuedFilter, SessionNumber},
        replica::{ConnectDate, Lane},
        spools::{Chunk, SpoolId},
    },
};

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was applied at this position.
    Done(LogPosition),
    /// There was nothing to change.
    Unchanged,
    /// It was refused. The client must not get an acknowledgement.
    Refused(Refusal),
}

/// Why a command was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The connection has lost its session.
    #[error("the connection no longer owns its session")]
    StaleEpoch,
    /// The credential, its principal or its space was deleted or disabled.
    #[error("the credential no longer exists")]
    CredentialGone,
    /// The catalog does not allow the change.
    #[error("{0}")]
    Conflict(Conflict),
    /// There are as many nodes as can be.
    #[error("the cluster has reached its node limit")]
    ClusterFull,
    /// All other members are leaving already.
    #[error("cannot remove the last member of the cluster")]
    LastMember,
    /// The space has as many persistent sessions, or the queue as many messages, as it may.
    #[error("no capacity for more persistent sessions or queued messages")]
    NoRoom,
    /// The space retains as many bytes or topics as it may.
    #[error(
        "the registry or broker has reached its retained message limit (limits.space_retained_topics and space_retained_bytes); clear unused topics by publishing an empty payload"
    )]
    RetainedFull,
    /// Not by apply: too many commands wait on this node, and it was not proposed.
    #[error("too many pending commands on this node")]
    Overloaded,
    /// Not by apply either: the disks or the memory of the cluster are nearly full, and it was not proposed.
    #[error(
        "the cluster's disks are nearly full (limits.min_free_disk_bytes and min_free_disk_percent) or a node is near its memory limit, so new data is refused; `mainstay cluster status` names the nodes"
    )]
    DiskFull,
    /// Of [`super::Command::WithToken`].
    #[error("the token is revoked or expired")]
    TokenInvalid,
}

/// A message that each node delivers to its own connected subscribers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub space: SpaceId,
    pub topic: TopicName,
    pub body: Body,
    pub qos: QoS,
    /// For Retain As Published.
    pub is_retained: bool,
    /// For No Local.
    pub publisher: Option<Epoch>,
    /// The client that published it, or whose will it is; for tails.
    pub client: Option<SessionKey>,
    /// The position of the command.
    pub at: LogPosition,
    /// The number of the newest queued message, which orders this one against the queues of persistent sessions.
    pub last_message: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The answer to a command, for the node that proposed it.
    Answer {
        incarnation: Incarnation,
        lane: Lane,
        /// The command's number in the lane.
        sequence: u64,
        outcome: Outcome,
    },
    /// A batch came too early. The node has to send its commands again from `expected` on.
    Gap {
        incarnation: Incarnation,
        lane: Lane,
        expected: u64,
    },
    Deliver(Arc<Delivery>),
    /// A connection lost its session.
    SessionLost {
        incarnation: Incarnation,
        conn: ConnId,
        epoch: Epoch,
        why: CloseReason,
    },
    /// A connection of a device has ended, and this node publishes its monitoring message. The connection's own node does that at
    /// the close, but it has failed, or it may have been wrong about another connection that was beginning or closing.
    DeviceOffline {
        incarnation: Incarnation,
        principal: Principal,
    },
    /// A node's new incarnation.
    NodeUp {
        node: NodeId,
        slot: NodeSlot,
        incarnation: Incarnation,
        /// By this the node recognises its own.
        nonce: u64,
    },
    /// A node's incarnation ended.
    NodeDown {
        node: NodeId,
        slot: NodeSlot,
        incarnation: Incarnation,
    },
    /// The nodes with connected subscribers of a filter have changed.
    Interest {
        space: SpaceId,
        filter: TopicFilter,
        /// All of them. Nodes that have ended may still be among them.
        nodes: NodeSet,
    },
    /// A deadline was stored that counts from a node's estimate of the cluster clock. The clock should take a step soon,
    /// since a restart loses the time since the last one.
    DeadlineStored,
    /// The catalog has changed.
    Catalog {
        /// Connections that have to be closed.
        revoked: Option<RevokedAccess>,
    },
    /// Whether messages of a filter go through the log for persistent sessions has changed.
    QueuedFilter(QueuedFilter),
    /// A message was put into queues. The node may move its content to disk.
    MessageQueued(Arc<Message>),
    /// A connected session with a long queue got the message. The answer to its publisher, which follows, is held back.
    SlowSubscriber {
        session: SessionNumber,
    },
    /// Because of changed subscriptions, a persistent session may get messages by links that came from its queue
    /// before, or the other way round.
    PathChanged {
        incarnation: Incarnation,
        conn: ConnId,
        session: SessionNumber,
    },
    /// Messages were dropped, or a will was not retained. The node that proposed the command counts them.
    MessagesDropped {
        incarnation: Incarnation,
        reason: DropReason,
        copies: u64,
    },
    /// Some of the dropped messages were stored, and an operator has to learn of them. The same node reports them.
    MessagesDiscarded {
        incarnation: Incarnation,
        discard: Box<Discard>,
        copies: u64,
    },
    /// The last member has left a group with a backlog that its acknowledgements may yet cover. Only the consumer knows of those, so
    /// it reports the rest.
    GroupLeft {
        spool: SpoolId,
        login: Principal,
    },
    /// A group was created or has ended, or its members or its consumer changed.
    GroupChanged(SpoolId),
    /// An integration was created, changed or deleted.
    IntegrationChanged(SpoolId),
    /// A spool got records or progress, or its integration another owner.
    SpoolChanged(SpoolId),
    /// A spool began or ceased to hold its publishers.
    HeldSpoolsChanged,
    /// A data group was created or deleted, or has another consumer. In the log of a group: its leader should report at once.
    DataGroupChanged,
    /// The node may move the chunk's data to a file.
    ChunkSealed(Arc<Chunk>),
    /// The queue of a persistent session with a connection changed.
    QueueChanged {
        incarnation: Incarnation,
        conn: ConnId,
        session: SessionNumber,
    },
    /// A search for retained messages has reached the limit of one command. The node of this connection has to propose
    /// [`super::SessionUpdate::ScanRetained`].
    RetainedScanPaused {
        incarnation: Incarnation,
        epoch: Epoch,
    },
    /// A dated claim was accepted.
    Claimed {
        incarnation: Incarnation,
        /// The fingerprint of its session's key.
        client: u64,
        epoch: Epoch,
        date: ConnectDate,
    },
}

/// The effects of one log entry.
#[derive(Clone, Debug)]
pub struct AppliedEntry {
    pub index: Index,
    pub effects: Vec<Effect>,
}
