//! Operations of the API, which can be read for a day. Each is done from the beginning.
//!
//! Only apply changes them. The cluster's clock says when a day has passed; some old operations are then deleted
//! whenever one is added. Before there was a clock, nodes that had loaded a snapshot kept fewer old ones than others.
//! [`Operations::remove_surplus`] makes them equal.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{
    ids::{FolderId, ResourceId},
    state::deadlines::Deadlines,
    time::{ClusterTime, WallTime},
};

/// How long an operation stays readable.
const KEEP: Duration = Duration::from_secs(24 * 3600);
const KEEP_NANOS: i64 = 24 * 3600 * 1_000_000_000;
/// Operations of one folder. Above it, the oldest is deleted.
const FOLDER_OPERATIONS: usize = 10_000;
/// How many old ones are deleted when one is added.
const EXPIRE_AT_ONCE: usize = 4;

/// What was done to a resource, and what came of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    pub id: ResourceId,
    /// The folder of the resource.
    pub folder: FolderId,
    /// The resource: operations are listed by it.
    pub resource: ResourceId,
    /// When it was asked for.
    pub created_at: WallTime,
    pub created_by: Arc<str>,
    pub description: Arc<str>,
    /// An encoded `google.protobuf.Any`.
    pub metadata: Bytes,
    /// An encoded `google.protobuf.Any`.
    pub response: Bytes,
    /// An idempotency key with the name of the client before it. A repeated request with the same key changes nothing.
    pub key: Option<Arc<str>>,
}

/// Operations by ID, age, folder, resource and key; a clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct Operations {
    by_id: OrdMap<ResourceId, Arc<Operation>>,
    by_age: OrdSet<(WallTime, ResourceId)>,
    by_folder: OrdMap<FolderId, OrdSet<(WallTime, ResourceId)>>,
    by_resource: OrdSet<(ResourceId, WallTime, ResourceId)>,
    by_key: OrdMap<Arc<str>, ResourceId>,
    /// Operations of deleted resources whose ID another one has now: they are found by their own IDs alone.
    former: OrdSet<ResourceId>,
    /// When operations may be deleted, by the cluster's clock.
    ends: Deadlines<ResourceId>,
}

impl Operations {
    /// Keeps an operation. One of the same ID is replaced. `time` is that of the cluster's clock, if there is one.
    pub fn keep(&mut self, operation: Operation, time: Option<ClusterTime>) {
        let now = operation.created_at;
        for _ in 0..EXPIRE_AT_ONCE {
            let by_day = || {
                let oldest = self.by_age.get_min();
                oldest.filter(|(at, _)| is_a_day_older(*at, now))
            };
            let over = match time {
                Some(time) => self.ends.due(time).next(),
                None => by_day().map(|(_, id)| *id),
            };
            match over {
                Some(id) => self.remove(id),
                None => break,
            }
        }
        self.remove(operation.id);
        self.make_room(&operation, time);
        let id = operation.id;
        self.insert(operation);
        if let Some(time) = time {
            self.ends.set(id, time + KEEP);
        }
    }

    /// Removes the oldest of a full folder for a new one.
    fn make_room(&mut self, new: &Operation, time: Option<ClusterTime>) {
        let folder = self.by_folder.get(&new.folder);
        let folder = folder.filter(|folder| folder.len() >= FOLDER_OPERATIONS);
        let Some(oldest) = folder.and_then(OrdSet::get_min).copied() else {
            return;
        };
        // What 0.1.0 does: one that is older than all others comes in addition to them.
        let is_added = time.is_none() && (new.created_at, new.id) < oldest;
        if !is_added {
            self.remove(oldest.1);
        }
    }

    /// Removes what a node may lack that has loaded a snapshot before there was a cluster's clock: all that are a day
    /// older than the newest, and the oldest of folders that have too many.
    pub(crate) fn remove_surplus(&mut self) {
        let newest = self
            .by_age
            .get_max()
            .map_or(WallTime::default(), |(at, _)| *at);
        while let Some((at, id)) = self.by_age.get_min().copied()
            && is_a_day_older(at, newest)
        {
            self.remove(id);
        }
        let folders = self.by_folder.values();
        let over = folders.flat_map(|folder| {
            let over = folder.len().saturating_sub(FOLDER_OPERATIONS);
            folder.iter().take(over).map(|(_, id)| *id)
        });
        for id in over.collect::<Vec<_>>() {
            self.remove(id);
        }
    }

