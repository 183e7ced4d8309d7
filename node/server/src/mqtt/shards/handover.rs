//! A connection that has logged in, on its way from the listener to its shard. `Driver::adopt` takes it over.

use std::net::{SocketAddr, TcpStream};

use mainstay_core::{
    cluster::shard_messages::ConnectArrival, shard::Login, state::catalog::SerialHash, time::Moment,
};

use crate::{
    mqtt::{shards::CountedConnection, websocket},
    runtime::{open_files, tls},
};

/// What a connection holds among the listener's logins until its CONNACK.
pub(crate) type LoginPlace = Box<dyn std::fmt::Debug + Send + Sync>;

/// What the node's own listener adds to a [`Handover`].
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) arrival: ConnectArrival,
    /// The connection keeps it until its CONNACK, so the listener admits no faster than the log.
    pub(crate) place: LoginPlace,
}

/// The kind of listener that a client came through; a label of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListenerKind {
    Plain,
    Tls,
    Ws,
    /// MQTT over WebSocket over TLS.
    Wss,
}

impl ListenerKind {
    /// All, for counters that start at zero.
    pub const ALL: [Self; 4] = [Self::Plain, Self::Tls, Self::Ws, Self::Wss];

    /// Its key in `[listeners]`, by which routes name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "mqtt",
            Self::Tls => "mqtts",
            Self::Ws => "ws",
            Self::Wss => "wss",
        }
    }

    /// The label in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Tls => "tls",
            Self::Ws => "ws",
            Self::Wss => "wss",
        }
    }
}

/// Everything that a shard needs to go on with a connection.
#[derive(Debug)]
pub(crate) struct Handover {
    /// The socket, non-blocking, with its options set.
    pub stream: TcpStream,
    /// The TLS session, established.
    pub tls: Option<tls::TlsSession>,
    /// The WebSocket, its request answered.
    pub websocket: Option<Box<websocket::Session>>,
    /// What the CONNECT said, and who it is.
    pub login: Login,
    /// For [`mainstay_core::shard::Shard::set_signers`].
    pub signers: Vec<SerialHash>,
    pub grant: Option<std::sync::Arc<mainstay_core::state::catalog::SessionGrant>>,
    /// MQTT that came behind the CONNECT.
    pub plain: Vec<u8>,
    /// The beginning of a TLS record that came behind it.
    pub cipher: Vec<u8>,
    /// The client's own address.
    pub client: SocketAddr,
    /// Where it came in.
    pub listener: ListenerKind,
    /// When it was accepted.
    pub accepted: Moment,
    /// Its share of the node's connections; given back when it is dropped.
    pub counted: CountedConnection,
    /// Its share of the files that the process may have open.
    pub file: open_files::FilePermit,
}
