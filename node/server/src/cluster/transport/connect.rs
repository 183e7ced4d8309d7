//! Opens connections to other nodes, for calls and links alike: one time limit, and one place that knows what failed.
//!
//! The name is looked up for each connection, and a host that accepts and says nothing is given up: until a node is
//! there, its name may lead elsewhere.

use std::{error, future::Future, io, net::SocketAddr, sync::Arc, time::Duration};

use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::AsyncBufReadExt,
    net::{TcpStream, lookup_host},
    time::{Instant, timeout, timeout_at},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{metrics::Refusal, untrusted::UntrustedPeer};
use crate::cluster::transport::endpoint::Endpoint;

/// Looking the name up, connecting and shaking hands, together; a node within reach needs milliseconds.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Steps that end in silence where there is no host.
const LOOKING_UP: &str = "its name was looked up";
const CONNECTING: &str = "a connection was asked for";

/// Why there is no connection to a node.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Its name has no address.
    #[error("its name was not found: {0}")]
    Name(#[source] io::Error),
    /// Its host refuses, or cannot be reached.
    #[error("it cannot be reached: {0}")]
    Host(#[source] io::Error),
    /// Something did not come in time.
    #[error("no answer within {} s: {step}", CONNECT_TIMEOUT.as_secs())]
    Silent {
        /// How far it came.
        step: &'static str,
    },
    /// One of the two does not trust the other's certificate.
    #[error("{0}")]
    Untrusted(UntrustedPeer),
    /// What answers does not speak as a node does.
    #[error("what answers there is no node: {0}")]
    Stranger(#[source] io::Error),
}

impl ConnectError {
    /// The one among the causes of an error.
    pub(crate) fn among<'a>(error: &'a (dyn error::Error + 'static)) -> Option<&'a Self> {
        let mut causes = std::iter::successors(Some(error), |error| error.source());
        causes.find_map(|error| error.downcast_ref())
    }

    /// Whether a node may run there all the same: something took the connection, and did not turn out to be something else.
    pub(crate) fn may_be_node(&self) -> bool {
        match self {
            Self::Name(_) | Self::Host(_) | Self::Stranger(_) => false,
            Self::Silent { step } => ![LOOKING_UP, CONNECTING].contains(step),
            Self::Untrusted(_) => true,
        }
    }

    fn in_handshake(error: io::Error) -> Self {
        match UntrustedPeer::of(&error) {
            Some(untrusted) => Self::Untrusted(untrusted),
            None => Self::Stranger(error),
        }
    }
}

/// What the protocol behind the handshake begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstSpeaker {
    /// The server speaks first. Only its word says that it has taken this node's certificate, so it is waited for.
    Server,
    Client,
}

/// A connection to a node that has proven its name and speaks the protocol that `tls` asks for. Refused certificates
/// are said here.
pub(super) async fn connect(
    tls: Arc<ClientConfig>,
    peer: &Endpoint,
    begins: FirstSpeaker,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let connected = open(tls, peer, begins).await;
    match &connected {
        Err(ConnectError::Untrusted(untrusted)) => untrusted.say(peer),
        Err(ConnectError::Stranger(_)) => Refusal::Handshake.count(),
        _ => {}
    }
    connected
}

async fn open(
    tls: Arc<ClientConfig>,
    peer: &Endpoint,
    begins: FirstSpeaker,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let end = Instant::now() + CONNECT_TIMEOUT;
    let name = ServerName::try_from(peer.name.clone())
        .map_err(|error| ConnectError::Name(io::Error::other(error)))?;
    let found = by(end, LOOKING_UP, lookup_host(&peer.address)).await?;
    let found: Vec<SocketAddr> = found.map_err(ConnectError::Name)?.collect();
    let tcp = reach(&found, end).await?;
    tcp.set_nodelay(true).map_err(ConnectError::Host)?;

    let protocol = tls.alpn_protocols.first().cloned();
    let shaking = TlsConnector::from(tls).connect(name, tcp);
    let shaken = by(end, "its host accepted and said nothing", shaking).await?;
    let mut stream = shaken.map_err(ConnectError::in_handshake)?;
    if stream.get_ref().1.alpn_protocol() != protocol.as_deref() {
        let other = io::Error::other("it speaks another protocol");
        return Err(ConnectError::Stranger(other));
    }
    if begins == FirstSpeaker::Server {
        // What comes stays in the stream's buffer.
        let word = by(end, "it shook hands and said nothing", stream.fill_buf()).await?;
        if word.map_err(ConnectError::in_handshake)?.is_empty() {
            let closed = io::Error::other("it closed the connection");
            return Err(ConnectError::Stranger(closed));
        }
    }
    Ok(stream)
}

/// Tries the addresses in turn; each has its part of the time that is left.
async fn reach(addresses: &[SocketAddr], end: Instant) -> Result<TcpStream, ConnectError> {
    let mut failed = ConnectError::Name(io::Error::other("it has no address"));
    for (address, others) in addresses.iter().zip((1..=addresses.len() as u32).rev()) {
        let part = end.saturating_duration_since(Instant::now()) / others;
        failed = match timeout(part, TcpStream::connect(address)).await {
            Ok(Ok(tcp)) => return Ok(tcp),
            Ok(Err(error)) => ConnectError::Host(error),
            Err(_) => ConnectError::Silent { step: CONNECTING },
        };
    }
    Err(failed)
}

async fn by<T>(
    end: Instant,
    step: &'static str,
    work: impl Future<Output = io::Result<T>>,
) -> Result<io::Result<T>, ConnectError> {
    timeout_at(end, work)
        .await
        .map_err(|_| ConnectError::Silent { step })
}
