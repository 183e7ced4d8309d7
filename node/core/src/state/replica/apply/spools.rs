//! Appends to spools, and the progress of their consumers.
//!
//! The publisher's shard has matched and encoded the records. Only wills are matched here, since apply publishes them.

use std::ops::Range;

use crate::{
    ids::{NodeId, SessionKey},
    protocol::{codec::QoS, reason::DropReason},
    state::{
        replica::{Delivery, Effect, Outcome, Replica, apply::CommandContext},
        spools::{AtLimit, Block, PartitionId, SpoolId, SpoolLimits, SpoolRecord, Spools},
    },
    time::ClusterTime,
};

/// What a copy of a will counts beside its topic and body.
const COPY_OVERHEAD: usize = 256;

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
        let holds_publishers = match spool.is_of_integration() {
            // Nothing holds dead letters back.
            true => self
                .integrations
                .of_spool(spool)
                .is_some_and(|one| one.settings.at_limit == AtLimit::HoldPublishers),
            false => self.catalog.holds_publishers(&space),
        };
        let at_limit = match holds_publishers {
            true => AtLimit::HoldPublishers,
            false => AtLimit::DropOldest,
        };
        let changes = self.change_spools(step, |spools| spools.append(partition, block, at_limit));
        self.count_spool_drops(step, spool, changes.dropped);
        for (victim, dropped) in changes.evicted {
            self.count_spool_drops(step, victim.spool, dropped);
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

    /// `None` forgets the node's limits.
    pub(super) fn limit_spools(
        &mut self,
        step: &mut CommandContext<'_>,
        node: NodeId,
        limits: Option<SpoolLimits>,
    ) -> Outcome {
        self.change_spools(step, |spools| spools.set_limits(node, limits));
        Outcome::Done(step.position)
    }

    /// A will cannot wait, so it is left out of a spool that holds publishers.
    pub(super) fn append_will(
        &mut self,
        step: &mut CommandContext<'_>,
        key: &SessionKey,
        will: &Delivery,
        time: ClusterTime,
    ) {
        let (topic, mut blocks) = (will.topic.as_str(), Vec::new());
        let holds_publishers = || self.catalog.holds_publishers(&will.space);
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
                if copied > *step.will_copy_bytes
                    || self.spools.held().contains(&spool.partition()) && holds_publishers()
                {
                    return step.count_dropped(DropReason::SpoolFull, 1);
                }
                *step.will_copy_bytes -= copied;
                let record = SpoolRecord {
                    time,
                    key: SpoolRecord::key_of(topic, &key.client_id.0),
                    qos: will.qos,
                    is_retained: will.is_retained,
                    topic: name,
                    body: will.body.at(time),
                };
                blocks.push((spool.partition(), record.to_block()));
            });
        for (partition, block) in blocks {
            self.append(step, partition, &block);
        }
    }

    pub(super) fn count_spool_drops(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
        dropped: u64,
    ) {
        step.count_dropped(DropReason::SpoolFull, dropped);
        if dropped > 0 && spool.is_of_integration() {
            self.integrations
                .update_status(spool.backlog(), |status| status.dropped += dropped);
        }
    }

    pub(super) fn change_spools<T>(
        &mut self,
        step: &mut CommandContext<'_>,
        change: impl FnOnce(&mut Spools) -> T,
    ) -> T {
        // One change only adds or only removes.
        let held = self.spools.held().len();
        let result = change(&mut self.spools);
        if self.spools.held().len() != held {
            step.effects.push(Effect::HeldSpoolsChanged);
        }
        result
    }
}
