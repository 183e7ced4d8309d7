//! The entries: a table of fixed size, in memory as it lies in the file.
//!
//! An entry's name says its bucket. A bucket holds the newest that belong there, so the table is bounded without a list
//! of what is old, and each change is one small write at its own place.

use argon2::password_hash::Output;

use crate::mqtt::auth::tag::Tag;

/// Entries of a bucket: 512 bytes, which a disk writes whole.
const WAYS: usize = 16;
/// With 262,144 entries in all, 8 MiB, hardly one of 100,000 finds its bucket full.
pub(super) const BUCKETS: usize = 16 * 1024;
/// Bytes of a name, and of a value.
const HALF: usize = 16;
const ENTRY: usize = 2 * HALF;

/// A bucket's bytes.
pub(super) type Bucket = [u8; WAYS * ENTRY];

/// What is known of one password.
pub(super) struct Entry {
    /// Of the stored hash.
    pub(super) name: Tag,
    /// The short hash of the password.
    pub(super) value: [u8; HALF],
}

pub(super) struct Table {
    entries: Vec<u8>,
    /// A bit for each bucket that is not in the file yet.
    changed: Vec<u64>,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            // Zeros from the system take no memory before they are used. A vector of arrays would be filled instead.
            entries: vec![0; BUCKETS * WAYS * ENTRY],
            changed: vec![0; BUCKETS / 64],
        }
    }
}

impl Table {
    /// Whether this very entry is there.
    pub(super) fn has(&mut self, entry: &Entry) -> bool {
        let ways = self.ways(bucket_of(entry.name));
        let found = ways.iter().find(|way| way[..HALF] == entry.name.0);
        // Outputs are compared in constant time.
        found.is_some_and(|way| Output::new(&way[HALF..]).ok() == Output::new(&entry.value).ok())
    }

    /// Whether there is an entry of a name.
    pub(super) fn has_name(&mut self, name: Tag) -> bool {
        let ways = self.ways(bucket_of(name));
        ways.iter().any(|way| way[..HALF] == name.0)
    }

    /// Puts an entry in the first place of its bucket; the oldest falls out.
    pub(super) fn put(&mut self, entry: &Entry) {
        let bucket = bucket_of(entry.name);
        let ways = self.ways(bucket);
        let before = ways.iter().position(|way| way[..HALF] == entry.name.0);
        ways[..=before.unwrap_or(WAYS - 1)].rotate_right(1);
        ways[0][..HALF].copy_from_slice(&entry.name.0);
        ways[0][HALF..].copy_from_slice(&entry.value);
        self.set_changed(bucket);
    }

    /// Wipes what is not wanted in a bucket.
    pub(super) fn keep(&mut self, bucket: usize, wanted: impl Fn(Tag) -> bool) {
        let mut wiped = false;
        for way in self.ways(bucket) {
            let mut name = Tag([0; HALF]);
            name.0.copy_from_slice(&way[..HALF]);
            if *way != [0; ENTRY] && !wanted(name) {
                *way = [0; ENTRY];
                wiped = true;
            }
        }
        if wiped {
            self.set_changed(bucket);
        }
    }

    /// A bucket that is not in the file yet; it counts as written from now on.
    pub(super) fn take_changed(&mut self, bucket: usize) -> Option<Bucket> {
        let (word, bit) = (&mut self.changed[bucket / 64], 1 << (bucket % 64));
        if *word & bit == 0 {
            return None;
        }
        *word &= !bit;
        let mut bytes = [0; WAYS * ENTRY];
        bytes.copy_from_slice(self.ways(bucket).as_flattened());
        Some(bytes)
    }

    pub(super) fn has_changed(&self) -> bool {
        self.changed.iter().any(|word| *word != 0)
    }

    /// A bucket is not in the file.
    pub(super) fn set_changed(&mut self, bucket: usize) {
        self.changed[bucket / 64] |= 1 << (bucket % 64);
    }

    /// Takes a bucket as it lies in the file.
    pub(super) fn load(&mut self, bucket: usize, bytes: &Bucket) {
        // Untouched memory stays untouched.
        if *bytes != [0; WAYS * ENTRY] {
            self.ways(bucket).as_flattened_mut().copy_from_slice(bytes);
        }
    }

    fn ways(&mut self, bucket: usize) -> &mut [[u8; ENTRY]] {
        &mut self.entries.as_chunks_mut().0[bucket * WAYS..][..WAYS]
    }
}

fn bucket_of(name: Tag) -> usize {
    usize::from(u16::from_le_bytes([name.0[0], name.0[1]])) % BUCKETS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(number: u32, value: u8) -> Entry {
        let mut name = [7; HALF];
        name[4..8].copy_from_slice(&number.to_le_bytes());
        Entry {
            name: Tag(name),
            value: [value; HALF],
        }
    }

    #[test]
    fn a_full_bucket_forgets_its_oldest() {
        let mut table = Table::default();
        for number in 0..=WAYS as u32 {
            table.put(&entry(number, 1));
        }
        assert!(!table.has(&entry(0, 1)));
        assert!((1..=WAYS as u32).all(|number| table.has(&entry(number, 1))));
        // A new value of an old name takes nobody's place.
        table.put(&entry(1, 2));
        assert!(table.has(&entry(1, 2)) && !table.has(&entry(1, 1)));
        assert!((2..=WAYS as u32).all(|number| table.has(&entry(number, 1))));
    }

    #[test]
    fn what_changed_is_taken_once_and_loads_as_it_was() {
        let mut table = Table::default();
        assert!((0..BUCKETS).all(|bucket| table.take_changed(bucket).is_none()));
        table.put(&entry(1, 1));
        let bucket = bucket_of(entry(1, 1).name);
        let bytes = table.take_changed(bucket).unwrap();
        assert!(table.take_changed(bucket).is_none());
        let mut other = Table::default();
        other.load(bucket, &bytes);
        assert!(other.has(&entry(1, 1)));
        other.keep(bucket, |name| name != entry(1, 1).name);
        assert!(!other.has_name(entry(1, 1).name));
        assert_eq!(other.take_changed(bucket), Some([0; WAYS * ENTRY]));
    }
}
