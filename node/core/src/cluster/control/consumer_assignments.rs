//! What control does for spools: it proposes this node's limits, and keeps its consumers and forwarders up to date.
//!
//! Part of a running incarnation. A consumer is told once, after the last of the entries that are being applied.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use imbl::ordset::DiffItem;

use crate::{
    cluster::{
        control::{
            Context, ControlBug, Output, reply_target::ReplyTarget, stream_watches::StreamWatches,
        },
        shard_messages::ShardEvent,
    },
    forwarding::{self, Assignment},
    ids::{Incarnation, ShardId},
    state::{
        data_groups::{Relayed, SwitchRole},
        groups::Group,
        replica::{Command, FeatureLevel, Lane},
        spools::{Generation, HeldPartitions, Partition, PartitionId, SpoolId, SpoolLimits},
    },
    time::Moment,
};

const DISK_CHECK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct ConsumerAssignments {
    changed: BTreeSet<SpoolId>,
    /// Every partitioned spool counts as changed.
    has_data_group_changed: bool,
    /// The partitions of integrations that this node forwards.
    forwarded: BTreeSet<PartitionId>,
    /// The partitions of partitioned groups that this node dispatches.
    dispatched: BTreeSet<PartitionId>,
    /// As the forwarders know them.
    held: HeldPartitions,
    proposed_limits: Option<SpoolLimits>,
    next_disk_check: Moment,
    pub(super) streams: StreamWatches,
}

impl ConsumerAssignments {
    pub(super) fn handle_changed(&mut self, spool: SpoolId) {
        self.changed.insert(spool);
    }

    pub(super) fn handle_data_group_changed(&mut self) {
        self.has_data_group_changed = true;
    }

    pub(super) fn send_changes(&mut self, context: &mut Context<'_>, own: Incarnation) {
        // A shared limit can release dead letters that have not changed themselves.
        let held = context.state.spools().held();
        if !self.forwarded.is_empty() && !self.held.ptr_eq(held) {
            let changed = self
                .held
                .diff(held)
                .map(|(DiffItem::Add(id) | DiffItem::Remove(id))| id.spool);
            let dead_letters =
                changed.filter(|spool| spool.is_of_integration() && *spool == spool.dead_letters());
            self.changed.extend(dead_letters.map(SpoolId::backlog));
            self.held = held.clone();
        }
        if std::mem::take(&mut self.has_data_group_changed) {
            self.changed.extend(
                context
                    .state
                    .data_groups()
                    .layouts()
                    .map(|(spool, _)| spool),
            );
        }
        while let Some(spool) = self.changed.pop_first() {
            if spool.is_of_stream() {
                self.streams.send_change(context, spool);
            } else if spool.is_of_integration() {
                self.send_assignments(context, own, spool);
            } else {
                send_undivided(context, own, spool);
                self.send_divided(context, own, spool);
            }
        }
    }

    /// The outputs for the end of the incarnation.
    pub(super) fn resignations(&self) -> impl Iterator<Item = Output> {
        self.forwarded.iter().map(|&partition| Output::Forward {
            partition,
            assignment: None,
        })
    }

    fn send_divided(&mut self, context: &mut Context<'_>, own: Incarnation, spool: SpoolId) {
        let state = context.state;
        for partition in candidates(context, &self.dispatched, spool)
            .into_iter()
            .filter(|id| *id != spool.partition())
        {
            let records = state
                .groups()
                .get(spool)
                .cloned()
                .zip(own_records(context, own, partition));
            let Some((group, _)) = &records else {
                if self.dispatched.remove(&partition) {
                    consume(context, partition, None);
                }
                continue;
            };
            let remote = state
                .data_groups()
                .group_of(partition)
                .zip(state.data_groups().partition(partition));
            let is_first =
                remote.is_some_and(|(host, remote)| host.consumer_since <= remote.created);
            if self.dispatched.insert(partition)
                && is_first
                && !context.bug.has(ControlBug::Qos0Inherited)
            {
                // A consumer drops the QoS 0 records that it finds at its start, as if a predecessor had sent them.
                consume(
                    context,
                    partition,
                    Some((Arc::clone(group), Arc::new(Partition::new(partition)))),
                );
            }
            consume(context, partition, records);
        }
    }

