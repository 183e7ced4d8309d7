//! Opens a connection: name resolution, the address check, TCP and the TLS handshake. Each step has a timeout.

use std::{future::Future, io, net::SocketAddr, sync::Arc, time::Duration};

use rustls::{ClientConfig, pki_types::ServerName};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, lookup_host},
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    address_policy::AddressPolicy,
    error::{ConnectError, Step},
};

/// For each step. A reachable server needs milliseconds.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one address of a name has to respond before the next one is tried beside it.
const NEXT_ADDRESS: Duration = Duration::from_millis(250);
/// Shorter than the idle timeouts of NAT gateways and load balancers.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A connection with or without TLS or a proxy.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Connects to the first address of a host that the policy allows and that responds. The addresses that were checked are
/// the ones dialled, so a name cannot change in between.
///
/// # Errors
/// The step that failed or timed out.
pub async fn connect(
    host: &str,
    port: u16,
    policy: &AddressPolicy,
) -> Result<TcpStream, ConnectError> {
    connect_within(host, port, policy, STEP_TIMEOUT).await
}

/// # Errors
/// As [`connect`], with `limit` for each step.
pub async fn connect_within(
    host: &str,
    port: u16,
    policy: &AddressPolicy,
    limit: Duration,
) -> Result<TcpStream, ConnectError> {
    let found = addresses(lookup_host((host, port)), limit).await?;
    let socket = within(Step::Connection, limit, first_of(allowed(found, policy)?)).await?;
    socket.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&socket).set_tcp_keepalive(&keepalive)?;
    Ok(socket)
}

/// Does the TLS handshake with a server whose certificate must be valid for `host`.
///
/// # Errors
/// Why it failed, or that it timed out.
pub async fn handshake<S: Stream>(
    stream: S,
    host: &str,
    config: Arc<ClientConfig>,
) -> Result<TlsStream<S>, ConnectError> {
    let name = ServerName::try_from(host.to_owned());
    let name = name.map_err(|_| {
        ConnectError::Other("its name is not a valid DNS name or IP address".to_owned())
    })?;
    handshake_within(stream, name, config, STEP_TIMEOUT).await
}

/// # Errors
/// As [`handshake`].
pub async fn handshake_within<S: Stream>(
    stream: S,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
    limit: Duration,
) -> Result<TlsStream<S>, ConnectError> {
    let handshake = TlsConnector::from(config).connect(name, stream);
    within(Step::Tls, limit, handshake).await
}

fn allowed(
    mut addresses: Vec<SocketAddr>,
    policy: &AddressPolicy,
) -> Result<Vec<SocketAddr>, ConnectError> {
    let mut refused = None;
    addresses.retain(|address| {
        policy
            .check(address.ip())
            .inspect_err(|why| refused = Some(*why))
            .is_ok()
    });
    match refused {
        Some(why) if addresses.is_empty() => Err(ConnectError::Forbidden(why)),
        _ => Ok(addresses),
    }
}

async fn addresses<I: Iterator<Item = SocketAddr>>(
    lookup: impl Future<Output = io::Result<I>>,
    limit: Duration,
) -> Result<Vec<SocketAddr>, ConnectError> {
    let found: Vec<SocketAddr> = within(Step::Name, limit, lookup).await?.collect();
    if found.is_empty() {
        return Err(ConnectError::Name("it has no address".to_owned()));
    }
    Ok(found)
}

/// Of several nodes behind one name, one may be gone without a word.
async fn first_of(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut next = addresses.into_iter();
    let mut attempts = JoinSet::new();
    let mut failed = io::Error::from(io::ErrorKind::AddrNotAvailable);
    loop {
        if let Some(address) = next.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        let ended = if next.len() == 0 {
            attempts.join_next().await
        } else {
            match timeout(NEXT_ADDRESS, attempts.join_next()).await {
                Ok(ended) => ended,
                Err(_) => continue,
            }
        };
        match ended {
            Some(Ok(Ok(socket))) => return Ok(socket),
            Some(Ok(Err(error))) => failed = error,
            Some(Err(ended)) => failed = ended.into(),
            None => return Err(failed),
        }
    }
}

async fn within<T>(
    step: Step,
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, ConnectError> {
    match timeout(limit, work).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(ConnectError::Silent(step, limit)),
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, iter, vec};

    use tokio::net::TcpListener;

    use super::*;
    use crate::RefusedAddress;

    const SOON: Duration = Duration::from_millis(100);

    async fn fault_of(
        lookup: impl Future<Output = io::Result<vec::IntoIter<SocketAddr>>>,
    ) -> String {
        addresses(lookup, SOON).await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn a_name_that_is_not_found_is_told_from_a_resolver_that_is_silent() {
        let unknown = "failed to lookup address information: Name or service not known";
        let fault = fault_of(async { Err(io::Error::other(unknown)) }).await;
        assert_eq!(fault, "its name was not found (Name or service not known)");
        let fault = fault_of(pending()).await;
        assert_eq!(fault, "its name was not found within 0.1 s");
        let fault = fault_of(async { Ok(vec![].into_iter()) }).await;
        assert_eq!(fault, "its name was not found (it has no address)");
    }

    #[test]
    fn refused_addresses_of_a_name_are_left_out() {
        let [metadata, private, public] = ["169.254.169.254:80", "10.0.0.1:80", "8.8.8.8:80"]
            .map(|text| text.parse::<SocketAddr>().unwrap());
        let tenant = AddressPolicy::tenant([].into());
        assert_eq!(
            allowed(vec![metadata, public, private], &tenant),
            Ok(vec![public])
        );
        assert_eq!(
            allowed(vec![private], &tenant),
            Err(ConnectError::Forbidden(RefusedAddress::Private))
        );
    }

    #[tokio::test]
    async fn a_name_is_checked_by_the_address_that_it_resolves_to() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let refused = connect("localhost", port, &AddressPolicy::tenant([].into())).await;
        assert_eq!(
            refused.unwrap_err(),
            ConnectError::Forbidden(RefusedAddress::Private)
        );
        let policy = AddressPolicy::tenant(["127.0.0.1/32".parse().unwrap()].into());
        let socket = connect("localhost", port, &policy).await.unwrap();
        assert_eq!(
            listener.accept().await.unwrap().1,
            socket.local_addr().unwrap()
        );
    }

    #[tokio::test]
    async fn the_addresses_of_a_name_are_tried_until_one_answers() {
        let there = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gone = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nobody = gone.local_addr().unwrap();
        drop(gone);
        let address = there.local_addr().unwrap();
        let socket = first_of(vec![nobody, address]).await.unwrap();
        assert_eq!(socket.peer_addr().unwrap(), address);
        let error = first_of(iter::repeat_n(nobody, 3).collect()).await;
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    }
}
