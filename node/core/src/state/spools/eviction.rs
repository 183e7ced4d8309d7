//! Which spool pays when a limit of its space or of the cluster is exceeded.
//!
//! It is the largest spool of the login with the most bytes, in the space with the most, of the tenant with the most. So
//! neither one large backlog nor many small ones cost anybody else a message. That tenant's streams pay before its backlogs do.

use std::collections::BTreeMap;

use crate::{
    ids::{FolderId, ResourceId, SpaceId},
    state::spools::{
        AtLimit, Block, Partition, PartitionId, SpoolChanges, SpoolId, SpoolLimits, Spools,
    },
};

/// What eviction must know of the rest of the state.
pub(crate) trait SpoolOwners {
    fn tenant(&self, spool: SpoolId, space: &SpaceId) -> Option<FolderId>;
    fn login(&self, spool: SpoolId) -> SpoolLogin;
    /// Whether it holds publishers, and so never loses a message.
    fn holds(&self, space: &SpaceId, spool: SpoolId) -> bool;
}

/// The logins of a space whose spools count together.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum SpoolLogin {
    /// The login of the registry or broker, and its integrations.
    Space,
    Devices,
    User(ResourceId),
}

#[derive(Debug)]
struct Backlog {
    tenant: Option<FolderId>,
    space: SpaceId,
    login: SpoolLogin,
    id: PartitionId,
    bytes: u64,
    holds: bool,
}

impl Spools {
    /// Appends a block. At a shared limit, the largest backlog pays.
    pub(crate) fn append_evicting(
        &mut self,
        id: PartitionId,
        block: &Block,
        at_limit: AtLimit,
        owners: &dyn SpoolOwners,
    ) -> SpoolChanges {
        let limits = self.enforced_limits();
        let mut changes = self.store(id, block, limits);
        while let Some(payer) = self.payer(id, limits, owners) {
            if payer != id {
                // Choosing a payer looks at every partition under the limit, so one choice makes up for the whole block.
                let dropped = self.update(payer, |victim| {
                    let (kept, mut dropped) = (
                        victim
                            .bytes()
                            .saturating_sub(block.data.len().max(1) as u64),
                        0,
                    );
                    while victim.bytes() > kept {
                        dropped += victim.drop_oldest();
                    }
                    dropped
                });
                changes.evicted.push((payer, dropped.unwrap_or(0)));
            } else if at_limit == AtLimit::HoldPublishers {
                self.hold(id);
                break;
            } else if self.has_older(id) {
                let is_evicted = id.spool.is_of_stream() && !self.exceeds_own_limit(id, limits);
                let dropped = self.update(id, Partition::drop_oldest).unwrap_or(0);
                match is_evicted {
                    true => changes.evicted.push((id, dropped)),
                    false => changes.dropped += dropped,
                }
            } else {
                break;
            }
        }
        changes
    }

    /// The partition that drops messages or holds publishers after an append to `id`, if any must.
    fn payer(
        &self,
        id: PartitionId,
        limits: SpoolLimits,
        owners: &dyn SpoolOwners,
    ) -> Option<PartitionId> {
        let (space, _) = self.partitions.get(&id)?;
        if self.exceeds_own_limit(id, limits) {
            return Some(id);
        }
        let in_space = self
            .exceeds_space_limit(id, limits)
            .then_some((Some(*space), limits.space_bytes));
        let in_cluster = (self.exceeds_cluster_limit(id, limits)
            || self.is_far_above_cluster_limit(id, limits) && !owners.holds(space, id.spool))
        .then_some((None, limits.cluster_bytes));
        in_space
            .into_iter()
            .chain(in_cluster)
            .find_map(|(scope, limit)| {
                let all = self.backlogs(scope, owners);
                // Small backlogs pay only if it is those that drop which exceed the further quarter, and not those that hold.
                let is_small = scope.is_none() && !self.exceeds_cluster_limit(id, limits);
                let dropping = all.iter().filter(|one| !one.holds).map(|one| one.bytes);
                if is_small && dropping.sum::<u64>() <= limit / 4 {
                    return None;
                }
                let (own, largest) = (
                    all.iter().find(|one| one.id == id)?,
                    largest(&all, |_| true)?,
                );
                let stream = self::largest(&all, |one| {
                    one.id.spool.is_of_stream()
                        && one.tenant == largest.tenant
                        && (one.id != id || self.has_older(id))
                });
                if stream.is_some() || id.spool.is_of_stream() && own.tenant == largest.tenant {
                    return stream.map(|one| one.id);
                }
                if !largest.holds {
                    return Some(largest.id);
                }
                let is_same_owner = match scope {
                    Some(_) => own.login == largest.login,
                    None => own.tenant == largest.tenant,
                };
                if own.holds && is_same_owner {
                    return Some(id);
                }
                // A backlog that cannot be evicted has filled the limit. The others share a further quarter of it.
                if all.iter().map(|one| one.bytes).sum::<u64>() <= limit.saturating_add(limit / 4) {
                    return None;
                }
                let can_pay = |one: &Backlog| {
                    one.id == id || !one.holds && (is_small || self.is_full(one.id, limits))
                };
                self::largest(&all, can_pay).map(|one| one.id)
            })
    }

    fn exceeds_own_limit(&self, id: PartitionId, limits: SpoolLimits) -> bool {
        self.partition(id)
            .is_some_and(|own| own.bytes() > own.limits(limits).spool_bytes)
    }

    fn backlogs(&self, scope: Option<SpaceId>, owners: &dyn SpoolOwners) -> Vec<Backlog> {
        let partitions = match scope {
            Some(space) => Vec::from_iter(
                self.of_space(space)
                    .filter_map(|id| self.partitions.get_key_value(&id)),
            ),
            None => Vec::from_iter(&self.partitions),
        };
        let partitions = partitions
            .into_iter()
            .filter(|(_, (_, partition))| partition.bytes() > 0);
        let backlogs = partitions.map(|(id, (space, partition))| Backlog {
            tenant: owners.tenant(id.spool, space),
            space: *space,
            login: owners.login(id.spool),
            id: *id,
            bytes: partition.bytes(),
            holds: owners.holds(space, id.spool),
        });
        backlogs.collect()
    }
}

/// The largest eligible backlog of the largest owner that has one.
fn largest(all: &[Backlog], is_eligible: impl Fn(&Backlog) -> bool) -> Option<&Backlog> {
    let mut left: Vec<_> = all.iter().map(|one| (one, is_eligible(one))).collect();
    keep_largest(&mut left, |one| &one.tenant);
    keep_largest(&mut left, |one| &one.space);
    keep_largest(&mut left, |one| &one.login);
    let eligible = left.into_iter().filter(|(_, is_eligible)| *is_eligible);
    eligible.map(|(one, _)| one).max_by_key(|one| one.bytes)
}

fn keep_largest<K: Ord>(backlogs: &mut Vec<(&Backlog, bool)>, owner: fn(&Backlog) -> &K) {
    let mut sums: BTreeMap<&K, (bool, u64)> = BTreeMap::new();
    for (one, is_eligible) in backlogs.iter().copied() {
        let (has_eligible, bytes) = sums.entry(owner(one)).or_default();
        *has_eligible |= is_eligible;
        *bytes += one.bytes;
    }
    let largest = sums
        .into_iter()
        .max_by_key(|(_, sum)| *sum)
        .map(|(key, _)| key);
    backlogs.retain(|(one, _)| Some(owner(one)) == largest);
}
