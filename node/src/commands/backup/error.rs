//! Why a backup could not be made, checked or restored, or a cluster not be recovered.

use std::{
    io,
    path::{Path, PathBuf},
};

use mainstay_core::state::replica;
use mainstay_server::{
    cluster::{
        raft::{RecoveryError, RestoreError},
        transport,
    },
    storage::{backup_file, queued_messages},
};

use crate::commands::{serve, socket};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Node(#[from] socket::Error),
    /// The node ended or gave up before all of the state had come.
    #[error("{from} sent only a part of the state: {reason}")]
    Cut { from: String, reason: String },
    #[error("{operation} {}", path.display())]
    File {
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot write a backup to a terminal; specify FILE or use a pipe")]
    Terminal,
    #[error(
        "{} is a socket or a block device; specify a file, a directory, a pipe, or `-` for standard output",
        path.display()
    )]
    UnsupportedTarget { path: PathBuf },
    #[error("--keep needs a directory, and {} is not one", path.display())]
    KeepWithoutFolder { path: PathBuf },
    #[error("{}: {source}", path.display())]
    Backup {
        path: PathBuf,
        source: backup_file::Error,
    },
    /// Only a fault in this program could be the reason: the bytes are those that were written.
    #[error("{}: the state that was loaded is not the one that was saved", path.display())]
    OtherState { path: PathBuf },
    #[error(
        "{} is not empty; specify an empty directory, or delete its contents if they are not needed",
        path.display()
    )]
    NotEmpty { path: PathBuf },
    #[error(transparent)]
    InUse(#[from] serve::Error),
    #[error("the state cannot be loaded")]
    State(#[from] replica::Error),
    #[error(transparent)]
    Contents(#[from] queued_messages::Error),
    #[error("contents of queued messages are still being written; try again")]
    ContentsInUse,
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(
        "the volume of this pod is empty: {} has no data of a cluster. Recover on a pod whose volume survived; if there is none, \
         restore a backup",
        path.display()
    )]
    EmptyVolume { path: PathBuf },
    #[error("{} has no backup that can be read", path.display())]
    NoBackup { path: PathBuf },
    #[error("cannot write a backup to a terminal; redirect standard output to a file or a pipe")]
    FetchToTerminal,
    #[error("{} is used by {holder}: stop the node first", path.display())]
    NodeRuns { path: PathBuf, holder: String },
    #[error("{node} is the only voter in its cluster, so nothing is lost: start it")]
    Majority { node: String },
    #[error(
        "the configuration has no section [cluster], whose certificates are needed to contact the other members"
    )]
    NoCertificates,
    #[error(transparent)]
    Certificates(#[from] transport::Error),
    /// A line for each.
    #[error(
        "nothing was changed, since other members are running:\n{running}\n\
         If a majority can run, start it: then nothing is lost. Otherwise stop the remaining nodes, and compare them with --dry-run"
    )]
    MembersRun { running: String },
    /// A line for each, and the flags that say that they are lost.
    #[error(
        "nothing was changed, since it is not clear whether these members are lost:\n{unclear}\n\
         Stop the process that responds there. If it is not a node of this cluster, and the member cannot start with its data any more, add{flags}"
    )]
    MembersUnclear { unclear: String, flags: String },
    #[error("--lost {name}: there is no such member; the others are {}", members.join(", "))]
    NoSuchMember { name: String, members: Vec<String> },
    /// A line for each, and the flags that abandon them.
    #[error(
        "nothing was changed, since the directories of these data groups are missing:\n{missing}\n\
         Copy each into the same place in this node's data directory. If no copy is left, its messages are lost: add{flags}"
    )]
    GroupsMissing { missing: String, flags: String },
    #[error("--lost-group {id}: there is no such data group; --dry-run lists them")]
    NoSuchGroup { id: u32 },
    #[error(
        "--lost-group {id}: this node has a copy of that data group; omit the flag to keep its messages"
    )]
    GroupNotLost { id: u32 },
    #[error("{0}")]
    Archive(String),
    /// It is missing, damaged, foreign, or has another key.
    #[error("{}: {problem}", path.display())]
    BadObject { path: PathBuf, problem: String },
}

impl Error {
    /// Tells a fault of the object from one of the way to it.
    pub(super) fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::NotFound | io::ErrorKind::IsADirectory => {
                Self::BadObject {
                    path,
                    problem: error.to_string(),
                }
            }
            _ => Self::file("cannot read", path)(error),
        }
    }

    pub(super) fn of_backup(path: &Path) -> impl FnOnce(backup_file::Error) -> Self {
        let path = path.to_owned();
        move |source| match source {
            backup_file::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
                let source = backup_file::Error::Damaged {
                    what: error.to_string(),
                };
                Self::Backup { path, source }
            }
            backup_file::Error::Io(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::unreadable(&path)(error)
            }
            source => Self::Backup { path, source },
        }
    }

    /// The object that is at fault, if another attempt to read it would fail too.
    pub(super) fn bad_object(&self) -> Option<&Path> {
        match self {
            Self::Backup {
                source: backup_file::Error::Io(_),
                ..
            } => None,
            Self::Backup { path, .. }
            | Self::BadObject { path, .. }
            | Self::OtherState { path } => Some(path),
            _ => None,
        }
    }

    pub(super) fn file(
        operation: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File {
            operation,
            path,
            source,
        }
    }
}
