//! The log as its callers see it: open, append, vote, committed, truncate, purge, and read.
//!
//! One `RaftLog` has one owner, `raft::log_store`; `Reader`s are cheap and many. Calls are accepted in
//! order and written in that order by one thread. Everything queued is bounded: a call waits when
//! the disk is behind. Dropping the `RaftLog` writes what was accepted and ends its threads.

use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use super::{
    Options,
    disk::Folder,
    error::Error,
    extent::Extent,
    frame::{FrameBuffer, Sequence},
    janitor::Janitor,
    metrics::WAL_BYTES,
    options::FIRST_SEGMENT,
    positions::Positions,
    recover::{LogMetadata, RecoveredLog, recover},
    segment::SegmentId,
    units::{ByteCount, Index},
    view::{LastSync, Plan, SharedView, State},
    writer::{Command, Completion, Writer, first_segment},
};
use crate::runtime::tasks::block_in_place;
use crate::storage::gauge_share::GaugeShare;

/// Calls that may wait for the writer. Raft has at most a few hundred in flight; above that it is
/// the disk that is too slow, and Raft should feel it.
const MAX_QUEUED_CALLS: usize = 1024;

/// Bytes of entries that may wait for the writer, in KiB: a second's work of a slow disk.
const MAX_QUEUED_KIB: u32 = 64 << 10;

/// Bounds of the segment size: room for a head and something beside it; below what 32 bits count,
/// also when one large frame needs a larger segment.
const SEGMENT_SIZES: (ByteCount, ByteCount) = (ByteCount::kib(4), ByteCount::mib(1024));

/// The largest part of a disk that a segment takes: up to five are there beside what the log holds, since a segment goes
/// only as a whole and two are kept for later.
const SEGMENT_SHARE: u64 = 64;

/// The log. Its methods take effect for readers at once, and on the disk in the order of the calls.
#[derive(Debug)]
pub struct RaftLog {
    reader: Reader,
    queue: Option<mpsc::Sender<Command>>,
    room: Arc<Semaphore>,
    writer: Option<JoinHandle<()>>,
    /// A committed log ID that goes to the writer with the next call: by itself it would wake the thread for nothing.
    committed: Option<Bytes>,
    options: Options,
}

