//! A connection before login: plain or TLS, with or without WebSocket, and what has arrived and not been used.

use std::{io, net::SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    bounds::{FIRST_BYTES, REFUSAL_TIMEOUT},
    socket::Socket,
};
use crate::{
    mqtt::websocket::{self, End, Violation},
    runtime::tls::{HandshakeError, TlsConnection, TlsSession},
};

/// What a refused client may still send before its socket is closed: closing on unread bytes resets the
/// connection, and the client might not see why. The longest CONNECT fits.
const REFUSED_BYTES: usize = 384 * 1024;

/// The connection. Its layer holds what was read (and decrypted, and taken out of frames) and not used.
pub(super) struct Pipe {
    socket: Socket,
    layer: Layer,
    /// Once the request for it was granted.
    websocket: Option<Box<websocket::Session>>,
}

enum Layer {
    Plain(Vec<u8>),
    Tls(Box<TlsConnection>),
}

impl Pipe {
    pub(super) fn plain(socket: Socket, first: Vec<u8>) -> Self {
        Self {
            socket,
            layer: Layer::Plain(first),
            websocket: None,
        }
    }

    pub(super) fn tls(socket: Socket, incoming: Box<TlsConnection>) -> Self {
        Self {
            socket,
            layer: Layer::Tls(incoming),
            websocket: None,
        }
    }

    /// The TLS session, if it has one.
    pub(super) fn session(&self) -> Option<&TlsSession> {
        match &self.layer {
            Layer::Plain(_) => None,
            Layer::Tls(incoming) => Some(&incoming.session),
        }
    }

    /// The server name of its TLS handshake.
    pub(super) fn server_name(&self) -> Option<&str> {
        match &self.layer {
            Layer::Plain(_) => None,
            Layer::Tls(incoming) => incoming.server_name.as_deref(),
        }
    }

    /// The plain bytes that are there.
    pub(super) fn bytes(&self) -> &[u8] {
        match &self.layer {
            Layer::Plain(bytes) => bytes,
            Layer::Tls(incoming) => &incoming.plain,
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.socket.has_ended()
    }

    /// Whether the client has closed, and certainly sent nothing after the first `used` bytes.
    pub(super) fn has_ended_after(&self, used: usize) -> bool {
        matches!(&self.layer, Layer::Plain(bytes) if bytes.len() == used)
            && self.socket.has_ended()
            && !self.socket.has_unread_bytes()
    }

    /// Reads once; false at the end of the stream.
    pub(super) async fn read_some(&mut self) -> Result<bool, HandshakeError> {
        if self.websocket.as_ref().is_some_and(|ws| ws.end().is_some()) {
            return Ok(false);
        }
        let had = self.bytes().len();
        let more = match &mut self.layer {
            Layer::Plain(bytes) => {
                bytes.reserve(FIRST_BYTES);
                self.socket.read(bytes).await? > 0
            }
            Layer::Tls(incoming) => incoming.read_some(self.socket.registered()?).await?,
        };
        self.take_frames(had);
        Ok(more)
    }

    /// Grants the request in the first `used` bytes: from here on frames come and go.
    pub(super) async fn upgrade(
        &mut self,
        used: usize,
        answer: &[u8],
    ) -> Result<(), HandshakeError> {
        self.send(answer).await?;
        self.websocket = Some(Box::default());
        self.buffer().drain(..used);
        // A long request no longer counts against the budget.
        self.buffer().shrink_to(FIRST_BYTES);
        self.take_frames(0);
        Ok(())
    }

    /// Whether frames come and go.
    pub(super) fn is_websocket(&self) -> bool {
        self.websocket.is_some()
    }

    /// What the client's frames broke, if they did.
    pub(super) fn violation(&self) -> Option<&Violation> {
        match self.websocket.as_ref()?.end()? {
            End::Violation(rule) => Some(rule),
            End::Closed => None,
        }
    }

    /// Replaces frames behind the first `had` bytes by what they carry.
    fn take_frames(&mut self, had: usize) {
        if let Some(mut websocket) = self.websocket.take() {
            let bytes = self.buffer();
            let length = websocket.receive(&mut bytes[had..]);
            bytes.truncate(had + length);
            self.websocket = Some(websocket);
        }
    }

    fn buffer(&mut self) -> &mut Vec<u8> {
        match &mut self.layer {
            Layer::Plain(bytes) => bytes,
            Layer::Tls(incoming) => &mut incoming.plain,
        }
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), HandshakeError> {
        let stream = self.socket.registered()?;
        match &mut self.layer {
            Layer::Plain(_) => Ok(stream.write_all(bytes).await?),
            Layer::Tls(incoming) => incoming.send(stream, bytes).await,
        }
    }

    /// Sends the last bytes of a refused connection, and lets the client read them.
    pub(super) async fn refuse(mut self, answer: &[u8]) {
        // What was read no longer counts against the budget.
        *self.buffer() = Vec::new();
        // Whatever fails here, the connection is over.
        let _ = tokio::time::timeout(REFUSAL_TIMEOUT, self.try_refuse(answer)).await;
    }

    async fn try_refuse(&mut self, answer: &[u8]) -> Result<(), HandshakeError> {
        if let Some(websocket) = &self.websocket {
            let mut frames = Vec::new();
            websocket.send_last(answer, &mut frames);
            self.send(&frames).await?;
        } else {
            self.send(answer).await?;
        }
        let stream = self.socket.registered()?;
        if let Layer::Tls(incoming) = &mut self.layer {
            let mut end = Vec::new();
            incoming.session.send_end(&mut end);
            stream.write_all(&end).await?;
        }
        stream.shutdown().await?;
        let mut dropped = [0; 1024];
        let mut total = 0;
        while total < REFUSED_BYTES {
            match stream.read(&mut dropped).await? {
                0 => break,
                bytes => total += bytes,
            }
        }
        Ok(())
    }

    /// Takes it apart for a shard, without the first `used` plain bytes.
    pub(super) fn into_parts(self, used: usize) -> io::Result<ConnectionParts> {
        let stream = self.socket.into_std()?;
        let (tls, mut plain, cipher) = match self.layer {
            Layer::Plain(plain) => (None, plain, Vec::new()),
            Layer::Tls(incoming) => {
                let TlsConnection {
                    session,
                    cipher,
                    plain,
                    ..
                } = *incoming;
                (Some(session), plain, cipher)
            }
        };
        plain.drain(..used.min(plain.len()));
        // Mostly nothing is left, and then no memory either.
        plain.shrink_to_fit();
        let cipher = if cipher.is_empty() {
            Vec::new()
        } else {
            cipher
        };
        Ok(ConnectionParts {
            stream,
            tls,
            websocket: self.websocket,
            plain,
            cipher,
        })
    }
}

/// What a shard gets of a connection.
pub(super) struct ConnectionParts {
    pub(super) stream: std::net::TcpStream,
    pub(super) tls: Option<TlsSession>,
    pub(super) websocket: Option<Box<websocket::Session>>,
    pub(super) plain: Vec<u8>,
    pub(super) cipher: Vec<u8>,
}

/// The address as people know it: an IPv4 client of an IPv6 socket is an IPv4 client.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
