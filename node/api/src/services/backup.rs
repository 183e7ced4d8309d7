//! BackupService: the whole replicated state in pieces, of which `mainstay backup create` makes a file.
//!
//! `backup_log` has the stream of log entries. The local socket gives the same to any user who may read the data directory.

use std::{
    io::{self, Write},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use mainstay_core::state::replica::{BackupFollower, Command, FeatureLevel, Replica};
use mainstay_core::state::spools::{Chunk, ChunkReadError};
use mainstay_core::time::WallTime;
use mainstay_proto::mainstay::v1::{
    BackupDescription, BackupPart, ConfirmBackupRequest, ConfirmBackupResponse,
    ConfirmFollowerRequest, CreateBackupRequest, FollowBackupRequest, backup_part::Part,
    backup_service_server::BackupService,
};
use mainstay_server::runtime::tasks::ThrottledWriter;
use tokio::{
    runtime::Handle,
    sync::{
        Semaphore,
        mpsc::{self, error::SendTimeoutError},
        oneshot,
    },
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

use super::backup_log::{self, has_data_groups};
use crate::{
    cluster_state::ClusterState,
    context::{api_context::ApiContext, audit},
    identity::rights::{self, Action},
};

/// A spool chunk is sent in parts of this size, well below the 4 MiB that gRPC clients accept by default.
const PART_BYTES: usize = 256 * 1024;
/// Parts that wait for the client. A slow one holds nothing up but itself.
const AHEAD: usize = 16;
/// A client that takes nothing for so long is given up: a former state stays in memory for it. On a slow link, the upload of one
/// part to a bucket takes minutes.
const PIECE_WITHIN: Duration = Duration::from_secs(5 * 60);
/// How long a backup waits for a spool file that is missing or damaged.
const REPAIRED_WITHIN: Duration = Duration::from_secs(10);
const REPAIR_CHECK: Duration = Duration::from_millis(250);
/// How old the latest restorable time may be. A follower confirms once a minute; with data groups, it takes hourly bases.
const FOLLOWER_LAG: Duration = Duration::from_secs(5 * 60);
const FOLLOWER_LAG_WITH_GROUPS: Duration = Duration::from_secs(90 * 60);
/// Backups that this process gives at once: each has a thread, and the state of its moment.
const AT_ONCE: usize = 4;
static SLOTS: Semaphore = Semaphore::const_new(AT_ONCE);

/// The description, the state, and at the end an error if that was not all of it.
pub type BackupParts = BoxStream<'static, Result<BackupPart, Status>>;

#[derive(Clone, Debug)]
pub(crate) struct Backups {
    pub(crate) context: ApiContext,
}

#[tonic::async_trait]
impl BackupService for Backups {
    type CreateStream = BackupParts;
    type FollowStream = backup_log::Responses;

    async fn create(
        &self,
        request: Request<CreateBackupRequest>,
    ) -> Result<Response<BackupParts>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let parts = match rights::check(&caller.identity.grant, Action::BackUp, None) {
            Ok(()) => create(self.context.cluster()).await,
            Err(refused) => Err(refused),
        };
        let code = parts.as_ref().map_or_else(Status::code, |_| Code::Ok);
        audit::backup(caller.identity.subject, &caller.request_id, code);
        parts.map(Response::new)
    }

    async fn follow(
        &self,
        request: Request<FollowBackupRequest>,
    ) -> Result<Response<backup_log::Responses>, Status> {
        let caller = self.context.authenticate(&request).await?;
        let allowed = rights::check(&caller.identity.grant, Action::BackUp, None);
        let code = allowed.as_ref().map_or_else(Status::code, |()| Code::Ok);
        let (event, subject) = ("mainstay.FollowBackup", caller.identity.subject);
        audit::cluster(event, subject, "", &caller.request_id, code);
        allowed?;
        Ok(Response::new(backup_log::follow(
            self.context.clone(),
            request.get_ref(),
        )))
    }

    async fn confirm(
        &self,
        request: Request<ConfirmBackupRequest>,
    ) -> Result<Response<ConfirmBackupResponse>, Status> {
        self.record(&request, None).await
    }

    async fn confirm_follower(
        &self,
        request: Request<ConfirmFollowerRequest>,
    ) -> Result<Response<ConfirmBackupResponse>, Status> {
        self.record(&request, Some(request.get_ref())).await
    }
}

impl Backups {
    /// Records the progress of a follower, or else a stored backup.
    async fn record<T: prost::Name>(
        &self,
        request: &Request<T>,
        follower: Option<&ConfirmFollowerRequest>,
    ) -> Result<Response<ConfirmBackupResponse>, Status> {
        let caller = self.context.authenticate(request).await?;
        let record = async {
            rights::check(&caller.identity.grant, Action::BackUp, None)?;
            let cluster = self.context.cluster();
            let (command, level) = match follower {
                None => (
                    Command::RecordBackup(cluster.now()),
                    FeatureLevel::RELEASE_0_5,
                ),
                Some(progress) => {
                    let follower = follower_of(progress, cluster)?;
                    (Command::RecordFollower(follower), FeatureLevel::RELEASE_0_6)
                }
            };
            if cluster.newest().level() >= level {
                cluster.propose_command(command).await?;
            }
            Ok(Response::new(ConfirmBackupResponse {}))
        };
        let result = record.await;
        let code = result.as_ref().map_or_else(Status::code, |_| Code::Ok);
        audit::cluster(
            "mainstay.ConfirmBackup",
            caller.identity.subject,
            "",
            &caller.request_id,
            code,
        );
        result
    }
}

fn follower_of(
    progress: &ConfirmFollowerRequest,
    cluster: &dyn ClusterState,
) -> Result<Option<BackupFollower>, Status> {
    if !progress.cluster_id.is_empty() && progress.cluster_id != cluster.names().0 {
        return Err(Status::not_found("cluster_id: this is another cluster"));
    }
    let Some(until) = progress.restorable_until else {
        return Ok(None);
    };
    let nanos = until.seconds.saturating_mul(1_000_000_000);
    // A time in the future would hide that the follower has stopped.
    let until = WallTime(nanos.saturating_add(until.nanos.into())).min(cluster.now());
    let allowed = match has_data_groups(&cluster.newest()) {
        true => FOLLOWER_LAG_WITH_GROUPS,
        false => FOLLOWER_LAG,
    };
    Ok(Some(BackupFollower {
        restorable_until: until,
        deadline: WallTime(until.0.saturating_add(allowed.as_nanos() as i64)),
    }))
}

/// The warning of the status about a follower that has stopped or lags.
pub(crate) fn follower_warning(state: &Replica, now: WallTime) -> Option<String> {
    let follower = state
        .backup_follower()
        .filter(|known| known.deadline < now)?;
    Some(format!(
        "the continuous backup has stopped or lags: nothing after {} can be restored. Check the log of `mainstay backup follow`, or \
         run `mainstay backup unfollow` if it was stopped on purpose",
        follower.restorable_until.rfc3339()
    ))
}

/// Takes the state as it is now, with all that was acknowledged before, and writes it while the node goes on.
///
/// # Errors
/// If the cluster or a data group has no quorum, or enough backups are being taken.
pub async fn create(cluster: &dyn ClusterState) -> Result<BackupParts, Status> {
    let slot = SLOTS.try_acquire().map_err(|_| {
        Status::resource_exhausted(format!(
            "{AT_ONCE} backups are already in progress on this node; try again when one has finished"
        ))
    })?;
    let (made_at, had_data_groups) = (cluster.now(), has_data_groups(&cluster.newest()));
    let (state, warnings) = cluster.read_for_backup().await?;
    let is_merged = had_data_groups || has_data_groups(&cluster.newest());
    let (cluster_id, node) = cluster.names();
    let description = BackupDescription {
        cluster_id,
        node,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        made_at: made_at.0,
        read_at: backup_log::now_rounded_up(cluster).0,
        is_replayable: !is_merged && warnings.is_empty(),
        committed_index: cluster
            .consensus()
            .map_or(0, |raft| raft.committed().max(state.applied()).0),
        index: state.applied().0,
        feature_level: state.level().0,
        warnings,
    };
    let (parts, taken) = mpsc::channel(AHEAD);
    let (ended, end) = oneshot::channel();
    let runtime = Handle::current();
    // Spool chunks and contents of queued messages may have to be read from disk.
    tokio::task::spawn_blocking(move || {
        let written = write(&state, description, PartSender { parts, runtime });
        // Then the client has gone.
        let _ = ended.send(written);
        drop(slot);
    });
    // Without it, a part of the state would look like all of it.
    let end = async move {
        match end.await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(Err(Status::aborted(error.to_string()))),
            Err(_) => Some(Err(Status::internal("the state was not read completely"))),
        }
    };
    let end = stream::once(end).filter_map(std::future::ready);
    Ok(ReceiverStream::new(taken).map(Ok).chain(end).boxed())
}

