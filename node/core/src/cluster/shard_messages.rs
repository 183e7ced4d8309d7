//! What the shards of a node ask of its control, and what control tells them.
//!
//! Each shard has an ordered channel to control and one back; the node, or the simulation, carries and bounds them.
//! Messages that go from shard to shard never pass here: see [`crate::cluster::link`].

use std::{ops::Range, sync::Arc};

use crate::{
    cluster::routing_table::RoutingTable,
    ids::{ConnId, Epoch, Incarnation, Index, NodeSet, Principal, SessionKey, SpaceId},
    protocol::{
        reason::{CloseReason, DropReason},
        topic::TopicFilter,
    },
    state::{
        catalog::SessionGrant,
        groups::{Group, GroupSubscription},
        integrations::ClientPeer,
        persistent_sessions::{Backlog, PersistentSubscription},
        replica::{Claim, Command, Delivery, LoggedPublish, Outcome, ReleaseTerms, SessionUpdate},
        retained::RetainedMatches,
        spools::{Block, Partition, PartitionId, SpoolId},
        streams::{PositionUpdate, StoredPositions, Stream},
    },
    time::{ClockEstimate, WallClock, WallTime},
};

/// Names a request of one shard. The answer has the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// What a shard asks of control.
#[derive(Clone, Debug)]
pub enum ControlRequest {
    /// The shard routes by the table of this index from now on.
    TableAdopted(Index),
    /// A connection claims its session. Answered by `Claimed` or `ClaimFailed`.
    Login(Box<LoginClaim>),
    /// A connection has ended and gives its session up. Answered by `SessionUpdateResult` if it has an ID. If the
    /// connection ends before `Claimed` comes, the shard sends this then.
    Release {
        id: Option<RequestId>,
        key: SessionKey,
        epoch: Epoch,
        /// Whether the will is published.
        publishes_will: bool,
        /// Of a persistent session: below this position of its queue messages were sent.
        sent: u64,
        /// Of an MQTT 5 connection.
        terms: Option<ReleaseTerms>,
        why: CloseReason,
    },
    /// The shard subscribes to filters. Answered by `Subscribed`, `SubscribeFailed` or `NoRoomForRetained`. Control
    /// counts the subscriptions of each filter, so each of them needs a `ReleaseFilters`, even if the answer was a
    /// failure.
    Subscribe {
        id: RequestId,
        space: SpaceId,
        /// Canonical filters; the same may come twice.
        filters: Vec<TopicFilter>,
        /// What a persistent session keeps of them.
        keep: Option<KeptSubscriptions>,
        /// For its shared subscriptions and stored positions.
        joins: Vec<Command>,
    },
    /// A shared subscription has ended while its session goes on. Not answered.
    LeaveGroup { epoch: Epoch, asked: TopicFilter },
    /// Appends records to a spool. Answered by `AppendResult`.
    Append {
        id: RequestId,
        partition: PartitionId,
        block: Block,
        /// All records are at QoS 0. Nothing slows their publishers, so they are refused before the log is overloaded.
        is_optional: bool,
        /// The shard can take `AppendPartResult`, and keeps the order itself; see [`ShardEvent::TrackAppends`].
        is_tracked: bool,
        /// If it is tracked, the connection that has published each record.
        publishers: Vec<Option<Epoch>>,
    },
    /// The `Release` that follows has not waited for all appends of its connection. Not answered.
    AbandonAppends(Epoch),
    /// A client has sent DISCONNECT, and its `Release` waits for its appends. Not answered.
    DropWill { key: SessionKey, epoch: Epoch },
    /// A consumer is done with these records. `Consume` follows.
    Progress {
        partition: PartitionId,
        done: Vec<Range<u64>>,
    },
    /// From the consumer of a closed partition. Not answered.
    RemainingKeys(crate::state::data_groups::RemainingKeys),
    /// One subscription of each filter has ended. Not answered.
    ReleaseFilters {
        space: SpaceId,
        /// Canonical filters.
        filters: Vec<TopicFilter>,
    },
    /// Sends a message by the log. Answered by `PublishResult`.
    Publish {
        id: RequestId,
        message: LoggedPublish,
    },
    /// Asks whether a message without a connection can be stored now, before any receiver gets it. Answered by
    /// `PublishResult`, with `Unchanged` if it can.
    Admit {
        id: RequestId,
        message: LoggedPublish,
        has_spools: bool,
        /// The integration that publishes it, which decides what other integrations take it.
        bridge: Option<SpoolId>,
        /// Of a republished message: the hashed key of its original.
        key: Option<u64>,
        /// A bridge delivers a message even if it cannot be retained.
        must_retain: bool,
    },
    /// As `Publish`, after `Admit`. Other receivers have the message by now, so a queue that has filled up still takes it.
    PublishAdmitted {
        id: RequestId,
        message: LoggedPublish,
    },
    /// A connection changes its persistent session. Answered by `SessionUpdateResult` if it has an ID. If the queue
    /// changes, `Backlog` comes in any case.
    UpdateSession {
        id: Option<RequestId>,
        epoch: Epoch,
        update: SessionUpdate,
    },
    /// Waits until every node that is up has reported this index. Answered by `AllNodesReached`. A connection needs
    /// that when messages of one topic change between the log and the links: else a later one could overtake an earlier
    /// one.
    WaitForAllNodes { id: RequestId, index: Index },
    /// The shard has closed all its connections, and nothing more of them will be sent. The answer to `Fence` and
    /// `Drain`. Control ends the incarnation if it comes without these.
    ConnectionsClosed,
    /// A connection that was taken over is still being read. Not answered.
    ExtendHandover(Epoch),
    /// The shard wants to propose more messages. Answered with [`ShardEvent::Credit`].
    Credit,
    /// The client of a [`ControlRequest::Login`] has closed without a PUBLISH. The claim still gets its response.
    ClaimantClosed(ConnId),
    /// The response to [`ShardEvent::PortionSent`].
    PortionTaken,
    /// Requests that only propose, and are to share a log entry.
    Several(Vec<ControlRequest>),
    /// The shard has its first reader of a stream. Answered with [`ShardEvent::StreamChanged`], now and after each change.
    WatchStream(SpoolId),
    /// The last one has ended. Not answered.
    UnwatchStream(SpoolId),
    /// Stream readers have moved. Not answered.
    UpdatePositions(Vec<PositionUpdate>),
    /// As `WaitForAllNodes`, for some of them.
    WaitForNodes {
        id: RequestId,
        index: Index,
        nodes: NodeSet,
    },
    /// Answered by [`ShardEvent::Backlog`], unless the connection has lost its session.
    Backlog(Epoch),
}

