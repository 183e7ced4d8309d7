//! The API's port: TLS, HTTP/1.1 and HTTP/2, gRPC, JSON and the console side by side.
//!
//! `mainstay serve` binds it, hands in the TLS configuration (with its resolver of certificates, so that a reload needs
//! nothing here) and the [`ApiBindings`], and cancels a token when the node drains. It decides nothing about requests but which
//! binding they use.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::server::conn::auto;
use rustls::{ServerConfig, server::Acceptor};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use crate::{
    config::ListenAddress,
    console,
    runtime::{
        connection_slots::{ConnectionSlot, ConnectionSlots},
        http_server::{self, IdleLimits, Spawner},
        logging,
        open_files::{ConnectionFile, FilePermit, Files},
        sockets,
        tasks::{Kind, Tasks},
    },
    transport::{bindings::ApiBindings, call::Origin, caller_record::Peer, metrics},
};

/// Connections at once. Management clients keep one each; above it the backlog of the socket waits.
const CONNECTIONS: usize = 1_024;
/// As for MQTT. A JVM that is short of CPU needs seconds for its first handshake, and the SDK does not retry.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest that a load balancer keeps an idle connection without a setting to shorten it: Google Cloud's. If the node closed
/// it first, a request that is under way on HTTP/1.1 would be lost.
const BALANCER_IDLE: Duration = Duration::from_secs(600);
/// A client that connects has a request to send. One that connects long before it calls is told to connect again, which
/// gRPC does by itself.
const IDLE_LIMITS: IdleLimits = IdleLimits {
    first: Duration::from_secs(10),
    next: Duration::from_secs(620),
    goodbye: Duration::from_secs(5),
};
const _: () = assert!(IDLE_LIMITS.next.as_secs() > BALANCER_IDLE.as_secs());
/// Buffer of a connection of HTTP/1.1: a head with a token of 4 KiB fits many times.
const HTTP1_BUFFER: usize = 64 * 1024;
/// All headers of a request of HTTP/2 together.
const HTTP2_HEAD: u32 = 32 * 1024;
/// Calls at once on a connection. The bound of all calls is in `call`.
const STREAMS: u32 = 128;
/// What a client may send of one body before it is read.
const STREAM_WINDOW: u32 = 128 * 1024;
/// The same for all bodies of a connection; all connections together 256 MiB.
const CONNECTION_WINDOW: u32 = 256 * 1024;
/// A client that vanished is noticed after the two together.
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a connection waits for a slot while all of them have calls under way.
const SLOT_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two tries when accepting fails for want of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The longest `host:port` that is one: a name of 253 characters and a port.
const AUTHORITY_BYTES: usize = 260;

/// Why the API's port cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("listening at api address {address}")]
pub struct BindError {
    /// The address and port.
    pub address: SocketAddr,
    #[source]
    pub source: io::Error,
}

/// An open port that is not served yet.
#[derive(Debug)]
pub struct Server {
    socket: TcpListener,
    address: SocketAddr,
}

/// A port that is served.
#[derive(Clone, Debug)]
pub struct ServedPort {
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests wait for the drain"))]
    connections: Arc<Semaphore>,
}

impl ServedPort {
    /// Waits after the drain until the last connection has ended, at most for `grace`; whether it has.
    #[cfg(test)]
    pub(crate) async fn drained(&self, grace: Duration) -> bool {
        let all = u32::try_from(CONNECTIONS).unwrap_or(u32::MAX);
        let wait = self.connections.acquire_many(all);
        tokio::time::timeout(grace, wait).await.is_ok()
    }
}

impl Server {
    /// Opens the port.
    ///
    /// # Errors
    ///
    /// Names the address that cannot be bound.
    pub async fn bind(address: impl Into<ListenAddress>) -> Result<Self, BindError> {
        let address = address.into();
        let failed = |source| BindError {
            address: address.socket,
            source,
        };
        let socket = sockets::listen(address).and_then(TcpListener::from_std);
        let socket = socket.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        Ok(Self { socket, address })
    }

    /// The bound address, with the port that was given for 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `drain` is cancelled: then no connection is accepted, the calls under way are answered, and the
    /// connections close. The protocols of ALPN are set here, whatever `tls` says. Where clients have all files that the
    /// API shares with them, connections get one of `slots`, which all addresses of the API share.
    ///
    /// `without_p384` has a cheaper key exchange for clients that do not need P-384.
    pub fn serve(
        self,
        tasks: &Tasks,
        (files, slots): (&Files, &ConnectionSlots),
        (tls, without_p384): (&ServerConfig, &ServerConfig),
        api: ApiBindings,
        drain: CancellationToken,
    ) -> ServedPort {
        let with_alpn = |tls: &ServerConfig| {
            let mut tls = tls.clone();
            tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Arc::new(tls)
        };
        let connections = Arc::new(Semaphore::new(CONNECTIONS));
        let port = Port {
            tasks: tasks.clone(),
            files: files.clone(),
            slots: slots.clone(),
            tls: with_alpn(tls),
            tls_without_p384: with_alpn(without_p384),
            api,
            drain,
            connections: connections.clone(),
        };
        tasks.spawn(Kind::Acceptor, async move {
            tokio::select! {
                () = port.accept(&self.socket) => {}
                () = port.drain.cancelled() => {}
            }
            Ok::<(), Infallible>(())
        });
        ServedPort { connections }
    }
}

