//! The server's side of a client connection's TLS.

use std::sync::Arc;

use mainstay_files::crypto;
use rustls::{
    ServerConfig,
    server::{Accepted, Acceptor},
};

use super::{
    ConfigError,
    server_certificates::{ClientAuth, ServerCertificates},
};
use crate::runtime::tls::client_verifier::ExpiredPolicy;

/// Type, version and length.
const RECORD_HEADER: usize = 5;

/// What a handshake and the login behind it need; a clone is cheap.
#[derive(Clone, Debug)]
pub struct TlsServer {
    config: Arc<ServerConfig>,
    /// See [`crypto::provider_without_p384`].
    without_p384: Arc<ServerConfig>,
    pub(super) certificates: ServerCertificates,
    client_auth: ClientAuth,
    pub(super) expired: ExpiredPolicy,
    // Each connection has one: a larger number would cost it the next size of allocation.
    max_record_bytes: u16,
}

impl TlsServer {
    /// A listener that asks for client certificates and needs none; no record that it sends has more than
    /// `max_record_bytes` of plain text.
    ///
    /// # Errors
    ///
    /// [`ConfigError`].
    pub fn new(
        certificates: &ServerCertificates,
        expired: ExpiredPolicy,
        max_record_bytes: usize,
    ) -> Result<Self, ConfigError> {
        Self::with_client_auth(certificates, ClientAuth::Offered, expired, max_record_bytes)
    }

    /// As [`Self::new`]. Each server has its own ticket keys, so a client cannot resume the session of another one.
    ///
    /// # Errors
    ///
    /// [`ConfigError`].
    pub fn with_client_auth(
        certificates: &ServerCertificates,
        client_auth: ClientAuth,
        expired: ExpiredPolicy,
        max_record_bytes: usize,
    ) -> Result<Self, ConfigError> {
        let mut config = certificates.config_with(crypto::provider(), &[], client_auth)?;
        // rustls counts the header with it, and what encryption adds not.
        config.max_fragment_size = Some(max_record_bytes + RECORD_HEADER);
        let without_p384 = certificates.without_p384(&config, client_auth)?;
        Ok(Self {
            config: Arc::new(config),
            without_p384: Arc::new(without_p384),
            certificates: certificates.clone(),
            client_auth,
            expired,
            max_record_bytes: u16::try_from(max_record_bytes).unwrap_or(u16::MAX),
        })
    }

    pub(crate) fn client_auth(&self) -> ClientAuth {
        self.client_auth
    }

    /// `hello` is what the client has sent so far.
    pub(super) fn config(&self, hello: &[u8]) -> Arc<ServerConfig> {
        match peek_hello(hello).map(|hello| crypto::needs_p384(&hello.client_hello())) {
            Some(false) => self.without_p384.clone(),
            Some(true) | None => self.config.clone(),
        }
    }

    pub(super) fn max_record_bytes(&self) -> u16 {
        self.max_record_bytes
    }
}

/// Parses a ClientHello without starting a handshake. `None` if it is incomplete or malformed.
pub(crate) fn peek_hello(mut bytes: &[u8]) -> Option<Accepted> {
    let mut acceptor = Acceptor::default();
    // Each read takes at most 4 KiB, which a ticket with a client's certificate chain can exceed.
    while acceptor.read_tls(&mut bytes).ok()? > 0 {
        if let Some(accepted) = acceptor.accept().ok()? {
            return Some(accepted);
        }
    }
    None
}
