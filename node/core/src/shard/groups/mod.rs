//! Shared subscriptions on a shard, which can have three roles for a group.
//!
//! As a publisher's shard it encodes messages into blocks for the spool (`shard::appends`). As the group's consumer it reads
//! the spool and chooses a member for each record (`consumer`, `dispatch`). As a member's shard it sends records to the
//! client (`membership`, `members`). The last two exchange an `envelope` over the links, so they may be on any nodes.

mod consumer;
mod dispatch;
mod envelope;
mod held_members;
mod members;
mod membership;
mod suspension;
mod withheld_records;

#[cfg(test)]
mod consumer_test;
#[cfg(test)]
mod held_members_test;

use std::collections::{BTreeMap, BTreeSet};

use crate::{state::spools::PartitionId, time::Moment};

use super::appends::{Appends, TrackedAppends};
use consumer::Consumer;
use envelope::Receipts;
use membership::Membership;

/// Work is collected during a round of the driver, and done in [`super::Shard::finish_round`].
#[derive(Debug, Default)]
pub(super) struct ShardGroups {
    pub(super) appends: Appends,
    pub(super) tracked: TrackedAppends,
    consumers: BTreeMap<PartitionId, Consumer>,
    /// Consumers that may have something to send or to commit.
    due: BTreeSet<PartitionId>,
    /// When all of them are due.
    wake_at: Option<Moment>,
    /// While the node drains, until when the consumers wait for outstanding acknowledgements.
    drain_until: Option<Moment>,
    /// By the slot of each connection that is a member.
    memberships: BTreeMap<u32, Membership>,
    receipts: Receipts,
    /// Envelopes from this shard to itself.
    local: Vec<Vec<u8>>,
}

impl ShardGroups {
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        if self.has_work() {
            return Some(Moment(0));
        }
        let timers = [self.wake_at, self.drain_until, self.tracked.next_deadline()];
        timers.into_iter().flatten().min()
    }

    /// Since when the publishes of a member are skipped.
    pub(super) fn passed_over_since(&self, slot: u32) -> Option<Moment> {
        self.memberships.get(&slot)?.passed_over_since
    }

    /// Whether a connection has messages on their way to a data group.
    pub(super) fn has_unanswered_appends(&self, of: super::connection::ConnectionRef) -> bool {
        self.tracked.has_unanswered(of)
    }

    /// Whether spools may be in other logs than the metadata log.
    pub(super) fn tracks_appends(&self) -> bool {
        self.tracked.is_on
    }

    pub(super) fn delays_drain(&self) -> bool {
        self.drain_until.is_some() || self.tracked.has_releases()
    }

    /// This incarnation of the node has ended.
    pub(super) fn clear(&mut self) {
        let mut appends = std::mem::take(&mut self.appends);
        appends.clear();
        *self = Self {
            appends,
            ..Self::default()
        };
    }

    #[inline]
    fn has_work(&self) -> bool {
        !(self.appends.is_idle()
            && self.due.is_empty()
            && self.receipts.is_empty()
            && self.local.is_empty())
    }
}
