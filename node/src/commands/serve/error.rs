//! Why a node does not start, or stops by itself.

use std::{io, path::PathBuf};

use mainstay_api as api;
use mainstay_server::{
    admin,
    cluster::{raft, transport},
    mqtt::{auth, listener},
    runtime::{tasks, tls},
};

use crate::commands::authority;

/// What ends a node; each variant names file, address or part.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A key that is needed to serve is missing.
    #[error("configuration key {key} is required to serve")]
    Missing { key: &'static str },
    /// Certificates or keys cannot be used; a line for each.
    #[error("configuration key {}", .0.join("\nconfiguration key "))]
    Files(Vec<String>),
    /// A file of the data folder cannot be used.
    #[error("data directory: {}", path.display())]
    Data {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Another process uses the data folder.
    #[error("data directory {} is used by {holder}", path.display())]
    InUse { path: PathBuf, holder: String },
    #[error(
        "data directory {} belongs to user {user}, who could not read the files that root creates; run the node as that \
         user, for example with `systemctl start mainstay`",
        path.display()
    )]
    OtherOwner { path: PathBuf, user: u32 },
    /// The runtimes, threads or signals cannot be had.
    #[error("cannot initialize {what}")]
    Start {
        what: &'static str,
        #[source]
        source: io::Error,
    },
    /// The identity of the node among its peers cannot be used.
    #[error("identity of the node")]
    Identity(#[source] transport::Error),
    /// A peer address cannot be bound.
    #[error("cluster listener")]
    Peers(#[source] transport::Error),
    /// The node's own file cannot be used.
    #[error("node file")]
    NodeFile(#[source] raft::NodeFileError),
    /// The consensus did not start.
    #[error("consensus")]
    Raft(#[from] raft::StartError),
    /// The server certificate cannot be used.
    #[error("server certificate")]
    Tls(#[from] tls::ConfigError),
    /// A client address cannot be bound.
    #[error(transparent)]
    Listener(#[from] listener::ListenError),
    /// A node without peers cannot make itself an identity.
    #[error("identity of a node without peers")]
    Certificates(#[source] authority::Error),
    /// The admin address cannot be bound.
    #[error(transparent)]
    Admin(#[from] admin::Error),
    /// The API's descriptors cannot be served.
    #[error("api")]
    Api(#[from] api::Error),
    /// The API's address cannot be bound.
    #[error(transparent)]
    ApiAddress(#[from] api::BindError),
    /// The password checker did not start.
    #[error("password checks")]
    Auth(#[from] auth::LoginStartError),
    /// A part without which the node cannot keep its promises has failed.
    #[error(transparent)]
    Failed(#[from] tasks::Failure),
    /// The consensus failed for good.
    #[error("the consensus has stopped: {why}")]
    Consensus { why: String },
}
