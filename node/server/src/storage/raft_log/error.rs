//! What can go wrong in `raft_log`, with the operation and the file named.
//!
//! One value may answer many waiting calls, so errors are cheap to clone. None of them is worth
//! a retry: the log has stopped, or refuses to open, until a human or a new start looks at it.
//! The exception is a shortage before anything was promised, which `Error::is_shortage` tells.

use std::io;
use std::sync::Arc;

use rustix::io::Errno;

use super::units::{ByteCount, Index};

/// An error of the log or of a snapshot file.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The operating system refused an operation on a file or folder.
    #[error("cannot {operation} {path}")]
    Io {
        /// What was tried, as a verb.
        operation: &'static str,
        /// The file or folder.
        path: String,
        /// What the operating system said.
        source: Arc<io::Error>,
    },
    /// A file holds bytes that this program cannot have left there.
    #[error("{path} is damaged at offset {offset}: {what}")]
    Damaged {
        path: String,
        /// Where in the file, in bytes from its start.
        offset: u64,
        /// What is wrong there.
        what: &'static str,
    },
    /// Entries that were never purged lie in no segment file.
    #[error("the log lacks entries from {from} up to {path}: a segment file is missing")]
    Missing {
        /// The first entry that should be there.
        from: Index,
        /// The first segment file that is there.
        path: String,
    },
    /// An append would leave a hole in the log.
    #[error("the log expects entry {expected} next, not {got}")]
    OutOfOrder {
        /// The only index that may follow.
        expected: Index,
        /// The index that came.
        got: Index,
    },
    /// An entry is too large for the format.
    #[error("a record of {size} exceeds the maximum log record size")]
    TooLarge {
        /// The size of the record.
        size: ByteCount,
    },
    /// An earlier write or sync failed; nothing is accepted since.
    #[error("the log stopped after a failure")]
    Stopped {
        /// The failure that stopped it.
        source: Arc<Error>,
    },
    /// The log was closed while the call waited.
    #[error("the log is closed")]
    Closed,
}

impl Error {
    /// Returns a function that names the operation and path of an I/O error.
    pub(in crate::storage) fn io(
        operation: &'static str,
        path: &str,
    ) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io {
            operation,
            path: path.to_owned(),
            source: Arc::new(source),
        }
    }

    /// Returns whether the disk, or what this process may use of it, is full.
    #[must_use]
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source.kind()))
    }

    /// Returns whether the disk is full or too many files are open: what ends without a new start, so that it is worth to
    /// wait and to try again.
    #[must_use]
    pub(crate) fn is_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_shortage(source))
    }

    /// Returns whether data that was durable is damaged or missing.
    #[must_use]
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Missing { .. })
    }

    /// Returns the error that later calls get once this one has stopped the log.
    pub(super) fn stopping(&self) -> Self {
        match self {
            Self::Stopped { .. } => self.clone(),
            other => Self::Stopped {
                source: Arc::new(other.clone()),
            },
        }
    }
}

/// Returns what [`Error::is_shortage`] does, also of an error of this module that became one of I/O.
pub fn is_shortage(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        Some(inner) => Error::is_shortage(inner),
        // The standard library has no kind for too many open files, of this process or of the machine.
        None => {
            is_full(error.kind())
                || matches!(
                    Errno::from_io_error(error),
                    Some(Errno::MFILE | Errno::NFILE)
                )
        }
    }
}

/// Returns whether an error of this module that became one of I/O is [`Error::is_damage`].
pub(crate) fn is_damage(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    inner.is_some_and(Error::is_damage)
}

fn is_full(kind: io::ErrorKind) -> bool {
    matches!(
        kind,
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        let kind = match &error {
            Error::Io { source, .. } => source.kind(),
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}
