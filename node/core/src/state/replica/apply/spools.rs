//! Appends to spools, and the progress of their consumers.
//!
//! The publisher's shard has matched and encoded the records. Wills are matched here, and messages that take only the log in
//! `publish_to_spools.rs`.

use std::ops::Range;

use crate::{
    ids::{Actor, FolderId, NodeId, SessionKey, SpaceId},
    protocol::{codec::QoS, reason::DropReason},
    state::{
        catalog::Catalog,
        data_groups::Relayed,
        groups::Groups,
        integrations::Integrations,
        replica::{
            ApplyBug, Delivery, Effect, FeatureLevel, Outcome, Replica, apply::CommandContext,
        },
        spools::{
            AtLimit, Block, ChunkInfo, PartitionId, SpoolId, SpoolLimits, SpoolLogin, SpoolOwners,
            SpoolRecord, Spools,
        },
    },
    time::ClusterTime,
};

/// What a copy of a will counts beside its topic and body.
pub(in crate::state::replica) const COPY_OVERHEAD: usize = 256;

impl Replica {
    /// A block for a spool that was removed meanwhile has no receiver, which is not a refusal.
    pub(super) fn append(
        &mut self,
        step: &mut CommandContext<'_>,
        partition: PartitionId,
        block: &Block,
    ) -> Outcome {
        let Some(space) = self.spools.space_of(partition) else {
            step.count_dropped(DropReason::SessionEnded, block.records.into());
            return Outcome::Unchanged;
        };
        let spool = partition.spool;
        self.note_expiring_records(spool, block);
        let owners = Owners {
            catalog: &self.catalog,
            groups: &self.groups,
            integrations: &self.integrations,
            level: self.level,
        };
        let at_limit = AtLimit::new(owners.holds(&space, spool));
        let evicts_all = self.level >= FeatureLevel::RELEASE_0_4
            && !self.bug.has(ApplyBug::EvictsOnlyIntegrations);
        let changes = change_spools(&mut self.spools, step.effects, |spools| match evicts_all {
            true => spools.append_evicting(partition, block, at_limit, &owners),
            false => spools.append(partition, block, at_limit),
        });
        // What a stream drops at its own limit is retention.
        if !spool.is_of_stream() {
            self.count_spool_drops(step, spool, changes.dropped);
        }
        for (victim, dropped) in changes.evicted {
            match victim.spool.is_of_stream() {
                true => self.count_evicted(victim.spool, dropped),
                false => self.count_spool_drops(step, victim.spool, dropped),
            }
            step.effects.push(Effect::SpoolChanged(victim.spool));
        }
        let sealed = changes.sealed.into_iter().map(Effect::ChunkSealed);
        step.effects.extend(sealed);
        step.effects.push(Effect::SpoolChanged(partition.spool));
        Outcome::Done(step.position)
    }

    pub(super) fn progress(
        &mut self,
        step: &mut CommandContext<'_>,
        partition: PartitionId,
        done: &[Range<u64>],
    ) -> Outcome {
        self.change_spools(step, |spools| spools.complete(partition, done));
        step.effects.push(Effect::SpoolChanged(partition.spool));
        Outcome::Done(step.position)
    }

    pub(super) fn skip_chunk(
        &mut self,
        step: &mut CommandContext<'_>,
        chunk: &ChunkInfo,
    ) -> Outcome {
        if self.data_groups.partition(chunk.partition).is_some() {
            self.data_groups
                .relay(chunk.partition.number, Relayed::SkipChunk(*chunk));
            return Outcome::Done(step.position);
        }
        let (offsets, spool) = ([chunk.offsets()], chunk.partition.spool);
        let partition = self.spools.partition(chunk.partition);
        let dropped = partition.map_or(0, |partition| partition.pending_in(&offsets));
        step.count_dropped(DropReason::Damaged, dropped);
        if spool.is_of_integration() {
            self.integrations
                .update_status(spool.backlog(), |status| status.dropped += dropped);
        }
        if spool.is_of_stream() && self.level >= FeatureLevel::RELEASE_0_7 {
            self.spools.note_lost_chunk(chunk);
        }
        self.progress(step, chunk.partition, &offsets)
    }

    /// `None` forgets the node's limits.
    pub(super) fn limit_spools(
        &mut self,
        step: &mut CommandContext<'_>,
        node: NodeId,
        limits: Option<SpoolLimits>,
    ) -> Outcome {
        let stored = self.largest_log_bytes();
        self.change_spools(step, |spools| spools.set_limits(node, limits, stored));
        self.relay_limits();
        Outcome::Done(step.position)
    }

    pub(super) fn report_disk(
        &mut self,
        step: &mut CommandContext<'_>,
        node: NodeId,
        share: u64,
    ) -> Outcome {
        if self.level < FeatureLevel::RELEASE_0_7 {
            return Outcome::Unchanged;
        }
        let stored = self.largest_log_bytes();
        self.change_spools(step, |spools| spools.set_disk_share(node, share, stored));
        self.relay_limits();
        Outcome::Done(step.position)
    }

