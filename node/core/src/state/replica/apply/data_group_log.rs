//! Applies the log of a data group: its relay, and the appends and progress that nodes propose directly.

use std::ops::Range;

use crate::{
    ids::{Incarnation, NodeId},
    state::{
        data_groups::{PartitionPolicy, Relayed, StoredPartition},
        replica::{Command, Effect, Replica, apply::spools::change_spools},
        spools::{AtLimit, Block, PartitionId, SpoolOwners},
    },
};

/// A store is told the limits that the nodes have agreed on, and keeps them under this ID.
const ALL_NODES: NodeId = NodeId(0);

impl Replica {
    /// Ignores the commands that were applied before, and an entry that comes too early.
    pub(super) fn apply_relay(
        &mut self,
        first: u64,
        commands: &[Relayed],
        effects: &mut Vec<Effect>,
    ) {
        let Some(applied) = self.store.relayed.checked_sub(first) else {
            return;
        };
        for command in commands.iter().skip(applied as usize) {
            self.apply_relayed(command, effects);
            self.store.relayed += 1;
        }
    }

    /// As [`Self::apply_relay`]. The proposer learns from [`Self::progress_of`] what it has to repeat.
    pub(super) fn apply_direct(
        &mut self,
        (incarnation, relay_end): (Incarnation, u64),
        first: u64,
        commands: &[Command],
        effects: &mut Vec<Effect>,
    ) {
        let is_fenced = self
            .store
            .fences
            .get(&incarnation)
            .is_some_and(|fence| relay_end <= *fence);
        let Some(sequence) = self
            .store
            .sequences
            .get_mut(&incarnation)
            .filter(|_| !is_fenced)
        else {
            return;
        };
        let Some(applied) = (*sequence + 1)
            .checked_sub(first)
            .filter(|_| relay_end <= self.store.relayed)
        else {
            return;
        };
        let commands = commands.get(applied as usize..).unwrap_or_default();
        *sequence += commands.len() as u64;
        for command in commands {
            match command {
                Command::Append { partition, block } => {
                    self.store_block(*partition, block, effects)
                }
                Command::Progress { partition, done } => {
                    self.complete_stored(*partition, done, 0, effects)
                }
                _ => {}
            }
        }
    }

    pub(super) fn apply_relayed(&mut self, command: &Relayed, effects: &mut Vec<Effect>) {
        match command {
            Relayed::Limits(limits) => change_spools(&mut self.spools, effects, |spools| {
                spools.set_limits(ALL_NODES, Some(*limits), 0)
            }),
            Relayed::NodeUp(incarnation) => _ = self.store.sequences.insert(*incarnation, 0),
            Relayed::NodeDown(incarnation) => {
                self.store.sequences.remove(incarnation);
                self.store.fences.remove(incarnation);
            }
            Relayed::Fence(incarnation) if self.store.sequences.contains_key(incarnation) => {
                self.store.fences.insert(*incarnation, self.store.relayed);
            }
            Relayed::Fence(_) => {}
            Relayed::SetPolicy(id, policy) => self.set_stored_policy(*id, policy, effects),
            Relayed::Close(id) => {
                if let Some(stored) = self.store.partitions.get_mut(id) {
                    stored.is_closed = true;
                }
                effects.push(Effect::DataGroupChanged);
            }
            Relayed::Remove(id) => {
                self.store.dropped.spool_deleted +=
                    change_spools(&mut self.spools, effects, |spools| spools.remove(*id));
                self.store.partitions.remove(id);
                effects.push(Effect::SpoolChanged(id.spool));
            }
            Relayed::Append(id, block) => self.store_block(*id, block, effects),
            Relayed::Complete {
                partition,
                done,
                dead,
                filtered,
            } => self.complete_stored(*partition, done, dead + filtered, effects),
            Relayed::SkipChunk(chunk) => {
                let dropped = self.remove_stored(chunk.partition, &[chunk.offsets()], effects);
                self.store.dropped.damaged += dropped;
                self.count_stored_drops(chunk.partition, dropped);
                effects.push(Effect::DataGroupChanged);
            }
            Relayed::Report => effects.push(Effect::DataGroupChanged),
            Relayed::Marker(index) => self.store.marker = *index,
        }
    }

    fn set_stored_policy(
        &mut self,
        id: PartitionId,
        policy: &PartitionPolicy,
        effects: &mut Vec<Effect>,
    ) {
        match self.store.partitions.get_mut(&id) {
            Some(stored) => stored.policy = policy.clone(),
            None => {
                let stored = StoredPartition {
                    policy: policy.clone(),
                    is_closed: false,
                    completed: 0,
                    delivered: 0,
                    dropped: 0,
                };
                self.store.partitions.insert(id, stored);
                self.spools.create(id, policy.space);
            }
        }
        change_spools(&mut self.spools, effects, |spools| {
            spools.set_limit(id, policy.max_bytes, AtLimit::new(policy.holds))
        });
        effects.push(Effect::SpoolChanged(id.spool));
    }

    fn store_block(&mut self, id: PartitionId, block: &Block, effects: &mut Vec<Effect>) {
        let Some(space) = self.spools.space_of(id) else {
            self.store.dropped.spool_deleted += u64::from(block.records);
            return;
        };
        let at_limit = AtLimit::new(self.store.holds(&space, id.spool));
        let changes = change_spools(&mut self.spools, effects, |spools| {
            spools.append_evicting(id, block, at_limit, &self.store)
        });
        for (payer, dropped) in changes.evicted.into_iter().chain([(id, changes.dropped)]) {
            self.store.dropped.spool_full += dropped;
            self.count_stored_drops(payer, dropped);
            effects.push(Effect::SpoolChanged(payer.spool));
        }
        effects.extend(changes.sealed.into_iter().map(Effect::ChunkSealed));
    }

    fn complete_stored(
        &mut self,
        id: PartitionId,
        done: &[Range<u64>],
        undelivered: u64,
        effects: &mut Vec<Effect>,
    ) {
        let completed = self.remove_stored(id, done, effects);
        let Some(stored) = self.store.partitions.get_mut(&id) else {
            return;
        };
        stored.completed += completed;
        stored.delivered += completed.saturating_sub(undelivered);
        // The consumers of the next generation wait for this report.
        if stored.is_closed
            && self
                .spools
                .partition(id)
                .is_some_and(|partition| partition.pending() == 0)
        {
            effects.push(Effect::DataGroupChanged);
        }
    }

    /// Returns how many of these records were pending.
    fn remove_stored(
        &mut self,
        id: PartitionId,
        offsets: &[Range<u64>],
        effects: &mut Vec<Effect>,
    ) -> u64 {
        effects.push(Effect::SpoolChanged(id.spool));
        change_spools(&mut self.spools, effects, |spools| {
            let before = spools
                .partition(id)
                .map_or(0, |partition| partition.pending());
            spools.complete(id, offsets);
            before
                - spools
                    .partition(id)
                    .map_or(0, |partition| partition.pending())
        })
    }

    fn count_stored_drops(&mut self, id: PartitionId, dropped: u64) {
        if dropped > 0
            && let Some(stored) = self.store.partitions.get_mut(&id)
        {
            stored.dropped += dropped;
        }
    }
}
