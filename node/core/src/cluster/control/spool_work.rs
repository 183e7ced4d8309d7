//! What control does for spools: it proposes appends and this node's limits, and keeps its consumers up to date.
//!
//! Part of a running incarnation. A consumer is told once, after the last of the entries that are being applied.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    cluster::{
        control::{Context, ControlBug, Output, reply_target::ReplyTarget},
        shard_messages::{RequestId, ShardEvent},
    },
    forwarding::{self, Assignment},
    ids::{Incarnation, ShardId},
    state::{
        replica::{Command, Lane, Outcome, Refusal},
        spools::{HeldPartitions, SpoolId},
    },
};

#[derive(Debug, Default)]
pub(super) struct SpoolWork {
    changed: BTreeSet<SpoolId>,
    /// The backlogs of the integrations that this node forwards.
    forwarded: BTreeSet<SpoolId>,
    /// As the forwarders know them.
    held: HeldPartitions,
    has_proposed_limits: bool,
}

impl SpoolWork {
    pub(super) fn handle_changed(&mut self, spool: SpoolId) {
        self.changed.insert(spool);
    }

    pub(super) fn send_changes(&mut self, context: &mut Context<'_>, own: Incarnation) {
        // A shared limit can release dead letters that have not changed themselves.
        let held = context.state.spools().held();
        if !self.forwarded.is_empty() && self.held != *held {
            self.held = held.clone();
            self.changed.extend(&self.forwarded);
        }
        while let Some(spool) = self.changed.pop_first() {
            if spool.is_of_integration() {
                self.send_assignment(context, own, spool);
                continue;
            }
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

    /// The outputs for the end of the incarnation.
    pub(super) fn resignations(&self) -> impl Iterator<Item = Output> {
        self.forwarded.iter().map(|&spool| Output::Forward {
            spool,
            assignment: None,
        })
    }

    fn send_assignment(&mut self, context: &mut Context<'_>, own: Incarnation, spool: SpoolId) {
        let integrations = context.state.integrations();
        let status = integrations.status(spool).filter(|status| {
            status.owner == Some(own) || context.bug.has(ControlBug::EveryNodeForwards)
        });
        let backlog = context.state.spools().partition(spool.partition());
        let assignment = match (integrations.of_spool(spool), status, backlog) {
            (Some(integration), Some(status), Some(backlog)) => {
                self.forwarded.insert(spool);
                self.held = context.state.spools().held().clone();
                Some(Assignment {
                    integration: Arc::clone(integration),
                    owner: own,
                    backlog: Arc::clone(backlog),
                    health: status.health.clone(),
                    are_dead_letters_full: context.state.are_dead_letters_full(spool),
                    share: forwarding::share(self.forwarded.len()),
                })
            }
            _ if self.forwarded.remove(&spool) => None,
            _ => return,
        };
        context
            .outputs
            .push_back(Output::Forward { spool, assignment });
    }

    /// Not before the first group or integration, which also shows that all nodes know the command.
    pub(super) fn propose_limits(&mut self, context: &mut Context<'_>) {
        if self.has_proposed_limits
            || context.state.groups().is_empty() && context.state.integrations().is_empty()
        {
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
