//! Resolves `--data`, a data directory or a `dev` directory, to a running node.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_proto::{internal::v1::SeedResponse, mainstay::v1::ClusterStatus};

use super::calls::{ANSWER_WITHIN, Error, get_status, seed, socket_path};

/// The timeout for a busy node, once no node has responded within [`ANSWER_WITHIN`].
const BUSY_NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// The node of a data directory, or the first node of a `dev` directory that responds. A prompt one is preferred.
///
/// # Errors
/// If none responds.
pub(crate) async fn running_node(folder: &Path) -> Result<PathBuf, Error> {
    Ok(first_status(folder, false).await?.0)
}

/// The status of the [`running_node`], with what the members report.
///
/// # Errors
/// If none responds.
pub(crate) async fn status_any(folder: &Path) -> Result<ClusterStatus, Error> {
    Ok(first_status(folder, true).await?.1)
}

/// As [`seed`], through the [`running_node`].
///
/// # Errors
/// If none responds, or the file is refused.
pub(crate) async fn seed_any(folder: &Path, toml: &str) -> Result<SeedResponse, Error> {
    seed(&running_node(folder).await?, toml).await
}

async fn first_status(folder: &Path, ask_members: bool) -> Result<(PathBuf, ClusterStatus), Error> {
    let mut failed = Error::NoNode {
        path: folder.to_owned(),
    };
    let mut candidates = data_folders(folder)?;
    for within in [ANSWER_WITHIN, BUSY_NODE_TIMEOUT] {
        for data in std::mem::take(&mut candidates) {
            match get_status(&data, ask_members, within).await {
                Ok(status) => return Ok((data, status)),
                Err(error) => failed = error,
            }
            if matches!(failed, Error::Timeout { .. }) {
                candidates.push(data);
            }
        }
    }
    Err(failed)
}

/// For commands that affect one node, which must not be guessed.
///
/// # Errors
/// If the directory is not that of a node, but contains some.
pub(crate) fn refuse_dev_directory(data: &Path) -> Result<(), Error> {
    // The call that follows reports a directory without nodes.
    let nodes = data_folders(data).unwrap_or_default();
    if nodes.iter().all(|node| node == data) {
        return Ok(());
    }
    Err(Error::DevDirectory {
        path: data.to_owned(),
        nodes: nodes
            .iter()
            .map(|node| node.display().to_string())
            .collect(),
    })
}

/// The folder itself if it has a socket, else the nodes below it.
fn data_folders(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let path = folder.to_owned();
    if socket_path(folder).exists() {
        return Ok(vec![path]);
    }
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) => {
            return Err(match error.kind() {
                ErrorKind::NotFound => Error::NoFolder { path },
                ErrorKind::PermissionDenied => Error::Forbidden { path },
                _ => Error::NoNode { path },
            });
        }
    };
    let mut nodes: Vec<_> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| socket_path(path).exists())
        .collect();
    nodes.sort();
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn an_error_tells_a_wrong_folder_from_a_node_that_does_not_run() {
        let folder = TempDir::new().unwrap();
        let none = folder.path().join("none");
        let error = status_any(&none).await.unwrap_err();
        assert!(matches!(&error, Error::NoFolder { path } if *path == none));
        let error = status_any(folder.path()).await.unwrap_err();
        assert!(matches!(error, Error::NoNode { .. }), "{error}");
        // As a node leaves it that was killed.
        let data = folder.path().join("n0");
        std::fs::create_dir(&data).unwrap();
        drop(UnixListener::bind(socket_path(&data)).unwrap());
        for asked in [folder.path(), &data] {
            let error = running_node(asked).await.unwrap_err();
            assert!(
                matches!(&error, Error::NotRunning { path } if *path == data),
                "{error}"
            );
        }
    }
}
