//! Spools as a whole, whichever logs store their partitions.
//!
//! What the metadata state knows of a partition in a data group is that group's last report, up to a second old.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    ids::{Incarnation, SpaceId},
    state::{
        data_groups::DataGroup,
        replica::{Entry, FeatureLevel, Replica},
        spools::{Generation, HeldPartitions, PartitionId, SpoolBacklog, SpoolId},
        streams::{PositionKey, ReaderLag, StoredPosition, Stream},
    },
    time::ClusterTime,
};

/// Below feature level 9, one stuck record in a former generation delays all keys. So a spool with an older backlog keeps its layout.
const MAX_SWITCHED_AGE: Duration = Duration::from_secs(60);

/// Why a spool does not have the layout that its label and `cluster.data_groups` ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SwitchDelay {
    /// It is about to get it.
    None,
    /// The records of its former generation are being consumed.
    FormerGeneration,
    OldBacklog,
    GroupUnavailable,
}

impl Replica {
    pub fn backlog(&self, spool: SpoolId) -> SpoolBacklog {
        let backlogs = self
            .partitions_of(spool)
            .filter_map(|id| self.partition_backlog(id));
        backlogs.fold(SpoolBacklog::default(), SpoolBacklog::plus)
    }

    pub fn partition_backlog(&self, id: PartitionId) -> Option<SpoolBacklog> {
        match self.spools.partition(id) {
            Some(partition) => Some(partition.backlog()),
            None => Some(self.data_groups.partition(id)?.status.backlog),
        }
    }

    /// Of all partitions in a data group, and their number.
    pub fn data_group_backlog(&self, group: &DataGroup) -> (SpoolBacklog, u64) {
        let own = self
            .data_groups
            .partitions()
            .filter(|(id, _)| id.number == group.number);
        own.fold((SpoolBacklog::default(), 0), |(sum, count), (_, one)| {
            (sum.plus(one.status.backlog), count + 1)
        })
    }

    /// Of all spools. Looks at every partition.
    #[cfg(test)]
    pub(crate) fn total_backlog(&self) -> SpoolBacklog {
        let remote = self
            .data_groups
            .partitions()
            .map(|(_, partition)| partition.status.backlog);
        remote.fold(self.spools.backlog(), SpoolBacklog::plus)
    }

    /// The bytes of the spools in the log that has the most. Each log has the limits to itself.
    pub(crate) fn largest_log_bytes(&self) -> u64 {
        let groups = self.data_groups.iter();
        let remote = groups.map(|group| self.data_groups.reported_bytes(group.number, None));
        remote.fold(
            self.spools.sealed_bytes() + self.spools.open_bytes(),
            u64::max,
        )
    }

    /// The size at which a stream drops its oldest messages.
    pub fn stream_limit(&self, stream: &Stream) -> u64 {
        let limits = self.spools.limits();
        limits.spool_bytes.min(stream.settings.max_bytes)
    }

    /// Whether a partition of a spool has seven eighths of what its limits allow. One that drops whole chunks is never quite full.
    pub(crate) fn is_nearly_full(&self, spool: SpoolId) -> bool {
        self.partitions_of(spool).any(|id| {
            let bytes = self.partition_backlog(id).map_or(0, |one| one.bytes);
            bytes / 7 > self.room(id)
        })
    }

    fn room(&self, id: PartitionId) -> u64 {
        let Some(remote) = self.data_groups.partition(id) else {
            return self.spools.room(id);
        };
        let (limits, own) = (self.spools.limits(), remote.policy.max_bytes);
        let others = |space| self.data_groups.reported_bytes(id.number, space);
        let own = limits.spool_bytes.min(own.unwrap_or(u64::MAX));
        let shared = (limits
            .space_bytes
            .saturating_sub(others(Some(remote.policy.space))))
        .min(limits.cluster_bytes.saturating_sub(others(None)));
        (own.saturating_sub(remote.status.backlog.bytes)).min(shared.max(limits.chunk_bytes()))
    }

    pub fn stream_messages(&self) -> u64 {
        let streams = self.streams.iter();
        streams.map(|one| self.backlog(one.spool).messages).sum()
    }

