//! What connections may hold before they have logged in, and how many there may be.

use std::{sync::Arc, time::Duration};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::{
    half_open::{self, HalfOpen},
    handshake_queue::HandshakeQueue,
    login_queue::LoginQueue,
};
use crate::{
    config,
    mqtt::shards::{ConnectionCount, ConnectionLimits},
    runtime::{cgroup, open_files::Files},
};

/// Read at first; nearly every CONNECT fits. What needs more asks the shared budget.
pub(super) const FIRST_BYTES: usize = 4 * 1024;
/// A longer request for a WebSocket asks the same budget.
pub(super) const FREE_REQUEST_BYTES: usize = 8 * 1024;
/// From the accept to the whole PROXY header: a balancer sends it at once.
pub(super) const PROXY_TIMEOUT: Duration = Duration::from_secs(5);
/// From the whole CONNECT to the hand-over: waiting for the hash included.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection that waits less is not checked for a close or for what follows its CONNECT, which costs system calls.
pub(super) const SHORT_WAIT: Duration = Duration::from_millis(100);
/// Between two checks whether the client of a waiting login has given up, and before the first.
pub(super) const CLOSE_CHECK: Duration = Duration::from_millis(500);
/// The part of [`LOGIN_TIMEOUT`] for which a client waits for a rising feature level.
pub(super) const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a refused client may take to read why.
pub(super) const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Bounds that an operator can set; one set for all listeners of a node. `config::Limits` and `config::Login` say
/// more of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Connections from their CONNECT on; more are answered CONNACK 3.
    pub max_connections: usize,
    /// Connections of one device, and of one registry with its devices or one broker.
    pub connections: ConnectionLimits,
    /// Connections before their CONNECT; `half_open` decides what happens to more.
    pub max_half_open: usize,
    /// Bytes of a CONNECT; a longer one is answered CONNACK 3.
    pub max_connect_bytes: usize,
    /// Bytes of CONNECT packets above 4 KiB that are held at once; one that would go above it is answered CONNACK 3.
    pub max_held_bytes: usize,
    /// From the accept to the whole CONNECT, PROXY header, handshake and the request of a WebSocket included.
    pub connect_timeout: Duration,
    /// Whether MQTT 5 clients are accepted.
    pub mqtt5: bool,
    /// The keep-alive that an MQTT 5 client without one is given; zero for none.
    pub max_keep_alive: Duration,
}

impl Bounds {
    /// What a configuration says.
    pub fn new(limits: &config::Limits, login: &config::Login) -> Self {
        Self {
            max_connections: limits.max_connections,
            connections: ConnectionLimits {
                device: limits.device_connections,
                space: limits.space_connections,
            },
            max_half_open: match login.max_half_open {
                0 => half_open::places_for(cgroup::memory_limit()),
                places => places,
            },
            max_connect_bytes: login.max_connect_bytes,
            max_held_bytes: login.max_held_bytes,
            connect_timeout: Duration::from_millis(login.connect_timeout_ms),
            mqtt5: login.mqtt5,
            max_keep_alive: Duration::from_secs(limits.max_keep_alive_seconds.into()),
        }
    }
}

impl Default for Bounds {
    fn default() -> Self {
        Self::new(&config::Limits::default(), &config::Login::default())
    }
}

/// The bounds as counters, shared by all listeners of a node.
#[derive(Clone, Debug)]
pub struct Gate {
    pub(super) connections: ConnectionCount,
    pub(super) half_open: HalfOpen,
    pub(super) handshakes: HandshakeQueue,
    pub(super) logins: LoginQueue,
    /// Those of the process.
    pub(super) files: Files,
    pub(super) held_kib: Arc<Semaphore>,
    pub(super) is_open: Arc<watch::Sender<bool>>,
    pub(super) is_level_rising: Arc<watch::Sender<bool>>,
    pub bounds: Bounds,
}

impl Gate {
    pub fn new(bounds: Bounds, files: Files) -> Self {
        let semaphore = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        let logins = LoginQueue::new();
        Self {
            connections: ConnectionCount::new(bounds.max_connections),
            half_open: HalfOpen::new(bounds.max_half_open),
            handshakes: HandshakeQueue::new(logins.clone()),
            logins,
            files,
            held_kib: semaphore(bounds.max_held_bytes / 1024),
            is_open: Arc::new(watch::Sender::new(true)),
            is_level_rising: Arc::default(),
            bounds,
        }
    }

    /// Stops accepting at all listeners: new connections are refused. Those who came before go on.
    pub fn close(&self) {
        self.is_open.send_replace(false);
    }

    /// Accepts clients again after a drain that was taken back.
    pub(crate) fn open(&self) {
        self.is_open.send_replace(true);
    }

    /// While the feature level is about to rise, clients that need it wait instead of being refused.
    pub fn set_level_rising(&self, is_rising: bool) {
        self.is_level_rising.send_replace(is_rising);
    }

    /// Connections from their CONNECT on.
    pub fn connections(&self) -> usize {
        self.connections.open()
    }

    /// Room for a CONNECT or HTTP request of `bytes`; `None` if there is none. Small ones are counted by their connection.
    pub(super) fn room_for(&self, bytes: usize) -> Option<Option<OwnedSemaphorePermit>> {
        if bytes <= FIRST_BYTES {
            return Some(None);
        }
        let kib = u32::try_from(bytes.div_ceil(1024)).ok()?;
        self.held_kib
            .clone()
            .try_acquire_many_owned(kib)
            .ok()
            .map(Some)
    }
}
