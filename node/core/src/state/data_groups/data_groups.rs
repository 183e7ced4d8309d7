//! All data groups and partitioned spools, as the metadata log knows them.

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{Incarnation, Index, SpaceId},
    state::{
        data_groups::{
            DataGroupId, Layout, PartitionPolicy, PartitionStatus, Relay, Relayed, Replicas,
            StoreDrops, Switch,
        },
        integrations::Health,
        spools::{PartitionId, SpoolId, SpoolLimits},
    },
};

/// A clone is O(1). `held` and `bytes` are indexes of `partitions`.
#[derive(Clone, Debug, Default)]
pub struct DataGroups {
    pub(in crate::state) totals: Totals,
    /// By their number, which is that of the partitions that they store.
    pub(in crate::state) groups: OrdMap<u16, Arc<DataGroup>>,
    /// Only those that are not the default.
    layouts: OrdMap<SpoolId, Layout>,
    partitions: OrdMap<PartitionId, RemotePartition>,
    held: OrdSet<PartitionId>,
    /// See [`Self::reported_bytes`]; never 0.
    bytes: OrdMap<(u16, Option<SpaceId>), u64>,
    pub(in crate::state) switch: Option<Arc<Switch>>,
    /// Of the former partitions whose consumers have reported them; see [`super::RemainingKeys`].
    pub(in crate::state) remaining_keys: OrdMap<PartitionId, Arc<BTreeSet<u64>>>,
    /// Of the forwarders of partitions in the metadata log, while their integration has two generations.
    pub(in crate::state) local_health: OrdMap<PartitionId, Health>,
    /// Of the recovered groups that have a single voter at most.
    pub(in crate::state) origins: OrdMap<DataGroupId, GroupOrigin>,
    /// The last incarnation that was fenced, and by which entry. Not stored: it has a meaning only within that entry.
    pub(in crate::state) last_fence: Option<(Incarnation, Index)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    pub(in crate::state) count: u16,
    /// How many groups were ever created.
    pub(in crate::state) created: u32,
    /// For the next generation.
    pub(in crate::state) serial: u32,
    /// As they were last relayed.
    pub(in crate::state) limits: SpoolLimits,
}

/// Stored by the position of its fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DataGroup {
    pub id: DataGroupId,
    pub number: u16,
    pub replicas: Replicas,
    /// The running incarnation that consumes all its partitions. It changes only when that ends or resigns, so there are never two.
    pub consumer: Option<Incarnation>,
    /// The consumer starts once its store has applied the relay below this offset, and with it the progress of its predecessors.
    /// See also [`Self::is_resigning`].
    pub consumer_since: u64,
    /// The next three are of the last report.
    pub reported: Index,
    pub is_disk_full: bool,
    pub dropped: StoreDrops,
    #[serde(skip)]
    pub relay: Relay,
}

/// A partition that a data group stores. Stored by the position of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemotePartition {
    pub policy: PartitionPolicy,
    /// The offset in the relay that creates it.
    pub created: u64,
    /// As last reported.
    pub status: PartitionStatus,
    /// Of its forwarder, if it is of an integration.
    pub health: Health,
}

/// Where a recovered group comes from. Stored by the position of its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOrigin {
    /// Its former IDs. Their replicas are kept until it has a second copy.
    pub former: Vec<DataGroupId>,
    /// The one of them whose replica it continues; `None` if it was abandoned.
    pub source: Option<DataGroupId>,
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Record {
    Totals(Totals),
    /// With the first offset of its relay.
    Group(Arc<DataGroup>, u64),
    Relayed(u16, Relayed),
    Layout(SpoolId, Layout),
    Partition(PartitionId, RemotePartition),
    Switch(Arc<Switch>),
    RemainingKeys(PartitionId, Arc<BTreeSet<u64>>),
    LocalHealth(PartitionId, Health),
    Origin(DataGroupId, GroupOrigin),
}

impl DataGroup {
    /// The consumer's replica has been retired, so it has to stop and resign, even if the replica is kept after all.
    pub(crate) fn is_resigning(&self) -> bool {
        self.consumer_since == u64::MAX
    }
}

