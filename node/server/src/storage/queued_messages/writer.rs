//! The thread that writes contents to disk, and removes what nobody needs.

use std::sync::{Arc, Weak};

use mainstay_core::state::persistent_sessions::{ContentStore, Message};
use tokio::sync::mpsc;

use super::{
    Error,
    chunk::{self, Chunk},
    disk::Disk,
    metrics,
};
use crate::storage::queued_messages::disk::Item;

/// Bytes at which a chunk is closed: a dozen small messages share the cost of a record, and little is read in vain for
/// one of them. Measured: 100 MB a second, where 16 KiB gave no more and left three times as much in memory.
const CHUNK: usize = 2 * 1024;

#[derive(Debug)]
pub(super) struct Writer {
    disk: Arc<Disk>,
    items: mpsc::Receiver<Item>,
    chunks: u64,
}

impl Writer {
    pub(super) fn new(disk: Arc<Disk>, items: mpsc::Receiver<Item>) -> Self {
        Self {
            disk,
            items,
            chunks: 0,
        }
    }

    /// Writes until the [`ContentCache`](super::ContentCache) is gone.
    pub(super) fn run(mut self) -> Result<(), Error> {
        match self.write() {
            Err(Error::Closed) => Ok(()),
            ended => ended,
        }
    }

    fn write(&mut self) -> Result<(), Error> {
        while let Some(item) = self.items.blocking_recv() {
            if let Item::Put(messages) = item {
                self.put(&messages)?;
            }
            self.disk.remove_forgotten()?;
            metrics::stored(self.disk.size());
        }
        Ok(())
    }

    fn put(&mut self, messages: &[Weak<Message>]) -> Result<(), Error> {
        let (mut bytes, mut placed) = (Vec::with_capacity(2 * CHUNK), Vec::new());
        for message in messages.iter().filter_map(Weak::upgrade) {
            let Some(content) = message.content() else {
                continue;
            };
            // A large one lies alone: the last small message beside it would keep its place.
            if content.bytes() >= CHUNK && !placed.is_empty() {
                self.close(&bytes, &mut placed)?;
                bytes.clear();
            }
            let at = chunk::encode(&mut bytes, &content);
            placed.push((message, at));
            if bytes.len() >= CHUNK {
                self.close(&bytes, &mut placed)?;
                bytes.clear();
            }
        }
        if !placed.is_empty() {
            self.close(&bytes, &mut placed)?;
        }
        Ok(())
    }

    /// Writes a chunk, then lets its messages go there.
    fn close(&mut self, bytes: &[u8], placed: &mut Vec<(Arc<Message>, u32)>) -> Result<(), Error> {
        self.chunks += 1;
        let id = self.disk.write(self.chunks, bytes)?;
        let (disk, count) = (Arc::clone(&self.disk), placed.len());
        let chunk: Arc<dyn ContentStore> = Arc::new(Chunk { id, count, disk });
        metrics::put_away(count);
        for (message, at) in placed.drain(..) {
            message.put_away(Arc::clone(&chunk), at);
        }
        Ok(())
    }
}
