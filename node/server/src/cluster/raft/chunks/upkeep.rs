//! Looks after the files of the spools: deletes those that are consumed, and fetches those that are missing or damaged.
//!
//! One task for each group. No failure here stops the node: each step is tried again.

use std::{sync::Arc, time::Duration};

use crate::cluster::raft::{machine::NewestSnapshot, shared::SharedRaft};
use crate::{
    runtime::{
        causes::WithCauses,
        logging::Throttle,
        tasks::{blocking, sleep_aligned},
    },
    storage::{raft_log, spools::StoredChunk},
};

/// A consumer asks for an unreadable chunk again as often.
const PERIOD: Duration = Duration::from_secs(1);

static PROBLEMS: Throttle = Throttle::per_minute();

pub(in crate::cluster::raft) struct ChunkUpkeep {
    pub(in crate::cluster::raft) shared: Arc<SharedRaft>,
    pub(in crate::cluster::raft) newest: NewestSnapshot,
}

impl ChunkUpkeep {
    /// A peer that hangs must not delay the deletions.
    pub(in crate::cluster::raft) async fn run(self) {
        tokio::join!(self.keep_sweeping(), self.keep_repairing());
    }

    async fn keep_sweeping(&self) {
        loop {
            let was_empty = self.shared.chunks.is_empty();
            let store = self.shared.chunks.clone();
            #[cfg(test)]
            if crate::cluster::raft::simulation::is_planted(
                crate::cluster::raft::simulation::Bug::NamedChunkDeleted,
            ) {
                store.remove_consumed(&self.newest.state());
            }
            // Deleting may make room for the chunks that had none.
            on_disk(move || store.sweep().and(store.write_queued())).await;
            self.pause(was_empty).await;
        }
    }

    async fn keep_repairing(&self) {
        loop {
            let was_empty = self.shared.chunks.is_empty();
            let (store, newest) = (self.shared.chunks.clone(), self.newest.clone());
            let lost = on_disk(move || Ok(store.lost_of(&newest.state()))).await;
            self.repair(lost.unwrap_or_default()).await;
            self.pause(was_empty).await;
        }
    }

    /// One round on an empty store resets the gauges; further ones would only wake a thread.
    async fn pause(&self, was_empty: bool) {
        sleep_aligned(PERIOD).await;
        while was_empty && self.shared.chunks.is_empty() {
            sleep_aligned(PERIOD).await;
        }
    }

    async fn repair(&self, lost: Vec<Arc<StoredChunk>>) {
        let (found, mut missing) = (lost.len(), lost.len());
        self.shared.chunks.count_missing(missing);
        let infos = lost.iter().map(|file| *file.info());
        self.shared.chunks.set_unrepaired(infos.collect());
        if lost.is_empty() {
            return;
        }
        let mut sources = self.shared.chunk_sources(Vec::new());
        for file in lost {
            if let Ok(data) = sources.fetch(*file.info()).await
                && on_disk(move || file.write_fetched(&data)).await.is_some()
            {
                missing -= 1;
                self.shared.chunks.count_missing(missing);
            }
        }
        if missing < found {
            let files = found - missing;
            tracing::info!(files, "spool files were repaired from a peer");
        }
        if missing > 0
            && let Some(left_out) = PROBLEMS.take("missing")
        {
            tracing::error!(
                files = missing,
                left_out,
                "spool files could not be fetched from any peer yet; their groups, integrations and stream readers wait for them"
            );
        }
    }
}

/// Logs a failure.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, raft_log::Error> + Send + 'static,
) -> Option<T> {
    let result = blocking(work).await.ok()?;
    if let Err(error) = &result
        && let Some(left_out) = PROBLEMS.take("disk")
    {
        tracing::warn!(
            error = %WithCauses(error),
            left_out,
            "cannot update a spool file; retrying"
        );
    }
    result.ok()
}
