//! The full partitions that hold their publishers.
//!
//! Whether a partition is full, or at twice a limit, changes only with the partition itself, with the limits, or when the bytes of
//! its space or of the cluster cross a limit. So an append or an acknowledgement usually reviews no other partition.

use crate::{
    ids::SpaceId,
    state::spools::{HeldPartitions, PartitionId, SpoolLimits, Spools},
};

impl Spools {
    /// Whether a partition that holds publishers takes nothing more, not even what cannot wait: it is at twice a limit.
    pub(crate) fn is_overfull(&self, id: PartitionId) -> bool {
        self.overfull.contains(&id)
    }

    pub(crate) fn overfull(&self) -> &HeldPartitions {
        &self.overfull
    }

    pub(super) fn hold(&mut self, id: PartitionId) {
        set_membership(&mut self.held, id, true);
        self.review(id, self.enforced_limits());
    }

    /// Releases the partitions that are no longer full.
    pub(super) fn release_held(&mut self) {
        while let Some(id) = self.releasable.get_min().copied() {
            for set in [&mut self.held, &mut self.overfull, &mut self.releasable] {
                set_membership(set, id, false);
            }
        }
    }

    /// `before` are the [`Self::shared_bytes`] before the partition changed.
    pub(super) fn review_held_after_change(
        &mut self,
        id: PartitionId,
        space: SpaceId,
        before: [u64; 2],
    ) {
        let (limits, after) = (self.enforced_limits(), self.shared_bytes(&space));
        let has_crossed = |at: usize, limit: u64| {
            let excess = |bytes: u64| (bytes > limit, bytes / 2 > limit);
            excess(before[at]) != excess(after[at])
        };
        if has_crossed(1, limits.cluster_bytes) {
            self.review_all_held();
        } else if has_crossed(0, limits.space_bytes) {
            for id in Vec::from_iter(self.of_space(space)) {
                self.review(id, limits);
            }
        } else {
            self.review(id, limits);
        }
    }

    pub(super) fn review_all_held(&mut self) {
        let limits = self.enforced_limits();
        for id in self.held.clone() {
            self.review(id, limits);
        }
    }

    pub(super) fn review(&mut self, id: PartitionId, limits: SpoolLimits) {
        if self.held.contains(&id) {
            let (is_full, is_overfull) = (self.is_full(id, limits), self.is_at_twice(id, limits));
            set_membership(&mut self.releasable, id, !is_full);
            set_membership(&mut self.overfull, id, is_overfull);
        }
    }

    fn is_at_twice(&self, id: PartitionId, limits: SpoolLimits) -> bool {
        self.partitions.get(&id).is_some_and(|(space, partition)| {
            let [in_space, in_cluster] = self.shared_bytes(space);
            partition.bytes() / 2 > partition.limits(limits).spool_bytes
                || in_space / 2 > limits.space_bytes
                || in_cluster / 2 > limits.cluster_bytes
        })
    }
}

/// Leaves a set as it is unless it changes, because shards compare sets by their address.
fn set_membership(set: &mut HeldPartitions, id: PartitionId, is_member: bool) {
    match (set.contains(&id), is_member) {
        (false, true) => _ = set.insert(id),
        (true, false) => _ = set.remove(&id),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        ids::{LogPosition, NodeId, ResourceId},
        state::spools::{AtLimit, Block, Generation, SpoolId},
        time::ClusterTime,
    };

    proptest! {
        #[test]
        fn the_indexes_equal_a_review_of_every_held_partition(steps in prop::collection::vec((0..8, 0..6_u8, 1..900_u64), 200)) {
            let mut spools = Spools::default();
            for (action, number, bytes) in steps {
                let spool = SpoolId(LogPosition(number.into()));
                let id = if number == 0 { Generation::new(0, 1).partition_of(spool, 0) } else { spool.partition() };
                if spools.partition(id).is_none() {
                    spools.create(id, SpaceId::Broker(ResourceId::from_random([number % 2; 17])));
                }
                let limits = SpoolLimits { spool_bytes: 2 * bytes, space_bytes: 3 * bytes, cluster_bytes: 4 * bytes };
                let block = Block { data: vec![0; bytes as usize].into(), records: 1, time: ClusterTime(0) };
                match action {
                    0 => spools.set_limits(NodeId(1), Some(limits), 0),
                    1 => _ = spools.remove(id),
                    2 => {
                        let first = spools.partition(id).unwrap().next_pending(0);
                        spools.complete(id, std::slice::from_ref(&(first..first + 1)));
                    }
                    _ => _ = spools.append(id, &block, AtLimit::new(action > 3)),
                }
                let (held, limits) = (|| spools.held.iter().copied(), spools.enforced_limits());
                prop_assert!(held().filter(|id| !spools.is_full(*id, limits)).eq(spools.releasable.iter().copied()));
                prop_assert!(held().filter(|id| spools.is_at_twice(*id, limits)).eq(spools.overfull.iter().copied()));
            }
        }
    }
}
