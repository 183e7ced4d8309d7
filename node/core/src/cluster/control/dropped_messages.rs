//! Messages that apply has dropped by commands of this node, so that one node of the cluster counts each of them.
//!
//! Part of a running incarnation. The first shard adds them to its counters.

use crate::{
    cluster::{control::Context, shard_messages::ShardEvent},
    ids::ShardId,
    protocol::reason::DropReason,
    state::discards::Discards,
};

/// The drops of the entries that are being applied.
#[derive(Debug, Default)]
pub(super) struct DroppedMessages {
    /// The counts are in the order of [`DropReason::ALL`].
    copies: [u64; DropReason::ALL.len()],
    pub(super) discards: Discards,
}

impl DroppedMessages {
    pub(super) fn add(&mut self, reason: DropReason, copies: u64) {
        self.copies[reason as usize] += copies;
    }

    /// Sends the sums to the shard, once for all entries.
    pub(super) fn send(&mut self, context: &mut Context<'_>) {
        for (reason, copies) in DropReason::ALL.into_iter().zip(&mut self.copies) {
            let copies = std::mem::take(copies);
            if copies > 0 {
                context.send_to_shard(ShardId(0), ShardEvent::MessagesDropped { reason, copies });
            }
        }
        if !self.discards.is_empty() {
            let discards = std::mem::take(&mut self.discards);
            context.send_to_shard(ShardId(0), ShardEvent::MessagesDiscarded(discards));
        }
    }
}
