//! The readers that wait for a chunk's file.
//!
//! A shard reads one file of a stream at a time, so that the queues and groups on the same thread wait for one at most.
//! Tenants take turns, and one read serves all readers that want the chunk.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

use bytes::Bytes;

use crate::{
    ids::FolderId,
    shard::streams::ReaderId,
    state::spools::{Chunk, ChunkInfo},
};

type Tenant = Option<FolderId>;

#[derive(Debug, Default)]
pub(super) struct FileReads {
    /// No queue is empty.
    queues: BTreeMap<Tenant, VecDeque<Arc<Chunk>>>,
    last_tenant: Tenant,
    /// Of each chunk that is queued or being read.
    waiting: BTreeMap<ChunkInfo, Vec<ReaderId>>,
    stage: Stage,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Reading(ChunkInfo),
    /// These readers have not got the data yet, which is `None` if the file is missing or damaged.
    Loaded(ChunkInfo, Option<Bytes>, Vec<ReaderId>),
}

impl FileReads {
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        match self.stage {
            Stage::Idle => !self.queues.is_empty(),
            Stage::Reading(_) => false,
            Stage::Loaded(..) => true,
        }
    }

    pub(super) fn add(&mut self, tenant: Tenant, chunk: Arc<Chunk>, reader: ReaderId) {
        let readers = self.waiting.entry(*chunk.info()).or_default();
        if readers.is_empty() {
            self.queues.entry(tenant).or_default().push_back(chunk);
        }
        readers.push(reader);
    }

    /// The next chunk to read. One whose readers have all ended is skipped.
    pub(super) fn poll_read(&mut self, exists: impl Fn(&ReaderId) -> bool) -> Option<Arc<Chunk>> {
        while matches!(self.stage, Stage::Idle) {
            let later = self.queues.range((Excluded(&self.last_tenant), Unbounded));
            self.last_tenant = later.chain(&self.queues).next()?.0.clone();
            let queue = self.queues.get_mut(&self.last_tenant)?;
            let chunk = queue.pop_front()?;
            if queue.is_empty() {
                self.queues.remove(&self.last_tenant);
            }
            let mut readers = self.waiting.get(chunk.info()).into_iter().flatten();
            if readers.any(&exists) {
                self.stage = Stage::Reading(*chunk.info());
                return Some(chunk);
            }
            self.waiting.remove(chunk.info());
        }
        None
    }

    pub(super) fn handle_read(&mut self, info: &ChunkInfo, data: Option<Bytes>) {
        // Otherwise an ended incarnation has asked for it.
        if matches!(self.stage, Stage::Reading(wanted) if wanted == *info) {
            let readers = self.waiting.remove(info).unwrap_or_default();
            self.stage = Stage::Loaded(*info, data, readers);
        }
    }

    /// The next reader of the loaded chunk.
    pub(super) fn poll_loaded(&mut self) -> Option<(ReaderId, ChunkInfo, Option<Bytes>)> {
        let Stage::Loaded(info, data, readers) = &mut self.stage else {
            return None;
        };
        let next = readers.pop().map(|reader| (reader, *info, data.clone()));
        if readers.is_empty() {
            self.stage = Stage::Idle;
        }
        next
    }
}
