//! Snapshots of the replica as files, and as the pieces that go from the leader to a node that lags.
//!
//! The machine writes and reads files, the network sends them, the service receives them. A received file is
//! whole, checked and durable before openraft hears of it.

use std::io::{self, Write};

use bytes::Bytes;
use mainstay_core::state::replica::Replica;
use mainstay_proto::internal::v1::SnapshotChunk;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tonic::{Status, Streaming};

use super::{
    codec,
    types::{SnapshotMeta, TypeConfig, Vote},
};
use crate::runtime::tasks::blocking;
use crate::storage::{
    queued_messages::ContentCache,
    raft_log::{self, Index, Snapshot, SnapshotReader, SnapshotWriter, Snapshots},
};

/// openraft's snapshot over our files.
pub(super) type SnapshotOf = openraft::type_config::alias::SnapshotOf<TypeConfig, Snapshot>;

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
) -> io::Result<Snapshot> {
    let index = Index(meta.last_log_id.map_or(0, |id| id.index));
    #[cfg(test)]
    let replica = &super::simulation::state_to_snapshot(replica, index.0);
    let mut sink = Sink(snapshots.create(index, &codec::encode(meta)?)?);
    replica.write_snapshot_to(&mut sink)?;
    Ok(sink.0.finish()?)
}

/// Reads the state of a file, chunk by chunk; blocks on the disk. Contents of queued messages that memory has no room
/// for go to `contents`'s disk as they come.
pub(super) fn read(snapshot: &Snapshot, contents: &mut ContentCache) -> io::Result<Replica> {
    let mut reader = snapshot.reader();
    Replica::read_snapshot_from(
        || Ok::<_, io::Error>(reader.next_chunk()?),
        |message| {
            contents.add(message);
            Ok(contents.relieve_blocking()?)
        },
    )
}

/// What the first chunk of a transfer says.
pub(super) fn head(vote: Vote, snapshot: &SnapshotOf) -> io::Result<Bytes> {
    codec::encode(&Head {
        vote,
        meta: snapshot.meta.clone(),
        length: snapshot.snapshot.length().0,
    })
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

/// Takes the chunks after the first one and makes a file of them.
pub(super) async fn receive(
    head: &Head,
    chunks: &mut Streaming<SnapshotChunk>,
    snapshots: Snapshots,
    progress: &watch::Sender<Progress>,
) -> Result<Snapshot, Status> {
    let index = Index(head.meta.last_log_id.map_or(0, |id| id.index));
    let meta = codec::encode(&head.meta).map_err(internal)?;
    let length = head.length;
    // Else the whole of it would come again and again.
    if !snapshots
        .has_room_for(raft_log::ByteCount(length))
        .map_err(internal)?
    {
        return Err(Status::unavailable(
            "the disk of this node has no room for the snapshot",
        ));
    }
    let mut writer = on_disk(move || snapshots.create(index, &meta)).await?;
    let _clears_progress = ClearProgress(progress);
    let mut received = 0;
    loop {
        progress.send_replace(Some((received, length)));
        let Some(chunk) = chunks.message().await? else {
            break;
        };
        if crc32c::crc32c(&chunk.data) != chunk.crc32c {
            return Err(Status::data_loss(
                "the checksum of a snapshot chunk is wrong",
            ));
        }
        received += chunk.data.len() as u64;
        writer = on_disk(move || writer.write(&chunk.data).map(|()| writer)).await?;
    }
    if received != length {
        return Err(Status::data_loss("the snapshot ended early"));
    }
    on_disk(move || writer.finish()).await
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
        "receive a snapshot"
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
