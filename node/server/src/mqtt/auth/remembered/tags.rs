//! Tags of correct passwords that the nodes share in memory. Checking one takes microseconds, while the short hashes of a failed
//! node's clients would take seconds.
//!
//! An attacker with a tag and its key can test guesses as quickly, so the node stores neither.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
};

use ring::rand::{SecureRandom, SystemRandom};

use super::keys::Secret;
use crate::mqtt::auth::{
    cache::Cache,
    tag::{Key, Tag},
};

/// Own tags that a starting peer gets.
pub(super) const MAX_OWN: usize = 128 * 1024;
/// Tags of peers in each of the cache's two generations.
const PEER_GENERATION: usize = 128 * 1024;
/// Each process of a peer has its own key, and an unknown password costs a tag for each.
const MAX_PEER_KEYS: usize = 32;

pub(super) struct SharedTags {
    pub(super) secret: Secret,
    key: Key,
    own: Mutex<OwnTags>,
    /// The one that was last heard of comes first.
    peer_keys: Mutex<VecDeque<(Secret, Key)>>,
    of_peers: Cache,
}

#[derive(Default)]
struct OwnTags {
    /// Oldest first.
    newest: VecDeque<Tag>,
    /// How many were ever added.
    version: usize,
}

impl SharedTags {
    /// `None` without randomness.
    pub(super) fn new() -> Option<Self> {
        let mut secret = Secret::default();
        SystemRandom::new().fill(&mut secret).ok()?;
        Some(Self {
            secret,
            key: Key::of(&secret),
            own: Mutex::default(),
            peer_keys: Mutex::default(),
            of_peers: Cache::new(PEER_GENERATION),
        })
    }

    pub(super) fn add_own(&self, hash: &str, password: &[u8]) {
        let tag = self.key.tag([&digest(hash, password).0[..]]);
        let mut own = lock(&self.own);
        if own.newest.len() == MAX_OWN {
            own.newest.pop_front();
        }
        own.newest.push_back(tag);
        own.version += 1;
    }

    pub(super) fn version(&self) -> usize {
        lock(&self.own).version
    }

    /// The own tags that were added after `version`, in a row.
    pub(super) fn newer_than(&self, version: usize) -> Vec<u8> {
        let own = lock(&self.own);
        let first = own.newest.len().saturating_sub(own.version - version);
        own.newest.range(first..).flat_map(|tag| tag.0).collect()
    }

    /// A key without tags takes no place from another.
    pub(super) fn add_shared(&self, secret: &[u8], tags: &[u8]) {
        let (Ok(secret), false) = (Secret::try_from(secret), tags.is_empty()) else {
            return;
        };
        for tag in tags.as_chunks().0 {
            self.of_peers.insert(Tag(*tag));
        }
        let mut keys = lock(&self.peer_keys);
        keys.retain(|(known, _)| *known != secret);
        keys.push_front((secret, Key::of(&secret)));
        keys.truncate(MAX_PEER_KEYS);
    }

    /// Whether a peer has verified this password against this hash.
    pub(super) fn is_verified(&self, hash: &str, password: &[u8]) -> bool {
        let digest = digest(hash, password);
        let keys = lock(&self.peer_keys);
        let mut tags = keys.iter().map(|(_, key)| key.tag([&digest.0[..]]));
        tags.any(|tag| self.of_peers.contains(tag))
    }
}

/// Tags are made of this, so that a long password is read once and not for each key.
fn digest(hash: &str, password: &[u8]) -> Tag {
    Key::of(&[]).tag([hash.as_bytes(), password])
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_knows_only_the_shared_pairs() {
        let [node, peer] = [(); 2].map(|()| SharedTags::new().unwrap());
        node.add_own("earlier", b"secret");
        let version = node.version();
        node.add_own("hash", b"secret");
        peer.add_shared(&node.secret, &node.newer_than(version));
        assert!(peer.is_verified("hash", b"secret"));
        assert!(!peer.is_verified("hash", b"guess"));
        assert!(!peer.is_verified("changed hash", b"secret"));
        assert!(!peer.is_verified("earlier", b"secret"));

        for other in (0..=u8::MAX).take(MAX_PEER_KEYS) {
            peer.add_shared(&[other; 32], &[other; 16]);
        }
        assert!(!peer.is_verified("hash", b"secret"));
    }

    #[test]
    fn a_starting_peer_gets_the_newest_tags() {
        let [node, peer] = [(); 2].map(|()| SharedTags::new().unwrap());
        for number in 0..=MAX_OWN {
            node.add_own("hash", &number.to_le_bytes());
        }
        peer.add_shared(&node.secret, &node.newer_than(0));
        let known = [0, 1, MAX_OWN].map(|number| peer.is_verified("hash", &number.to_le_bytes()));
        assert_eq!(known, [false, true, true]);
    }
}