impl RaftLog {
    /// Opens the log in a folder, or starts a new one there. Blocks on the disk.
    ///
    /// A torn record at the very end, which was never acknowledged, is cut and a warning logged.
    ///
    /// # Errors
    /// `Error::Damaged` or `Error::Missing` when something that was durable is not there any more,
    /// `Error::Io` when the disk fails.
    pub(crate) fn open(folder: Arc<dyn Folder>, mut options: Options) -> Result<Self, Error> {
        let (least, max) = SEGMENT_SIZES;
        let room = folder
            .room()
            .map_err(Error::io("read the free disk space of", &folder.path("")))?;
        let share = room.total.0.max(SEGMENT_SHARE) / SEGMENT_SHARE;
        options.segment_size = options
            .segment_size
            .min(ByteCount(1 << share.ilog2()).max(FIRST_SEGMENT))
            .clamp(least, max);
        let recovered = match recover(&*folder, options)? {
            Some(recovered) => recovered,
            None => start_new(&*folder, options)?,
        };
        let RecoveredLog {
            mut positions,
            kept,
            sequence,
            offset,
            bytes,
        } = recovered;
        let disk_use = Arc::new(GaugeShare::new(|| metrics::gauge!(WAL_BYTES)));
        disk_use.add(bytes);
        let janitor = Janitor::spawn(Arc::clone(&folder), options.segment_size, disk_use)?;
        // A power cut may have come between a purge and the removal.
        janitor.retire(positions.take_unneeded());
        let segment = positions.last_segment().cloned().ok_or(Error::Closed)?;
        let size = segment
            .file
            .size()
            .map_err(Error::io("read the size of", &segment.path))?;
        let extent = positions.extent;
        let state = State::recovered(positions, kept.clone(), sequence.0 - 1);
        let shared = Arc::new(SharedView::new(state));
        let path = folder.path("");
        let writer = Writer {
            folder,
            shared: Arc::clone(&shared),
            janitor,
            options,
            segment,
            size,
            offset,
            sequence,
            extent,
            kept,
            frame: FrameBuffer::new(),
            waiting: None,
        };
        let (queue, commands) = mpsc::channel(MAX_QUEUED_CALLS);
        let mut log = Self {
            reader: Reader {
                shared,
                queue: queue.downgrade(),
            },
            queue: Some(queue),
            room: Arc::new(Semaphore::new(MAX_QUEUED_KIB as usize)),
            writer: None,
            committed: None,
            options,
        };
        #[cfg(test)]
        if crate::runtime::simulated::is_active() {
            tokio::spawn(super::stepped::run(writer, commands));
            return Ok(log);
        }
        let thread = std::thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || writer.run(commands));
        log.writer = Some(thread.map_err(Error::io("start the writer of", &path))?);
        Ok(log)
    }

    /// Returns whether the folder has a log; `open` starts a new one otherwise.
    ///
    /// # Errors
    /// `Error::Io`.
    pub(crate) fn exists(folder: &dyn Folder) -> Result<bool, Error> {
        let names = folder
            .names()
            .map_err(Error::io("list", &folder.path("")))?;
        Ok(names.iter().any(|name| SegmentId::parse(name).is_some()))
    }

    /// Returns a reader of this log.
    #[must_use]
    pub(crate) fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Appends entries, which must follow the last one without a hole. They are readable when this
    /// returns; `done` is called, from another thread, when they are durable or never will be.
    ///
    /// Waits only when the queue is full.
    ///
    /// # Errors
    /// `Error::OutOfOrder`, or `Error::Stopped`; then `done` is called with an error too.
    pub async fn append(
        &mut self,
        entries: Vec<(Index, Bytes)>,
        done: impl FnOnce(Result<(), Error>) + Send + 'static,
    ) -> Result<(), Error> {
        let done = Completion::new(done);
        let bytes: usize = entries.iter().map(|(_, bytes)| bytes.len()).sum();
        // An append larger than the whole room goes alone.
        let kib = u32::try_from(bytes >> 10).map_or(MAX_QUEUED_KIB, |kib| kib.min(MAX_QUEUED_KIB));
        let held = self.hold(kib).await?;
        let place = self.place().await?;
        let mut state = self.reader.shared.lock();
        state.append(&entries)?;
        let generation = state.generation();
        place.send(Command::Append {
            entries,
            committed: self.committed.clone(),
            generation,
            done,
            _held: held,
        });
        drop(state);
        self.committed = None;
        Ok(())
    }

    /// Replaces the vote; returns when it is durable.
    ///
    /// # Errors
    /// `Error::Stopped` or `Error::Closed`: the vote must not be acted upon.
    pub(crate) async fn save_vote(&mut self, vote: Bytes) -> Result<(), Error> {
        let (tell, told) = oneshot::channel();
        let done = Completion::new(move |result| {
            // Who does not wait any more does not care.
            let _ = tell.send(result);
        });
        self.send_committed().await?;
        self.place().await?.send(Command::Vote { vote, done });
        told.await.unwrap_or(Err(Error::Closed))
    }

    /// Replaces the committed log ID. It becomes durable with whatever is written next.
    ///
    /// # Errors
    /// `Error::Stopped` or `Error::Closed`.
    pub(crate) async fn save_committed(&mut self, id: Bytes) -> Result<(), Error> {
        self.reader.shared.check()?;
        self.reader.shared.lock().committed = Some(id.clone());
        self.committed = Some(id);
        if self.options.plants() {
            self.send_committed().await?;
        }
        Ok(())
    }

    /// Drops the entries at and after `from`, if there are any. It is durable before anything
    /// appended later is.
    ///
    /// # Errors
    /// `Error::Stopped` or `Error::Closed`.
    pub(crate) async fn truncate(&mut self, from: Index) -> Result<(), Error> {
        self.send_committed().await?;
        let place = self.place().await?;
        let mut state = self.reader.shared.lock();
        if state.truncate(from) {
            place.send(Command::Truncate { from });
        }
        Ok(())
    }

    /// Drops the entries up to and with `upto`, whose log ID is `id`. Their files go some time after
    /// this is durable.
    ///
    /// # Errors
    /// `Error::Stopped` or `Error::Closed`.
    pub(crate) async fn purge(&mut self, upto: Index, id: Bytes) -> Result<(), Error> {
        self.send_committed().await?;
        let place = self.place().await?;
        let mut state = self.reader.shared.lock();
        if state.purge(upto, &id) {
            place.send(Command::Purge { upto, id });
        }
        Ok(())
    }

    async fn send_committed(&mut self) -> Result<(), Error> {
        if let Some(id) = self.committed.clone() {
            self.place().await?.send(Command::Committed(id));
            self.committed = None;
        }
        Ok(())
    }

    async fn hold(&self, kib: u32) -> Result<OwnedSemaphorePermit, Error> {
        self.reader.shared.check()?;
        let room = Arc::clone(&self.room);
        room.acquire_many_owned(kib)
            .await
            .map_err(|_| Error::Closed)
    }

    /// Waits for a place in the queue. From here to the sending nothing waits, so that a call which
    /// is given up half-way has done nothing.
    async fn place(&self) -> Result<mpsc::Permit<'_, Command>, Error> {
        self.reader.shared.check()?;
        let queue = self.queue.as_ref().ok_or(Error::Closed)?;
        match queue.reserve().await {
            Ok(place) => Ok(place),
            Err(_) => Err(self.reader.shared.check().err().unwrap_or(Error::Closed)),
        }
    }
}

