//! How a test client connects: what its CONNECT says, and why there may be no connection.

use std::time::{Duration, Instant};

use mainstay_core::protocol::codec::{
    Connack, ConnackCode, Connect, Packet, QoS, Will, encode_connect,
};
use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};

use super::{Client, Connection, session::Session};

/// Longer than an election and `down_after` together.
const CONNACK_WITHIN: Duration = Duration::from_secs(15);

/// User name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub username: String,
    pub password: String,
}

/// What a CONNECT will say.
#[derive(Clone, Debug)]
pub struct Connecting {
    address: String,
    client_id: String,
    login: Login,
    is_kept: bool,
    session: Option<Session>,
    keep_alive: u16,
    will: Option<(String, Vec<u8>, QoS, bool)>,
    receive_buffer: Option<u32>,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address cannot be reached, or closed without an answer.
    #[error("connecting to {address}")]
    Io {
        address: String,
        #[source]
        source: std::io::Error,
    },
    /// The broker said no.
    #[error("CONNACK {code:?}")]
    Refused { code: ConnackCode },
    #[error("no CONNACK from {address} within {} s", CONNACK_WITHIN.as_secs())]
    Silent { address: String },
    /// Something else than a CONNACK came.
    #[error("expected CONNACK from {address}, found {found}")]
    Strange { address: String, found: String },
}

impl Connecting {
    /// A clean session without keep-alive and will.
    pub fn new(address: &str, login: &Login, client_id: &str) -> Self {
        Self {
            address: address.to_owned(),
            client_id: client_id.to_owned(),
            login: login.clone(),
            is_kept: false,
            session: None,
            keep_alive: 0,
            will: None,
            receive_buffer: None,
        }
    }

    #[must_use]
    pub fn will(mut self, topic: &str, payload: &[u8], qos: QoS) -> Self {
        self.will = Some((topic.to_owned(), payload.to_owned(), qos, false));
        self
    }

    /// With a session that is kept (clean session 0).
    #[must_use]
    pub fn kept(mut self) -> Self {
        self.is_kept = true;
        self
    }

    /// With a persistent session whose state on the client's side is kept too. Its previous client must have been stopped.
    #[must_use]
    pub(super) fn resume(mut self, session: &Session) -> Self {
        self.session = Some(session.clone());
        self.kept()
    }

    /// With a receive buffer of its own size: what a client that does not read leaves to the broker.
    #[must_use]
    pub fn receive_buffer(mut self, bytes: u32) -> Self {
        self.receive_buffer = Some(bytes);
        self
    }

    /// With a keep-alive in seconds, at which it pings.
    #[must_use]
    pub fn keep_alive(mut self, seconds: u16) -> Self {
        self.keep_alive = seconds;
        self
    }

    /// The CONNECT, for a test that sends it on a [`Connection`] itself.
    ///
    /// # Panics
    /// If a field is too long.
    pub fn packet(&self) -> Vec<u8> {
        let will = self
            .will
            .as_ref()
            .map(|(topic, payload, qos, retain)| Will {
                properties: Default::default(),
                topic,
                payload,
                qos: *qos,
                retain: *retain,
            });
        let connect = Connect {
            version: Default::default(),
            is_bridge: false,
            properties: Default::default(),
            clean_session: !self.is_kept,
            keep_alive: self.keep_alive,
            client_id: &self.client_id,
            will,
            username: Some(&self.login.username),
            password: Some(self.login.password.as_bytes()),
        };
        let mut packet = Vec::new();
        encode_connect(&mut packet, &connect).expect("it fits a packet");
        packet
    }

    /// # Errors
    /// If the broker does not accept the client.
    pub async fn open(&self) -> Result<Client, ConnectError> {
        let silent = || ConnectError::Silent {
            address: self.address.clone(),
        };
        timeout(CONNACK_WITHIN, self.greet())
            .await
            .map_err(|_| silent())?
    }

    /// Connects as soon as the broker accepts the client.
    ///
    /// # Panics
    /// If it does not within `most`.
    pub async fn open_within(&self, most: Duration) -> Client {
        let start = Instant::now();
        loop {
            match self.open().await {
                Ok(client) => return client,
                Err(error) => {
                    assert!(
                        start.elapsed() < most,
                        "{} at {}: {error}",
                        self.client_id,
                        self.address
                    );
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }

    async fn connect(&self) -> std::io::Result<TcpStream> {
        let Some(bytes) = self.receive_buffer else {
            return TcpStream::connect(&self.address).await;
        };
        let address = tokio::net::lookup_host(&self.address).await?.next();
        let address = address.ok_or(std::io::ErrorKind::AddrNotAvailable)?;
        let socket = tokio::net::TcpSocket::new_v4()?;
        // Before it connects, or the peer is told of a larger one.
        socket.set_recv_buffer_size(bytes)?;
        socket.connect(address).await
    }

    async fn greet(&self) -> Result<Client, ConnectError> {
        let io = |source| ConnectError::Io {
            address: self.address.clone(),
            source,
        };
        let strange = |found: String| ConnectError::Strange {
            address: self.address.clone(),
            found,
        };
        let mut stream = self.connect().await.map_err(io)?;
        stream.set_nodelay(true).map_err(io)?;
        let local = stream.local_addr().map_err(io)?;
        stream.write_all(&self.packet()).await.map_err(io)?;
        let mut connection = Connection::new(stream);
        let Connack {
            code,
            session_present,
        } = loop {
            let connack = connection.take(|packet| match packet {
                Packet::Connack(connack) => Ok(connack),
                other => Err(format!("{other:?}")),
            });
            if let Some(connack) = connack.and_then(Option::transpose).map_err(strange)? {
                break connack;
            }
            if connection.read().await.map_err(io)? == 0 {
                return Err(io(std::io::ErrorKind::UnexpectedEof.into()));
            }
        };
        if code != ConnackCode::Accepted {
            return Err(ConnectError::Refused { code });
        }
        let session = self.session.clone().unwrap_or_default();
        session.connection_ended();
        // The first read notices a failed write.
        let _ended = connection.stream().write_all(&session.resend()).await;
        Ok(Client::start(
            local,
            connection,
            session,
            session_present,
            self.keep_alive,
        ))
    }
}
