//! The sled database that holds the chunks.
//!
//! What was measured of sled decides how it is used: one database with one tree and one writer, a named cache, no flush
//! by time, and values so small that it makes no files of their own for them. It is never flushed at all: nobody opens it
//! again.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, OnceLock, PoisonError, Weak},
    thread,
    time::Duration,
};

use rustix::io::Errno;
use sled::IVec;
use tokio::sync::mpsc;

use mainstay_core::state::persistent_sessions::Message;

use super::Error;
use crate::storage::raft_log::{ByteCount, DiskSpace, LEAVE_FREE};

/// Of pages in memory. Clients that come back read their queues in order, so that little is read twice.
const CACHE: u64 = 4 * 1024 * 1024;
/// Each has buffers of this size under way. What is larger than a quarter of one gets a file of its own; a leaf has up to
/// 17 values.
const SEGMENT: usize = 1024 * 1024;
/// Bytes of one value. sled looks for pages to evict after so many uses, not bytes: with values of 16 KiB everything that
/// was written stayed in memory. Only a chunk with a large message has several.
const PIECE: usize = 4 * 1024;
/// What sled may have in buffers that are still on their way to the disk. Its file has so much more room than it uses, and
/// as much has to be free for a piece to be written or removed, beside what everybody leaves free: the file takes no more
/// than this at once.
const BUFFERS: ByteCount = ByteCount::mib(4);
/// Bytes of a block, as the operating system counts those of a file.
const BLOCK: u64 = 512;
/// Between two looks at a full disk.
const FULL_PAUSE: Duration = Duration::from_millis(200);

/// A chunk's name: its number, and how many pieces it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkId {
    number: u64,
    pieces: u32,
}

impl ChunkId {
    fn keys(self) -> impl Iterator<Item = [u8; 12]> {
        (0..self.pieces).map(move |piece| {
            let mut key = [0; 12];
            key[..8].copy_from_slice(&self.number.to_be_bytes());
            key[8..].copy_from_slice(&piece.to_be_bytes());
            key
        })
    }
}

/// The database, shared by who writes, who reads, and the chunks.
#[derive(Debug)]
pub(super) struct Disk {
    /// Opened by the first write: sled takes megabytes of memory, and most nodes never need it.
    database: OnceLock<Database>,
    folder: PathBuf,
    /// Chunks without a message, to be removed by the writer: whoever drops the last message must not wait for that.
    forgotten: Mutex<Vec<ChunkId>>,
    writer: mpsc::WeakSender<Item>,
    room: fn(&Path) -> io::Result<DiskSpace>,
}

#[derive(Debug)]
struct Database {
    db: sled::Db,
    /// What sled writes to.
    file: File,
}

impl Database {
    fn open(folder: &Path) -> Result<Self, Error> {
        let config = sled::Config::new()
            .path(folder)
            .cache_capacity(CACHE)
            .segment_size(SEGMENT)
            // Not synced, and removed when it is closed.
            .temporary(true)
            .flush_every_ms(None);
        let failed = |source| Error::Open {
            folder: folder.to_owned(),
            source,
        };
        let db = config.open().map_err(failed)?;
        let file = File::options().write(true).open(folder.join("db"));
        Ok(Self {
            db,
            file: file.map_err(|source| failed(source.into()))?,
        })
    }
}

