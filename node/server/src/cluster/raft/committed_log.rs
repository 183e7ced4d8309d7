//! Reads the committed entries of the metadata log, for continuous backups.

use std::{io, sync::Arc};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use mainstay_core::{ids::Index, state::replica::Replica};
use openraft::EntryPayload;

use super::RaftHandle;
use crate::storage::raft_log::{self, ByteCount};

/// Well below the 4 MiB that gRPC clients accept by default.
const READ_BYTES: ByteCount = ByteCount::kib(512);

impl RaftHandle {
    /// An index that covers all that was acknowledged before this call, and a state that has it. `None` without a quorum, or while
    /// this node lags.
    pub fn applied_read_index(&self) -> BoxFuture<'_, Option<(Index, Arc<Replica>)>> {
        Box::pin(async {
            let index = self.shared.read_index().await?;
            let wait = self.shared.raft.wait(Some(self.shared.ask_timeout()));
            let applied = wait.applied_index_at_least(Some(index.0), "backup").await;
            applied.ok().map(|_| (index, self.shared.newest.latest()))
        })
    }

    /// The commands of some entries from `first` on, up to `last`, which must be committed. An entry without commands is empty.
    /// `None` if `first` has been compacted.
    pub fn read_committed(
        &self,
        first: Index,
        last: Index,
    ) -> BoxFuture<'_, io::Result<Option<Vec<Bytes>>>> {
        Box::pin(async move {
            let (from, to) = (raft_log::Index(first.0), raft_log::Index(last.0).next());
            let entries = self.log.read(from, to, READ_BYTES).await?;
            if entries
                .first()
                .is_none_or(|entry| entry.log_id.index != first.0)
            {
                return Ok(None);
            }
            let commands = entries.into_iter().map(|entry| match entry.payload {
                EntryPayload::Normal(payload) => payload.0,
                EntryPayload::Blank | EntryPayload::Membership(_) => Bytes::new(),
            });
            Ok(Some(commands.collect()))
        })
    }
}
