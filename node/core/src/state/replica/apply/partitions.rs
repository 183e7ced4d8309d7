//! Spools get their generations, and records reach the partition of their key.
//!
//! A switch copies no record: it closes the present generation and opens the next one, where a key is consumed once the former
//! has no record of it.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use crate::{
    ids::{Incarnation, LogPosition, ResourceId},
    state::{
        data_groups::{
            DataGroup, Layout, PartitionPolicy, PartitionStatus, Relayed, RemainingKeys,
            RemotePartition, Switch,
        },
        integrations::Health,
        replica::{
            ApplyBug, Effect, FeatureLevel, Replica,
            apply::{CommandContext, spools::change_spools},
        },
        spools::{AtLimit, Block, Generation, PartitionId, SpoolId, SpoolOwners},
    },
};

impl Replica {
    /// Appends records that apply has made to the current generation of a spool.
    pub(super) fn append_to_spool(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
        block: &Block,
    ) {
        self.append_or_relay(step, spool, block, self.data_groups.relay_limit());
    }

    /// Drops the records for a data group whose relay has more than `relay_limit` bytes.
    pub(super) fn append_or_relay(
        &mut self,
        step: &mut CommandContext<'_>,
        spool: SpoolId,
        block: &Block,
        relay_limit: usize,
    ) {
        let generation = self.data_groups.layout(spool).current;
        if generation == Generation::UNDIVIDED {
            self.append(step, spool.partition(), block);
            return;
        }
        for mut part in generation.split(spool, block) {
            if self.bug.has(ApplyBug::WrongPartition) {
                part.partition.number = 0;
            }
            match self.data_groups.group_of(part.partition) {
                None => _ = self.append(step, part.partition, &part.block),
                Some(group) if group.relay.bytes() > relay_limit => {
                    self.count_spool_drops(step, spool, part.block.records.into())
                }
                Some(_) => self.data_groups.relay(
                    part.partition.number,
                    Relayed::Append(part.partition, part.block),
                ),
            }
        }
    }

    /// Completes records of an integration, `dead` of which have become dead letters and `filtered` had no result. Returns how
    /// many were delivered, unless a data group will report that.
    pub(super) fn complete_forwarded(
        &mut self,
        step: &mut CommandContext<'_>,
        partition: PartitionId,
        done: &[Range<u64>],
        dead: u64,
        filtered: u64,
    ) -> u64 {
        if let Some(records) = self.spools.partition(partition) {
            let pending = records.pending_in(done);
            self.progress(step, partition, done);
            return pending.saturating_sub(dead + filtered);
        }
        if !done.is_empty() && self.data_groups.partition(partition).is_some() {
            let done = done.to_vec();
            self.data_groups.relay(
                partition.number,
                Relayed::Complete {
                    partition,
                    done,
                    dead,
                    filtered,
                },
            );
        }
        0
    }

    /// A new spool needs no switch, since no node can have appended to it.
    pub(super) fn partition_new_spool(&mut self, spool: SpoolId) {
        if self.data_groups.count() > 0
            && self
                .data_groups
                .iter()
                .all(|group| self.is_available(group))
        {
            let current = self.open_generation(spool);
            self.data_groups.set_layout(
                spool,
                Layout {
                    current,
                    former: None,
                },
            );
        }
    }

    pub(super) fn begin_switch(&mut self, began: LogPosition, spools: &BTreeSet<SpoolId>) -> bool {
        let spools: BTreeSet<_> = spools
            .iter()
            .copied()
            .filter(|spool| self.needs_switch(*spool))
            .collect();
        if spools.is_empty() || self.data_groups.switch.is_some() {
            return false;
        }
        let unconfirmed = self.nodes().filter_map(|node| node.incarnation).collect();
        self.data_groups.switch = Some(Arc::new(Switch {
            began,
            spools,
            unconfirmed,
        }));
        true
    }

    /// An incarnation has no append in flight, or has ended. The last one completes the switch.
    pub(super) fn confirm_switch(
        &mut self,
        incarnation: Incarnation,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let switch = self.data_groups.switch.as_mut().map(Arc::make_mut);
        let is_new = switch.is_some_and(|switch| switch.unconfirmed.remove(&incarnation));
        if let Some(switch) = self
            .data_groups
            .switch
            .take_if(|switch| switch.unconfirmed.is_empty())
        {
            self.data_groups.totals.serial += 1;
            for spool in &switch.spools {
                if self.needs_switch(*spool) {
                    self.switch_generation(*spool, effects);
                }
            }
        }
        is_new
    }

    /// To be called when the settings of a resource have changed: the labels of a space are part of its spools' policy.
    pub(super) fn update_partitions_of(&mut self, id: &ResourceId, effects: &mut Vec<Effect>) {
        if self.level >= FeatureLevel::RELEASE_0_7
            && !self.data_groups.is_unused()
            && let Some(space) = self.catalog.space(id)
        {
            for partition in Vec::from_iter(self.spools.of_space(space)) {
                self.update_partitions(partition.spool, effects);
            }
        }
    }

    /// Gives the partitions of a spool its present policy, or removes them if it was deleted.
    pub(super) fn update_partitions(&mut self, spool: SpoolId, effects: &mut Vec<Effect>) {
        let layout = self.data_groups.layout(spool);
        if layout == Layout::default() {
            return;
        }
        let Some(policy) = self.policy_of(spool) else {
            self.data_groups.set_layout(spool, Layout::default());
            return self.remove_partitions(layout.partitions(spool), effects);
        };
        for id in layout
            .partitions(spool)
            .filter(|id| *id != spool.partition())
        {
            match self.data_groups.partition(id) {
                Some(known) if known.policy == policy => {}
                Some(known) => {
                    let changed = RemotePartition {
                        policy: policy.clone(),
                        ..known.clone()
                    };
                    self.data_groups.set_partition(id, Some(changed));
                    self.data_groups
                        .relay(id.number, Relayed::SetPolicy(id, policy.clone()));
                }
                None => change_spools(&mut self.spools, effects, |spools| {
                    spools.set_limit(id, policy.max_bytes, AtLimit::new(policy.holds))
                }),
            }
        }
    }

