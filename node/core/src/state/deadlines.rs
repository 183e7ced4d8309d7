//! When each of some items is due by the cluster clock, so that a step of the clock need not look at the others.

use imbl::{OrdMap, OrdSet};

use crate::time::ClusterTime;

/// A clone is O(1).
#[derive(Clone, Debug)]
pub(super) struct Deadlines<K: Ord> {
    by_key: OrdMap<K, ClusterTime>,
    by_time: OrdSet<(ClusterTime, K)>,
}

impl<K: Ord> Default for Deadlines<K> {
    fn default() -> Self {
        Self {
            by_key: OrdMap::new(),
            by_time: OrdSet::new(),
        }
    }
}

impl<K: Ord + Copy> Deadlines<K> {
    pub(super) fn get(&self, key: &K) -> Option<ClusterTime> {
        self.by_key.get(key).copied()
    }

    pub(super) fn set(&mut self, key: K, at: ClusterTime) {
        if self.get(&key) != Some(at) {
            self.remove(key);
            self.by_key.insert(key, at);
            self.by_time.insert((at, key));
        }
    }

    /// Returns whether the item had a deadline.
    pub(super) fn remove(&mut self, key: K) -> bool {
        let removed = self.by_key.remove(&key);
        removed.is_some_and(|at| self.by_time.remove(&(at, key)).is_some())
    }

    pub(super) fn earliest(&self) -> Option<ClusterTime> {
        self.by_time.get_min().map(|(at, _)| *at)
    }

    /// The items that are due at `now`, earliest first.
    pub(super) fn due(&self, now: ClusterTime) -> impl Iterator<Item = K> {
        let due = self.by_time.iter().take_while(move |(at, _)| *at <= now);
        due.map(|(_, key)| *key)
    }

    /// The items whose deadline is exactly `latest`, which no other exceeds.
    pub(super) fn last(&self, latest: ClusterTime) -> impl Iterator<Item = K> {
        let last = self.by_time.iter().rev();
        last.take_while(move |(at, _)| *at == latest)
            .map(|(_, key)| *key)
    }

    /// All items in the order of their keys.
    pub(super) fn iter(&self) -> impl Iterator<Item = (K, ClusterTime)> {
        self.by_key.iter().map(|(key, at)| (*key, *at))
    }
}
