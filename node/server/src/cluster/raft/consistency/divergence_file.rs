//! The file that keeps a diverged node out of service across restarts: `diverged-<cluster ID>` in the data directory.
//!
//! Only its existence counts, so it cannot be half written; its text is for people. Recovery and restore create a new cluster
//! ID, for which there is no such file.

use std::io;

use crate::{cluster::transport::ClusterId, storage::raft_log::Folder};

pub(super) fn exists(directory: &dyn Folder, cluster: &ClusterId) -> bool {
    directory
        .names()
        .is_ok_and(|names| names.contains(&name(cluster)))
}

/// Blocks until the file is durable.
pub(super) fn create(directory: &dyn Folder, cluster: &ClusterId, text: &str) -> io::Result<()> {
    let file = directory.create(&name(cluster))?;
    // On a full disk the empty file is enough.
    let _optional = file.write_at(format!("{text}\n").as_bytes(), 0);
    file.sync()?;
    directory.sync()
}

fn name(cluster: &ClusterId) -> String {
    format!("diverged-{cluster}")
}
