//! The listener for nodes: calls and links, told apart in the handshake.
//!
//! `commands::serve` hands in the service that `raft` composed; every call passes the check of its caller first, and so does
//! every link. Accepted links are passed on to `cluster::links` as [`IncomingLink`], because that module lies above this one.

use std::{future::Future, io, net::SocketAddr, sync::Arc, time::Duration};

use mainstay_proto::internal::v1::{
    cluster_server::{Cluster, ClusterServer},
    observe_server::{Observe, ObserveServer},
    password_cache_server::{PasswordCache, PasswordCacheServer},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    service::{Routes, interceptor::InterceptedService},
    transport,
};

use super::{
    caller::{CallingNode, Verify},
    cluster_id::SharedClusterId,
    dial::Greeting,
    error::Error,
    first_read_timeout::FirstWord,
    frames::MESSAGE_BYTES,
    identity::Credentials,
    stream::{PROTOCOL, Stream},
    untrusted::UntrustedPeer,
};
use crate::{config::ListenAddress, runtime::sockets};

const STREAM_WINDOW: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
/// Each HTTP/2 frame takes a system call; this holds a full log entry.
const FRAME_BYTES: u32 = 128 * 1024;
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// The response to a ping may wait behind a snapshot on a slow link. Failover does not depend on this: callers have their own.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Handshakes and greetings take milliseconds; a port scanner holds nothing for longer.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshakes under way, unless [`ClusterListener::with_handshakes`] says how many; the next connection waits in the kernel. Two for each of the 64 nodes of a full cluster.
const HANDSHAKES: usize = 128;
/// Connections that have shaken hands and wait for the server of calls.
const CONNECTIONS: usize = 16;
/// After a failure to accept, such as no file being left: it would only fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Calls of one peer at once: proposals, appends and reads are far fewer.
const STREAMS_PER_CONNECTION: u32 = 1_024;

/// Calls under way at a stop end when their modules do; a peer that hangs does not hold the process up.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// A link that another node opened.
#[derive(Debug)]
pub struct IncomingLink {
    /// Who opened it, proven by its certificate.
    pub caller: CallingNode,
    /// Its frames; the first is still to come.
    pub stream: Stream,
}

#[derive(Debug)]
pub struct ClusterListener {
    listener: TcpListener,
    address: SocketAddr,
    credentials: Credentials,
    cluster_id: SharedClusterId,
    handshakes: usize,
    /// Served beside the cluster's own service.
    also: Routes,
}

impl ClusterListener {
    /// Opens the port; nothing is served yet.
    ///
    /// # Errors
    ///
    /// An address that cannot be bound.
    pub async fn bind(
        address: impl Into<ListenAddress>,
        credentials: &Credentials,
        cluster_id: SharedClusterId,
    ) -> Result<Self, Error> {
        let address = address.into();
        let listen = |source| Error::Listen {
            address: address.socket,
            source,
        };
        let listener = sockets::listen(address).and_then(TcpListener::from_std);
        let listener = listener.map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        tracing::info!(listener = "cluster", %address, "listening");
        Ok(Self {
            listener,
            address,
            credentials: credentials.clone(),
            cluster_id,
            handshakes: HANDSHAKES,
            also: Routes::default(),
        })
    }

    /// Serves `Observe` too, behind the same check of its callers.
    #[must_use]
    pub fn with_observe<O: Observe>(self, service: Arc<O>) -> Self {
        let verify = self.verify();
        let service = InterceptedService::new(ObserveServer::from_arc(service), verify);
        Self {
            also: self.also.add_service(service),
            ..self
        }
    }

    /// As [`Self::with_observe`], for `PasswordCache`.
    #[must_use]
    pub fn with_password_cache(self, service: impl PasswordCache) -> Self {
        let service = InterceptedService::new(PasswordCacheServer::new(service), self.verify());
        Self {
            also: self.also.add_service(service),
            ..self
        }
    }

    /// Shakes hands with no more than so many connections at once, and at least one: each is an open file.
    #[must_use]
    pub fn with_handshakes(self, max: usize) -> Self {
        Self {
            handshakes: max.max(1),
            ..self
        }
    }

