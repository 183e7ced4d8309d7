//! The directory of the chunk files: which exist, who needs them, and when they are deleted.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt, io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use bytes::Bytes;
use mainstay_core::state::{
    replica::Replica,
    spools::{Chunk, ChunkFile, ChunkInfo},
};

use super::{
    file::{StoredChunk, is_chunk_name},
    metrics,
};
use crate::{
    runtime::{causes::WithCauses, logging::Throttle},
    storage::{
        gauge_share::GaugeShare,
        raft_log::{DiskFolder, Error, Folder, Index},
    },
};

static SHORTAGE: Throttle = Throttle::per_minute();

/// The files of one state's chunks; a clone is cheap and keeps them too.
pub(crate) type ChunkFiles = Arc<[Arc<StoredChunk>]>;

/// The chunk files of one log; clones share them. Methods block on the disk unless they say otherwise.
///
/// - Each chunk has one [`StoredChunk`], shared by all states, snapshots, backups and transfers that name it.
/// - Only [`Self::sweep`] deletes a file, and only one whose handle nobody holds.
/// - The store itself holds the handles of each snapshot that a start might load.
#[derive(Clone)]
pub(crate) struct ChunkStore(Arc<Shared>);

struct Shared {
    folder: Arc<dyn Folder>,
    /// Locked while a file is deleted, so that the same chunk cannot be written meanwhile.
    files: Mutex<BTreeMap<ChunkInfo, Arc<StoredChunk>>>,
    /// Sealed chunks that are still in memory.
    queued: Mutex<VecDeque<Weak<Chunk>>>,
    pins: Mutex<Pins>,
    /// The lost chunks that the state names, as of the last attempt to repair them.
    unrepaired: Mutex<Vec<ChunkInfo>>,
    stored: GaugeShare,
    missing: GaugeShare,
}

#[derive(Default)]
struct Pins {
    snapshots: BTreeMap<Index, ChunkFiles>,
    /// Those of the last snapshot that a leader began to send.
    incoming: Option<(Index, ChunkFiles)>,
}

impl ChunkStore {
    /// Touches no file.
    pub(crate) fn new(folder: Arc<dyn Folder>) -> Self {
        Self(Arc::new(Shared {
            folder,
            files: Mutex::default(),
            queued: Mutex::default(),
            pins: Mutex::default(),
            unrepaired: Mutex::default(),
            stored: GaugeShare::new(metrics::stored),
            missing: GaugeShare::new(metrics::missing_gauge),
        }))
    }

    /// A store in this directory, which is created if it is missing.
    ///
    /// # Errors
    /// `Error::Io`.
    pub(crate) fn on_disk(path: &Path) -> Result<Self, Error> {
        Ok(Self::new(Arc::new(DiskFolder::open(path)?)))
    }

    /// Moves a chunk from memory to its file, without a sync. A chunk that has neither gets the file that a snapshot left.
    ///
    /// # Errors
    /// `Error::Io`; the chunk then stays in memory. A missing file is no error.
    pub(crate) fn keep(&self, chunk: &Chunk) -> Result<Arc<StoredChunk>, Error> {
        let file = self.file(chunk.info());
        match chunk.in_memory() {
            Some(data) => file.write(&data)?,
            None => file.adopt()?,
        }
        chunk.set_file(Arc::clone(&file) as Arc<dyn ChunkFile>);
        Ok(file)
    }

