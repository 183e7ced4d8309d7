//! What stays of a password that was right: a cheaper hash of it, which a restart finds again.
//!
//! A fleet with a password for each device comes back at once after a restart, and a whole hash for each of them would
//! take minutes. So the first check of a password leaves an entry in a file of the data folder: a keyed hash that takes
//! a sixteenth of the memory and time. Whoever steals the file has its key too, and can try passwords at that price
//! instead of the whole one; `login.remember_passwords` turns it off. That it is no plain HMAC is for this thief alone.
//!
//! An entry is found by the stored hash that it belongs to, so that of a removed password is never looked at again; it
//! is wiped soon after ([`KnownPasswords::keep`]). Whatever happens to the file costs time at a login and nothing else.
//!
//! Running nodes send each other their entries (`sharing`), and much cheaper `tags` that stay in memory.

mod file;
mod keys;
mod sharing;
mod table;
mod tags;

use std::{
    collections::HashSet,
    io,
    path::Path,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use arc_swap::ArcSwap;
use mainstay_core::state::catalog::Catalog;

use self::{
    file::File,
    keys::Keys,
    table::{Entry, Table},
    tags::SharedTags,
};
use super::{metrics, password::Scratch};

pub use sharing::SharedPasswords;

/// Passwords that were right, on disk and in memory.
pub struct KnownPasswords {
    keys: ArcSwap<Keys>,
    has_unsaved_keys: AtomicBool,
    /// Entries have arrived since the last [`Self::keep`]. Their passwords may have been deleted before it.
    has_unchecked: AtomicBool,
    table: Mutex<Table>,
    file: File,
    tags: SharedTags,
    /// Otherwise `tags` stays empty.
    shares_tags: bool,
}

impl std::fmt::Debug for KnownPasswords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KnownPasswords").finish_non_exhaustive()
    }
}

impl KnownPasswords {
    /// Those of a file; none if it is missing or of another kind.
    ///
    /// # Errors
    ///
    /// A file that can be neither read nor made.
    pub fn open(path: &Path) -> io::Result<Self> {
        let mut table = Table::default();
        let (file, keys) = File::open(path, &mut table)?;
        let tags = SharedTags::new();
        Ok(Self {
            tags: tags.ok_or_else(|| io::Error::other("cannot generate a random key"))?,
            keys: ArcSwap::from_pointee(keys),
            has_unsaved_keys: AtomicBool::new(false),
            has_unchecked: AtomicBool::new(false),
            table: Mutex::new(table),
            file,
            shares_tags: true,
        })
    }

    /// Whether it sends and keeps the HMACs of passwords.
    #[must_use]
    pub fn with_shared_hmacs(self, shares_tags: bool) -> Self {
        Self {
            shares_tags,
            ..self
        }
    }

    /// Removes the file.
    ///
    /// # Errors
    ///
    /// A file that is there and stays.
    pub fn remove(path: &Path) -> io::Result<()> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Which of the hashes is that of the password; if it is not known yet, by the whole hashes. It takes as long for a
    /// wrong password whether there is an entry or not: the time must not tell which users exist.
    pub(super) fn find<T: AsRef<str>>(
        &self,
        scratch: &mut Scratch,
        hashes: &[T],
        password: &[u8],
    ) -> Option<usize> {
        let entries = self.entries(scratch, hashes, password);
        if let Some(place) = self.known(&entries) {
            return Some(place);
        }
        let right = |phc: &T| scratch.verify(phc.as_ref(), password);
        let place = hashes.iter().position(right)?;
        if let Some(entry) = &entries[place] {
            self.table().put(entry);
        }
        Some(place)
    }

    /// As [`Self::find`], but only among the passwords that are known, so without a whole hash.
    pub(super) fn recall<T: AsRef<str>>(
        &self,
        scratch: &mut Scratch,
        hashes: &[T],
        password: &[u8],
    ) -> Option<usize> {
        self.known(&self.entries(scratch, hashes, password))
    }