impl ControlRequest {
    /// Whether it does nothing but add a command to the work lane.
    pub fn only_proposes(&self) -> bool {
        matches!(self, |Self::Login(_)| Self::Release { .. }
            | Self::Publish { .. }
            | Self::PublishAdmitted { .. }
            | Self::UpdateSession { .. }
            | Self::Append { .. }
            | Self::Progress { .. }
            | Self::Several(_))
    }
}

#[cfg(test)]
impl ControlRequest {
    /// A login without a grant, which is ordered by the log.
    pub(crate) fn login(claim: Claim, peer: ClientPeer) -> Self {
        let (grant, arrival) = (None, None);
        Self::Login(Box::new(LoginClaim {
            claim,
            peer,
            grant,
            arrival,
        }))
    }
}

#[derive(Clone, Debug)]
pub struct LoginClaim {
    pub claim: Claim,
    pub peer: ClientPeer,
    /// What the login has granted to the session.
    pub grant: Option<Arc<SessionGrant>>,
    /// Without it, the claim follows the order of the log.
    pub arrival: Option<ConnectArrival>,
}

/// When a CONNECT reached this node.
#[derive(Clone, Copy, Debug)]
pub struct ConnectArrival {
    pub at: WallTime,
    /// What the node had applied when it accepted the connection. It dates other nodes' claims below feature level 10.
    pub applied: Index,
    /// Whether a PUBLISH follows the CONNECT. The listener looks only if the login has waited.
    pub has_publish: Option<bool>,
    /// Whether TLS handshakes were in progress, whose claims can share a log entry with this one.
    pub others_follow: bool,
}

/// Subscriptions that a persistent session keeps.
#[derive(Clone, Debug)]
pub struct KeptSubscriptions {
    pub epoch: Epoch,
    pub subscriptions: Vec<PersistentSubscription>,
    /// The connection has these filters already, and no change of its subscriptions is on its way to the log.
    pub is_repeated: bool,
}

/// A persistent session as its new connection finds it.
#[derive(Clone, Debug)]
pub struct ResumedSession {
    /// Whether it existed before [MQTT-3.2.2-2].
    pub session_present: bool,
    /// The shard has to ask for these again: control does not route to this connection yet.
    pub subscriptions: Vec<PersistentSubscription>,
    /// The connection has to join these groups again.
    pub groups: Vec<GroupSubscription>,
    pub backlog: Backlog,
    /// Seconds for which the session outlasts this connection.
    pub expiry_secs: u32,
}

