//! What can go wrong with the contents on disk. None of it is retryable: the node stops.

use std::{io, path::PathBuf};

use mainstay_core::state::persistent_sessions::ContentReadError;

/// Why contents cannot be held on disk.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// What an earlier process left cannot be removed.
    #[error("cannot remove {}", folder.display())]
    Clear {
        folder: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The database cannot be made.
    #[error("cannot create the database for queued messages in {}", folder.display())]
    Open {
        folder: PathBuf,
        #[source]
        source: sled::Error,
    },
    /// There is no thread for it.
    #[error("cannot start the thread that writes queued messages")]
    Thread(#[source] io::Error),
    #[error("cannot write queued messages")]
    Write(#[source] sled::Error),
    /// A content cannot be read back.
    #[error(transparent)]
    Lost(#[from] ContentReadError),
    /// The thread that writes is gone; it has said why.
    #[error("the writer of queued messages has stopped")]
    Closed,
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}