    /// Which of the hashes another node has verified the password against. It needs no hash.
    pub(super) fn verified_by_peer(&self, hashes: &[Arc<str>], password: &[u8]) -> Option<usize> {
        let is_verified = |hash: &Arc<str>| self.tags.is_verified(hash, password);
        let place = hashes.iter().position(is_verified)?;
        metrics::remembered();
        Some(place)
    }

    /// Has [`Self::share`] tell the other nodes that the password is correct.
    pub(super) fn announce(&self, hash: &str, password: &[u8]) {
        if self.shares_tags {
            self.tags.add_own(hash, password);
        }
    }

    /// Wipes the entries whose password is not in the catalog any more.
    pub fn keep(&self, catalog: &Catalog) {
        self.has_unchecked.store(false, Ordering::Relaxed);
        // Before the keys and the catalog are read, so that an entry that arrives meanwhile stays.
        let buckets = 0..table::BUCKETS;
        let mut dead: HashSet<_> = buckets.flat_map(|one| self.table().names(one)).collect();
        let keys = self.keys.load_full();
        for password in catalog.iter().flat_map(|resource| &resource.passwords) {
            for key in keys.iter() {
                dead.remove(&key.name(&password.phc));
            }
        }
        dead.into_iter().for_each(|name| self.table().wipe(name));
    }

    /// Writes what is new; for a thread that may wait. What cannot be written stays for the next time.
    ///
    /// # Errors
    ///
    /// What the disk says.
    pub fn save(&self) -> io::Result<()> {
        if self.has_unsaved_keys.swap(false, Ordering::AcqRel) {
            let written = self.file.write_keys(&self.keys.load());
            written.inspect_err(|_| self.has_unsaved_keys.store(true, Ordering::Release))?;
        }
        for bucket in 0..table::BUCKETS {
            let changed = self.table().take_changed(bucket);
            let Some(bytes) = changed else { continue };
            if let Err(error) = self.file.write(bucket, &bytes) {
                self.table().set_changed(bucket);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Whether [`Self::save`] has anything to write.
    pub fn has_unsaved(&self) -> bool {
        self.has_unsaved_keys.load(Ordering::Acquire) || self.table().has_changed()
    }

    /// Whether [`Self::keep`] may have something to wipe although the catalog has not changed.
    pub fn has_unchecked(&self) -> bool {
        self.has_unchecked.load(Ordering::Relaxed)
    }

    fn add_shared(&self, keys: &[u8], entries: &[u8]) {
        // The lock also orders changes of the keys.
        let mut table = self.table();
        let own = self.keys.load().to_bytes();
        if let Some(all) = Keys::parse(&[&own, keys].concat())
            && all.to_bytes() != own
        {
            self.keys.store(Arc::new(all));
            self.has_unsaved_keys.store(true, Ordering::Release);
        }
        let has_added = table.add_shared(entries);
        self.has_unchecked.fetch_or(has_added, Ordering::Relaxed);
    }

    /// The entry that the password would have with each of the hashes.
    fn entries<T: AsRef<str>>(
        &self,
        scratch: &mut Scratch,
        hashes: &[T],
        password: &[u8],
    ) -> Vec<Option<Entry>> {
        let keys = self.keys.load_full();
        let entry = |phc: &T| {
            let mut names = keys.iter().map(|key| (key, key.name(phc.as_ref())));
            let known = names.find(|(_, name)| self.table().has_name(*name));
            let oldest = keys.oldest();
            let (key, name) = known.unwrap_or_else(|| (oldest, oldest.name(phc.as_ref())));
            let value = scratch.shorten(&key.secret, &name.0, password)?;
            Some(Entry { name, value })
        };
        hashes.iter().map(entry).collect()
    }

    fn known(&self, entries: &[Option<Entry>]) -> Option<usize> {
        let known = |entry: &Option<Entry>| entry.as_ref().is_some_and(|one| self.table().has(one));
        let place = entries.iter().position(known)?;
        metrics::remembered();
        Some(place)
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod remembered_test;
