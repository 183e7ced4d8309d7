//! The table's file: a head with the keys, then the buckets at their places. Never synced: what is lost costs time.
//!
//! Nothing says whether an entry is whole. One that is damaged is none: no password has its value.

use std::{
    fs::{self, OpenOptions, Permissions},
    io::{self, Read},
    os::unix::fs::{FileExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

use super::{
    keys::Keys,
    table::{BUCKETS, Bucket, Table},
};

/// As long as a bucket, so that these stay within sectors.
const HEAD: usize = size_of::<Bucket>();
/// What a file of this form begins with.
const KIND: &[u8; 32] = b"mainstay remembered passwords 1\n";

pub(super) struct File(fs::File);

impl File {
    /// Opens a file and fills the table, or makes a new one.
    pub(super) fn open(path: &Path, table: &mut Table) -> io::Result<(Self, Keys)> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.mode(0o600).open(path)?;
        // A copy that was put back may have other rights.
        file.set_permissions(Permissions::from_mode(0o600))?;
        let mut head = [0; HEAD];
        let is_whole = file.read_exact(&mut head).is_ok() && head.starts_with(KIND);
        if is_whole && let Some(keys) = Keys::parse(&head[KIND.len()..]) {
            let mut reader = io::BufReader::with_capacity(256 * 1024, &file);
            let mut bytes = [0; size_of::<Bucket>()];
            for bucket in 0..BUCKETS {
                // It ends where nothing was written yet, or cannot be read further: the rest is learned again.
                if reader.read_exact(&mut bytes).is_err() {
                    break;
                }
                table.load(bucket, &bytes);
            }
            return Ok((Self(file), keys));
        }
        let keys = Keys::generate();
        let keys = keys.ok_or_else(|| io::Error::other("cannot generate a random key"))?;
        file.set_len(0)?;
        let file = Self(file);
        file.write_keys(&keys)?;
        Ok((file, keys))
    }

    /// 0.4.0 reads only the first.
    pub(super) fn write_keys(&self, keys: &Keys) -> io::Result<()> {
        let mut head = [&KIND[..], &keys.to_bytes()].concat();
        head.resize(HEAD, 0);
        self.0.write_all_at(&head, 0)
    }

    /// Writes a bucket at its place.
    pub(super) fn write(&self, bucket: usize, bytes: &Bucket) -> io::Result<()> {
        let at = HEAD + bucket * size_of::<Bucket>();
        self.0.write_all_at(bytes, at as u64)
    }
}