    /// Removes the former generation of a spool, if it has no record left.
    pub(super) fn finish_generation(&mut self, spool: SpoolId, effects: &mut Vec<Effect>) {
        let Layout {
            current,
            former: Some(former),
        } = self.data_groups.layout(spool)
        else {
            return;
        };
        if self.unfinished_partitions(spool).next().is_none() {
            self.data_groups.set_layout(
                spool,
                Layout {
                    current,
                    former: None,
                },
            );
            self.remove_partitions(former.ids(spool), effects);
            self.update_failing(spool);
            if current == Generation::UNDIVIDED {
                self.data_groups.local_health.remove(&spool.partition());
            }
            effects.push(Effect::SpoolChanged(spool));
        }
    }

    /// Only the consumer knows which of its progress is committed.
    pub(super) fn set_remaining_keys(
        &mut self,
        step: &mut CommandContext<'_>,
        report: &RemainingKeys,
    ) -> bool {
        let id = report.partition;
        let is_valid = self.level >= FeatureLevel::RELEASE_0_5
            && self.data_groups.layout(id.spool).former == Some(id.generation())
            && self
                .spools
                .partition(id)
                .is_none_or(|local| local.next_offset() == report.end)
            && self.consumer_of(id) == Some(step.incarnation)
            && !self
                .data_groups
                .group_of(id)
                .is_some_and(DataGroup::is_resigning);
        if is_valid {
            let known = self.data_groups.remaining_keys.get(&id);
            let keys = known.map_or_else(|| report.keys.clone(), |known| &**known & &report.keys);
            self.data_groups.remaining_keys.insert(id, Arc::new(keys));
            step.effects.push(Effect::SpoolChanged(id.spool));
        }
        is_valid
    }

    fn switch_generation(&mut self, spool: SpoolId, effects: &mut Vec<Effect>) {
        let former = self.data_groups.layout(spool).current;
        for id in former.ids(spool) {
            if self.data_groups.partition(id).is_some() {
                self.data_groups.relay(id.number, Relayed::Close(id));
            }
        }
        let current = self.open_generation(spool);
        let layout = Layout {
            current,
            former: Some(former),
        };
        self.data_groups.set_layout(spool, layout);
        if self.level >= FeatureLevel::RELEASE_0_5 {
            // The forwarders of both generations may run at once.
            let health = self
                .integrations
                .status(spool)
                .map(|status| status.health.clone());
            for id in layout.partitions(spool) {
                if let (Some(health), None) = (&health, self.data_groups.partition(id)) {
                    let own = if id.generation() == former {
                        health.clone()
                    } else {
                        Health::default()
                    };
                    self.data_groups.local_health.insert(id, own);
                }
            }
            effects.push(Effect::SpoolChanged(spool));
        }
        self.finish_generation(spool, effects);
    }

    /// Creates the partitions that a spool should have.
    fn open_generation(&mut self, spool: SpoolId) -> Generation {
        let (count, serial) = (
            self.wanted_partitions(spool),
            self.data_groups.totals.serial,
        );
        let Some(policy) = self.policy_of(spool).filter(|_| count > 0) else {
            return Generation::UNDIVIDED;
        };
        // Serial numbers recur.
        let is_taken = Generation::new(serial, count).serial()
            == self.data_groups.layout(spool).current.serial();
        let generation = Generation::new(serial + u32::from(is_taken), count);
        for id in generation.ids(spool) {
            let created = self
                .data_groups
                .groups
                .get(&id.number)
                .map_or(0, |group| group.relay.end());
            self.data_groups
                .relay(id.number, Relayed::SetPolicy(id, policy.clone()));
            let partition = RemotePartition {
                policy: policy.clone(),
                created,
                status: PartitionStatus::default(),
                health: Health::default(),
            };
            self.data_groups.set_partition(id, Some(partition));
        }
        generation
    }

    /// The undivided partition stays for as long as its spool does.
    fn remove_partitions(
        &mut self,
        ids: impl Iterator<Item = PartitionId>,
        effects: &mut Vec<Effect>,
    ) {
        for id in ids {
            self.data_groups.remaining_keys.remove(&id);
            self.data_groups.local_health.remove(&id);
            if id == id.spool.partition() {
                continue;
            }
            let Some(known) = self.data_groups.partition(id) else {
                change_spools(&mut self.spools, effects, |spools| spools.remove(id));
                continue;
            };
            effects.extend(known.status.is_held.then_some(Effect::HeldSpoolsChanged));
            self.data_groups.set_partition(id, None);
            self.data_groups.relay(id.number, Relayed::Remove(id));
        }
        self.delete_surplus_groups(effects);
    }

    /// `None` if the spool does not exist.
    fn policy_of(&self, spool: SpoolId) -> Option<PartitionPolicy> {
        let (space, owners) = (
            self.spools.space_of(spool.partition())?,
            self.spool_owners(),
        );
        Some(PartitionPolicy {
            space,
            tenant: owners.tenant(spool, &space),
            login: owners.login(spool),
            holds: owners.holds(&space, spool),
            max_bytes: self
                .integrations
                .of_spool(spool)
                .and_then(|one| one.settings.backlog_bytes),
        })
    }
}
