//! Snapshots of the replica as files, and as the pieces that go from the leader to a node that lags.
//!
//! The machine writes and reads files, the network sends them, `snapshot_receiver` receives them. The spool chunks that a snapshot names are durable before it
//! gets its own name.

use std::{
    io::{self, Write},
    time::Duration,
};

use bytes::Bytes;
use mainstay_core::state::replica::Replica;
use mainstay_proto::internal::v1::SnapshotChunk;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{
    codec,
    types::{SnapshotMeta, TypeConfig, Vote},
};
use crate::runtime::tasks::{ThrottledWriter, blocking};
use crate::storage::{
    queued_messages::ContentCache,
    raft_log::{self, Index, Snapshot, SnapshotReader, SnapshotWriter, Snapshots},
    spools::{ChunkFiles, ChunkStore},
};

/// openraft's snapshot over our files.
pub(super) type SnapshotOf = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotFiles>;

/// A snapshot with the spool chunks that it names. All of it stays readable while this is held, as during a transfer.
#[derive(Clone, Debug)]
pub(super) struct SnapshotFiles {
    pub(super) state: Snapshot,
    pub(super) chunks: ChunkFiles,
}

/// Bytes of the snapshot that is being received: so far, and in all.
pub(super) type Progress = Option<(u64, u64)>;

/// What the first chunk says about the rest.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    /// Bytes of all chunks.
    pub(super) length: u64,
}

/// Writes the state to a file that is whole and durable at the return; blocks on the disk. Also returns how long it was throttled.
pub(super) fn write(
    replica: &Replica,
    meta: &SnapshotMeta,
    snapshots: &Snapshots,
    store: &ChunkStore,
) -> io::Result<(SnapshotFiles, Duration)> {
    let index = Index(meta.last_log_id.map_or(0, |id| id.index));
    let chunks = store.keep_all(replica.spools().chunks())?;
    #[cfg(test)]
    let replica = &super::simulation::state_to_snapshot(replica, index.0);
    let mut sink = Sink(snapshots.create(index, &codec::encode(meta)?)?);
    let mut throttled = ThrottledWriter::new(&mut sink);
    replica.write_snapshot_to(&mut throttled)?;
    let paused = throttled.paused();
    Ok((finish(sink.0, index, chunks, store)?, paused))
}

/// Makes the chunks durable, and then the snapshot.
pub(super) fn finish(
    writer: SnapshotWriter,
    index: Index,
    chunks: ChunkFiles,
    store: &ChunkStore,
) -> Result<SnapshotFiles, raft_log::Error> {
    let to_sync = &chunks[..];
    #[cfg(test)]
    let to_sync = super::simulation::chunks_to_sync(to_sync);
    store.sync(to_sync)?;
    let state = writer.finish_with(|| store.pin(index, &chunks))?;
    store.unpin_before(index);
    Ok(SnapshotFiles { state, chunks })
}

/// Reads the state of a file, chunk by chunk; blocks on the disk. Contents of queued messages that memory has no room
/// for go to `contents`'s disk as they come. Spool chunks get their files, which are not read.
pub(super) fn read(
    snapshot: &Snapshot,
    contents: &mut ContentCache,
    store: &ChunkStore,
) -> io::Result<(Replica, ChunkFiles)> {
    let mut reader = snapshot.reader();
    let replica = Replica::read_snapshot_from(
        || Ok::<_, io::Error>(reader.next_chunk()?),
        |message| {
            contents.add(message);
            Ok(contents.relieve_blocking()?)
        },
    )?;
    let chunks = store.keep_all(replica.spools().chunks())?;
    Ok((replica, chunks))
}

/// What the first chunk of a transfer says.
pub(super) fn head(vote: Vote, snapshot: &SnapshotOf) -> io::Result<Bytes> {
    codec::encode(&Head {
        vote,
        meta: snapshot.meta.clone(),
        length: snapshot.snapshot.state.length().0,
    })
}

/// The spool chunks of a snapshot, as the first chunk of a transfer lists them.
pub(super) fn spool_chunks(snapshot: &SnapshotFiles) -> io::Result<Vec<Bytes>> {
    let chunks = snapshot.chunks.iter();
    chunks.map(|file| codec::encode(file.info())).collect()
}

/// Reads the next chunk to send; `None` at the end.
pub(super) async fn next_chunk(
    mut reader: SnapshotReader,
) -> io::Result<(SnapshotReader, Option<SnapshotChunk>)> {
    let reading = blocking(move || {
        let chunk = reader.next_chunk()?.map(|data| SnapshotChunk {
            crc32c: crc32c::crc32c(&data),
            data: data.into(),
            ..SnapshotChunk::default()
        });
        Ok((reader, chunk))
    });
    reading.await?
}

pub(super) fn internal(error: impl std::error::Error + 'static) -> Status {
    tracing::error!(
        error = %crate::runtime::causes::WithCauses(&error),
        "cannot receive a snapshot"
    );
    Status::internal("the snapshot could not be written")
}

struct Sink(SnapshotWriter);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