    /// The stored positions of a stream that are furthest behind, in that order.
    pub fn stream_readers(
        &self,
        stream: &Stream,
        now: ClusterTime,
        most: usize,
    ) -> Vec<(PositionKey, StoredPosition, ReaderLag)> {
        let (Some(records), positions) = (
            self.spools.partition(stream.spool.partition()),
            self.streams.positions(stream.spool),
        ) else {
            return Vec::new();
        };
        let mut all = Vec::from_iter(&positions);
        all.sort_by_key(|(_, position)| position.offset);
        let (behind, limit) = (all.into_iter().take(most), self.stream_limit(stream));
        Vec::from_iter(behind.map(|(key, one)| {
            (
                key.clone(),
                one.clone(),
                one.lag(stream, records, limit, now),
            )
        }))
    }

    /// Of shared subscriptions alone, in one space or in all.
    pub fn group_backlog(&self, space: Option<&SpaceId>) -> SpoolBacklog {
        let remote = self
            .data_groups
            .partitions()
            .take_while(|(id, _)| !id.spool.is_of_integration());
        let own = remote.filter(|(_, one)| space.is_none_or(|space| one.policy.space == *space));
        own.map(|(_, one)| one.status.backlog)
            .fold(self.spools.group_backlog(space), SpoolBacklog::plus)
    }

    /// For each partition that is being consumed and has a backlog, a number that changes with its acknowledgements.
    pub fn acknowledged(&self, spool: SpoolId) -> impl Iterator<Item = (PartitionId, u64)> {
        self.consumed_partitions(spool)
            .filter_map(|id| match self.spools.partition(id) {
                Some(partition) => {
                    (partition.pending() > 0).then(|| (id, partition.acknowledged()))
                }
                None => {
                    let status = self.data_groups.partition(id)?.status;
                    (status.backlog.messages > 0).then_some((id, status.completed))
                }
            })
    }

    /// Those of the former generation, and those of the current one once it is known which keys must wait there.
    pub fn consumed_partitions(&self, spool: SpoolId) -> impl Iterator<Item = PartitionId> + use<> {
        let layout = self.data_groups.layout(spool);
        let is_known = self
            .unfinished_partitions(spool)
            .all(|id| self.data_groups.remaining_keys.contains_key(&id));
        layout
            .partitions(spool)
            .filter(move |id| is_known || id.generation() == layout.consumed())
    }

    /// The keys that wait in a partition, because the former generation has records of them.
    pub fn blocked_keys(&self, id: PartitionId) -> Vec<Arc<BTreeSet<u64>>> {
        let earlier = self
            .unfinished_partitions(id.spool)
            .filter(|former| former.generation != id.generation);
        earlier
            .filter_map(|former| self.data_groups.remaining_keys.get(&former).cloned())
            .collect()
    }

    /// The partitions of the former generation that have records, or may still get some.
    pub(super) fn unfinished_partitions(
        &self,
        spool: SpoolId,
    ) -> impl Iterator<Item = PartitionId> {
        let former = self.data_groups.layout(spool).former.into_iter();
        former
            .flat_map(move |former| former.ids(spool))
            .filter(|id| match self.data_groups.partition(*id) {
                Some(partition) => !partition.status.is_finished(),
                None => self
                    .spools
                    .partition(*id)
                    .is_some_and(|partition| partition.pending() > 0),
            })
    }

    /// A data group without a quorum that has records of a spool.
    pub fn unavailable_group_of(&self, spool: SpoolId) -> Option<&DataGroup> {
        let waits = |id: &PartitionId| {
            self.partition_backlog(*id)
                .is_some_and(|backlog| backlog.messages > 0)
        };
        let mut groups = self
            .partitions_of(spool)
            .filter(waits)
            .filter_map(|id| self.data_groups.group_of(id));
        groups.find(|group| !self.is_available(group))
    }

    /// Oldest generation first.
    pub fn partitions_of(&self, spool: SpoolId) -> impl Iterator<Item = PartitionId> + use<> {
        self.data_groups.layout(spool).partitions(spool)
    }

    /// Whether a partition of this spool is full and holds publishers.
    pub fn is_held(&self, spool: SpoolId) -> bool {
        self.partitions_of(spool).any(|id| {
            self.spools.held().contains(&id)
                || self
                    .data_groups
                    .partition(id)
                    .is_some_and(|one| one.status.is_held)
        })
    }

    /// Whether such a partition is at twice a limit.
    pub fn is_overfull(&self, spool: SpoolId) -> bool {
        self.partitions_of(spool).any(|id| {
            self.spools.is_overfull(id)
                || self
                    .data_groups
                    .partition(id)
                    .is_some_and(|one| one.status.is_overfull)
        })
    }