impl Disk {
    /// `room` looks at the disk of a folder.
    pub(super) fn open(
        folder: &Path,
        writer: mpsc::WeakSender<Item>,
        room: fn(&Path) -> io::Result<DiskSpace>,
    ) -> Result<Self, Error> {
        match fs::remove_dir_all(folder) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                let folder = folder.to_owned();
                return Err(Error::Clear { folder, source });
            }
            _ => {}
        }
        fs::create_dir_all(folder).map_err(|source| Error::Open {
            folder: folder.to_owned(),
            source: source.into(),
        })?;
        Ok(Self {
            database: OnceLock::new(),
            folder: folder.to_owned(),
            forgotten: Mutex::default(),
            writer,
            room,
        })
    }

    /// Writes a chunk; its numbers are given in order. Waits while the disk is full.
    pub(super) fn write(&self, number: u64, bytes: &[u8]) -> Result<ChunkId, Error> {
        let pieces = u32::try_from(bytes.len().div_ceil(PIECE)).unwrap_or(u32::MAX);
        let id = ChunkId { number, pieces };
        if self.database.get().is_none() {
            self.wait_for_room()?;
            let opened = Database::open(&self.folder)?;
            self.database.get_or_init(|| opened);
        }
        for (key, piece) in id.keys().zip(bytes.chunks(PIECE)) {
            self.wait_for_room()?;
            self.db().insert(key, piece).map_err(Error::Write)?;
        }
        Ok(id)
    }

    /// Reads a chunk; what is missing in it is missing in the answer.
    pub(super) fn read(&self, id: ChunkId) -> Result<IVec, sled::Error> {
        let mut whole = Vec::new();
        for key in id.keys() {
            let piece = self.db().get(key)?.unwrap_or_default();
            if id.pieces == 1 {
                // Shared with the cache.
                return Ok(piece);
            }
            whole.extend_from_slice(&piece);
        }
        Ok(whole.into())
    }

    /// Nobody needs the chunk any more. Does not wait for the disk.
    pub(super) fn forget(&self, id: ChunkId) {
        let mut forgotten = self.forgotten();
        let is_first = forgotten.is_empty();
        forgotten.push(id);
        drop(forgotten);
        if is_first && let Some(writer) = self.writer.upgrade() {
            // Full: the writer has work, and looks behind each.
            let _ = writer.try_send(Item::Forgotten);
        }
    }

    /// Removes the chunks that nobody needs. Waits while the disk is full: a removal is written too.
    pub(super) fn remove_forgotten(&self) -> Result<(), Error> {
        let forgotten = std::mem::take(&mut *self.forgotten());
        for key in forgotten.into_iter().flat_map(ChunkId::keys) {
            self.wait_for_room()?;
            self.db().remove(key).map_err(Error::Write)?;
        }
        Ok(())
    }

    /// The database does not survive a failed write, and the node not the database. So each change of it, however small,
    /// waits until the disk takes it: contents stay in memory, and apply waits for them. Fails once nobody needs them.
    fn wait_for_room(&self) -> Result<(), Error> {
        let mut is_waiting = false;
        while !self.has_room() {
            if self.writer.upgrade().is_none() {
                return Err(Error::Closed);
            }
            if !is_waiting {
                is_waiting = true;
                tracing::error!(
                    "the disk is full: queued messages stay in memory until there is free space"
                );
            }
            thread::sleep(FULL_PAUSE);
        }
        if is_waiting {
            tracing::info!("queued messages go to disk again");
        }
        Ok(())
    }

    /// A disk that cannot be asked says so when it is written to.
    fn has_room(&self) -> bool {
        let needed = LEAVE_FREE.0 + BUFFERS.0;
        (self.room)(&self.folder).map_or(true, |room| room.free.0 >= needed) && self.reserve()
    }

    /// Takes blocks for what sled has in its buffers, which somebody else could take before it writes them. A read can
    /// have them written too. `false`: the disk is full.
    fn reserve(&self) -> bool {
        let Some(Database { file, .. }) = self.database.get() else {
            return true;
        };
        let Ok(now) = file.metadata() else {
            return true;
        };
        let needed = now.len() + BUFFERS.0;
        if now.blocks() * BLOCK >= needed {
            return true;
        }
        loop {
            match preallocate(file, needed) {
                Err(Errno::INTR) => {}
                Err(Errno::NOSPC | Errno::DQUOT) => return false,
                // A file system that cannot promise room, or a disk that is broken: the write will say so.
                Ok(()) | Err(_) => return true,
            }
        }
    }

    /// Bytes of its files.
    pub(super) fn size(&self) -> u64 {
        let size = |database: &Database| database.db.size_on_disk().unwrap_or_default();
        self.database.get().map_or(0, size)
    }

    fn db(&self) -> &sled::Db {
        &self
            .database
            .get()
            .expect("the first write opens it, and every chunk was written")
            .db
    }

    fn forgotten(&self) -> MutexGuard<'_, Vec<ChunkId>> {
        self.forgotten
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
impl Disk {
    /// Pieces that lie there.
    pub(super) fn chunks(&self) -> usize {
        self.database.get().map_or(0, |database| database.db.len())
    }

    pub(super) fn damage(&self) {
        self.db().clear().unwrap();
    }
}

#[derive(Debug)]
pub(super) enum Item {
    /// Contents are to leave memory. Those that are consumed before their turn never reach the disk.
    Put(Vec<Weak<Message>>),
    /// There are chunks without a message.
    Forgotten,
}

/// Reserves blocks without changing the file's size.
#[cfg(target_os = "linux")]
fn preallocate(file: &File, bytes: u64) -> Result<(), Errno> {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)
}

#[cfg(not(target_os = "linux"))]
fn preallocate(_: &File, _: u64) -> Result<(), Errno> {
    Err(Errno::NOTSUP)
}
