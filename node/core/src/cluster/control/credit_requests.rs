//! Shards that wait for credit to propose more messages; see `shard/log_credit.rs`.
//!
//! Part of a running incarnation.

use std::collections::VecDeque;

use crate::{
    cluster::{control::Context, shard_messages::ShardEvent},
    ids::ShardId,
    limits::{PROPOSER_BYTES, PROPOSER_QUEUE},
};

/// Credit is granted at once below this part of the proposer's bounds.
const PROPOSER_SHARE: usize = 4;

/// At most one of each shard, with the number of the last command that was proposed before it.
#[derive(Debug, Default)]
pub(super) struct CreditRequests(VecDeque<(ShardId, u64)>);

impl CreditRequests {
    pub(super) fn add(&mut self, context: &Context<'_>, shard: ShardId) {
        self.0.push_back((shard, context.proposer.submitted()));
    }

    /// Also grants once all earlier commands are applied, since commands that need no credit may keep the proposer long.
    pub(super) fn grant_due(&mut self, context: &mut Context<'_>) {
        while let Some(&(shard, last)) = self.0.front() {
            let proposer = &context.proposer;
            let is_short = proposer.len() < PROPOSER_QUEUE / PROPOSER_SHARE
                && proposer.bytes() < PROPOSER_BYTES / PROPOSER_SHARE;
            if !is_short && proposer.answered() < last {
                return;
            }
            self.0.pop_front();
            context.send_to_shard(shard, ShardEvent::Credit);
        }
    }
}
