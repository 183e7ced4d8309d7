//! Checked passwords in memory, by tag: a bounded set that forgets what nobody asks for.
//!
//! A fleet with one credential, or a storm of reconnects, hashes once. Removing a credential from the catalog makes
//! its tags unreachable.

use std::{
    collections::HashSet,
    sync::{Mutex, PoisonError},
};

use super::tag::Tag;

pub(super) struct Cache {
    generation: usize,
    sets: Mutex<Sets>,
}

/// Two generations: a full young one becomes the old one, and what is not asked for again is forgotten.
#[derive(Default)]
struct Sets {
    young: HashSet<Tag>,
    old: HashSet<Tag>,
}

impl Cache {
    /// An empty set of at most two generations of so many tags; a tag takes about 30 bytes.
    pub(super) fn new(generation: usize) -> Self {
        Self {
            generation,
            sets: Mutex::default(),
        }
    }

    /// Whether it is in the set.
    pub(super) fn contains(&self, tag: Tag) -> bool {
        let mut sets = self.sets.lock().unwrap_or_else(PoisonError::into_inner);
        if sets.young.contains(&tag) {
            return true;
        }
        let known = sets.old.contains(&tag);
        if known {
            sets.insert(tag, self.generation);
        }
        known
    }

    pub(super) fn insert(&self, tag: Tag) {
        self.sets
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(tag, self.generation);
    }
}

impl Sets {
    fn insert(&mut self, tag: Tag, generation: usize) {
        if self.young.len() >= generation {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(tag);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(number: u64) -> Tag {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        Tag(bytes)
    }

    #[test]
    fn it_is_bounded_and_keeps_what_is_asked_for() {
        const GENERATION: usize = 5_000;
        let cache = Cache::new(GENERATION);
        let kept = tag(u64::MAX);
        cache.insert(kept);
        for number in 0..3 * GENERATION as u64 {
            cache.insert(tag(number));
            if number % 1_000 == 0 {
                assert!(cache.contains(kept));
            }
        }
        assert!(!cache.contains(tag(0)));
        let sets = cache.sets.lock().unwrap();
        assert!(sets.young.len() + sets.old.len() <= 2 * GENERATION);
    }
}
