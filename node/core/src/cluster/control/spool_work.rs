//! What control does for spools: it proposes appends and this node's limits, and keeps its consumers up to date.
//!
//! Part of a running incarnation. A consumer is told once, after the last of the entries that are being applied.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    cluster::{
        control::{Context, reply_target::ReplyTarget},
        shard_messages::{RequestId, ShardEvent},
    },
    ids::{Incarnation, ShardId},
    state::{
        replica::{Command, Lane, Outcome, Refusal},
        spools::SpoolId,
    },
};

#[derive(Debug, Default)]
pub(super) struct SpoolWork {
    changed: BTreeSet<SpoolId>,
    has_proposed_limits: bool,
}

impl SpoolWork {
    pub(super) fn handle_changed(&mut self, spool: SpoolId) {
        self.changed.insert(spool);
    }

    pub(super) fn send_changes(&mut self, context: &mut Context<'_>, own: Incarnation) {
        while let Some(spool) = self.changed.pop_first() {
            let (group, partition) = (context.state.groups().get(spool), spool.partition());
            if group.is_some_and(|group| group.consumer != Some(own)) {
                continue;
            }
            let state = group.zip(context.state.spools().partition(partition));
            let state = state.map(|(group, records)| (Arc::clone(group), Arc::clone(records)));
            let shard = spool.0.index().0 % u64::from(context.config.shards);
            context.send_to_shard(
                ShardId(shard as u8),
                ShardEvent::Consume { partition, state },
            );
        }
    }

    /// Not before the first group, which also shows that all nodes know the command.
    pub(super) fn propose_limits(&mut self, context: &mut Context<'_>) {
        if self.has_proposed_limits || context.state.groups().is_empty() {
            return;
        }
        let (node, limits) = (context.config.node, context.config.spool_limits);
        let command = Command::LimitSpools { node, limits };
        // If too many commands wait, it is tried again after the next input.
        self.has_proposed_limits = context.state.spools().limits_of(node) == Some(limits)
            || context
                .proposer
                .submit(Lane::Work, command, ReplyTarget::Nobody)
                .is_ok();
    }
}

pub(super) fn propose_append(
    context: &mut Context<'_>,
    (shard, id): (ShardId, RequestId),
    append: Command,
    is_optional: bool,
) {
    let proposer = &mut *context.proposer;
    let refusal = if context.disks_full {
        Refusal::DiskFull
    } else if is_optional && proposer.is_half_full() {
        Refusal::Overloaded
    } else {
        match proposer.submit(Lane::Work, append, ReplyTarget::Append { shard, id }) {
            Ok(()) => return,
            Err(_) => Refusal::Overloaded,
        }
    };
    let outcome = Outcome::Refused(refusal);
    context.send_to_shard(shard, ShardEvent::AppendResult { id, outcome });
}
