//! The file that keeps a diverged node out of service across restarts: `diverged-<cluster ID>` in the data directory.
//!
//! Only its existence counts, so it cannot be half written; its text is for people. Recovery and restore create a new cluster
//! ID, for which there is no such file.

use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
};

use crate::cluster::transport::ClusterId;

pub(super) fn exists(directory: &Path, cluster: &ClusterId) -> bool {
    path(directory, cluster).exists()
}

/// Blocks until the file is durable.
pub(super) fn create(directory: &Path, cluster: &ClusterId, text: &str) -> io::Result<()> {
    let mut file = File::create(path(directory, cluster))?;
    // On a full disk the empty file is enough.
    let _optional = writeln!(file, "{text}");
    file.sync_all()?;
    File::open(directory)?.sync_all()
}

fn path(directory: &Path, cluster: &ClusterId) -> PathBuf {
    directory.join(format!("diverged-{cluster}"))
}