    fn send_assignments(&mut self, context: &mut Context<'_>, own: Incarnation, spool: SpoolId) {
        let (state, integrations) = (context.state, context.state.integrations());
        for partition in candidates(context, &self.forwarded, spool) {
            let backlog = match context.bug.has(ControlBug::EveryNodeForwards) {
                true => state.spools().partition(partition).cloned(),
                false => own_records(context, own, partition),
            };
            let assignment = match (
                integrations
                    .of_spool(spool)
                    .filter(|one| !one.lacks_connection()),
                integrations.status(spool),
                backlog,
            ) {
                (Some(integration), Some(_), Some(_))
                    if !integration.is_paused && awaits_removal(context, partition) =>
                {
                    continue;
                }
                (Some(integration), Some(status), Some(backlog)) => {
                    self.forwarded.insert(partition);
                    self.held = state.spools().held().clone();
                    Some(Assignment {
                        integration: Arc::clone(integration),
                        owner: own,
                        partition,
                        backlog,
                        health: state
                            .data_groups()
                            .health_of(partition)
                            .unwrap_or(&status.health)
                            .clone(),
                        switch: switch_role(context, partition),
                        are_dead_letters_full: state.are_dead_letters_full(spool),
                        share: forwarding::share(self.forwarded.len()),
                        feeds_replay: partition.number == 0
                            && (state.streams().is_replaying(spool)
                                || state.is_sending_retained(spool)),
                        // A data group can have the first records of a replay before this node has applied its start.
                        counts_replays: state.streams().replay(spool).is_some()
                            || state
                                .streams()
                                .of_space(&integration.space)
                                .next()
                                .is_some(),
                    })
                }
                _ if self.forwarded.remove(&partition) => None,
                _ => continue,
            };
            context.outputs.push_back(Output::Forward {
                partition,
                assignment,
            });
        }
    }

    /// Below feature level 11, the settings wait for the first group or integration, which shows that all nodes know the command.
    pub(super) fn propose_limits(&mut self, context: &mut Context<'_>) {
        let (node, mut limits) = (context.config.node, context.config.spool_limits);
        if context.state.level() >= FeatureLevel::RELEASE_0_7 {
            self.propose_disk_share(context);
        } else if context.state.groups().is_empty()
            && context.state.integrations().routes().is_empty()
        {
            return;
        }
        let spools = context.state.spools();
        if !spools.follows_disks() {
            // A setting that is removed before the limits follow the disks must drop no backlog.
            let former = spools.limits_of(node).unwrap_or_default();
            limits = limits.or(former.largest(SpoolLimits::default()));
        }
        if self.proposed_limits == Some(limits) {
            return;
        }
        let command = Command::LimitSpools { node, limits };
        // If too many commands wait, it is tried again after the next input.
        let is_proposed = context.state.spools().limits_of(node) == Some(limits)
            || context
                .proposer
                .submit(Lane::Work, command, ReplyTarget::Nobody)
                .is_ok();
        self.proposed_limits = is_proposed.then_some(limits);
    }

    fn propose_disk_share(&mut self, context: &mut Context<'_>) {
        let Some(share) = context
            .disk_share
            .filter(|_| context.now >= self.next_disk_check)
        else {
            return;
        };
        self.next_disk_check = context.now + DISK_CHECK_PERIOD;
        let (node, stored) = (context.config.node, context.state.largest_log_bytes());
        if context
            .state
            .spools()
            .is_disk_share_due(node, share, stored)
        {
            let command = Command::ReportDisk { node, share };
            // The next check repeats a report that was refused.
            let _full = context
                .proposer
                .submit(Lane::Work, command, ReplyTarget::Nobody);
        }
    }
}

