//! The server certificates of one listener: read at start, read again when their files change.
//!
//! `commands::serve` makes one for each TLS listener and spawns its watch; every [`ServerConfig`] made here follows it. A set
//! that cannot be read never replaces one that could.

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, ring},
    server::NoServerSessionStorage,
};
use tokio::sync::watch;

use super::{
    changes::Changes,
    key_pair::{CertificateFiles, ConfigError, KeyPair},
    metrics,
    resolver::{Resolver, Table},
};
use crate::runtime::{tasks::sleep_aligned, tls::client_verifier::AnyCertificate};

/// Between two looks at the files. A change is taken at the second look that sees it, so that certificate and key
/// can be replaced one after the other.
const LOOK: Duration = Duration::from_secs(2);

/// The certificates of a listener; a clone is the same.
#[derive(Clone, Debug)]
pub struct ServerCertificates {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The listener's label in metrics and logs.
    listener: &'static str,
    files: Vec<CertificateFiles>,
    resolver: Arc<Resolver>,
    changes: Mutex<Changes>,
}

impl ServerCertificates {
    /// Reads them; the first is for clients that name no server.
    ///
    /// # Errors
    ///
    /// A file that cannot be read or used, named.
    pub fn load(listener: &'static str, files: Vec<CertificateFiles>) -> Result<Self, ConfigError> {
        let paths = files.iter().flat_map(|one| [&one.certificate, &one.key]);
        let changes = Changes::new(paths.cloned().collect());
        let table = read_all(&files)?;
        metrics::certificates_read(listener, table.not_after);
        let inner = Inner {
            listener,
            files,
            resolver: Arc::new(Resolver(ArcSwap::from_pointee(table))),
            changes: Mutex::new(changes),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// The server's side of TLS with these certificates, now and after each reload: TLS 1.2 and 1.3, tickets for
    /// resumption; with `client_auth` client certificates are asked for and none is needed.
    ///
    /// # Errors
    ///
    /// If the system gives no randomness for the ticket keys.
    pub fn config(
        &self,
        alpn: &[&[u8]],
        client_auth: ClientAuth,
    ) -> Result<Arc<ServerConfig>, ConfigError> {
        let config = self.config_with(mainstay_files::crypto::provider(), alpn, client_auth)?;
        Ok(Arc::new(config))
    }

    /// The counterpart of `config` for clients that do not need P-384. Each resumes the sessions of the other.
    ///
    /// # Errors
    ///
    /// As [`Self::config`].
    pub fn without_p384(
        &self,
        config: &ServerConfig,
        client_auth: ClientAuth,
    ) -> Result<ServerConfig, ConfigError> {
        let provider = mainstay_files::crypto::provider_without_p384();
        let mut cheap = self.config_with(provider, &[], client_auth)?;
        cheap.alpn_protocols.clone_from(&config.alpn_protocols);
        cheap.max_fragment_size = config.max_fragment_size;
        cheap.ticketer = Arc::clone(&config.ticketer);
        Ok(cheap)
    }

    pub(super) fn config_with(
        &self,
        provider: CryptoProvider,
        alpn: &[&[u8]],
        client_auth: ClientAuth,
    ) -> Result<ServerConfig, ConfigError> {
        let builder = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(ConfigError::Unusable)?;
        let builder = match client_auth {
            ClientAuth::Offered => builder.with_client_cert_verifier(Arc::new(AnyCertificate)),
            ClientAuth::Off => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(self.inner.resolver.clone());
        config.ticketer = ring::Ticketer::new().map_err(ConfigError::Tickets)?;
        // Whoever resumes has a ticket. Storing sessions for clients without one would take unbounded memory.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        // One ticket is enough for one client; each costs a record after the handshake.
        config.send_tls13_tickets = 1;
        config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(config)
    }

    /// Reads all files again, and goes on with the old certificates if one cannot be used.
    ///
    /// # Errors
    ///
    /// What cannot be used, named.
    #[cfg(test)]
    pub(crate) fn reload(&self) -> Result<(), ConfigError> {
        self.changes().begin();
        self.read_again().0
    }

    /// Reads all files; what came of it, and whether that is news.
    fn read_again(&self) -> (Result<(), ConfigError>, bool) {
        let read = read_all(&self.inner.files);
        let is_news = self.changes().is_news(&read);
        if is_news {
            metrics::certificates_reloaded(self.inner.listener, read.is_ok());
        }
        let used = read.map(|table| {
            metrics::certificates_read(self.inner.listener, table.not_after);
            self.inner.resolver.0.store(Arc::new(table));
        });
        (used, is_news)
    }

    /// Looks at the files every few seconds, and reads them again at once when `asked` changes, which it does on SIGHUP;
    /// for a task of its own.
    ///
    /// # Errors
    ///
    /// If a look panicked.
    pub async fn watch(self, mut asked: watch::Receiver<()>) -> io::Result<()> {
        loop {
            let asked = tokio::select! {
                () = sleep_aligned(LOOK) => false,
                Ok(()) = asked.changed() => true,
            };
            let this = self.clone();
            let looked = tokio::task::spawn_blocking(move || {
                if asked {
                    this.changes().begin();
                }
                if asked || this.changes().have_settled() {
                    this.reload_and_log();
                }
            });
            looked.await.map_err(io::Error::other)?;
        }
    }

    fn reload_and_log(&self) {
        let listener = self.inner.listener;
        match self.read_again() {
            (_, false) => {}
            (Ok(()), true) => tracing::info!(listener, "server certificates read again"),
            (Err(error), true) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::error!(
                    listener,
                    %error,
                    cause,
                    "cannot reload the server certificates; keeping the current ones"
                );
            }
        }
    }

    /// Such as `ECDSA, RSA`.
    pub(super) fn key_types(&self) -> String {
        self.inner.resolver.0.load().key_types()
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        let changes = self.inner.changes.lock();
        changes.unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether clients are asked for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// They are, and may have none.
    Offered,
    Off,
}

fn read_all(files: &[CertificateFiles]) -> Result<Table, ConfigError> {
    let pairs = files.iter().map(KeyPair::read);
    let pairs = pairs.collect::<Result<Vec<_>, _>>()?;
    if pairs.is_empty() {
        return Err(ConfigError::None);
    }
    Ok(Table::new(pairs))
}
