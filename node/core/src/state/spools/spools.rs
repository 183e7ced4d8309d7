//! All partitions, and the limits across them.

use std::{ops::Range, sync::Arc};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{LogPosition, NodeId, SpaceId},
    limits::{OPEN_SPOOL_BYTES, SPACE_GROUPS},
    state::{
        deadlines::Deadlines,
        spools::{Block, Chunk, Partition, PartitionId, SpoolBacklog, SpoolId, SpoolLimits},
    },
    time::ClusterTime,
};

/// The full partitions of spaces that hold publishers.
pub type HeldPartitions = OrdSet<PartitionId>;

/// A clone is O(1). `spaces`, `origins`, `sealed_bytes` and `open_bytes` are sums over the partitions.
#[derive(Clone, Debug, Default)]
pub struct Spools {
    pub(super) partitions: OrdMap<PartitionId, (SpaceId, Arc<Partition>)>,
    by_space: OrdSet<(SpaceId, PartitionId)>,
    pub(super) held: HeldPartitions,
    /// The held partitions that are at twice a limit, and those that are no longer full; see `held.rs`.
    pub(super) overfull: HeldPartitions,
    pub(super) releasable: HeldPartitions,
    /// Retention has nothing to do in a stream before this time. It only saves work, and may differ between nodes.
    pub(super) retention: Deadlines<SpoolId>,
    /// The settings of each node.
    pub(super) limits: OrdMap<NodeId, SpoolLimits>,
    /// The bytes that each node's disk can spare, and the limits that follow from them; see `node_limits.rs`.
    pub(super) disk_shares: OrdMap<NodeId, u64>,
    pub(super) disk_limits: Option<SpoolLimits>,
    spaces: OrdMap<SpaceId, u64>,
    /// How many partitions come from each log. There are several only after a restore or a recovery of data groups.
    origins: OrdMap<u64, u64>,
    sealed_bytes: u64,
    open_bytes: u64,
    appended: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AtLimit {
    DropOldest,
    /// Blocks that are in the log already are still appended.
    HoldPublishers,
}

/// What a change has caused.
#[derive(Debug, Default)]
pub struct SpoolChanges {
    pub sealed: Vec<Arc<Chunk>>,
    pub dropped: u64,
    /// How many records other partitions have lost, or a stream at a shared limit.
    pub evicted: Vec<(PartitionId, u64)>,
}

impl AtLimit {
    pub fn new(holds: bool) -> Self {
        if holds {
            Self::HoldPublishers
        } else {
            Self::DropOldest
        }
    }
}

impl Spools {
    pub fn partition(&self, id: PartitionId) -> Option<&Arc<Partition>> {
        self.partitions.get(&id).map(|(_, partition)| partition)
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Arc<Chunk>> {
        let partitions = self.partitions.values();
        partitions.flat_map(|(_, partition)| partition.chunks.values())
    }

    /// The partitions of a space, in order.
    pub(crate) fn of_space(&self, space: SpaceId) -> impl Iterator<Item = PartitionId> {
        let later = self
            .by_space
            .range((space, SpoolId(LogPosition(0)).partition())..);
        later
            .take_while(move |(of, _)| *of == space)
            .map(|(_, id)| *id)
    }

    pub(crate) fn held(&self) -> &HeldPartitions {
        &self.held
    }

    pub fn sealed_bytes(&self) -> u64 {
        self.sealed_bytes
    }

    /// The records that were appended since this state was created or loaded. It is in no snapshot.
    pub fn appended(&self) -> u64 {
        self.appended
    }

    /// The memory that blocks take.
    pub fn open_bytes(&self) -> u64 {
        self.open_bytes
    }

    /// Without streams, for which nobody waits. Looks at every partition.
    pub fn backlog(&self) -> SpoolBacklog {
        let all = self.partitions.iter();
        let consumed = all.take_while(|(id, _)| !id.spool.is_of_stream());
        SpoolBacklog::of(consumed.map(|(_, (_, partition))| partition))
    }

    /// Of shared subscriptions alone, in one space or in all. Looks at every partition, unless the space has no backlog.
    pub(crate) fn group_backlog(&self, space: Option<&SpaceId>) -> SpoolBacklog {
        if space.is_some_and(|space| !self.spaces.contains_key(space)) {
            return SpoolBacklog::default();
        }
        let groups = self
            .partitions
            .iter()
            .take_while(|(id, _)| !id.spool.is_of_integration());
        let own = groups.filter(|(_, (of, _))| space.is_none_or(|space| of == space));
        SpoolBacklog::of(own.map(|(_, (_, partition))| partition))
    }

    pub(crate) fn create(&mut self, id: PartitionId, space: SpaceId) {
        self.insert(id, space, Partition::new(id));
    }

    /// Adds a partition of another log, with its records and offsets.
    pub(crate) fn copy_partition(&mut self, id: PartitionId, from: &Self) {
        let Some((space, partition)) = from.partitions.get(&id) else {
            return;
        };
        self.create(id, *space);
        self.update(id, |new| new.clone_from(partition));
        if from.held.contains(&id) {
            self.hold(id);
        }
    }

    /// Leaves offsets of a partition unused. `later` maps its next offset to a higher one.
    pub(in crate::state) fn skip_offsets(
        &mut self,
        id: PartitionId,
        later: impl FnOnce(u64) -> u64,
    ) {
        self.update(id, |partition| {
            // Blocks must have no gap.
            partition.seal(id);
            let skipped = partition.next..later(partition.next);
            partition.next = skipped.end;
            partition.complete(&[skipped]);
        });
    }

    /// A lower limit drops nothing before the next append.
    pub(crate) fn set_limit(&mut self, id: PartitionId, max_bytes: Option<u64>, at_limit: AtLimit) {
        self.update(id, |partition| {
            partition.max_bytes = max_bytes;
            partition.is_evictable = at_limit == AtLimit::DropOldest;
        });
        self.release_held();
    }

    /// Returns how many records were pending.
    pub fn remove(&mut self, id: PartitionId) -> u64 {
        let removed = self.update(id, std::mem::take);
        if let Some((space, _)) = self.partitions.remove(&id) {
            self.by_space.remove(&(space, id));
            self.retention.remove(id.spool);
            match self.origins.remove(&origin(id)) {
                Some(count @ 2..) => _ = self.origins.insert(origin(id), count - 1),
                _ => self.review_all_held(),
            }
            self.review(id, self.enforced_limits());
        }
        self.release_held();
        removed.map_or(0, |partition| partition.pending())
    }

    pub(crate) fn space_of(&self, id: PartitionId) -> Option<SpaceId> {
        self.partitions.get(&id).map(|(space, _)| *space)
    }

    /// Appends a block as below feature level 8, where only the spools of integrations are evicted.
    pub fn append(&mut self, id: PartitionId, block: &Block, at_limit: AtLimit) -> SpoolChanges {
        let limits = self.enforced_limits();
        let mut changes = self.store(id, block, limits);
        while let Some(victim) = self.victim_for(id, limits) {
            let dropped = self.update(victim, Partition::drop_oldest).unwrap_or(0);
            changes.evicted.push((victim, dropped));
        }
        if at_limit == AtLimit::HoldPublishers {
            if self.is_full(id, limits) {
                self.hold(id);
            }
            return changes;
        }
        while self.is_full(id, limits) && self.has_older(id) {
            changes.dropped += self.update(id, Partition::drop_oldest).unwrap_or(0);
        }
        changes
    }

    /// The consumer is done with these records.
    pub(crate) fn complete(&mut self, id: PartitionId, ranges: &[Range<u64>]) {
        self.update(id, |partition| {
            partition.complete(ranges);
            partition.acknowledged += ranges.len() as u64;
        });
        self.release_held();
    }

    /// Each data group had the shared limits to itself, so partitions that come from one bring its limits along.
    pub(in crate::state) fn enforced_limits(&self) -> SpoolLimits {
        let (limits, logs) = (self.limits(), self.logs());
        SpoolLimits {
            space_bytes: limits.space_bytes.saturating_mul(logs),
            cluster_bytes: limits.cluster_bytes.saturating_mul(logs),
            ..limits
        }
    }

    /// How many logs the partitions come from.
    pub(super) fn logs(&self) -> u64 {
        self.origins.len().max(1) as u64
    }

    /// `partition` has no records.
    pub(super) fn insert(&mut self, id: PartitionId, space: SpaceId, partition: Partition) {
        let before = self.partitions.insert(id, (space, Arc::new(partition)));
        self.by_space.insert((space, id));
        if before.is_none() {
            let count = self.origins.entry(origin(id)).or_default();
            *count += 1;
            if *count == 1 {
                self.review_all_held();
            }
        }
    }

    pub(super) fn store(
        &mut self,
        id: PartitionId,
        block: &Block,
        limits: SpoolLimits,
    ) -> SpoolChanges {
        let mut changes = SpoolChanges::default();
        self.update(id, |partition| {
            partition.append(block);
            if partition.open_bytes >= partition.limits(limits).chunk_bytes() {
                changes.sealed.extend(partition.seal(id));
            }
        });
        self.appended += u64::from(block.records);
        if self.open_bytes > OPEN_SPOOL_BYTES {
            self.seal_large(&mut changes.sealed);
        }
        changes
    }

    /// The newest message stays, even if it alone exceeds a limit.
    pub(super) fn has_older(&self, id: PartitionId) -> bool {
        self.partition(id)
            .is_some_and(|partition| partition.bytes_after_oldest() > 0)
    }

    pub(super) fn is_full(&self, id: PartitionId, limits: SpoolLimits) -> bool {
        self.partition(id)
            .is_some_and(|partition| partition.bytes() > partition.limits(limits).spool_bytes)
            || self.exceeds_space_limit(id, limits)
            || self.exceeds_cluster_limit(id, limits)
    }

    /// The backlog of others must not stop a consumer that keeps up. So a space's limit leaves each partition a little:
    /// all its groups together exceed it by half at most.
    pub(super) fn exceeds_space_limit(&self, id: PartitionId, limits: SpoolLimits) -> bool {
        self.partitions.get(&id).is_some_and(|(space, partition)| {
            let bytes = self.spaces.get(space).copied().unwrap_or(0);
            partition.bytes() > limits.space_bytes / (2 * SPACE_GROUPS as u64)
                && self.counts_as_above(id, partition, bytes, limits.space_bytes)
        })
    }

    /// Likewise, the cluster's limit leaves each partition one chunk.
    pub(super) fn exceeds_cluster_limit(&self, id: PartitionId, limits: SpoolLimits) -> bool {
        let bytes = self.sealed_bytes + self.open_bytes;
        bytes > limits.cluster_bytes
            && self.partition(id).is_some_and(|partition| {
                partition.bytes_after_oldest() >= limits.chunk_bytes()
                    && self.counts_as_above(id, partition, bytes, limits.cluster_bytes)
            })
    }

    /// A few dead letters pass a shared limit: full ones stop their forwarder, so the backlogs that fill the limit would never drain.
    fn counts_as_above(&self, id: PartitionId, own: &Partition, bytes: u64, limit: u64) -> bool {
        let is_spared = || {
            id.spool.is_of_dead_letters()
                && self.follows_disks()
                && own.bytes() <= limit / SpoolLimits::SPARED_DEAD_LETTERS
        };
        bytes > limit && (bytes / 2 > limit || !is_spared())
    }

    /// The chunk that [`Self::exceeds_cluster_limit`] leaves each partition must not let many small backlogs fill the disk.
    pub(super) fn is_far_above_cluster_limit(&self, id: PartitionId, limits: SpoolLimits) -> bool {
        let limit = limits.cluster_bytes;
        self.sealed_bytes + self.open_bytes > limit.saturating_add(limit / 4)
            && self.follows_disks()
            && (self.partition(id))
                .is_some_and(|own| own.bytes() > limit / (2 * SPACE_GROUPS as u64))
    }

    /// How many bytes a partition can take before any limit drops or holds something.
    pub fn room(&self, id: PartitionId) -> u64 {
        let (Some((space, partition)), limits) = (self.partitions.get(&id), self.enforced_limits())
        else {
            return 0;
        };
        let own = |limit: u64| limit.saturating_sub(partition.bytes());
        let in_space = limits
            .space_bytes
            .saturating_sub(self.spaces.get(space).copied().unwrap_or(0));
        let in_cluster = limits
            .cluster_bytes
            .saturating_sub(self.sealed_bytes + self.open_bytes);
        own(partition.limits(limits).spool_bytes)
            .min(in_space.max(own(limits.space_bytes / (2 * SPACE_GROUPS as u64))))
            .min(in_cluster.max(own(limits.chunk_bytes())))
    }

    /// The largest evictable partition under the shared limit by which this one is full, if it is larger than this one. So the
    /// backlog for a dead target costs a healthy consumer nothing.
    fn victim_for(&self, id: PartitionId, limits: SpoolLimits) -> Option<PartitionId> {
        let (space, own) = self.partitions.get(&id)?;
        if !self.is_full(id, limits) || own.bytes() > own.limits(limits).spool_bytes {
            return None;
        }
        let is_space_full = self.spaces.get(space) > Some(&limits.space_bytes);
        let integrations = self
            .partitions
            .range(SpoolId::of_integration(0).partition()..);
        let candidates = integrations.filter(|(_, (of, other))| {
            other.is_evictable
                && other.bytes_after_oldest() > own.bytes()
                && (of == space || !is_space_full)
        });
        candidates
            .max_by_key(|(_, (_, other))| other.bytes())
            .map(|(id, _)| *id)
    }

    /// The bytes of a space, and those of all spaces.
    pub(super) fn shared_bytes(&self, space: &SpaceId) -> [u64; 2] {
        [
            self.spaces.get(space).copied().unwrap_or(0),
            self.sealed_bytes + self.open_bytes,
        ]
    }

    /// Seals the partitions with at least half the average of open bytes. That frees half of them or more, so this
    /// scan is rare.
    fn seal_large(&mut self, sealed: &mut Vec<Arc<Chunk>>) {
        let least = self.open_bytes / (2 * self.partitions.len() as u64);
        let partitions = self.partitions.iter();
        let large = partitions.filter(|(_, (_, partition))| partition.open_bytes >= least);
        for id in large.map(|(id, _)| *id).collect::<Vec<_>>() {
            sealed.extend(self.update(id, |partition| partition.seal(id)).flatten());
        }
    }

    /// Changes a partition, and keeps the sums and indexes.
    pub(super) fn update<T>(
        &mut self,
        id: PartitionId,
        change: impl FnOnce(&mut Partition) -> T,
    ) -> Option<T> {
        let (space, partition) = self.partitions.get_mut(&id)?;
        let (space, partition) = (*space, Arc::make_mut(partition));
        let (sealed, open) = (partition.sealed_bytes, partition.open_bytes);
        let before = [
            self.spaces.get(&space).copied().unwrap_or(0),
            self.sealed_bytes + self.open_bytes,
        ];
        let result = change(partition);
        self.sealed_bytes = self.sealed_bytes - sealed + partition.sealed_bytes;
        self.open_bytes = self.open_bytes - open + partition.open_bytes;
        match before[0] - sealed - open + partition.bytes() {
            0 => self.spaces.remove(&space),
            bytes => self.spaces.insert(space, bytes),
        };
        if id.spool.is_of_stream() {
            self.retention.set(id.spool, ClusterTime(0));
        }
        if !self.held.is_empty() {
            self.review_held_after_change(id, space, before);
        }
        Some(result)
    }
}

/// The log that a partition was created in: 0 for the metadata log, else one more than the number of its data group.
fn origin(id: PartitionId) -> u64 {
    match id == id.spool.partition() {
        true => 0,
        false => u64::from(id.number) + 1,
    }
}