    /// As a snapshot has it, with its end by the cluster's clock; whether the ID is its own.
    pub(crate) fn restore(&mut self, operation: Operation) -> bool {
        let is_new = !self.by_id.contains_key(&operation.id);
        self.insert(operation);
        is_new
    }

    /// As a snapshot has it: whether there is such an operation.
    pub(crate) fn restore_end(&mut self, id: ResourceId, end: ClusterTime) -> bool {
        let is_known = self.by_id.contains_key(&id);
        if is_known {
            self.ends.set(id, end);
        }
        is_known
    }

    /// When the record of an operation may go, by the cluster's clock.
    pub(crate) fn end(&self, id: &ResourceId) -> Option<ClusterTime> {
        self.ends.get(id)
    }

    /// Gives operations from before the cluster's clock their whole time, `max` from `from` on are looked at. The next
    /// one, if there is one.
    pub(crate) fn restart_expiry(
        &mut self,
        from: ResourceId,
        now: ClusterTime,
        max: usize,
    ) -> Option<ResourceId> {
        let looked_at = self.by_id.range(from..).take(max.saturating_add(1));
        let looked_at: Vec<ResourceId> = looked_at.map(|(id, _)| *id).collect();
        for id in looked_at.iter().take(max) {
            if self.ends.get(id).is_none() {
                self.ends.set(*id, now + KEEP);
            }
        }
        looked_at.get(max).copied()
    }

    /// A new resource has got this ID: what is there is of a former one.
    pub(crate) fn detach(&mut self, resource: ResourceId) {
        let all = (resource, WallTime(i64::MIN), ResourceId::LOWEST)
            ..=(resource, WallTime(i64::MAX), ResourceId::HIGHEST);
        for (_, _, id) in self.by_resource.range(all) {
            self.former.insert(*id);
        }
    }

    /// Whether its resource is a former one.
    pub(crate) fn is_former(&self, id: &ResourceId) -> bool {
        self.former.contains(id)
    }

    /// As a snapshot has it: whether there is such an operation.
    pub(crate) fn restore_former(&mut self, id: ResourceId) -> bool {
        let is_known = self.by_id.contains_key(&id);
        if is_known {
            self.former.insert(id);
        }
        is_known
    }

    /// Adds one whose ID is new.
    fn insert(&mut self, operation: Operation) {
        let now = operation.created_at;
        let folder = self.by_folder.entry(operation.folder.clone()).or_default();
        folder.insert((now, operation.id));
        self.by_age.insert((now, operation.id));
        self.by_resource
            .insert((operation.resource, now, operation.id));
        if let Some(key) = &operation.key {
            self.by_key.insert(Arc::clone(key), operation.id);
        }
        self.by_id.insert(operation.id, Arc::new(operation));
    }

    /// An operation, unless its day has passed by the cluster's clock. `now` is the time of day, for operations that
    /// have no end by that clock.
    pub fn get(
        &self,
        id: &ResourceId,
        time: Option<ClusterTime>,
        now: WallTime,
    ) -> Option<&Arc<Operation>> {
        let operation = self.by_id.get(id)?;
        let is_over = match time.zip(self.ends.get(id)) {
            Some((time, end)) => end <= time,
            None => is_a_day_older(operation.created_at, now),
        };
        (!is_over).then_some(operation)
    }

    /// The operation with this key.
    pub fn with_key(&self, key: &str) -> Option<&Arc<Operation>> {
        self.by_id.get(self.by_key.get(key)?)
    }

    /// A resource's operations, the newest first, those before `before` only.
    pub fn list(
        &self,
        resource: ResourceId,
        before: Option<(WallTime, ResourceId)>,
    ) -> impl Iterator<Item = &Arc<Operation>> {
        let (at, id) = before.unwrap_or((WallTime(i64::MAX), ResourceId::HIGHEST));
        self.by_resource
            .range((resource, WallTime(i64::MIN), ResourceId::LOWEST)..(resource, at, id))
            .rev()
            .filter(|(_, _, id)| !self.former.contains(id))
            .filter_map(|(_, _, id)| self.by_id.get(id))
    }