fn write(state: &Replica, description: BackupDescription, sender: PartSender) -> io::Result<()> {
    sender.send(Part::Description(description))?;
    state.write_backup_with(&mut ThrottledWriter::new(sender), read_repaired)
}

/// A failed read makes the node fetch the file from a peer, within about a second.
fn read_repaired(chunk: &Chunk) -> Result<Bytes, ChunkReadError> {
    let deadline = std::time::Instant::now() + REPAIRED_WITHIN;
    loop {
        match chunk.read() {
            Err(_) if std::time::Instant::now() < deadline => std::thread::sleep(REPAIR_CHECK),
            read => return read,
        }
    }
}

struct PartSender {
    parts: mpsc::Sender<BackupPart>,
    runtime: Handle,
}

impl PartSender {
    fn send(&self, part: Part) -> io::Result<()> {
        let part = BackupPart { part: Some(part) };
        let sent = self.parts.send_timeout(part, PIECE_WITHIN);
        self.runtime.block_on(sent).map_err(|failed| match failed {
            SendTimeoutError::Closed(_) => io::ErrorKind::BrokenPipe.into(),
            SendTimeoutError::Timeout(_) => io::Error::other(format!(
                "the client read no data for {} s",
                PIECE_WITHIN.as_secs()
            )),
        })
    }
}

impl Write for PartSender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = &bytes[..bytes.len().min(PART_BYTES)];
        self.send(Part::State(Bytes::copy_from_slice(part)))?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_write_is_sent_in_bounded_parts() {
        let chunk: Vec<u8> = (0..251).cycle().take(4 * 1024 * 1024 + 1).collect();
        let (parts, mut taken) = mpsc::channel(AHEAD);
        let (runtime, written) = (Handle::current(), chunk.clone());
        let mut sender = PartSender { parts, runtime };
        let writing = tokio::task::spawn_blocking(move || sender.write_all(&written));
        let mut received = Vec::new();
        while let Some(BackupPart { part }) = taken.recv().await {
            let Some(Part::State(bytes)) = part else {
                panic!("{part:?}")
            };
            assert!(bytes.len() <= PART_BYTES);
            received.extend_from_slice(&bytes);
        }
        writing.await.unwrap().unwrap();
        assert!(received == chunk);
    }
}
