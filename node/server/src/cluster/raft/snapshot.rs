//! Snapshots of the replica as files, and as the pieces that go from the leader to a node that lags.
//!
//! The machine writes and reads files, the network sends them, the service receives them. A received file is
//! whole, checked and durable before openraft hears of it. The spool chunks that a snapshot names are durable before it
//! gets its own name.

use std::{
    io::{self, Write},
    sync::Arc,
};

use bytes::Bytes;
use mainstay_core::state::{replica::Replica, spools::ChunkInfo};
use mainstay_proto::internal::v1::SnapshotChunk;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::{
    chunk_sources::ChunkSources,
    codec,
    types::{SnapshotMeta, TypeConfig, Vote},
};
use crate::runtime::tasks::blocking;
use crate::storage::{
    queued_messages::ContentCache,
    raft_log::{self, Index, Snapshot, SnapshotReader, SnapshotWriter, Snapshots},
    spools::{ChunkFiles, ChunkStore, StoredChunk},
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

/// Writes the state to a file that is whole and durable at the return; blocks on the disk.
pub(super) fn write(
    replica: &Replica,
    meta: &SnapshotMeta,
    snapshots: &Snapshots,
    store: &ChunkStore,
) -> io::Result<SnapshotFiles> {
    let index = Index(meta.last_log_id.map_or(0, |id| id.index));
    let chunks = store.keep_all(replica.spools().chunks())?;
    #[cfg(test)]
    let replica = &super::simulation::state_to_snapshot(replica, index.0);
    let mut sink = Sink(snapshots.create(index, &codec::encode(meta)?)?);
    replica.write_snapshot_to(&mut sink)?;
    Ok(finish(sink.0, index, chunks, store)?)
}

/// Makes the chunks durable, and then the snapshot.
fn finish(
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

/// Receives one snapshot.
pub(super) struct SnapshotReceiver<'a> {
    pub(super) snapshots: Snapshots,
    pub(super) store: ChunkStore,
    pub(super) progress: &'a watch::Sender<Progress>,
    /// The name of the leader.
    pub(super) sender: &'a str,
    /// It comes first in these.
    pub(super) sources: ChunkSources,
}

impl SnapshotReceiver<'_> {
    /// Takes the chunks after the first one and makes a file of them, then fetches the spool chunks that this node lacks.
    pub(super) async fn receive(
        mut self,
        head: &Head,
        spool_chunks: Vec<ChunkInfo>,
        stream: &mut Streaming<SnapshotChunk>,
    ) -> Result<SnapshotFiles, Status> {
        let index = Index(head.meta.last_log_id.map_or(0, |id| id.index));
        let meta = codec::encode(&head.meta).map_err(internal)?;
        let store = self.store.clone();
        let files = on_disk(move || Ok(store.expect(index, &spool_chunks))).await?;
        let mut lacking = files.to_vec();
        lacking.retain(|file| !file.is_present());
        let bytes = |file: &Arc<StoredChunk>| u64::from(file.info().bytes);
        let length = head.length + lacking.iter().map(bytes).sum::<u64>();
        // Else the whole of it would come again and again.
        let has_room = self.snapshots.has_room_for(raft_log::ByteCount(length));
        if !has_room.map_err(internal)? {
            return Err(Status::unavailable(
                "not enough disk space on this node for the snapshot",
            ));
        }
        let snapshots = self.snapshots.clone();
        let mut writer = on_disk(move || snapshots.create(index, &meta)).await?;
        let _clears_progress = ClearProgress(self.progress);
        let mut received = 0;
        loop {
            self.progress.send_replace(Some((received, length)));
            let Some(chunk) = stream.message().await? else {
                break;
            };
            if crc32c::crc32c(&chunk.data) != chunk.crc32c {
                return Err(Status::data_loss("snapshot chunk checksum mismatch"));
            }
            received += chunk.data.len() as u64;
            writer = on_disk(move || writer.write(&chunk.data).map(|()| writer)).await?;
        }
        if received != head.length {
            return Err(Status::data_loss("the snapshot is truncated"));
        }
        // After the stream, which the sender gives up when it stalls.
        for file in lacking {
            received += bytes(&file);
            self.fetch(file).await?;
            self.progress.send_replace(Some((received, length)));
        }
        let store = self.store;
        on_disk(move || finish(writer, index, files, &store)).await
    }

    async fn fetch(&mut self, file: Arc<StoredChunk>) -> Result<(), Status> {
        match self.sources.fetch(*file.info()).await {
            Ok(data) => on_disk(move || file.write_fetched(&data)).await,
            // The sender has lost it too. Waiting would keep this node out of the quorum for the sake of one group.
            Err(missing) if missing.is_denied_by(self.sender) => {
                let accepting = blocking(move || file.accept_missing());
                accepting.await.map_err(internal)
            }
            Err(_) => Err(Status::unavailable(
                "a spool chunk of the snapshot could not be fetched",
            )),
        }
    }
}

/// Also when the call is cancelled.
struct ClearProgress<'a>(&'a watch::Sender<Progress>);

impl Drop for ClearProgress<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, raft_log::Error> + Send + 'static,
) -> Result<T, Status> {
    blocking(work).await.map_err(internal)?.map_err(internal)
}

fn internal(error: impl std::error::Error + 'static) -> Status {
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