/// Where the file of a connection comes from.
enum FileSource {
    /// From what clients and the API share.
    Shared { _file: FilePermit },
    /// From the API's own part.
    Own(ConnectionSlot),
}

/// What every connection needs.
#[derive(Clone)]
struct Port {
    tasks: Tasks,
    files: Files,
    slots: ConnectionSlots,
    tls: Arc<ServerConfig>,
    tls_without_p384: Arc<ServerConfig>,
    api: ApiBindings,
    drain: CancellationToken,
    connections: Arc<Semaphore>,
}

impl Port {
    async fn accept(&self, socket: &TcpListener) {
        loop {
            let Ok(permit) = self.connections.clone().acquire_owned().await else {
                return;
            };
            match socket.accept().await {
                Ok((stream, peer)) => match self.held().await {
                    Some(held) => self.connected(stream, peer, permit, held),
                    None => metrics::refused(),
                },
                // The client was gone before it was accepted.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    if let Some(left_out) = logging::client_line() {
                        tracing::warn!(listener = "api", %error, left_out, "cannot accept connections");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn held(&self) -> Option<FileSource> {
        if let Some(ConnectionFile::Serve(file)) = self.files.for_connection() {
            return Some(FileSource::Shared { _file: file });
        }
        let slot = tokio::time::timeout(SLOT_TIMEOUT, self.slots.enter());
        slot.await.ok().map(FileSource::Own)
    }

    fn connected(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        permit: OwnedSemaphorePermit,
        held: FileSource,
    ) {
        let port = self.clone();
        self.tasks.spawn(Kind::Request, async move {
            match &held {
                FileSource::Shared { .. } => port.serve(stream, peer, None).await,
                FileSource::Own(slot) => {
                    let serve = port.serve(stream, peer, Some(slot));
                    if slot.hold(serve).await.is_none() {
                        tracing::debug!(%peer, "silent api connection closed for another one");
                    }
                }
            }
            drop((held, permit));
            Ok::<(), Infallible>(())
        });
    }

    async fn serve(&self, stream: TcpStream, peer: SocketAddr, slot: Option<&ConnectionSlot>) {
        // A socket that takes no options is closed already, and the handshake finds out.
        let _ = sockets::set_options(&stream);
        let handshake = self.shake_hands(stream);
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => self.talk(stream, peer, slot).await,
            Ok(Err(error)) => tracing::debug!(%peer, %error, "api handshake failed"),
            Err(_) => {
                metrics::handshake_timed_out();
                tracing::debug!(%peer, "api handshake took too long");
            }
        }
    }

    async fn shake_hands(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let tls = if mainstay_files::crypto::needs_p384(&start.client_hello()) {
            &self.tls
        } else {
            &self.tls_without_p384
        };
        start.into_stream(Arc::clone(tls)).await
    }

    async fn talk(
        &self,
        stream: TlsStream<TcpStream>,
        peer: SocketAddr,
        slot: Option<&ConnectionSlot>,
    ) {
        let call = |mut request: Request<Incoming>| {
            request.extensions_mut().insert(Peer::Address(peer.ip()));
            let api = self.api.clone();
            async move { answer(&api, request).await }
        };
        let builder = builder(&self.tasks);
        let ended = http_server::serve(&builder, stream, IDLE_LIMITS, &self.drain, slot, call);
        if let Err(error) = ended.await {
            tracing::debug!(%peer, %error, "api connection ended");
        }
    }
}

fn builder(tasks: &Tasks) -> auto::Builder<Spawner> {
    let mut builder = http_server::builder(tasks);
    builder.http1().max_buf_size(HTTP1_BUFFER);
    builder
        .http2()
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HTTP2_HEAD)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

async fn answer(api: &ApiBindings, request: Request<Incoming>) -> Response<Body> {
    if let Some(response) = console::respond(&request) {
        return response;
    }
    let authority = authority(&request);
    api.answer(request, Origin::Network { authority }).await
}

/// The `host:port` that a request names, if it is one.
fn authority<B>(request: &Request<B>) -> Option<String> {
    let named = match request.uri().authority() {
        Some(authority) => authority.as_str(),
        None => request.headers().get(http::header::HOST)?.to_str().ok()?,
    };
    let parsed: http::uri::Authority = named.parse().ok()?;
    let text = parsed.as_str();
    (text.len() <= AUTHORITY_BYTES && !text.contains('@')).then(|| text.to_owned())
}
