//! `BackupService.Follow`: committed log entries, and marks that relate their indexes to the wall clock.
//!
//! The log is read only when the client takes a response, so a slow client holds nothing back.

use std::time::Duration;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use mainstay_core::{ids::Index, state::replica::Replica, time::WallTime};
use mainstay_proto::mainstay::v1::{BackupMark, FollowBackupRequest, FollowBackupResponse};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use crate::{
    cluster::raft::RaftHandle, cluster_state::ClusterState, context::api_context::ApiContext,
};

const MARK_INTERVAL: Duration = Duration::from_millis(500);
/// After this long without a mark, the client should try another node.
const MARK_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) type Responses = BoxStream<'static, Result<FollowBackupResponse, Status>>;

pub(super) fn follow(context: ApiContext, request: &FollowBackupRequest) -> Responses {
    let first = FollowBackupResponse {
        cluster_id: context.cluster().names().0,
        has_data_groups: has_data_groups(&context.cluster().newest()),
        ..FollowBackupResponse::default()
    };
    let continues = first.cluster_id == request.cluster_id && !first.has_data_groups;
    let cursor = continues.then(|| Cursor {
        sent: request.after_index,
        marked: None,
        mark_due: Instant::now(),
        context,
    });
    let rest = stream::unfold(cursor, |cursor| async {
        let mut cursor = cursor?;
        let next = cursor.next().await;
        let continues = next.as_ref().is_ok_and(|next| !next.has_data_groups);
        Some((next, continues.then_some(cursor)))
    });
    stream::iter([Ok(first)]).chain(rest).boxed()
}

/// [`ClusterState::now`] rounds down.
pub(super) fn now_rounded_up(cluster: &dyn ClusterState) -> WallTime {
    WallTime(cluster.now().0.saturating_add(1_000_000))
}

struct Cursor {
    context: ApiContext,
    /// The last entry that the client has.
    sent: u64,
    /// The response with the mark that follows the entries that are being sent.
    marked: Option<FollowBackupResponse>,
    mark_due: Instant,
}

impl Cursor {
    async fn next(&mut self) -> Result<FollowBackupResponse, Status> {
        let cluster = self.context.cluster();
        let raft = cluster.consensus();
        let raft = raft.ok_or_else(|| Status::unavailable("this node has no log"))?;
        let mut response = match self.marked.take() {
            Some(marked) => marked,
            None => {
                sleep_until(self.mark_due).await;
                self.mark_due = Instant::now() + MARK_INTERVAL;
                take_mark(cluster, raft).await?
            }
        };
        let (first, last) = (
            self.sent.saturating_add(1),
            response.mark.map_or(0, |mark| mark.index),
        );
        let mut entries = Vec::new();
        if first <= last {
            let read = raft.read_committed(Index(first), Index(last)).await;
            let read =
                read.map_err(|error| Status::unavailable(format!("cannot read the log: {error}")))?;
            entries = read.ok_or_else(|| {
                Status::out_of_range(format!("log entry {first} has been compacted"))
            })?;
            self.sent += entries.len() as u64;
        }
        if self.sent < last {
            self.marked = Some(std::mem::take(&mut response));
        }
        Ok(FollowBackupResponse {
            first_index: first,
            entries,
            ..response
        })
    }
}

/// With data groups, the response says so instead.
async fn take_mark(
    cluster: &dyn ClusterState,
    raft: &RaftHandle,
) -> Result<FollowBackupResponse, Status> {
    let deadline = Instant::now() + MARK_TIMEOUT;
    while Instant::now() < deadline {
        let before = cluster.now();
        if let Some((index, state)) = raft.applied_read_index().await {
            cluster.check_caller(&state)?;
            let has_data_groups = has_data_groups(&state);
            let mark = BackupMark {
                index: index.0,
                before: before.0,
                after: now_rounded_up(cluster).0,
            };
            return Ok(FollowBackupResponse {
                has_data_groups,
                mark: (!has_data_groups).then_some(mark),
                feature_level: state.level().0,
                ..FollowBackupResponse::default()
            });
        }
        sleep(RETRY_PAUSE).await;
    }
    Err(Status::unavailable(
        "this node has no quorum, or is behind the log",
    ))
}

pub(super) fn has_data_groups(state: &Replica) -> bool {
    state.data_groups().iter().next().is_some()
}
