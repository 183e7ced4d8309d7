//! Channels to other nodes, opened when first used and opened again when they break.
//!
//! One a peer for Raft and calls to the leader, one for snapshots, and one for what people look at; links have streams of their own. They
//! must not share the flow control of one HTTP/2 connection, or the rest would hold the consensus up. `raft` and
//! `cluster::monitoring` ask for a client here. Each connection is made by `connect`, with the certificates of that moment.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use mainstay_proto::internal::v1::{
    cluster_client::ClusterClient, observe_client::ObserveClient,
    password_cache_client::PasswordCacheClient,
};
use tokio::runtime::Handle;
use tonic::service::interceptor::InterceptedService;

use super::{
    caller::Stamp,
    channel::{Channel, LatestAttempt},
    cluster_id::SharedClusterId,
    error::Error,
    frames::MESSAGE_BYTES,
    identity::Credentials,
};
use crate::cluster::transport::Endpoint;

#[cfg(not(test))]
type Route = Channel;
/// A channel, or the network of the Raft simulation.
#[cfg(test)]
pub(crate) type Route = tower::util::BoxCloneSyncService<
    http::Request<tonic::body::Body>,
    http::Response<tonic::body::Body>,
    tonic::Status,
>;

/// A stub for calls to one node; each carries this node's name.
pub type ClusterStub = ClusterClient<InterceptedService<Route, Stamp>>;
/// The same for the service `Observe`.
pub(crate) type ObserveStub = ObserveClient<InterceptedService<Route, Stamp>>;

/// Bytes of one stream that may be under way unread: two appends of the largest usual size.
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;
/// Bytes of one connection that may be under way unread: a few streams at once.
const CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
/// A connection is asked for life so often, also an idle one …
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// … and dropped without an answer in this time; together below a fence of 3 s.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// On a bulk channel a ping waits behind a whole stream window: 4 MiB take this long at about 0.5 Mbit/s.
const BULK_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Kept channels: three for each of the 64 nodes of a full cluster, and as many again for changed addresses.
const MAX_CHANNELS: usize = 384;
/// Bytes of one answer to `Observe`: 1 MiB of lines, or 1,000 devices, with room to spare.
const OBSERVED_BYTES: usize = 4 * 1024 * 1024;

/// What a channel is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Purpose {
    /// The consensus and calls to the leader.
    Raft,
    /// Snapshots and very large entries, which would delay heartbeats.
    Bulk,
    /// Logs and activity, for people.
    Observe,
}

/// All channels of this node.
pub struct Channels {
    name: String,
    stamp: Stamp,
    connect: Box<Connector>,
    open: Mutex<HashMap<(Endpoint, Purpose), OpenChannel>>,
}

struct OpenChannel {
    route: Route,
    latest: Arc<LatestAttempt>,
}

type Connector =
    dyn Fn(&Endpoint, Purpose, Arc<LatestAttempt>) -> Result<Route, Error> + Send + Sync;

impl Channels {
    /// No channel is opened yet; what they do runs on `runtime`.
    ///
    /// # Errors
    ///
    /// A node name that is not printable ASCII.
    pub fn new(
        credentials: Credentials,
        cluster_id: SharedClusterId,
        runtime: Handle,
    ) -> Result<Self, Error> {
        let name = credentials.name().to_owned();
        Self::with_connector(&name, cluster_id, over_tls(credentials, runtime))
    }

    fn with_connector(
        name: &str,
        cluster_id: SharedClusterId,
        connect: Box<Connector>,
    ) -> Result<Self, Error> {
        let stamp = Stamp::new(name, cluster_id).ok_or_else(|| Error::BadAddress {
            address: name.to_owned(),
        })?;
        Ok(Self {
            name: name.to_owned(),
            stamp,
            connect,
            open: Mutex::default(),
        })
    }

    /// Claims a name that the certificate does not carry.
    #[cfg(test)]
    pub(super) fn pretending(credentials: Credentials, name: &str) -> Self {
        let connect = over_tls(credentials, Handle::current());
        Self::with_connector(name, SharedClusterId::default(), connect).unwrap()
    }