    /// The spools that hold publishers, each as [`SpoolId::partition`].
    pub fn held_spools(&self) -> HeldPartitions {
        if self.data_groups.is_unused() {
            return self.spools.held().clone();
        }
        let held = self
            .spools
            .held()
            .iter()
            .copied()
            .chain(self.data_groups.held());
        held.map(|id| id.spool.partition()).collect()
    }

    /// The held spools that are at twice a limit.
    pub(crate) fn overfull_spools(&self) -> HeldPartitions {
        if self.data_groups.is_unused() {
            return self.spools.overfull().clone();
        }
        let held = self.held_spools().into_iter();
        held.filter(|id| self.is_overfull(id.spool)).collect()
    }

    /// The incarnation that dispatches or forwards the records of a partition, when its generation is consumed.
    pub fn consumer_of(&self, id: PartitionId) -> Option<Incarnation> {
        match self.data_groups.group_of(id) {
            Some(group) => group.consumer,
            None if id.spool.is_of_integration() => self.integrations.status(id.spool)?.owner,
            None => self.groups.get(id.spool)?.consumer,
        }
    }

    /// Whether a group has reported, and the nodes of a majority of its voters run.
    pub fn is_available(&self, group: &DataGroup) -> bool {
        let runs = |node| {
            self.node(node)
                .is_some_and(|node| node.incarnation.is_some())
        };
        let running = group.replicas.voters().filter(|replica| runs(replica.node));
        running.count() > group.replicas.members.voters.len() / 2
    }

    /// The spools that are not, or not only, in the layout that they should have. Looks at every spool.
    pub fn repartitioning(&self, now: ClusterTime) -> impl Iterator<Item = (SpoolId, SwitchDelay)> {
        let groups = self.groups.iter().map(|(spool, _)| spool);
        let spools = groups.chain(self.integrations.iter().map(|(one, _)| one.spool));
        let are_available = self
            .data_groups
            .iter()
            .all(|group| self.is_available(group));
        spools
            .take_while(|_| !self.data_groups.is_unused())
            .filter_map(move |spool| {
                let is_old = |oldest| now.since(oldest) > MAX_SWITCHED_AGE;
                let delay = if self.data_groups.layout(spool).former.is_some() {
                    SwitchDelay::FormerGeneration
                } else if !self.needs_switch(spool) {
                    return None;
                } else if !are_available {
                    SwitchDelay::GroupUnavailable
                } else if self.level < FeatureLevel::RELEASE_0_5
                    && self.backlog(spool).oldest.is_some_and(is_old)
                {
                    SwitchDelay::OldBacklog
                } else {
                    SwitchDelay::None
                };
                Some((spool, delay))
            })
    }

    /// How far this store is, in the numbers of an entry of its log: the answer to its proposal, once it is applied.
    pub fn progress_of(&self, entry: &Entry) -> u64 {
        match entry {
            Entry::Direct { incarnation, .. } => {
                self.store.sequences.get(incarnation).copied().unwrap_or(0)
            }
            _ => self.store.relayed,
        }
    }

    pub(super) fn needs_switch(&self, spool: SpoolId) -> bool {
        let (layout, wanted) = (
            self.data_groups.layout(spool),
            self.wanted_partitions(spool),
        );
        let has_wanted = match layout.current {
            Generation::UNDIVIDED => wanted == 0,
            // A restored generation is in the metadata log.
            current => {
                current.partitions() == wanted
                    && current
                        .ids(spool)
                        .all(|id| self.data_groups.partition(id).is_some())
            }
        };
        !has_wanted && layout.former.is_none() && self.spools.partition(spool.partition()).is_some()
    }

    /// 0 for the metadata log. A bridge stays there, since it has one client ID, and so does an export, which has one order.
    pub(super) fn wanted_partitions(&self, spool: SpoolId) -> u16 {
        let space = match self.integrations.of_spool(spool) {
            Some(one) => {
                (one.stream.is_none() && !one.settings.target.is_bridge()).then_some(one.space)
            }
            None => self.groups.get(spool).map(|group| group.space),
        };
        let is_asked = space.is_some_and(|space| self.catalog.partitions_spools(&space));
        match is_asked && !self.is_being_pruned(spool) {
            true => self.data_groups.count(),
            false => 0,
        }
    }
}