    /// Whether a group, a backlog or dead letters hold publishers when they are full.
    pub fn holds_when_full(&self, spool: SpoolId) -> bool {
        let space = self.spools.space_of(spool.partition());
        space.is_some_and(|space| self.spool_owners().holds(&space, spool))
    }

    pub(super) fn append_will(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        will: &Delivery,
        time: ClusterTime,
    ) {
        let (topic, mut blocks) = (will.topic.as_str(), Vec::new());
        let holds = |spool| self.groups.holds(spool, &will.space, &self.catalog);
        self.groups
            .find(&will.space, topic, &self.catalog, |spool, group, name| {
                if will.qos == QoS::AtMostOnce && group.connected == 0 {
                    return;
                }
                let copied = if blocks.is_empty() {
                    0
                } else {
                    COPY_OVERHEAD + topic.len() + will.body.bytes()
                };
                if copied > *step.will_copy_bytes || self.refuses_will(spool) && holds(spool) {
                    step.report_discard(self.discard_of_spool(DropReason::SpoolFull, spool), 1);
                    return step.count_dropped(DropReason::SpoolFull, 1);
                }
                *step.will_copy_bytes -= copied;
                let record = SpoolRecord {
                    time,
                    wall: self.will_time(time).wall,
                    key: SpoolRecord::key_of(topic, &key.client_id.0),
                    qos: will.qos,
                    is_retained: will.is_retained,
                    topic: name,
                    body: will.body.at(time),
                };
                blocks.push((spool, record.to_block()));
            });
        for (spool, block) in blocks {
            self.append_to_spool(step, spool, &block);
        }
    }

    pub(super) fn count_spool_drops(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
        dropped: u64,
    ) {
        if dropped == 0 {
            return;
        }
        step.count_dropped(DropReason::SpoolFull, dropped);
        step.report_discard(self.discard_of_spool(DropReason::SpoolFull, spool), dropped);
        if spool.is_of_integration() {
            self.integrations
                .update_status(spool.backlog(), |status| status.dropped += dropped);
        }
    }

    pub(super) fn change_spools<T>(
        &mut self,
        step: &mut CommandContext<'_>,
        change: impl FnOnce(&mut Spools) -> T,
    ) -> T {
        change_spools(&mut self.spools, step.effects, change)
    }

    pub(super) fn spool_owners(&self) -> impl SpoolOwners {
        Owners {
            catalog: &self.catalog,
            groups: &self.groups,
            integrations: &self.integrations,
            level: self.level,
        }
    }

    /// Whether a spool that holds publishers refuses a will or an event. These cannot wait, so they are stored above the limit.
    pub(super) fn refuses_will(&self, spool: SpoolId) -> bool {
        match self.level >= FeatureLevel::RELEASE_0_4 {
            true => self.is_overfull(spool),
            false => self.spools.held().contains(&spool.partition()),
        }
    }
}

pub(super) fn change_spools<T>(
    spools: &mut Spools,
    effects: &mut Vec<Effect>,
    change: impl FnOnce(&mut Spools) -> T,
) -> T {
    // One change only adds or only removes.
    let counts = |spools: &Spools| (spools.held().len(), spools.overfull().len());
    let before = counts(spools);
    let result = change(spools);
    if counts(spools) != before {
        effects.push(Effect::HeldSpoolsChanged);
    }
    result
}

struct Owners<'a> {
    catalog: &'a Catalog,
    groups: &'a Groups,
    integrations: &'a Integrations,
    level: FeatureLevel,
}

impl SpoolOwners for Owners<'_> {
    fn tenant(&self, _: SpoolId, space: &SpaceId) -> Option<FolderId> {
        self.catalog.folder(self.catalog.get(&space.id())?)
    }

    fn login(&self, spool: SpoolId) -> SpoolLogin {
        let login = self.groups.get(spool).and_then(|group| group.login());
        match login.map(|login| login.actor) {
            Some(Actor::User(id)) => SpoolLogin::User(id),
            Some(Actor::Device(_)) => SpoolLogin::Devices,
            Some(Actor::Registry | Actor::Broker) | None => SpoolLogin::Space,
        }
    }

    fn holds(&self, space: &SpaceId, spool: SpoolId) -> bool {
        if !spool.is_of_integration() {
            return self.groups.holds(spool, space, self.catalog);
        }
        // Below level 8, dead letters drop their oldest even under `hold`.
        let backlog = match self.level >= FeatureLevel::RELEASE_0_4 {
            true => spool.backlog(),
            false => spool,
        };
        let integration = self.integrations.of_spool(backlog);
        integration.is_some_and(|one| one.settings.at_limit == AtLimit::HoldPublishers)
    }
}
