//! Finds all filters that match a topic name.
//!
//! Control changes the trie of its routes and gives clones to the shards in routing tables; a clone is O(1). A search
//! must never take longer than to go through all levels of all filters, whatever a client subscribes to.

use std::fmt;
use std::sync::Arc;

use super::TopicFilter;
use super::node::Branch;

/// Filters with a value each. A clone is O(1) and never sees later changes; a change copies the
/// nodes on its path that a clone holds as well, and no others.
///
/// Invariants: a filter that is taken out leaves no empty node behind; the depth of nodes is
/// bounded, so that dropping one needs little stack.
#[derive(Clone)]
pub(crate) struct Trie<V: Clone> {
    root: Arc<Branch<V>>,
    len: usize,
}

impl<V: Clone> Trie<V> {
    /// Makes an empty one.
    #[must_use]
    pub(crate) fn new() -> Self {
        Self {
            root: Arc::new(Branch::new()),
            len: 0,
        }
    }

    #[must_use]
    #[cfg(test)]
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no filter.
    #[must_use]
    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of exactly this filter.
    #[must_use]
    pub(crate) fn get(&self, filter: &TopicFilter) -> Option<&V> {
        self.root.get_root(filter.as_str())
    }

    /// Calls `visit` with the value of each filter that matches `name`, each once, in no promised
    /// order. Allocates only for filters of more than 32 levels.
    ///
    /// Returns the work done: nodes visited and levels compared. It is at most 1 and, for each
    /// filter, 1 and its levels, so a bound on the levels of all filters bounds every match.
    #[inline]
    pub(crate) fn find(&self, name: &str, mut visit: impl FnMut(&V)) -> usize {
        self.root.find_root(name, &mut visit)
    }

    /// Gives a filter a new value made of its present one; `None` stands for no such filter, both
    /// as argument and as answer.
    pub(crate) fn update(
        &mut self,
        filter: &TopicFilter,
        change: impl FnOnce(Option<V>) -> Option<V>,
    ) {
        let len = &mut self.len;
        Arc::make_mut(&mut self.root).update_root(filter.as_str(), |before| {
            *len -= usize::from(before.is_some());
            let after = change(before);
            *len += usize::from(after.is_some());
            after
        });
    }

    /// Gives a filter a value and returns the one it had.
    pub(crate) fn insert(&mut self, filter: &TopicFilter, value: V) -> Option<V> {
        let mut before = None;
        self.update(filter, |present| {
            before = present;
            Some(value)
        });
        before
    }

    /// Takes a filter out and returns its value.
    pub(crate) fn remove(&mut self, filter: &TopicFilter) -> Option<V> {
        let mut before = None;
        self.update(filter, |present| {
            before = present;
            None
        });
        before
    }
}

impl<V: Clone> Default for Trie<V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V: Clone> fmt::Debug for Trie<V> {
    /// Tells the size alone: a space may hold a million filters.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trie")
            .field("len", &self.len)
            .finish_non_exhaustive()
    }
}