    /// Calls other nodes through `route`, without sockets.
    #[cfg(test)]
    pub(crate) fn simulated(
        name: &str,
        cluster_id: SharedClusterId,
        route: impl Fn(&Endpoint) -> Route + Send + Sync + 'static,
    ) -> Self {
        Self::with_connector(
            name,
            cluster_id,
            Box::new(move |peer, _, _| Ok(route(peer))),
        )
        .unwrap()
    }

    /// The name of this node.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A client for a peer; does not wait, a failure to connect is the failure of the first call.
    ///
    /// # Errors
    ///
    /// An address that is no host:port.
    pub fn client(&self, peer: &Endpoint) -> Result<ClusterStub, Error> {
        self.cluster_client(peer, Purpose::Raft)
    }

    /// As [`Self::client`], on a connection of its own for calls that take long on a slow link.
    ///
    /// # Errors
    ///
    /// An address that is no host:port.
    pub(crate) fn bulk_client(&self, peer: &Endpoint) -> Result<ClusterStub, Error> {
        self.cluster_client(peer, Purpose::Bulk)
    }

    fn cluster_client(&self, peer: &Endpoint, purpose: Purpose) -> Result<ClusterStub, Error> {
        let channel = self.channel(peer, purpose)?;
        Ok(ClusterClient::with_interceptor(channel, self.stamp.clone())
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES))
    }

    /// As [`Self::client`], for the service `Observe`.
    ///
    /// # Errors
    ///
    /// An address that is no host:port.
    pub(crate) fn observer(&self, peer: &Endpoint) -> Result<ObserveStub, Error> {
        let channel = self.channel(peer, Purpose::Observe)?;
        Ok(ObserveClient::with_interceptor(channel, self.stamp.clone())
            .max_decoding_message_size(OBSERVED_BYTES))
    }

    /// A client with a connection of its own, which closes when the client is dropped.
    pub(crate) fn password_cache(
        &self,
        peer: &Endpoint,
    ) -> Result<PasswordCacheClient<InterceptedService<Route, Stamp>>, Error> {
        let channel = (self.connect)(peer, Purpose::Bulk, Arc::default())?;
        Ok(PasswordCacheClient::with_interceptor(
            channel,
            self.stamp.clone(),
        ))
    }

    /// Gives up what may still lead to the previous process of a peer. If its host went away without a reset, a connection
    /// attempt would delay calls by up to 2 s, and a bulk connection by a minute.
    ///
    /// An open Raft connection stays: it reaches the original if the new process is a clone, and its pings fail soon if not.
    pub(crate) fn note_restart(&self, name: &str) {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        for ((_, purpose), channel) in open.iter().filter(|((peer, _), _)| peer.name == name) {
            match purpose {
                Purpose::Raft => channel.latest.discard_pending(),
                Purpose::Bulk | Purpose::Observe => channel.latest.discard(),
            }
        }
    }

    fn channel(&self, peer: &Endpoint, purpose: Purpose) -> Result<Route, Error> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (peer.clone(), purpose);
        if let Some(channel) = open.get(&key) {
            return Ok(channel.route.clone());
        }
        let latest = Arc::<LatestAttempt>::default();
        let route = (self.connect)(peer, purpose, Arc::clone(&latest))?;
        if open.len() >= MAX_CHANNELS {
            // Addresses of nodes that are gone; those still in use are opened again when next asked for.
            open.clear();
        }
        let channel = open.entry(key).or_insert(OpenChannel { route, latest });
        Ok(channel.route.clone())
    }
}

fn over_tls(credentials: Credentials, runtime: Handle) -> Box<Connector> {
    Box::new(move |peer, purpose, latest| {
        let (credentials, runtime) = (credentials.clone(), runtime.clone());
        let channel = Channel::new(peer, credentials, http2_settings(purpose), runtime, latest)?;
        #[cfg(test)]
        let channel = Route::new(channel);
        Ok(channel)
    })
}

fn http2_settings(purpose: Purpose) -> http2::Builder<TokioExecutor> {
    let mut settings = http2::Builder::new(TokioExecutor::new());
    settings
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(match purpose {
            Purpose::Bulk => BULK_KEEP_ALIVE_TIMEOUT,
            Purpose::Raft | Purpose::Observe => KEEP_ALIVE_TIMEOUT,
        })
        .keep_alive_while_idle(true);
    settings
}

impl fmt::Debug for Channels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channels")
            .field("name", &self.name())
            .finish_non_exhaustive()
    }
}
