//! The file of one chunk: its bytes and nothing else, under a name that carries their address and checksum.
//!
//! A handle holds no file descriptor, and dropping it deletes nothing: only the store's sweep does.

use std::{
    io,
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
};

use bytes::Bytes;
use mainstay_core::state::spools::{ChunkFile, ChunkInfo};

use super::metrics;
use crate::{
    runtime::{causes::WithCauses, logging::Throttle},
    storage::raft_log::{Error, Folder, LEAVE_FREE},
};

const SUFFIX: &str = ".chunk";
/// Of the temporary file of [`Folder::replace`].
const PART_SUFFIX: &str = ".chunk.part";

/// A deleted directory loses hundreds of files at once.
static LOST: Throttle = Throttle::per_minute();

/// The handle of a chunk's file. The file is kept as long as anybody but the store holds it.
#[derive(Debug)]
pub struct StoredChunk {
    info: ChunkInfo,
    folder: Arc<dyn Folder>,
    /// A [`Condition`]. It changes under `access`, and can be read without waiting for the disk.
    condition: AtomicU8,
    /// Apply, the snapshot builder and a transfer may reach one file at the same time.
    access: Mutex<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// Not written yet. No snapshot names it.
    Absent,
    Written,
    Synced,
    /// Missing or damaged, although a state or a snapshot names it.
    Lost,
}

impl StoredChunk {
    pub(super) fn new(info: ChunkInfo, folder: Arc<dyn Folder>) -> Self {
        Self {
            info,
            folder,
            condition: AtomicU8::new(Condition::Absent as u8),
            access: Mutex::default(),
        }
    }

    pub(crate) fn info(&self) -> &ChunkInfo {
        &self.info
    }

    /// The name of the file in its directory.
    pub fn name(&self) -> String {
        let ChunkInfo {
            partition,
            first,
            checksum,
            ..
        } = self.info;
        format!(
            "{:016x}-{}-{}-{first:016x}-{checksum:08x}{SUFFIX}",
            partition.spool.0.0, partition.generation, partition.number
        )
    }

    /// Whether the file was written, and no damage has shown since.
    pub(crate) fn is_present(&self) -> bool {
        matches!(self.condition(), Condition::Written | Condition::Synced)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.condition() == Condition::Lost
    }

    /// Stores verified bytes from a peer and syncs them. Blocks on the disk.
    ///
    /// # Errors
    /// `Error::Io`.
    pub(crate) fn write_fetched(&self, data: &[u8]) -> Result<(), Error> {
        self.write(data)?;
        // At once: syncs of the log would wait behind gigabytes of dirty pages.
        self.sync()?;
        metrics::fetched();
        Ok(())
    }

    /// Lets a snapshot name a chunk that no peer could supply. It is repaired like a damaged one. Blocks on the disk.
    pub(crate) fn accept_missing(&self) {
        let _access = self.lock();
        if self.condition() == Condition::Absent {
            self.lose("no peer has it");
        }
    }

    /// Reads and verifies the bytes; `None` if the file is missing or damaged. Blocks on the disk.
    ///
    /// # Errors
    /// Too many files are open, which says nothing about this one.
    pub(super) fn load(&self) -> Result<Option<Bytes>, Error> {
        let _access = self.lock();
        if !self.is_present() {
            return Ok(None);
        }
        match self.or_lose("read", self.folder.read(&self.name()))? {
            Some(data) if self.info.matches(&data) => return Ok(Some(data.into())),
            Some(_) => self.lose("its length or checksum is wrong"),
            None => {}
        }
        Ok(None)
    }

    /// Takes over the file that a snapshot names, by its length alone: reading a backlog would delay the start.
    pub(super) fn adopt(&self) -> Result<(), Error> {
        let _access = self.lock();
        if self.condition() != Condition::Absent {
            return Ok(());
        }
        let size = self.folder.open(&self.name()).and_then(|file| file.size());
        match self.or_lose("open", size)? {
            Some(size) if size == u64::from(self.info.bytes) => self.set(Condition::Synced),
            Some(_) => self.lose("its length is wrong"),
            None => {}
        }
        Ok(())
    }

    /// Writes the file unless it is present.
    pub(super) fn write(&self, data: &[u8]) -> Result<(), Error> {
        let _access = self.lock();
        if self.is_present() {
            return Ok(());
        }
        let name = self.name();
        let written = self.check_room().and_then(|()| {
            if self.is_lost() {
                // A snapshot may name it, and a start would trust a torn file of the right length.
                return self.folder.replace(&name, data).map(|()| Condition::Synced);
            }
            let file = self.folder.create(&name)?;
            file.write_at(data, 0).map(|()| Condition::Written)
        });
        self.set(written.map_err(Error::io("write", &self.path()))?);
        Ok(())
    }

    /// Makes the bytes durable, but not the name.
    pub(super) fn sync(&self) -> Result<(), Error> {
        let _access = self.lock();
        if self.condition() != Condition::Written {
            return Ok(());
        }
        let Some(file) = self.or_lose("open", self.folder.open(&self.name()))? else {
            return Ok(());
        };
        if let Err(error) = file.sync() {
            // Never reported as a shortage: a second sync would succeed without the bytes.
            self.lose("it could not be synced");
            return Err(Error::io("sync", &self.path())(io::Error::other(error)));
        }
        self.set(Condition::Synced);
        Ok(())
    }

    fn check_room(&self) -> io::Result<()> {
        match self.folder.room()?.free.0 >= LEAVE_FREE.0 + u64::from(self.info.bytes) {
            true => Ok(()),
            false => Err(io::ErrorKind::StorageFull.into()),
        }
    }

    /// Any error but a shortage means that the file is lost.
    fn or_lose<T>(
        &self,
        operation: &'static str,
        result: io::Result<T>,
    ) -> Result<Option<T>, Error> {
        match result.map_err(|error| Error::io(operation, &self.path())(error)) {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_shortage() => Err(error),
            Err(error) => {
                self.lose(&WithCauses(&error).to_string());
                Ok(None)
            }
        }
    }

    fn lose(&self, reason: &str) {
        self.set(Condition::Lost);
        metrics::damaged();
        if let Some(left_out) = LOST.take("") {
            tracing::error!(
                file = self.path(),
                reason,
                left_out,
                "a spool file is missing or damaged, and will be fetched from a peer; check the disk"
            );
        }
    }

    fn path(&self) -> String {
        self.folder.path(&self.name())
    }

    fn condition(&self) -> Condition {
        match self.condition.load(Ordering::Acquire) {
            0 => Condition::Absent,
            1 => Condition::Written,
            2 => Condition::Synced,
            _ => Condition::Lost,
        }
    }

    fn set(&self, condition: Condition) {
        self.condition.store(condition as u8, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.access.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ChunkFile for StoredChunk {
    fn read(&self) -> Option<Bytes> {
        self.load().ok().flatten()
    }

    fn read_range(&self, range: Range<usize>) -> Option<Bytes> {
        let file = self.folder.open(&self.name()).ok()?;
        let mut data = vec![0; range.len()];
        let read = file.read_at(&mut data, range.start as u64).ok()?;
        (read == data.len()).then(|| data.into())
    }
}

/// Whether a file of this name was made by the store.
pub(super) fn is_chunk_name(name: &str) -> bool {
    name.ends_with(SUFFIX) || name.ends_with(PART_SUFFIX)
}
