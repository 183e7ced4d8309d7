//! Why `mainstay dev` ends.

use mainstay_server::config;

use crate::commands::{authority, console_proxy, serve, socket};
use std::{io, path::PathBuf, time::Duration};

/// What can end `mainstay dev`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// A file of the folder cannot be read or written.
    #[error("dev directory: {}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Certificates cannot be made.
    #[error(transparent)]
    Certificates(#[from] authority::Error),
    /// The option contradicts what the folder was made for.
    #[error("--{option} {given}: the directory was created with {kept}")]
    Contradiction {
        option: &'static str,
        given: u16,
        /// What the folder has.
        kept: String,
    },
    /// The ports do not fit below 65,536.
    #[error("--port-base {base}: {nodes} nodes need ports up to base + 10 x nodes below 65536")]
    Ports { base: u16, nodes: u16 },
    /// There is no such node in the folder.
    #[error("--node {given}: the cluster has nodes 0 to {last}")]
    NoSuchNode { given: u16, last: u16 },
    /// `--node` without a folder makes no sense.
    #[error("--node needs --data, the directory of its cluster")]
    NodeNeedsData,
    /// More nodes than a machine is for.
    #[error("--nodes {given}: expected 1 to 9")]
    Nodes { given: u16 },
    /// The data groups do not fit the nodes.
    #[error(
        "--data-groups {given} with --nodes {nodes}: expected 0, or 2 with at least 6 nodes, or 3 with 9"
    )]
    DataGroups { given: u16, nodes: u16 },
    /// A node ended before the cluster was ready.
    #[error("node n{node} exited before the cluster was ready ({status}); see its log above")]
    Died { node: u16, status: String },
    /// The cluster did not become ready.
    #[error("the cluster was not ready after {} s", after.as_secs())]
    NotReady {
        /// How long it was waited.
        after: Duration,
    },
    /// The process of a node cannot be started.
    #[error("cannot start node n{node}")]
    Spawn {
        node: u16,
        #[source]
        source: io::Error,
    },
    /// The local socket did not serve.
    #[error(transparent)]
    Local(#[from] socket::Error),
    #[error(transparent)]
    Console(#[from] console_proxy::Error),
    /// The configuration of the node is broken.
    #[error(transparent)]
    Config(#[from] config::Error),
    /// The node ended with an error.
    #[error(transparent)]
    App(#[from] serve::Error),
    /// Standard output is gone.
    #[error("cannot write to standard output")]
    Output(#[source] io::Error),
    /// The runtime cannot be made.
    #[error("cannot start the runtime")]
    Runtime(#[source] io::Error),
}
