//! The keys under which entries were made: this node's, and those of the nodes that have shared entries with it.
//!
//! Entries of different keys have different names, so they fit into one table. New entries get the oldest key, on which all
//! nodes agree once they have shared. The newer ones, which have few entries, are dropped when there are too many.

use ring::rand::{SecureRandom, SystemRandom};

use crate::{
    mqtt::auth::tag::{Key, Tag},
    runtime::tasks::clock,
};

/// Bytes of a key.
pub(super) const KEY: usize = 32;
/// As many as fit into the head of the file.
pub(super) const MAX_KEYS: usize = 15;

pub(super) type Secret = [u8; KEY];

pub(super) struct CacheKey {
    pub(super) secret: Secret,
    names: Key,
}

impl CacheKey {
    /// An entry's name. The stored hash has a salt of its own, so no other password has that name.
    pub(super) fn name(&self, phc: &str) -> Tag {
        self.names.tag([phc.as_bytes()])
    }
}

/// Oldest first.
pub(super) struct Keys(Vec<CacheKey>);

impl Keys {
    /// Of secrets in a row, among which zeros are padding. `None` if there is none.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut secrets = bytes.as_chunks().0.to_vec();
        secrets.retain(|secret: &Secret| *secret != [0; KEY]);
        secrets.sort_unstable();
        secrets.dedup();
        let keys = secrets.into_iter().take(MAX_KEYS).map(|secret| CacheKey {
            names: Key::of(&secret),
            secret,
        });
        Some(Self(keys.collect())).filter(|keys| !keys.0.is_empty())
    }

    /// One new key; `None` without randomness. It sorts by its time, and after the fully random keys of 0.4.0.
    pub(super) fn generate() -> Option<Self> {
        let mut secret = [u8::MAX; KEY];
        secret[2..10].copy_from_slice(&clock::wall().0.to_be_bytes());
        SystemRandom::new().fill(&mut secret[10..]).ok()?;
        Self::parse(&secret)
    }

    pub(super) fn oldest(&self) -> &CacheKey {
        &self.0[0]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &CacheKey> {
        self.0.iter()
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        self.iter().flat_map(|key| key.secret).collect()
    }
}
