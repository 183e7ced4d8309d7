//! `mainstay backup create`: the state of a running cluster, to a file.

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_proto::{
    internal::v1::BackupRequest,
    mainstay::v1::{BackupDescription, BackupPart, backup_part::Part},
};
use mainstay_server::{
    runtime::rfc3339,
    storage::backup_file::{BackupWriter, Description},
};
use tonic::Streaming;

use super::{
    Error,
    destination::{Destination, Keep, remove_older},
    encryption::Keys,
    progress::Progress,
};
use crate::commands::socket;

/// A node that sends nothing for so long stands still.
const PIECE_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct CreatedBackup {
    /// `None` for standard output, a pipe or a device.
    pub file: Option<PathBuf>,
    pub description: Description,
    /// Bytes of the state, before they were compressed.
    pub state_bytes: u64,
    /// Older backups that were removed.
    pub removed: Vec<PathBuf>,
    /// What the backup of a diverged node lacks.
    pub warnings: Vec<String>,
}

/// The state of a cluster, as a node sends it.
#[derive(Debug)]
pub(crate) struct StateStream {
    pub parts: Streaming<BackupPart>,
    /// The node, in words.
    pub from: String,
}

impl StateStream {
    /// Asks a node by its data folder.
    ///
    /// # Errors
    /// If it does not answer, or the cluster has no quorum.
    pub(crate) async fn of_folder(data: &Path) -> Result<Self, Error> {
        let node = socket::running_node(data).await?;
        let ask =
            |client: socket::Client| async move { client.local().backup(BackupRequest {}).await };
        Ok(Self {
            parts: socket::call(&node, ask).await?,
            from: format!("the node of {}", node.display()),
        })
    }

    /// Reads the first part.
    pub(super) async fn describe(&mut self) -> Result<BackupDescription, Error> {
        match self.next().await? {
            Some(Part::Description(found)) => Ok(found),
            _ => Err(self.cut("the backup description is missing")),
        }
    }

    /// Writes the remaining parts as a backup. Returns the size of the state.
    pub(super) async fn write(
        &mut self,
        out: &mut (dyn Write + Send),
        path: &Path,
        description: &Description,
        keys: &Keys,
    ) -> Result<u64, Error> {
        let failed = || Error::file("write", path);
        let out = keys.encrypt(out, Some(description)).map_err(failed())?;
        let mut file = BackupWriter::new(out, description).map_err(failed())?;
        let mut progress = Progress::new("saving the state", None);
        while let Some(part) = self.next().await? {
            let Part::State(bytes) = part else {
                return Err(self.cut("the backup description was sent twice"));
            };
            file.write_all(&bytes).map_err(failed())?;
            progress.add(bytes.len() as u64);
        }
        let (out, bytes) = file.finish().map_err(failed())?;
        out.finish().map_err(failed())?;
        Ok(bytes)
    }

    /// The next part; nothing once the node has said that it sent all.
    async fn next(&mut self) -> Result<Option<Part>, Error> {
        match tokio::time::timeout(PIECE_WITHIN, self.parts.message()).await {
            Ok(Ok(None)) => Ok(None),
            Ok(Ok(Some(BackupPart { part: Some(part) }))) => Ok(Some(part)),
            Ok(Ok(Some(_))) => Err(self.cut("it sent a part that this release does not support")),
            Ok(Err(status)) => Err(self.cut(status.message())),
            Err(_) => Err(self.cut("timed out after 60 s")),
        }
    }

    fn cut(&self, reason: &str) -> Error {
        Error::Cut {
            from: self.from.clone(),
            reason: reason.to_owned(),
        }
    }
}

/// Saves the state of a cluster, with all that was acknowledged before it was asked for.
///
/// # Errors
/// If the state does not come to its end, or the file cannot be written. Then there is no new file.
pub(crate) async fn create(
    mut parts: StateStream,
    target: &Path,
    keep: Keep,
    keys: &Keys,
) -> Result<CreatedBackup, Error> {
    if keep.is_some() && !target.is_dir() {
        let path = target.to_owned();
        return Err(Error::KeepWithoutFolder { path });
    }
    let found = parts.describe().await?;
    let description = description_of(&found);
    let cluster = &description.cluster_id;
    let destination = Destination::open(target, cluster, &description.made_at)?;
    let state_bytes = parts
        .write(&mut &destination, &destination.name(), &description, keys)
        .await?;
    let file = destination.finish()?;
    let removed = match keep {
        Some(keep) => remove_older(target, cluster, keep, file.as_deref())?,
        None => Vec::new(),
    };
    Ok(CreatedBackup {
        file,
        description,
        state_bytes,
        removed,
        warnings: found.warnings,
    })
}

pub(super) fn description_of(found: &BackupDescription) -> Description {
    Description::new(
        found.cluster_id.clone(),
        found.node.clone(),
        found.version.clone(),
        rfc3339::text(found.made_at),
        found.index,
        found.feature_level,
    )
}
