//! The state of a backup, and the later log entries that are applied to it outside a node.

use std::{io, path::Path};

use bytes::Bytes;
use mainstay_core::{
    ids::Index,
    state::replica::{self, Effect, Entry, Replica},
};

use super::restore_error::RestoreError;
use crate::storage::{
    queued_messages::ContentCache,
    raft_log,
    spools::{self, ChunkStore},
};

/// A state whose spool chunks, and most of whose queued messages, are in a directory.
#[derive(Debug)]
pub struct Replay<'a> {
    state: Replica,
    index: Index,
    contents: &'a mut ContentCache,
    pub(super) chunks: ChunkStore,
}

impl<'a> Replay<'a> {
    /// Loads the state at `index`, of which `next` returns one piece after the other.
    ///
    /// # Errors
    /// That of `next`, or if the state cannot be decoded or written.
    pub fn load<E: From<RestoreError> + From<replica::Error>>(
        directory: &Path,
        index: Index,
        next: impl FnMut() -> Result<Option<Vec<u8>>, E>,
        contents: &'a mut ContentCache,
    ) -> Result<Self, E> {
        let failed = |error: raft_log::Error| E::from(write_error(error));
        let chunks = ChunkStore::on_disk(&directory.join(spools::DIRECTORY)).map_err(failed)?;
        let state = Replica::read_backup_from(
            next,
            |message| {
                contents.add(message);
                let relieved = contents.relieve_blocking();
                relieved.map_err(|error| E::from(write_error(error)))
            },
            |chunk| chunks.keep(chunk).map(drop).map_err(failed),
        )?;
        Ok(Self {
            state,
            index,
            contents,
            chunks,
        })
    }

    /// Applies the entries that follow [`Self::index`]. Blocks on the disk.
    ///
    /// # Errors
    /// If one is of a later release, or the disk fails.
    pub fn apply(&mut self, entries: &[Bytes]) -> Result<(), RestoreError> {
        let invalid = |error: replica::Error| RestoreError::Load(error.into());
        for bytes in entries {
            self.index = Index(self.index.0 + 1);
            if bytes.is_empty() {
                continue;
            }
            let entry = Entry::decode(bytes).map_err(invalid)?;
            for effect in &self.state.apply(self.index, &entry).effects {
                match effect {
                    Effect::MessageQueued(message) => self.contents.add(message),
                    Effect::ChunkSealed(chunk) => self.chunks.queue(chunk),
                    _ => {}
                }
            }
            self.state.level().check().map_err(invalid)?;
        }
        self.chunks.write_queued().map_err(write_error)?;
        // A day of consumed messages may not fit on the disk.
        self.chunks.sweep().map_err(write_error)?;
        self.contents.relieve_blocking().map_err(write_error)
    }

    /// The last entry in the state.
    pub fn index(&self) -> Index {
        self.index
    }

    pub fn state(&self) -> &Replica {
        &self.state
    }

    pub(crate) fn into_state(self) -> Replica {
        self.state
    }
}

fn write_error(error: impl Into<io::Error>) -> RestoreError {
    RestoreError::Write(error.into())
}
