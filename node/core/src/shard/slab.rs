//! Keys for what waits for an answer: messages that are not confirmed, and requests to control.
//!
//! A key fits the 56 bits of a [`crate::cluster::link::ConfirmationToken`]. It has the count of the entry's uses in it, so that an
//! answer that comes too late, or twice, finds nothing instead of another's entry.

const INDEX_BITS: u32 = 28;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;
const NONCE_MASK: u32 = (1 << 28) - 1;

#[derive(Debug)]
pub(super) struct Slab<T> {
    entries: Vec<Entry<T>>,
    free: Vec<u32>,
}

#[derive(Debug)]
struct Entry<T> {
    nonce: u32,
    value: Option<T>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Slab<T> {
    /// The caller sees to it that there are fewer than 2^28 values.
    pub(super) fn insert(&mut self, value: T) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry {
                nonce: 0,
                value: None,
            });
            self.entries.len() as u32 - 1
        });
        let entry = &mut self.entries[index as usize];
        entry.value = Some(value);
        (u64::from(entry.nonce) << INDEX_BITS) | u64::from(index)
    }

    pub(super) fn get(&self, key: u64) -> Option<&T> {
        let entry = self.entries.get((key & INDEX_MASK) as usize)?;
        (entry.value.as_ref()).filter(|_| u64::from(entry.nonce) == key >> INDEX_BITS)
    }

    pub(super) fn get_mut(&mut self, key: u64) -> Option<&mut T> {
        let entry = self.entries.get_mut((key & INDEX_MASK) as usize)?;
        if u64::from(entry.nonce) != key >> INDEX_BITS {
            return None;
        }
        entry.value.as_mut()
    }

    pub(super) fn remove(&mut self, key: u64) -> Option<T> {
        self.get_mut(key)?;
        let index = (key & INDEX_MASK) as u32;
        let entry = &mut self.entries[index as usize];
        entry.nonce = (entry.nonce + 1) & NONCE_MASK;
        self.free.push(index);
        entry.value.take()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len() - self.free.len()
    }

    /// All that are there, with their keys.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut T)> {
        self.entries
            .iter_mut()
            .enumerate()
            .filter_map(|(index, entry)| {
                let key = (u64::from(entry.nonce) << INDEX_BITS) | index as u64;
                Some((key, entry.value.as_mut()?))
            })
    }

    /// Forgets all; their keys find nothing any more.
    pub(super) fn clear(&mut self) {
        for (index, entry) in self.entries.iter_mut().enumerate() {
            if entry.value.take().is_some() {
                entry.nonce = (entry.nonce + 1) & NONCE_MASK;
                self.free.push(index as u32);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_was_used_up_finds_nothing() {
        let mut slab = Slab::default();
        let first = slab.insert('a');
        assert_eq!(slab.remove(first), Some('a'));
        let second = slab.insert('b');
        assert_eq!(
            (slab.get_mut(first).copied(), slab.remove(first)),
            (None, None)
        );
        slab.clear();
        assert_eq!((slab.get_mut(second).copied(), slab.len()), (None, 0));
        slab.insert('c');
        assert_eq!(slab.iter_mut().count(), 1);
    }
}
