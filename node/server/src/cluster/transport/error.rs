//! What can go wrong before a link between nodes stands.

use crate::cluster::transport::ConnectError;
use std::{io, net::SocketAddr, path::PathBuf};

use mainstay_files::pem;

/// A failure of this module; none of them is worth a retry without a changed configuration, but for
/// `Listen`.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file of the node's identity could not be read.
    #[error("cannot read {what} from {}", path.display())]
    ReadFile {
        /// Which of the three files.
        what: &'static str,
        /// Where it was looked for.
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The certificate does not carry the configured node name.
    #[error("certificate {} does not name node {name:?}{}", path.display(), or_wildcard(domain.as_deref()))]
    WrongName {
        path: PathBuf,
        name: String,
        /// Where it may have the name too.
        domain: Option<String>,
    },
    /// A file of the node's identity is not what it should be.
    #[error("no usable {what} in {}", path.display())]
    BadFile {
        /// Which of the three files.
        what: &'static str,
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: pem::Error,
    },
    /// TLS could not be set up from the identity.
    #[error("cannot set up peer TLS")]
    Tls(#[source] tonic::transport::Error),
    /// TLS does not take a part of the identity.
    #[error("cannot use {what} for peer TLS")]
    Unusable {
        what: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The address of a peer is not of the form host:port.
    #[error("peer address {address:?} is not host:port")]
    BadAddress { address: String },
    /// The listener could not be opened.
    #[error("cannot listen for peers on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
}

fn or_wildcard(domain: Option<&str>) -> String {
    let domain = domain.map(|domain| format!("; it needs this name or *.{domain}"));
    domain.unwrap_or_default()
}

/// Why a stream is over.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// There is no connection.
    #[error("no connection to the peer")]
    Connect(#[from] ConnectError),
    #[error("link socket failed")]
    Socket(#[source] io::Error),
    /// What came is not TLS as agreed, or nothing may be sent any more.
    #[error("link tls failed")]
    Tls(#[source] io::Error),
    /// The peer ended it.
    #[error("the peer closed the stream")]
    Closed,
    /// A frame above the bound.
    #[error("a frame of {bytes} bytes was announced")]
    TooLong { bytes: usize },
    /// Something else stands in place of a hello.
    #[error("the peer sent no hello")]
    NoHello,
    /// The peer refused the link.
    #[error("the peer refused the link: {0}")]
    Refused(String),
}
