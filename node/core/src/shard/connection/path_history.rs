//! By which paths the messages of a connection went lately, so that a topic does not change its path while messages are
//! under way ([`crate::shard::paths`]).

use crate::{
    ids::{Index, NodeSet},
    session::UnansweredPublishes,
    shard::cluster_view::RemoteReceivers,
};

/// The paths that a connection's messages took lately.
#[derive(Debug, Default)]
pub(in crate::shard) struct PathHistory {
    /// Topics whose messages went by the log and may not be applied everywhere.
    pub(in crate::shard) logged: u64,
    /// The newest index of those.
    logged_at: Index,
    /// How many of them the log has not answered.
    pub(in crate::shard) storing: u32,
    /// Topics whose messages went by the links and may not be taken everywhere. All bits until a first message goes by
    /// the log: before, no topic needs a hash.
    linked: u64,
    /// Who got those.
    linked_to: RemoteReceivers,
    /// Whether any message went by the log.
    pub(in crate::shard) stores: bool,
    pub(in crate::shard) tail: Option<LoggedTail>,
    /// The index of the last will or message of an earlier connection, and the nodes that are not known to have applied it.
    pub(in crate::shard) predecessor: (Index, NodeSet),
}

/// A connection's last message in the metadata log that an append to a spool could overtake, until it is acknowledged.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct LoggedTail {
    /// Its number in [`UnansweredPublishes`].
    pub(in crate::shard) number: u32,
    /// How many messages in a row, up to this one, took the log only to follow an earlier one.
    pub(in crate::shard) followers: u16,
    /// Apply gives this message, or an earlier one of the tail, to spools.
    pub(in crate::shard) is_spooled: bool,
    /// Control has no memory left for further blocked messages of the connection.
    pub(in crate::shard) is_blocked: bool,
}

/// What a publish has to wait for before it may change the path of its topic.
pub(in crate::shard) enum PathDecision {
    Go,
    /// The answers of the log to earlier messages.
    AwaitStored,
    /// That every node has applied this index.
    AwaitApplied(Index),
    /// That these have taken all that was sent to them before.
    AwaitTaken(RemoteReceivers),
}

impl PathHistory {
    /// Whether a message may go by the links; `topic` has its bits.
    pub(in crate::shard) fn decide_links(&mut self, topic: u64) -> PathDecision {
        if self.logged & topic != topic {
            PathDecision::Go
        } else if self.storing > 0 {
            PathDecision::AwaitStored
        } else if self.logged_at == Index::default() {
            self.logged = 0;
            PathDecision::Go
        } else {
            PathDecision::AwaitApplied(self.logged_at)
        }
    }

    /// Whether a message may go by the log.
    pub(in crate::shard) fn decide_log(&mut self, topic: u64) -> PathDecision {
        if self.linked & topic != topic || self.linked_to.is_empty() {
            PathDecision::Go
        } else {
            PathDecision::AwaitTaken(self.linked_to)
        }
    }

    pub(in crate::shard) fn linked_to(&self) -> RemoteReceivers {
        self.linked_to
    }

    pub(in crate::shard) fn add_linked(&mut self, topic: u64, receivers: RemoteReceivers) {
        self.linked |= topic;
        self.linked_to.shards.0 |= receivers.shards.0;
        self.linked_to.nodes.0 |= receivers.nodes.0;
    }

    pub(in crate::shard) fn add_logged(&mut self, topic: u64) {
        self.stores = true;
        self.logged |= topic;
        self.storing += 1;
    }

    /// The log has one of the messages, at this index if it is known.
    pub(in crate::shard) fn mark_logged(&mut self, index: Option<Index>) {
        self.storing = self.storing.saturating_sub(1);
        self.logged_at = self.logged_at.max(index.unwrap_or_default());
    }

    /// Forgets the tail once it is acknowledged, and returns whether it has just done so.
    #[inline]
    pub(in crate::shard) fn end_tail(&mut self, unanswered: &UnansweredPublishes) -> bool {
        let ended = self.tail.take_if(|tail| !unanswered.contains(tail.number));
        ended.is_some()
    }

    /// Every node has applied the messages by the log.
    pub(in crate::shard) fn mark_applied(&mut self) {
        if self.storing == 0 {
            self.logged = 0;
            self.logged_at = Index::default();
        }
    }

    /// Every receiver has the messages by the links.
    pub(in crate::shard) fn mark_taken(&mut self) {
        self.linked = 0;
        self.linked_to = RemoteReceivers::default();
    }
}