/// The consumer of a group's partition in the metadata log runs for as long as the group exists. While that partition waits for a
/// former generation, the consumer is not told of its records.
fn send_undivided(context: &mut Context<'_>, own: Incarnation, spool: SpoolId) {
    let (group, layout) = (
        context.state.groups().get(spool),
        context.state.data_groups().layout(spool),
    );
    let waits = layout.current == Generation::UNDIVIDED
        && !context
            .state
            .consumed_partitions(spool)
            .any(|id| id == spool.partition());
    if waits || group.is_some_and(|group| group.consumer != Some(own)) {
        return;
    }
    let records = context.state.spools().partition(spool.partition());
    consume(
        context,
        spool.partition(),
        group.cloned().zip(records.cloned()),
    );
}

fn consumed(context: &Context<'_>, spool: SpoolId) -> impl Iterator<Item = PartitionId> + use<> {
    let is_early = context.bug.has(ControlBug::NewGenerationFirst);
    let early = context.state.data_groups().layout(spool).current.ids(spool);
    let consumed = context.state.consumed_partitions(spool);
    consumed
        .filter(move |_| !is_early)
        .chain(early.filter(move |_| is_early))
}

fn switch_role(context: &Context<'_>, id: PartitionId) -> SwitchRole {
    let (state, groups) = (context.state, context.state.data_groups());
    let Some(former) = groups
        .layout(id.spool)
        .former
        .filter(|_| state.level() >= FeatureLevel::RELEASE_0_5)
    else {
        return SwitchRole::default();
    };
    // A data group takes the last appends before it applies the close.
    let has_all_records = groups.group_of(id).is_none_or(|group| {
        let stored = context
            .stores
            .state(group.id)
            .and_then(|store| store.store().partitions.get(&id));
        stored.is_some_and(|stored| stored.is_closed)
    });
    SwitchRole {
        is_closed: id.generation() == former && has_all_records,
        blocked: state.blocked_keys(id),
    }
}

/// The partitions of a spool that this node runs a consumer for, or may have to.
fn candidates(
    context: &Context<'_>,
    running: &BTreeSet<PartitionId>,
    spool: SpoolId,
) -> Vec<PartitionId> {
    let running = running
        .range(spool.partition()..)
        .take_while(|id| id.spool == spool);
    running
        .copied()
        .filter(|id| consumed(context, spool).all(|other| other != *id))
        .chain(consumed(context, spool))
        .collect()
}

/// The records of a partition, if this node is to consume them now.
fn own_records(context: &Context<'_>, own: Incarnation, id: PartitionId) -> Option<Arc<Partition>> {
    let groups = context.state.data_groups();
    if context.state.consumer_of(id) != Some(own)
        || consumed(context, id.spool).all(|other| other != id)
    {
        return None;
    }
    let log = match groups.group_of(id) {
        None => context.state,
        Some(group) if group.is_resigning() => return None,
        Some(group) => context.stores.state(group.id).filter(|store| {
            store.store().relayed >= group.consumer_since
                || context.bug.has(ControlBug::ConsumerStartsEarly)
        })?,
    };
    log.spools().partition(id).cloned()
}

/// Whether records have become dead letters, and this node's store still has them. A skip ends the forwarder's backoff, so it must
/// learn of both at once, or it would retry the skipped message and wait again.
fn awaits_removal(context: &Context<'_>, id: PartitionId) -> bool {
    let Some(group) = context.state.data_groups().group_of(id) else {
        return false;
    };
    let applied = context.stores.state(group.id);
    let mut rest = group
        .relay
        .iter_from(applied.map_or(0, |store| store.store().relayed));
    rest.any(|command| matches!(command, Relayed::Complete { partition, dead: 1.., .. } if *partition == id))
}

pub(super) fn consumer_shard(context: &Context<'_>, spool: SpoolId) -> ShardId {
    ShardId((spool.0.index().0 % u64::from(context.config.shards)) as u8)
}

fn consume(
    context: &mut Context<'_>,
    partition: PartitionId,
    state: Option<(Arc<Group>, Arc<Partition>)>,
) {
    let switch = switch_role(context, partition);
    context.send_to_shard(
        consumer_shard(context, partition.spool),
        ShardEvent::Consume {
            partition,
            state,
            switch,
        },
    );
}
