//! A keyed hasher: SipHash-1-3 over the whole text at once.
//!
//! Tables whose keys come from clients use it, so that nobody can make them collide on purpose. The
//! key is an argument, drawn by the node at start: the core has no randomness of its own, and a
//! simulation repeats. It must never decide an order that anyone sees.

use std::fmt;
use std::hash::{BuildHasher, Hasher};

use siphasher::sip::SipHasher13;

/// The secret of the hash tables of one process.
#[derive(Clone, Copy)]
pub(crate) struct HashKey {
    first: u64,
    second: u64,
}

impl HashKey {
    /// Makes a key of 128 random bits.
    #[must_use]
    pub(crate) const fn new(first: u64, second: u64) -> Self {
        Self { first, second }
    }

    /// Hashes bytes.
    #[inline]
    #[must_use]
    pub(crate) fn hash(self, bytes: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self.first, self.second).hash(bytes)
    }

    /// A hasher with 128 bits of output, for contents that count as equal if their hashes are.
    pub(crate) fn wide_hasher(self) -> siphasher::sip128::SipHasher13 {
        siphasher::sip128::SipHasher13::new_with_keys(self.first, self.second)
    }
}

impl fmt::Debug for HashKey {
    /// Leaves the key out: debug output ends in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HashKey")
    }
}

impl BuildHasher for HashKey {
    type Hasher = KeyedHasher;

    #[inline]
    fn build_hasher(&self) -> KeyedHasher {
        KeyedHasher {
            key: *self,
            state: 0,
        }
    }
}

/// The hasher of a [`HashKey`]. Made for keys that are one text: each `write` is a whole SipHash,
/// the `u8` that ends a text is only mixed in.
#[derive(Debug, Clone)]
pub struct KeyedHasher {
    key: HashKey,
    state: u64,
}

impl Hasher for KeyedHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        let key = HashKey::new(self.key.first ^ self.state, self.key.second);
        self.state = key.hash(bytes);
    }

    #[inline]
    fn write_u8(&mut self, byte: u8) {
        self.state = (self.state ^ u64::from(byte)).rotate_left(8);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_and_the_text_matter() {
        let (one, other) = (HashKey::new(1, 2), HashKey::new(1, 3));
        assert_eq!(one.hash_one("a/b"), one.hash_one("a/b"));
        assert_ne!(one.hash_one("a/b"), other.hash_one("a/b"));
        assert_ne!(one.hash_one("a/b"), one.hash_one("a/c"));
        assert_ne!(one.hash_one(("a", "b")), one.hash_one(("b", "a")));
    }
}
