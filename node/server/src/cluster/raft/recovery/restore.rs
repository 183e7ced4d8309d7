//! Makes an empty data folder that of the first node of a new cluster, with a state from elsewhere.
//!
//! Called by `commands::backup`. The new cluster has an ID of its own and one member, so no node of the former cluster can
//! join it or vote in it. The member's name and address are not known here: the node corrects them when it first leads.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_core::{
    ids::Index,
    state::replica::{self, Replica},
};

use super::{replay::Replay, restore_error::RestoreError};
use crate::cluster::raft::{
    node_file::{NodeFile, UNFINISHED_RESTORE, random_cluster},
    snapshot,
    types::{CommittedLeaderId, LogId, Membership, NodeId, SnapshotMeta, StoredMembership},
};
use crate::{
    cluster::transport::ClusterId,
    runtime::tasks::clock,
    storage::{
        queued_messages::ContentCache,
        raft_log::{self, DiskFolder, Snapshots},
        spools,
    },
};

/// What an unfinished restore may have left beside its mark.
const PARTS: [&str; 4] = ["snapshots", spools::DIRECTORY, "contents", "node.toml"];

/// A data folder that is being made.
#[derive(Debug)]
pub struct Restore {
    folder: PathBuf,
    pauses_integrations: bool,
}

impl Restore {
    /// Whether an earlier restore into this folder was not finished.
    pub fn is_unfinished(folder: &Path) -> bool {
        folder.join(UNFINISHED_RESTORE).exists()
    }

    /// Marks the folder, which must be empty but for what an unfinished restore left; that is removed.
    ///
    /// # Errors
    /// If the folder cannot be changed.
    pub fn begin(folder: &Path) -> Result<Self, RestoreError> {
        let mark = folder.join(UNFINISHED_RESTORE);
        File::create(&mark).map_err(RestoreError::folder("create", &mark))?;
        sync(folder)?;
        for part in PARTS {
            remove(&folder.join(part))?;
        }
        Ok(Self {
            folder: folder.to_owned(),
            pauses_integrations: false,
        })
    }

    /// [`Self::write`] then pauses them in the snapshot. The state that it returns is still that of the backup.
    pub fn pause_integrations(&mut self) {
        self.pauses_integrations = true;
    }

    /// Loads the state of a backup, of which `next` gives one piece after the other, and writes it as a snapshot. Each spool
    /// chunk goes to its file as soon as it is read.
    ///
    /// # Errors
    /// That of `next`, or if the state cannot be written or is none.
    pub fn write<E: From<RestoreError> + From<replica::Error>>(
        &self,
        index: Index,
        next: impl FnMut() -> Result<Option<Vec<u8>>, E>,
        contents: &mut ContentCache,
    ) -> Result<Replica, E> {
        let replay = Replay::load(&self.folder, index, next, contents)?;
        self.store(&replay)?;
        Ok(replay.into_state())
    }

    /// Writes a state that was loaded into this folder as its snapshot, with the changes that a restore makes.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn store(&self, replay: &Replay<'_>) -> Result<(), RestoreError> {
        let failed = |error: raft_log::Error| RestoreError::Write(error.into());
        let folder = DiskFolder::open(&self.folder.join("snapshots")).map_err(failed)?;
        let snapshots = Snapshots::open(Arc::new(folder)).map_err(failed)?;
        let file = NodeFile::open_anyway(&self.folder)?;
        let meta = only_member(file.node().0, replay.index());
        let mut written = replay.state().clone();
        written.hold_watched_file();
        written.skip_stream_offsets(clock::wall());
        if self.pauses_integrations {
            written.pause_integrations();
        }
        snapshot::write(&written, &meta, &snapshots, &replay.chunks)
            .map_err(RestoreError::Write)?;
        Ok(())
    }

    /// Makes the folder that of a new cluster, and gives its ID.
    ///
    /// # Errors
    /// If the folder cannot be changed.
    pub fn found(&self) -> Result<ClusterId, RestoreError> {
        let cluster = random_cluster()?;
        NodeFile::open_anyway(&self.folder)?.join(&cluster)?;
        Ok(cluster)
    }

    /// From here on a node can start in the folder.
    ///
    /// # Errors
    /// If the folder cannot be changed.
    pub fn finish(self) -> Result<(), RestoreError> {
        let mark = self.folder.join(UNFINISHED_RESTORE);
        fs::remove_file(&mark).map_err(RestoreError::folder("remove", &mark))?;
        sync(&self.folder)
    }
}

/// The state's last entry counts as one of term 0, so that the first leader's entries come after it.
pub(super) fn only_member(node: NodeId, index: Index) -> SnapshotMeta {
    let last = Some(LogId::new(CommittedLeaderId::new(0), index.0));
    let membership = Membership::new_with_defaults(vec![BTreeSet::from([node])], []);
    SnapshotMeta {
        last_log_id: last,
        last_membership: StoredMembership::new(last, membership),
    }
}

pub(super) fn sync(folder: &Path) -> Result<(), RestoreError> {
    File::open(folder)
        .and_then(|folder| folder.sync_all())
        .map_err(RestoreError::folder("sync", folder))
}

/// Removes a file, or a folder with all that is in it, if it is there.
pub(super) fn remove(path: &Path) -> Result<(), RestoreError> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(RestoreError::folder("remove", path)(error))
        }
        _ => Ok(()),
    }
}
