//! The log of this node: started once by `commands::serve`, read by `cluster::monitoring`.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tokio::{
    runtime::Handle as Runtime,
    sync::{Semaphore, mpsc, oneshot},
};

use super::{
    EventSink, LogPage, Query, ReadError, Rule,
    bucket::{self, BUCKETS, Bucket},
    read,
    sink::{Item, QUEUE},
    writer::Writer,
};
use crate::runtime::tasks::{Kind, Tasks};

/// Reads at once; each goes through one file, and more would only take the disk from each other.
const READS: usize = 4;
/// A read waits so long for what was pushed before it; the writer's pause is far shorter.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Where the log lies, and how large it may get.
#[derive(Clone, Debug)]
pub struct Options {
    /// A folder of its own; made if it is not there.
    pub folder: PathBuf,
    /// Bytes of all its files together; at least 1 MiB.
    pub max_bytes: u64,
}

/// The log of this node. A clone is the same log.
#[derive(Clone)]
pub struct ConnectionLogStore {
    shared: Arc<Shared>,
}

struct Shared {
    folder: PathBuf,
    queue: mpsc::Sender<Item>,
    rule: Arc<OnceLock<Rule>>,
    reads: Arc<Semaphore>,
    runtime: Runtime,
    /// One bit for each file whose damage was logged.
    told: AtomicU32,
}

impl std::fmt::Debug for ConnectionLogStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectionLogStore")
            .field("folder", &self.shared.folder)
            .finish_non_exhaustive()
    }
}

impl ConnectionLogStore {
    /// Starts the writer. Files are opened when first needed; what is wrong with them is told by warnings.
    ///
    /// # Errors
    ///
    /// The operating system's, if it has no thread left.
    pub fn spawn(tasks: &Tasks, options: Options) -> io::Result<(Self, EventSink)> {
        let Options { folder, max_bytes } = options;
        bucket::clear(&folder);
        let bound = bucket::bound_of(max_bytes);
        let buckets = (0..BUCKETS).map(|number| Bucket::new(&folder, number, bound));
        let (queue, items) = mpsc::channel(QUEUE);
        let rule = Arc::new(OnceLock::new());
        let writer = Writer::new(items, Arc::clone(&rule), buckets.collect());
        tasks.spawn_thread(Kind::ConnectionLog, 0, move || {
            writer.run();
            Ok::<(), std::convert::Infallible>(())
        })?;
        let (stopping, stop) = (queue.clone(), tasks.stop().clone());
        tasks.spawn(Kind::ConnectionLog, async move {
            stop.cancelled().await;
            // A writer that is gone has stopped.
            let _ = stopping.send(Item::Stop).await;
            Ok::<(), std::convert::Infallible>(())
        });
        let sink = EventSink::new(queue.clone());
        let shared = Shared {
            folder,
            queue,
            rule,
            reads: Arc::new(Semaphore::new(READS)),
            runtime: tasks.runtime().clone(),
            told: AtomicU32::new(0),
        };
        let shared = Arc::new(shared);
        Ok((Self { shared }, sink))
    }

    /// Says once what of each resource is logged; until then all is.
    pub fn set_rule(&self, rule: Rule) {
        // A second rule would be a mistake of `commands::serve`; the first stands.
        let _ = self.shared.rule.set(rule);
    }

    /// Finds lines of one resource, those of events that were pushed before the call included.
    ///
    /// # Errors
    ///
    /// A file that cannot be read; one that is damaged is read around the damage.
    pub async fn read(&self, query: Query) -> Result<LogPage, ReadError> {
        self.flush().await;
        let shared = &self.shared;
        let permit = Arc::clone(&shared.reads).acquire_owned().await;
        let permit = permit.map_err(|_| ReadError::GivenUp)?;
        let number = bucket::number_of(&query.resource);
        let file = bucket::file_of(&shared.folder, number);
        let reading = shared.runtime.spawn_blocking(move || {
            let found = read::read(&file, &query);
            drop(permit);
            found
        });
        let found = reading.await.map_err(|_| ReadError::GivenUp)??;
        if found.damaged > 0 {
            let bit = 1_u32 << number;
            if shared.told.fetch_or(bit, Ordering::Relaxed) & bit == 0 {
                tracing::warn!(
                    file = number,
                    lines = found.damaged,
                    "connection log: damaged lines skipped"
                );
            }
        }
        Ok(found)
    }

    /// Waits until what was pushed before is in the files, at most for a second.
    pub async fn flush(&self) {
        let flushed = async {
            let (done, written) = oneshot::channel();
            if self.shared.queue.send(Item::Flush(done)).await.is_ok() {
                // A writer that stops has written all.
                let _ = written.await;
            }
        };
        // What is late is found by the next read.
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, flushed).await;
    }
}