impl DataGroups {
    /// Whether there is no group and no partitioned spool.
    #[inline]
    pub fn is_unused(&self) -> bool {
        self.groups.is_empty() && self.layouts.is_empty()
    }

    /// The value of `cluster.data_groups` that is in effect. Groups with this number or a higher one are being emptied.
    pub fn count(&self) -> u16 {
        self.totals.count
    }

    /// By their number.
    pub fn iter(&self) -> impl Iterator<Item = &DataGroup> {
        self.groups.values().map(|group| &**group)
    }

    pub fn get(&self, id: DataGroupId) -> Option<&DataGroup> {
        self.iter().find(|group| group.id == id)
    }

    /// Whether this group has existed and was deleted.
    pub fn is_deleted(&self, id: DataGroupId) -> bool {
        id.0 <= self.totals.created
            && self.get(id).is_none()
            && self
                .origins
                .values()
                .all(|origin| !origin.former.contains(&id))
    }

    /// The IDs that a recovered group had, while their replicas are kept.
    pub fn former_ids(&self, id: DataGroupId) -> &[DataGroupId] {
        self.origins.get(&id).map_or(&[], |origin| &origin.former)
    }

    /// `None` unless the group is being recovered, and has not reported yet.
    pub fn origin_of(&self, id: DataGroupId) -> Option<&GroupOrigin> {
        let origin = self.origins.get(&id)?;
        self.get(id)?
            .replicas
            .members
            .voters
            .is_empty()
            .then_some(origin)
    }

    /// The group that stores a partition; `None` if it is in the metadata log.
    pub fn group_of(&self, partition: PartitionId) -> Option<&DataGroup> {
        self.partition(partition)?;
        self.groups.get(&partition.number).map(|group| &**group)
    }

    #[inline]
    pub fn layout(&self, spool: SpoolId) -> Layout {
        self.layouts.get(&spool).copied().unwrap_or_default()
    }

    /// The spools that are partitioned, or have records left from when they were.
    pub fn layouts(&self) -> impl Iterator<Item = (SpoolId, Layout)> {
        self.layouts.iter().map(|(spool, layout)| (*spool, *layout))
    }