impl Drop for RaftLog {
    fn drop(&mut self) {
        if let (Some(queue), Some(id)) = (self.queue.take(), self.committed.take()) {
            // Without it, the next start only replays less by itself.
            let _ = queue.try_send(Command::Committed(id));
        }
        self.reader.shared.close();
        if let Some(writer) = self.writer.take() {
            // A panic in there has been reported by the panic hook; there is nothing to add.
            let _ = block_in_place(|| writer.join());
        }
    }
}

fn start_new(folder: &dyn Folder, options: Options) -> Result<RecoveredLog, Error> {
    let size = options.segment_size.min(FIRST_SEGMENT);
    let (segment, offset) = first_segment(folder, size)?;
    let mut positions = Positions::default();
    positions.push_segment(segment);
    Ok(RecoveredLog {
        positions,
        kept: LogMetadata::default(),
        sequence: Sequence::FIRST.next(),
        offset,
        bytes: size.0,
    })
}

/// Reads the log. Sees everything that was accepted, also what is not yet durable, but for the vote.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    shared: Arc<SharedView>,
    queue: mpsc::WeakSender<Command>,
}

impl Reader {
    /// Plans the reading of the entries there are in `from..to`, up to `limit` bytes but at least
    /// one entry. Does not block; `Plan::load` may.
    ///
    /// # Errors
    /// `Error::Stopped`.
    pub(crate) fn plan(&self, from: Index, to: Index, limit: ByteCount) -> Result<Plan, Error> {
        self.shared.check()?;
        Ok(self.shared.lock().plan(from, to, limit))
    }

    /// Returns the first index and the one after the last; they are equal in an empty log.
    ///
    /// # Errors
    /// `Error::Stopped`.
    pub(crate) fn range(&self) -> Result<(Index, Index), Error> {
        self.shared.check()?;
        let Extent { first, next, .. } = self.shared.lock().extent;
        Ok((first, next.max(first)))
    }

    /// Returns the bytes that the durable entries `from..to` take on the disk.
    #[must_use]
    pub(crate) fn bytes(&self, from: Index, to: Index) -> ByteCount {
        ByteCount(self.shared.lock().positions.bytes(from, to))
    }

    /// Returns the first entry from which on those before `to` take no more than `max` on the disk.
    #[must_use]
    pub(crate) fn last_bytes(&self, to: Index, max: ByteCount) -> Index {
        self.shared.lock().positions.last_bytes(to, max.0)
    }

    /// Begins a new file, and lets no present one be used again. A purge then removes all that the log has now from the disk;
    /// otherwise it could stay in the last segment or a recycled one. Returns `false` if the writer takes no more calls now.
    pub(crate) fn separate(&self) -> bool {
        self.queue
            .upgrade()
            .is_some_and(|queue| queue.try_send(Command::Separate).is_ok())
    }

    /// Returns the first entry of that new file, once it exists.
    pub(crate) fn separated_at(&self) -> Option<Index> {
        self.shared.lock().separated_at
    }

    /// Returns the last frame that is durable, also after the log was closed.
    #[must_use]
    pub(crate) fn last_sync(&self) -> LastSync {
        self.shared.lock().last_sync
    }

    /// Returns the durable vote.
    ///
    /// # Errors
    /// `Error::Stopped`.
    pub(crate) fn vote(&self) -> Result<Option<Bytes>, Error> {
        self.shared.check()?;
        Ok(self.shared.lock().vote.clone())
    }

    /// Returns the last committed log ID given.
    ///
    /// # Errors
    /// `Error::Stopped`.
    pub(crate) fn committed(&self) -> Result<Option<Bytes>, Error> {
        self.shared.check()?;
        Ok(self.shared.lock().committed.clone())
    }

    /// Returns the log ID of the last purged entry.
    ///
    /// # Errors
    /// `Error::Stopped`.
    pub(crate) fn purged(&self) -> Result<Option<Bytes>, Error> {
        self.shared.check()?;
        Ok(self.shared.lock().purged.clone())
    }
}
