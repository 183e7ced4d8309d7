//! The table's file: a head with the key, then the buckets at their places. Never synced: what is lost costs time.
//!
//! Nothing says whether an entry is whole. One that is damaged is none: no password has its value.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Read},
    os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use ring::rand::{SecureRandom, SystemRandom};

use super::table::{BUCKETS, Bucket, Table};

/// Bytes of the key.
pub(super) const KEY: usize = 32;
/// As long as a bucket, so that these stay within sectors.
const HEAD: usize = size_of::<Bucket>();
/// What a file of this form begins with.
const KIND: &[u8; 32] = b"mainstay remembered passwords 1\n";

pub(super) struct File(fs::File);

impl File {
    /// Opens a file and fills the table, or makes a new one.
    pub(super) fn open(path: &Path, table: &mut Table) -> io::Result<(Self, [u8; KEY])> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.mode(0o600).open(path)?;
        // A copy that was put back may have other rights.
        file.set_permissions(Permissions::from_mode(0o600))?;
        let mut key = [0; KEY];
        let mut head = [0; HEAD];
        let is_whole = file.read_exact(&mut head).is_ok() && head.starts_with(KIND);
        if is_whole {
            key.copy_from_slice(&head[KIND.len()..][..KEY]);
        }
        if key != [0; KEY] {
            let mut reader = io::BufReader::with_capacity(256 * 1024, &file);
            let mut bytes = [0; size_of::<Bucket>()];
            for bucket in 0..BUCKETS {
                // It ends where nothing was written yet, or cannot be read further: the rest is learned again.
                if reader.read_exact(&mut bytes).is_err() {
                    break;
                }
                table.load(bucket, &bytes);
            }
            return Ok((Self(file), key));
        }
        SystemRandom::new()
            .fill(&mut key)
            .map_err(|_| io::Error::other("cannot generate a random key"))?;
        file.set_len(0)?;
        head = [0; HEAD];
        head[..KIND.len()].copy_from_slice(KIND);
        head[KIND.len()..][..KEY].copy_from_slice(&key);
        file.write_all_at(&head, 0)?;
        Ok((Self(file), key))
    }

    /// Writes a bucket at its place.
    pub(super) fn write(&self, bucket: usize, bytes: &Bucket) -> io::Result<()> {
        let at = HEAD + bucket * size_of::<Bucket>();
        self.0.write_all_at(bytes, at as u64)
    }
}