    pub fn partition(&self, id: PartitionId) -> Option<&RemotePartition> {
        self.partitions.get(&id)
    }

    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &RemotePartition)> {
        self.partitions
            .iter()
            .map(|(id, partition)| (*id, partition))
    }

    /// The backlog of the group with this number, in one space or in all.
    pub(crate) fn reported_bytes(&self, number: u16, space: Option<SpaceId>) -> u64 {
        self.bytes.get(&(number, space)).copied().unwrap_or(0)
    }

    /// Of a partition's forwarder; `None` if that is the health of its integration.
    pub fn health_of(&self, id: PartitionId) -> Option<&Health> {
        let remote = self.partition(id).map(|remote| &remote.health);
        remote.or_else(|| self.local_health.get(&id))
    }

    /// The partitions that were reported to hold publishers.
    pub(crate) fn held(&self) -> impl Iterator<Item = PartitionId> {
        self.held.iter().copied()
    }

    pub fn switch(&self) -> Option<&Switch> {
        self.switch.as_deref()
    }

    /// Whether no node may append to a spool now.
    pub(crate) fn is_switching(&self, spool: SpoolId) -> bool {
        self.switch()
            .is_some_and(|switch| switch.spools.contains(&spool))
    }

    /// The share of [`Relay::MAX_BYTES`] that each group has.
    pub(crate) fn relay_limit(&self) -> usize {
        Relay::MAX_BYTES / self.groups.len().max(1)
    }

    /// The memory that all relays take.
    pub fn relay_bytes(&self) -> usize {
        self.iter().map(|group| group.relay.bytes()).sum()
    }

    pub(in crate::state) fn group_mut(&mut self, number: u16) -> Option<&mut DataGroup> {
        self.groups.get_mut(&number).map(Arc::make_mut)
    }

    pub(in crate::state) fn relay(&mut self, number: u16, command: Relayed) {
        if let Some(group) = self.group_mut(number) {
            group.relay.push(command);
        }
    }

    pub(in crate::state) fn relay_to_all(&mut self, command: &Relayed) {
        for number in self.groups.keys().copied().collect::<Vec<_>>() {
            self.relay(number, command.clone());
        }
    }

    pub(in crate::state) fn set_layout(&mut self, spool: SpoolId, layout: Layout) {
        match layout == Layout::default() {
            true => self.layouts.remove(&spool),
            false => self.layouts.insert(spool, layout),
        };
    }

    /// `None` removes it.
    pub(crate) fn set_partition(&mut self, id: PartitionId, partition: Option<RemotePartition>) {
        match partition
            .as_ref()
            .is_some_and(|partition| partition.status.is_held)
        {
            true => self.held.insert(id),
            false => self.held.remove(&id),
        };
        if let Some(partition) = &partition {
            self.count_bytes(id.number, partition, u64::saturating_add);
        }
        let before = match partition {
            Some(partition) => self.partitions.insert(id, partition),
            None => self.partitions.remove(&id),
        };
        if let Some(before) = &before {
            self.count_bytes(id.number, before, u64::saturating_sub);
        }
    }

    fn count_bytes(
        &mut self,
        number: u16,
        partition: &RemotePartition,
        count: fn(u64, u64) -> u64,
    ) {
        for space in [None, Some(partition.policy.space)] {
            match count(
                self.reported_bytes(number, space),
                partition.status.backlog.bytes,
            ) {
                0 => self.bytes.remove(&(number, space)),
                bytes => self.bytes.insert((number, space), bytes),
            };
        }
    }

    pub fn records(&self) -> impl Iterator<Item = Record> {
        let totals = (self.totals != Totals::default()).then_some(Record::Totals(self.totals));
        let groups = self.groups.values().flat_map(|group| {
            let relayed = group
                .relay
                .iter_from(0)
                .map(|command| Record::Relayed(group.number, command.clone()));
            std::iter::once(Record::Group(Arc::clone(group), group.relay.first())).chain(relayed)
        });
        let layouts = self
            .layouts()
            .map(|(spool, layout)| Record::Layout(spool, layout));
        let partitions = self
            .partitions()
            .map(|(id, partition)| Record::Partition(id, partition.clone()));
        let switch = self.switch.clone().map(Record::Switch);
        totals
            .into_iter()
            .chain(groups)
            .chain(layouts)
            .chain(partitions)
            .chain(switch)
            .chain(
                self.origins
                    .iter()
                    .map(|(id, origin)| Record::Origin(*id, origin.clone())),
            )
            .chain(
                self.remaining_keys
                    .iter()
                    .map(|(id, keys)| Record::RemainingKeys(*id, Arc::clone(keys))),
            )
            .chain(
                self.local_health
                    .iter()
                    .map(|(id, health)| Record::LocalHealth(*id, health.clone())),
            )
    }

    /// # Errors
    /// The rule that the record breaks.
    pub(crate) fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        match record {
            Record::Totals(totals) => self.totals = totals,
            Record::Group(mut group, first) => {
                if self.get(group.id).is_some()
                    || self.groups.contains_key(&group.number)
                    || first > 1 << 62
                {
                    return Err("a data group has an ID and a number of its own");
                }
                Arc::make_mut(&mut group).relay = Relay::starting_at(first);
                self.groups.insert(group.number, group);
            }
            Record::Relayed(number, command) => self
                .group_mut(number)
                .ok_or("a relay follows its data group")?
                .relay
                .push(command),
            Record::Layout(spool, layout) => self.set_layout(spool, layout),
            Record::Partition(id, partition) => {
                let is_known = self
                    .layout(id.spool)
                    .partitions(id.spool)
                    .any(|known| known == id);
                if !is_known || !self.groups.contains_key(&id.number) {
                    return Err("a partition is in the layout of its spool, and in a data group");
                }
                self.set_partition(id, Some(partition));
            }
            Record::Switch(switch) => self.switch = Some(switch),
            Record::RemainingKeys(id, keys) => _ = self.remaining_keys.insert(id, keys),
            Record::Origin(id, origin) => _ = self.origins.insert(id, origin),
            Record::LocalHealth(id, health) => _ = self.local_health.insert(id, health),
        }
        Ok(())
    }
}