    /// [`Self::keep`] for all chunks of a state.
    ///
    /// # Errors
    /// As there.
    pub(crate) fn keep_all<'a>(
        &self,
        chunks: impl Iterator<Item = &'a Arc<Chunk>>,
    ) -> Result<ChunkFiles, Error> {
        chunks.map(|chunk| self.keep(chunk)).collect()
    }

    /// Notes a sealed chunk for [`Self::write_queued`]. Does not block.
    pub(crate) fn queue(&self, chunk: &Arc<Chunk>) {
        lock(&self.0.queued).push_back(Arc::downgrade(chunk));
    }

    /// Writes the queued chunks that a state still has. While the disk is full or too many files are open they stay queued.
    ///
    /// # Errors
    /// Any other `Error::Io`.
    pub(crate) fn write_queued(&self) -> Result<(), Error> {
        loop {
            let Some(next) = lock(&self.0.queued).pop_front() else {
                return Ok(());
            };
            let Some(Err(error)) = next.upgrade().map(|chunk| self.keep(&chunk)) else {
                continue;
            };
            lock(&self.0.queued).push_front(next);
            if !error.is_shortage() {
                return Err(error);
            }
            if let Some(left_out) = SHORTAGE.take("") {
                tracing::warn!(
                    error = %WithCauses(&error),
                    left_out,
                    "a spool file cannot be written now; its messages stay in memory and in the log"
                );
            }
            return Ok(());
        }
    }

    /// Makes the files and their names durable, as they must be before a snapshot names them. Lost files are skipped.
    ///
    /// # Errors
    /// `Error::Io`.
    pub(crate) fn sync(&self, files: &[Arc<StoredChunk>]) -> Result<(), Error> {
        if files.is_empty() {
            return Ok(());
        }
        files.iter().try_for_each(|file| file.sync())?;
        let folder = &self.0.folder;
        folder
            .sync()
            .map_err(Error::io("sync directory", &folder.path("")))
    }

    /// Keeps the files of a snapshot that a start might load. Does not block.
    pub(crate) fn pin(&self, snapshot: Index, files: &ChunkFiles) {
        let mut pins = lock(&self.0.pins);
        pins.snapshots.insert(snapshot, Arc::clone(files));
    }

    /// Releases the files of older snapshots, once this one is durable. Does not block.
    pub(crate) fn unpin_before(&self, snapshot: Index) {
        let mut pins = lock(&self.0.pins);
        pins.snapshots.retain(|index, _| *index >= snapshot);
        pins.incoming.take_if(|(index, _)| *index <= snapshot);
    }

    /// The handles for a snapshot that is being received. What is fetched into them is kept for the next attempt.
    pub(crate) fn expect(&self, snapshot: Index, chunks: &[ChunkInfo]) -> ChunkFiles {
        let files: ChunkFiles = chunks.iter().map(|info| self.file(info)).collect();
        lock(&self.0.pins).incoming = Some((snapshot, Arc::clone(&files)));
        files
    }

    /// The verified bytes of a chunk, for a peer; `None` if this node has no intact file.
    ///
    /// # Errors
    /// Too many files are open.
    pub(crate) fn read(&self, info: &ChunkInfo) -> Result<Option<Bytes>, Error> {
        let file = lock(&self.0.files).get(info).cloned();
        file.map_or(Ok(None), |file| file.load())
    }

    /// The files that are known to be missing or damaged.
    pub(crate) fn lost(&self) -> Vec<Arc<StoredChunk>> {
        let files = lock(&self.0.files);
        let lost = files.values().filter(|file| file.is_lost());
        lost.cloned().collect()
    }

    /// Those of them that a state names. Others are only kept for an older snapshot.
    pub(crate) fn lost_of(&self, state: &Replica) -> Vec<Arc<StoredChunk>> {
        let mut lost = self.lost();
        if !lost.is_empty() {
            let named: BTreeSet<_> = state.spools().chunks().map(|chunk| chunk.info()).collect();
            lost.retain(|file| named.contains(file.info()));
        }
        lost
    }

    /// Reads every file, and returns the chunks that are lost. Blocks on the disk.
    ///
    /// # Errors
    /// Too many files are open.
    pub(crate) fn check_all(&self) -> Result<Vec<ChunkInfo>, Error> {
        let all: Vec<ChunkInfo> = lock(&self.0.files).keys().copied().collect();
        all.iter().try_for_each(|info| self.read(info).map(drop))?;
        let lost: Vec<ChunkInfo> = self.lost().iter().map(|file| *file.info()).collect();
        self.set_unrepaired(lost.clone());
        Ok(lost)
    }

    /// Never waits for the disk.
    pub(crate) fn unrepaired(&self) -> Vec<ChunkInfo> {
        lock(&self.0.unrepaired).clone()
    }

    pub(crate) fn set_unrepaired(&self, chunks: Vec<ChunkInfo>) {
        *lock(&self.0.unrepaired) = chunks;
    }

    /// Sets the number of files that wait for a repair, for the metric. Does not block.
    pub(crate) fn count_missing(&self, files: usize) {
        self.0.missing.set(files as u64);
    }

    /// Whether the store is known to have no chunk. Never waits for the disk.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.files.try_lock().is_ok_and(|files| files.is_empty())
    }

    /// Deletes the files that nobody needs any more.
    ///
    /// # Errors
    /// The first `Error::Io`; the next sweep tries that file again.
    pub(crate) fn sweep(&self) -> Result<(), Error> {
        // New holders get a handle from another holder, or from the map under its lock.
        let is_unused = |file: &Arc<StoredChunk>| Arc::strong_count(file) == 1;
        let (mut unused, mut bytes) = (Vec::new(), 0);
        for (info, file) in lock(&self.0.files).iter() {
            if is_unused(file) {
                unused.push(*info);
            } else if file.is_present() {
                bytes += u64::from(info.bytes);
            }
        }
        self.0.stored.set(bytes);
        let mut result = Ok(());
        for info in unused {
            let mut files = lock(&self.0.files);
            let Some(file) = files.get(&info).filter(|file| is_unused(file)) else {
                continue;
            };
            match self.remove(&file.name()) {
                Ok(()) => drop(files.remove(&info)),
                failed => result = result.and(failed),
            }
        }
        result
    }

    /// Deletes what an earlier process left and the loaded snapshot does not name. Such a file may be torn.
    ///
    /// # Errors
    /// `Error::Io`.
    pub(crate) fn remove_leftovers(&self) -> Result<(), Error> {
        let (folder, files) = (&self.0.folder, lock(&self.0.files));
        let known: BTreeSet<String> = files.values().map(|file| file.name()).collect();
        let names = folder
            .names()
            .map_err(Error::io("list", &folder.path("")))?;
        names
            .iter()
            .filter(|name| is_chunk_name(name) && !known.contains(*name))
            .try_for_each(|name| self.remove(name))
    }

    /// A bug for the Raft simulation to find: a sweep that looks only at the newest state.
    #[cfg(test)]
    pub(crate) fn remove_consumed(&self, state: &Replica) {
        for (info, file) in lock(&self.0.files).iter() {
            let partition = state.spools().partition(info.partition);
            if partition.is_some_and(|own| own.next_pending(info.first) >= info.offsets().end) {
                let _ = self.remove(&file.name());
            }
        }
    }

    fn file(&self, info: &ChunkInfo) -> Arc<StoredChunk> {
        let new = || Arc::new(StoredChunk::new(*info, Arc::clone(&self.0.folder)));
        Arc::clone(lock(&self.0.files).entry(*info).or_insert_with(new))
    }

    fn remove(&self, name: &str) -> Result<(), Error> {
        match self.0.folder.remove(name) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::io("remove", &self.0.folder.path(name))(error))
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for ChunkStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ChunkStore").field(&self.0.folder).finish()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