/// What control tells a shard.
#[derive(Clone, Debug)]
pub enum ShardEvent {
    /// A newer routing table. The shard adopts it and answers with `TableAdopted`.
    AdoptTable(Arc<RoutingTable>),
    /// The estimate of the cluster clock has changed. Sent from feature level 7 on.
    Clock(ClockEstimate),
    /// The node's wall clock was set, or has drifted.
    WallClock(WallClock),
    /// The node serves in this incarnation: the shard may get connections.
    Serve(Incarnation),
    /// The incarnation has ended: the shard closes all clients without another byte and answers with
    /// `ConnectionsClosed`.
    Fence,
    /// The node shuts down: the shard takes no new clients, waits for what is unanswered, closes all clients and
    /// answers with `ConnectionsClosed`.
    Drain,
    /// The connection owns its session, and gets CONNACK 0.
    Claimed {
        conn: ConnId,
        epoch: Epoch,
        /// `None` unless the session is persistent.
        session: Option<Box<ResumedSession>>,
    },
    /// The connection does not get its session, and is closed for this reason.
    ClaimFailed { conn: ConnId, why: CloseReason },
    /// All messages that are published from now on reach the subscriptions. `views` has the retained messages for each
    /// filter of the request, in its order. A later `Deliver` is newer than they are.
    Subscribed {
        id: RequestId,
        views: Vec<RetainedMatches>,
    },
    /// The subscriptions failed, and the connection is closed for this reason.
    SubscribeFailed { id: RequestId, why: CloseReason },
    /// Before feature level 10: the retained messages do not fit into the queue of the persistent session, so the SUBACK has 0x80
    /// for each filter.
    NoRoomForRetained { id: RequestId },
    /// Precedes `Subscribed` if a persistent session's SUBSCRIBE needed no command.
    SubscriptionsUnchanged { id: RequestId },
    /// The outcome of an `UpdateSession` or a `Release`. A refusal closes the connection.
    SessionUpdateResult { id: RequestId, outcome: Outcome },
    /// The queue of a connection's persistent session has changed; this is its newest state.
    Backlog { conn: ConnId, backlog: Backlog },
    /// A message that came by the log, for connected subscribers.
    Deliver(Arc<Delivery>),
    /// The outcome of a `Publish`. A refusal closes the connection without a PUBACK.
    PublishResult { id: RequestId, outcome: Outcome },
    /// The connection has lost its session. The shard closes it if it still has this epoch.
    SessionLost {
        conn: ConnId,
        epoch: Epoch,
        why: CloseReason,
    },
    /// Another connection has taken the session. The shard reads this one to its end and sends `Release`; `SessionLost`
    /// follows.
    TakenOver { conn: ConnId, epoch: Epoch },
    /// Precedes `Claimed` if the session's former owner has not finished: the connection is not read yet.
    HandoverBegun { conn: ConnId },
    /// The former owner has finished, and has left the persistent session in this state.
    HandoverEnded {
        conn: ConnId,
        session: Option<Box<ResumedSession>>,
    },
    /// The shard publishes the monitoring message of a device whose connection has ended.
    DeviceOffline(Principal),
    /// The shard publishes that message again, because the device's presence has changed.
    DeviceChanged(Principal),
    /// A `Publish` is blocked, and control has no memory for further ones of its connection. `PublishResult` still follows.
    PublishBlocked { id: RequestId },
    /// A message is applied, but a long queue delays its `PublishResult`.
    PublishApplied { id: RequestId },
    /// The outcome of an `Append`. Only control refuses one, so a refusal comes before the answers to later requests.
    AppendResult { id: RequestId, outcome: Outcome },
    /// The outcome for these records of a tracked `Append`, which one data group stores.
    AppendPartResult {
        id: RequestId,
        outcome: Outcome,
        records: Vec<u32>,
    },
    /// Whether spools may be in other logs than the metadata log. A request to that log then does not follow earlier appends by
    /// itself, so the shard has to wait for them.
    TrackAppends(bool),
    /// The shard is the consumer of a partition; this is the newest state of it and of its group. `None`: the group has ended.
    Consume {
        partition: PartitionId,
        state: Option<(Arc<Group>, Arc<Partition>)>,
        switch: crate::state::data_groups::SwitchRole,
    },
    /// A group's last member has left it. If the shard has its consumers, they report what was not acknowledged.
    GroupLeft {
        spool: crate::state::spools::SpoolId,
        login: Principal,
    },
    /// The answer to `WaitForAllNodes`.
    AllNodesReached { id: RequestId },
    /// The log has dropped messages, for the counters of the node.
    MessagesDropped { reason: DropReason, copies: u64 },
    /// The stored ones among the messages that the log has dropped.
    MessagesDiscarded(crate::state::discards::Discards),
    /// The response to [`ControlRequest::Credit`]: the commands that all shards of the node may propose together.
    Credit(usize),
    /// Follows some [`ShardEvent::Backlog`]s of a broadcast. More come after [`ControlRequest::PortionTaken`].
    PortionSent,
    /// The newest state of a stream that the shard watches; `None` if it was deleted.
    StreamChanged {
        spool: SpoolId,
        state: Option<(Arc<Stream>, Arc<Partition>)>,
        positions: StoredPositions,
    },
    /// Precedes `Claimed` or `HandoverEnded`: an earlier connection of the session may have a will or message at this index, which
    /// not all subscribers have yet.
    PredecessorLogged { conn: ConnId, index: Index },
    /// Precedes `Claimed`: the connection asked for a persistent session, which a later one has. The session in `Claimed` is only
    /// for its CONNACK.
    SessionWithheld { conn: ConnId },
}
