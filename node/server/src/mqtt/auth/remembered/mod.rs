//! What stays of a password that was right: a cheaper hash of it, which a restart finds again.
//!
//! A fleet with a password for each device comes back at once after a restart, and a whole hash for each of them would
//! take minutes. So the first check of a password leaves an entry in a file of the data folder: a keyed hash that takes
//! a sixteenth of the memory and time. Whoever steals the file has its key too, and can try passwords at that price
//! instead of the whole one; `login.remember_passwords` turns it off. That it is no plain HMAC is for this thief alone.
//!
//! An entry is found by the stored hash that it belongs to, so that of a removed password is never looked at again; it
//! is wiped soon after ([`KnownPasswords::keep`]). Whatever happens to the file costs time at a login and nothing else.

mod file;
mod table;

use std::{
    collections::HashSet,
    io,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

use mainstay_core::state::catalog::Catalog;

use self::{
    file::File,
    table::{Entry, Table},
};
use super::{
    metrics,
    password::Scratch,
    tag::{Key, Tag},
};

/// Passwords that were right, on disk and in memory.
pub struct KnownPasswords {
    key: [u8; file::KEY],
    names: Key,
    table: Mutex<Table>,
    file: File,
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
        let (file, key) = File::open(path, &mut table)?;
        Ok(Self {
            names: Key::of(&key),
            key,
            table: Mutex::new(table),
            file,
        })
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

    /// Wipes the entries whose password is not in the catalog any more.
    pub fn keep(&self, catalog: &Catalog) {
        let passwords = catalog.iter().flat_map(|resource| &resource.passwords);
        // Only those that have an entry: they are bounded, the catalog's are not.
        let mut live = HashSet::new();
        for password in passwords {
            let name = self.name(&password.phc);
            if self.table().has_name(name) {
                live.insert(name);
            }
        }
        for bucket in 0..table::BUCKETS {
            self.table().keep(bucket, |name| live.contains(&name));
        }
    }

    /// Writes what is new; for a thread that may wait. What cannot be written stays for the next time.
    ///
    /// # Errors
    ///
    /// What the disk says.
    pub fn save(&self) -> io::Result<()> {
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
        self.table().has_changed()
    }

    /// The entry that the password would have with each of the hashes.
    fn entries<T: AsRef<str>>(
        &self,
        scratch: &mut Scratch,
        hashes: &[T],
        password: &[u8],
    ) -> Vec<Option<Entry>> {
        let entry = |phc: &T| {
            let name = self.name(phc.as_ref());
            let value = scratch.shorten(&self.key, &name.0, password)?;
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

    /// An entry's name: the stored hash has a salt of its own, so no other password ever has it.
    fn name(&self, phc: &str) -> Tag {
        self.names.tag([phc.as_bytes()])
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod remembered_test;
