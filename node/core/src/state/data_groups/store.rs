//! The state of a data group beside its partitions, which are in [`crate::state::spools::Spools`].

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, Incarnation, Index, SpaceId},
    state::{
        data_groups::{PartitionPolicy, PartitionStatus, StoreDrops},
        spools::{PartitionId, SpoolId, SpoolLogin, SpoolOwners, Spools},
    },
};

/// Empty in the state of the metadata log. A clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct Store {
    /// The offset of the next command of the relay.
    pub relayed: u64,
    /// The metadata index of the last marker.
    pub marker: Index,
    pub dropped: StoreDrops,
    /// The number of the last applied command of each running incarnation.
    pub sequences: OrdMap<Incarnation, u64>,
    pub partitions: OrdMap<PartitionId, StoredPartition>,
    /// The offset of the last [`super::Relayed::Fence`] of each running incarnation.
    pub fences: OrdMap<Incarnation, u64>,
}

/// Stored by the position of its fields. See [`PartitionStatus`] for the counters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPartition {
    pub policy: PartitionPolicy,
    pub is_closed: bool,
    pub completed: u64,
    pub delivered: u64,
    pub dropped: u64,
}

/// A record of a snapshot. New kinds go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum StoreRecord {
    Totals {
        relayed: u64,
        marker: Index,
        dropped: StoreDrops,
    },
    Sequence(Incarnation, u64),
    Partition(PartitionId, StoredPartition),
    Fence(Incarnation, u64),
}

impl Store {
    /// `spools` are those of the same state.
    pub fn statuses<'a>(
        &'a self,
        spools: &'a Spools,
    ) -> impl Iterator<Item = (PartitionId, PartitionStatus)> + 'a {
        self.partitions.iter().filter_map(|(&id, stored)| {
            let status = PartitionStatus {
                backlog: spools.partition(id)?.backlog(),
                is_held: spools.held().contains(&id),
                is_overfull: spools.is_overfull(id),
                is_closed: stored.is_closed,
                is_damaged: false,
                completed: stored.completed,
                delivered: stored.delivered,
                dropped: stored.dropped,
            };
            Some((id, status))
        })
    }

    pub fn records(&self) -> impl Iterator<Item = StoreRecord> {
        let Self {
            relayed,
            marker,
            dropped,
            ..
        } = *self;
        let totals = (relayed > 0).then_some(StoreRecord::Totals {
            relayed,
            marker,
            dropped,
        });
        let sequences = self
            .sequences
            .iter()
            .map(|(node, sequence)| StoreRecord::Sequence(*node, *sequence));
        let partitions = self
            .partitions
            .iter()
            .map(|(id, stored)| StoreRecord::Partition(*id, stored.clone()));
        let fences = self
            .fences
            .iter()
            .map(|(node, offset)| StoreRecord::Fence(*node, *offset));
        totals
            .into_iter()
            .chain(sequences)
            .chain(partitions)
            .chain(fences)
    }

    /// # Errors
    /// The rule that the record breaks.
    pub(crate) fn restore(
        &mut self,
        record: StoreRecord,
        spools: &Spools,
    ) -> Result<(), &'static str> {
        match record {
            StoreRecord::Totals {
                relayed,
                marker,
                dropped,
            } => (self.relayed, self.marker, self.dropped) = (relayed, marker, dropped),
            StoreRecord::Sequence(node, sequence) => _ = self.sequences.insert(node, sequence),
            StoreRecord::Fence(node, offset) => _ = self.fences.insert(node, offset),
            StoreRecord::Partition(id, stored) => {
                if spools.space_of(id) != Some(stored.policy.space) {
                    return Err("the policy of a partition follows that partition");
                }
                self.partitions.insert(id, stored);
            }
        }
        Ok(())
    }

    fn policy(&self, spool: SpoolId) -> Option<&PartitionPolicy> {
        let (id, stored) = self.partitions.range(spool.partition()..).next()?;
        (id.spool == spool).then_some(&stored.policy)
    }
}

impl SpoolOwners for Store {
    fn tenant(&self, spool: SpoolId, _: &SpaceId) -> Option<FolderId> {
        self.policy(spool)?.tenant.clone()
    }

    fn login(&self, spool: SpoolId) -> SpoolLogin {
        self.policy(spool)
            .map_or(SpoolLogin::Space, |policy| policy.login)
    }

    fn holds(&self, _: &SpaceId, spool: SpoolId) -> bool {
        self.policy(spool).is_some_and(|policy| policy.holds)
    }
}
