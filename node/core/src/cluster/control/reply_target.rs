//! Who gets the answer to a command that control proposed.
//!
//! The proposer keeps a target for each unanswered command, and gives it back when this node has applied the command.

use crate::{
    cluster::shard_messages::RequestId,
    ids::{Incarnation, NodeId, ResourceId, ShardId},
    state::data_groups::DataGroupId,
};

/// Numbers the commands that a SUBSCRIBE waits for: each time that this node becomes interested in a filter, and each
/// change of a persistent session's subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InterestNumber(pub(super) u64);

/// Who gets the answer to a command.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReplyTarget {
    /// A connection, by the number of its claim in [`super::pending_claims::PendingClaims`].
    Claim(u64),
    /// [`super::pending_releases`].
    Release,
    /// The shard of a publisher.
    Publish {
        shard: ShardId,
        id: RequestId,
    },
    /// The shard that appends to a spool.
    Append {
        shard: ShardId,
        id: RequestId,
    },
    /// The shard of a connection that changed its persistent session, or gave its session up.
    SessionUpdate {
        shard: ShardId,
        id: RequestId,
    },
    /// The SUBSCRIBEs that wait for this command.
    Interest(InterestNumber),
    /// [`super::local_interest`], for the end of an interest.
    InterestEnd,
    /// [`super::retained_scans`].
    RetainedScan,
    Duty(Duty),
    GroupDuty(GroupDuty),
    /// The API or the local socket, by the `reply` of [`super::Control::handle_command`].
    Api(u64),
    Nobody,
}

/// A command that the leader has to propose; see [`super::leader_duties`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Duty {
    /// End a node's incarnation.
    EndNode(Incarnation),
    /// Remove some of what an ended incarnation left.
    Sweep(Incarnation),
    /// Remove some of what a deleted resource left.
    Purge(ResourceId),
    /// End persistent sessions whose time is over, and give changed limits to others.
    Expire,
    /// Give the slot of a former member back.
    ForgetNode(NodeId),
    RaiseLevel,
    AdvanceClock,
    /// Step the clock before this node serves. Every node does this, not only the leader.
    SynchronizeClock,
    LimitSpaces,
}

/// A command for data groups that is proposed once at a time; see [`super::data_group_duties`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupDuty {
    Report(DataGroupId),
    Resign(DataGroupId),
    Switch,
}