    /// All, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Operation> {
        self.by_age
            .iter()
            .filter_map(|(_, id)| self.by_id.get(id).map(|operation| &**operation))
    }

    /// How many there are, with old ones that are not deleted yet.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    fn remove(&mut self, id: ResourceId) {
        let Some(operation) = self.by_id.remove(&id) else {
            return;
        };
        self.ends.remove(id);
        self.former.remove(&id);
        let at = operation.created_at;
        self.by_age.remove(&(at, id));
        self.by_resource.remove(&(operation.resource, at, id));
        if let Some(folder) = self.by_folder.get_mut(&operation.folder) {
            folder.remove(&(at, id));
            if folder.is_empty() {
                self.by_folder.remove(&operation.folder);
            }
        }
        if let Some(key) = &operation.key
            && self.by_key.get(key) == Some(&id)
        {
            self.by_key.remove(key);
        }
    }
}

fn is_a_day_older(at: WallTime, now: WallTime) -> bool {
    now.0.saturating_sub(at.0) > KEEP_NANOS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(n: u8, at: i64, key: Option<&str>) -> Operation {
        Operation {
            id: ResourceId::from_random([n; 17]),
            folder: "folder".parse().unwrap(),
            resource: ResourceId::from_random([99; 17]),
            created_at: WallTime(at),
            created_by: "me".into(),
            description: "".into(),
            metadata: Bytes::new(),
            response: Bytes::new(),
            key: key.map(Into::into),
        }
    }

    #[test]
    fn a_day_later_it_is_gone_and_the_next_one_removes_it() {
        let mut operations = Operations::default();
        operations.keep(operation(1, 0, Some("k")), None);
        let id = ResourceId::from_random([1; 17]);
        assert!(operations.get(&id, None, WallTime(KEEP_NANOS)).is_some());
        assert!(
            operations
                .get(&id, None, WallTime(KEEP_NANOS + 1))
                .is_none()
        );
        assert!(operations.with_key("k").is_some());
        operations.keep(operation(2, KEEP_NANOS + 1, None), None);
        assert_eq!(operations.len(), 1);
        assert!(operations.with_key("k").is_none());
    }

    #[test]
    fn the_clusters_clock_ends_an_operation_and_no_time_of_day() {
        let mut operations = Operations::default();
        let start = ClusterTime(5_000);
        operations.keep(operation(1, 0, None), Some(start));
        let id = ResourceId::from_random([1; 17]);
        let shown = |time, now| operations.get(&id, Some(time), WallTime(now)).is_some();
        for now in [i64::MIN, 0, KEEP_NANOS + 1, i64::MAX] {
            assert!(shown(start, now));
            assert!(shown(ClusterTime((start + KEEP).0 - 1), now));
            assert!(!shown(start + KEEP, now));
        }
    }

    /// An operation of a full folder.
    fn numbered(n: u32, at: i64) -> Operation {
        // Five bits of each byte are used.
        let random = std::array::from_fn(|at| (n >> (5 * at).min(31)) as u8);
        Operation {
            id: ResourceId::from_random(random),
            ..operation(0, at, None)
        }
    }

    #[test]
    fn a_full_folder_keeps_its_bound_also_when_a_new_one_is_the_oldest() {
        let full = u32::try_from(FOLDER_OPERATIONS).unwrap();
        let mut operations = Operations::default();
        for n in 0..full {
            operations.keep(numbered(n, 1_000 + i64::from(n)), None);
        }
        operations.keep(numbered(full, 1), None);
        assert_eq!(operations.len(), FOLDER_OPERATIONS + 1, "as 0.1.0 has it");
        // A node that loads a snapshot of it.
        let mut restored = Operations::default();
        for one in operations.iter() {
            restored.keep(one.clone(), None);
        }
        for node in [&mut operations, &mut restored] {
            node.remove_surplus();
            assert_eq!(node.len(), FOLDER_OPERATIONS);
            node.keep(numbered(full + 1, 2), Some(ClusterTime(0)));
            assert_eq!(node.len(), FOLDER_OPERATIONS);
            let new = numbered(full + 1, 2).id;
            assert!(node.get(&new, Some(ClusterTime(0)), WallTime(2)).is_some());
        }
        assert!(operations.iter().eq(restored.iter()));
    }

    #[test]
    fn the_newest_of_a_resource_come_first_and_pages_join() {
        let mut operations = Operations::default();
        for n in 1..=5 {
            operations.keep(operation(n, i64::from(n), None), None);
        }
        let resource = ResourceId::from_random([99; 17]);
        let times = |before| -> Vec<i64> {
            let found = operations.list(resource, before);
            found.map(|operation| operation.created_at.0).collect()
        };
        assert_eq!(times(None), [5, 4, 3, 2, 1]);
        let third = (WallTime(3), ResourceId::from_random([3; 17]));
        assert_eq!(times(Some(third)), [2, 1]);
    }
}
