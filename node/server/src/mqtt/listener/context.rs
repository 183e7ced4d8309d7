//! What all connections of one listener share.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mainstay_core::{
    ids::{ClientId, Index, SessionKey},
    state::replica::Replica,
};

use super::Gate;
use crate::{
    cluster::control,
    config::{Network, ProxyProtocol},
    mqtt::{
        auth::{Attempt, Authenticator},
        shards::{ListenerKind, Shards},
    },
    runtime::{tasks::Tasks, tls},
};

/// How clients of one listener come in.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub proxy: ProxyProtocol,
    /// Who may send a PROXY header.
    pub trusted_networks: Vec<Network>,
    /// Whether a PROXY header can name the client's certificate, and what becomes of one that has expired.
    pub proxy_client_certificates: Option<tls::ExpiredPolicy>,
    pub tls: Option<tls::TlsServer>,
    /// Replaces `tls` while no login can use a certificate. A browser's WebSocket fails if it is asked for one.
    pub tls_without_client_auth: Option<tls::TlsServer>,
    /// Only a client certificate can log in.
    pub requires_certificate: bool,
    /// The path of its WebSocket, empty for any; or MQTT without one.
    pub websocket: Option<String>,
}

/// Asks which clients are connected to this node. A clone asks the same.
#[derive(Clone)]
pub struct ConnectedClients {
    is_connected: Arc<dyn Fn(&SessionKey) -> bool + Send + Sync>,
    control: Option<control::Handle>,
}

impl ConnectedClients {
    pub fn new(is_connected: impl Fn(&SessionKey) -> bool + Send + Sync + 'static) -> Self {
        Self {
            is_connected: Arc::new(is_connected),
            control: None,
        }
    }

    /// By the replicated state, which also has the sessions of the other nodes.
    pub fn of_node(control: &control::Handle) -> Self {
        let reader = control.clone();
        let is_connected = move |client: &SessionKey| {
            let state = reader.state();
            let own = state
                .node(reader.raft().node())
                .and_then(|node| node.incarnation);
            own.is_some() && own == state.session(client).map(|session| session.incarnation)
        };
        Self {
            control: Some(control.clone()),
            ..Self::new(is_connected)
        }
    }

    pub(super) fn has_session(&self, client: &SessionKey) -> bool {
        self.state().is_some_and(|state| {
            state.persistent_sessions().number(client).is_some() || state.session(client).is_some()
        })
    }

    pub(super) fn applied(&self) -> Index {
        self.state().map_or(Index(0), |state| state.applied())
    }

    /// On any node.
    pub(super) fn has_owner(&self, client: &SessionKey) -> bool {
        self.state()
            .is_some_and(|state| state.session(client).is_some())
    }

    fn state(&self) -> Option<Arc<Replica>> {
        self.control.as_ref().map(control::Handle::state)
    }

    pub(super) fn has(&self, client: &SessionKey) -> bool {
        (self.is_connected)(client)
    }
}

impl fmt::Debug for ConnectedClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectedClients").finish_non_exhaustive()
    }
}

/// What a listener needs of other modules; a clone is cheap.
#[derive(Clone, Debug)]
pub struct ListenerContext {
    /// Where its tasks run.
    pub tasks: Tasks,
    pub auth: Authenticator,
    /// Take the connections over.
    pub shards: Shards,
    /// The bounds, shared by all listeners.
    pub gate: Gate,
    pub connected: ConnectedClients,
}

impl ListenerContext {
    /// Whether a client may come in above the limit, since it may replace a connection of its own.
    pub(super) fn may_exceed_limit(&self, attempt: &Attempt<'_>, client_id: &str) -> bool {
        let is_connected = |principal| {
            self.connected.has(&SessionKey {
                principal,
                client_id: ClientId(client_id.into()),
            })
        };
        let table = self.shards.serving();
        table.is_some_and(|table| {
            let attempt = attempt.without_sdk_metrics(&table.catalog);
            attempt.may_be(&table.catalog, is_connected)
        })
    }
}

/// One listener's part of every connection; shared by them.
#[derive(Debug)]
pub struct ClientListener {
    pub(super) options: Options,
    pub(super) context: ListenerContext,
    /// What the log last said of [`Options::tls_without_client_auth`].
    is_requesting_certificates: AtomicBool,
}

impl ClientListener {
    pub(super) fn new(options: Options, context: ListenerContext) -> Self {
        Self {
            options,
            context,
            is_requesting_certificates: AtomicBool::new(false),
        }
    }

    /// The server for the next handshake.
    pub(super) fn tls_server(&self) -> Option<&tls::TlsServer> {
        let requesting = self.options.tls.as_ref()?;
        let Some(other) = &self.options.tls_without_client_auth else {
            return Some(requesting);
        };
        // The node may serve by the time of the CONNECT, and must not refuse a certificate login then.
        let Some(table) = self.context.shards.serving() else {
            return Some(requesting);
        };
        let is_needed = table.catalog.has_certificate_logins();
        if self
            .is_requesting_certificates
            .swap(is_needed, Ordering::Relaxed)
            != is_needed
        {
            let listener = self.kind().label();
            if is_needed {
                tracing::warn!(
                    listener,
                    "requesting client certificates, since one is registered or a CA is trusted; browsers may fail to \
                     connect unless listeners.wss.request_client_certificate is false"
                );
            } else {
                tracing::info!(listener, "no longer requesting client certificates");
            }
        }
        Some(if is_needed { requesting } else { other })
    }

    pub(super) fn kind(&self) -> ListenerKind {
        match (&self.options.tls, &self.options.websocket) {
            (None, None) => ListenerKind::Plain,
            (Some(_), None) => ListenerKind::Tls,
            (None, Some(_)) => ListenerKind::Ws,
            (Some(_), Some(_)) => ListenerKind::Wss,
        }
    }
}