    fn verify(&self) -> Verify {
        Verify {
            cluster_id: self.cluster_id.clone(),
            credentials: self.credentials.clone(),
        }
    }

    /// The bound address, with the port that was given for 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `stop` ends. Peers are then told to open no more calls on what stands, and what they wait for is
    /// answered if that takes no longer than a moment: they must not go on talking to a node that has stopped.
    ///
    /// # Errors
    ///
    /// A server that broke.
    pub(crate) async fn serve<S: Cluster>(
        self,
        service: Arc<S>,
        links: mpsc::Sender<IncomingLink>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let service = ClusterServer::from_arc(service)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let verify = self.verify();
        let service = InterceptedService::new(service, verify);
        let (calls, connections) = mpsc::channel(CONNECTIONS);
        let (stopping, stopped) = oneshot::channel::<()>();
        let serve = transport::Server::builder()
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_concurrent_streams(STREAMS_PER_CONNECTION)
            .max_frame_size(FRAME_BYTES)
            .http2_keepalive_interval(Some(KEEP_ALIVE))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
            .add_routes(self.also.clone().add_service(service))
            .serve_with_incoming_shutdown(ReceiverStream::new(connections), async {
                // Also when the accepting has ended, which it does not do by itself.
                let _ = stopped.await;
            });
        let accept_then_wait = async {
            tokio::select! {
                () = self.accept(calls, links) => {}
                () = stop => {}
            }
            // The listener is closed here. Only a server that has ended meanwhile does not hear.
            drop(stopping);
            tokio::time::sleep(STOP_GRACE).await;
        };
        tokio::select! {
            served = serve => served.map_err(Error::Tls),
            () = accept_then_wait => Ok(()),
        }
    }

    /// Takes connections for ever.
    async fn accept(
        self,
        calls: mpsc::Sender<io::Result<FirstWord>>,
        links: mpsc::Sender<IncomingLink>,
    ) {
        let mut shaking = JoinSet::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept(), if shaking.len() < self.handshakes => match accepted {
                    Ok(accepted) => {
                        let tls = TlsAcceptor::from(self.credentials.server());
                        let verify = self.verify();
                        let welcome = welcome(accepted, tls, verify, calls.clone(), links.clone());
                        shaking.spawn(tokio::time::timeout(HANDSHAKE_TIMEOUT, welcome));
                    }
                    Err(error) => {
                        tracing::debug!(%error, "accept a node");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = shaking.join_next() => {}
            }
        }
    }
}

/// Shakes hands with one connection and hands it on to where it belongs; what fails is dropped.
async fn welcome(
    (tcp, from): (TcpStream, SocketAddr),
    tls: TlsAcceptor,
    verify: Verify,
    calls: mpsc::Sender<io::Result<FirstWord>>,
    links: mpsc::Sender<IncomingLink>,
) {
    if tcp.set_nodelay(true).is_err() {
        return;
    }
    let connection = match tls.accept(tcp).await {
        Ok(connection) => connection,
        Err(error) => {
            match UntrustedPeer::of(&error) {
                Some(untrusted) => untrusted.say_of_caller(from),
                None => tracing::debug!(%from, %error, "handshake of a node"),
            }
            return;
        }
    };
    if connection.get_ref().1.alpn_protocol() != Some(PROTOCOL) {
        let connection = FirstWord::within(HANDSHAKE_TIMEOUT, connection);
        // The server of calls ends only when the node stops.
        let _ = calls.send(Ok(connection)).await;
        return;
    }
    let (tcp, tls) = connection.into_inner();
    let certificates = tls.peer_certificates().unwrap_or_default().to_vec();
    let mut stream = Stream::new(tcp, tls.into());
    let greeting = stream.greeting().await;
    let greeting = greeting.map(|greeting| Greeting::decode(&greeting));
    let Ok(Some(greeting)) = greeting else {
        stream.refuse("no greeting of a supported version received");
        return;
    };
    let cluster = greeting.cluster.as_deref();
    match verify.caller(&certificates, &greeting.name, cluster) {
        Ok(caller) => {
            let _ = links.send(IncomingLink { caller, stream }).await;
        }
        Err(status) => stream.refuse(status.message()),
    }
}
