//! Why a Raft group did not start.

use std::io;

use openraft::ConfigError;

use super::{
    data_directory::{OpenError, REMEDY},
    membership::TooOld,
    node_file::NodeFileError,
};
use crate::storage::raft_log;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings contradict each other.
    #[error("cannot configure raft")]
    Config(#[source] ConfigError),
    /// The log or the snapshots cannot be used.
    #[error("cannot open {what}")]
    Store {
        what: &'static str,
        #[source]
        source: raft_log::Error,
    },
    /// The data directory is damaged, or lacks something that was durable.
    #[error("this node has lost data: {0}. {REMEDY}")]
    DataLost(String),
    /// The newest snapshot cannot be read.
    #[error("cannot load the newest snapshot")]
    Snapshot(#[source] io::Error),
    /// The node file cannot be used.
    #[error("cannot read the node file")]
    NodeFile(#[source] NodeFileError),
    /// A newer release has written the data directory.
    #[error(transparent)]
    TooOld(TooOld),
    #[error("cannot read or write the replicas of data groups in the data directory")]
    Groups(#[source] io::Error),
    /// The path of a replica whose cluster ID is not that of the node.
    #[error(
        "{0} is a replica of a data group of another cluster; move it out of the data directory"
    )]
    ForeignReplica(String),
    /// openraft did not start.
    #[error("cannot start raft")]
    Raft(#[source] io::Error),
}

impl StartError {
    pub(super) fn raft(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Raft(io::Error::other(error))
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Lost(how) => Self::DataLost(how),
            OpenError::Store(what, source) => Self::Store { what, source },
        }
    }
}
