//! A node's identity among nodes: the cluster's CA, the node's certificate and key.
//!
//! Loaded at start by `commands::serve`, and read again when the files change; channels, links and server take what is newest for
//! each connection. The key is never logged.

use std::{
    convert::Infallible,
    fmt, fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use mainstay_files::crypto::{provider, provider_without_p384};
use mainstay_files::pem;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::Resumption,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
};
use tokio::sync::watch;

use super::{
    error::Error,
    node_names::{NodeVerifier, names},
    stream::PROTOCOL,
};
use crate::runtime::{
    tasks::sleep_aligned,
    tls::{self, Changes, metrics},
};

/// The protocol of calls in the handshake.
const CALLS: &[u8] = b"h2";
/// Between two looks at the files. A change is taken at the second look that sees it.
const LOOK: Duration = Duration::from_secs(2);
/// CA certificates that are trusted though the file does not hold them any more. More changes of the CA than this in
/// one life of a process are not to be expected; the oldest is forgotten.
const FORMER_ROOTS: usize = 8;
/// The labels of the two files' certificates in metrics.
const OWN: &str = "cluster";
const CA: &str = "cluster_ca";

/// Where the identity lies; PEM files. The CA is of the cluster alone: whoever holds a certificate of it and
/// a node's name is that node.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The certificates of the cluster's CA; several while it changes.
    pub ca_file: PathBuf,
    /// The node's certificate, which names the node, and its chain.
    pub certificate_file: PathBuf,
    /// The node's private key.
    pub key_file: PathBuf,
    /// Certificates may have `NAME.DOMAIN` for the node NAME, and so `*.DOMAIN` for all nodes.
    #[serde(default)]
    pub domain: Option<String>,
}

/// A loaded identity; a clone is the same, also after it was read again.
#[derive(Clone)]
pub struct Credentials {
    shared: Arc<Shared>,
}

struct Shared {
    name: String,
    files: Identity,
    changes: Mutex<Changes>,
    newest: ArcSwap<LoadedFiles>,
}

/// What the files held at one time, and TLS made of it.
struct LoadedFiles {
    /// All that are trusted: those of the file, then former ones, the newest first.
    roots: Vec<CertificateDer<'static>>,
    /// When the first certificate of the CA file ends, and the first of the node's chain; in seconds since 1970.
    ends: [Option<i64>; 2],
    calls: Arc<ClientConfig>,
    links: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl Identity {
    /// Reads the files and checks that the certificate names `name`.
    ///
    /// # Errors
    ///
    /// A file that cannot be read, holds no certificate, or names another node.
    pub fn load(&self, name: &str) -> Result<Credentials, Error> {
        let files = [&self.ca_file, &self.certificate_file, &self.key_file];
        let changes = Changes::new(files.map(Clone::clone).into());
        let loaded = self.read(name, &[])?;
        Ok(Credentials {
            shared: Arc::new(Shared {
                name: name.to_owned(),
                files: self.clone(),
                changes: Mutex::new(changes),
                newest: ArcSwap::from_pointee(loaded),
            }),
        })
    }

    /// Whether the files can be used by a node of this name, and a node that has the same CA will still accept them
    /// after `time`.
    pub fn is_good_for(&self, name: &str, time: Duration) -> bool {
        let is_accepted = || {
            self.read(name, &[]).ok()?;
            let trusted = pem::certificates_of_file(&self.ca_file).ok()?;
            let chain = pem::certificates_of_file(&self.certificate_file).ok()?;
            let (own, between) = chain.split_first()?;
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            let verifier =
                WebPkiClientVerifier::builder_with_provider(roots.into(), provider().into())
                    .build()
                    .ok()?;
            let now = UnixTime::now().as_secs();
            let then = now.saturating_add(time.as_secs());
            // A CA certificate that has ended is still trusted by rustls; people who see its end would not expect it.
            let mut all = trusted.iter().chain(&chain);
            let lasts =
                all.all(|one| tls::not_after(one).is_none_or(|end| end > then.cast_signed()));
            let at = UnixTime::since_unix_epoch(Duration::from_secs(now));
            let accepted = verifier.verify_client_cert(own, between, at).is_ok();
            Some(lasts && accepted)
        };
        is_accepted().unwrap_or(false)
    }

    fn read(&self, name: &str, former: &[CertificateDer<'static>]) -> Result<LoadedFiles, Error> {
        let ca = read("the CA certificate", &self.ca_file)?;
        let mut roots = certificates("CA certificate", &self.ca_file, &ca)?;
        let certificate = read("the node certificate", &self.certificate_file)?;
        let chain = certificates("node certificate", &self.certificate_file, &certificate)?;
        let domain = self.domain.as_deref();
        if !chain.first().is_some_and(|own| names(own, name, domain)) {
            let path = self.certificate_file.clone();
            return Err(Error::WrongName {
                path,
                name: name.to_owned(),
                domain: self.domain.clone(),
            });
        }
        let key = read("the node key", &self.key_file)?;
        let key = pem::key(&key).map_err(|source| Error::BadFile {
            what: "node key",
            path: self.key_file.clone(),
            source,
        })?;
        let ends = [
            roots.iter().filter_map(|root| tls::not_after(root)).min(),
            chain.iter().filter_map(|one| tls::not_after(one)).min(),
        ];
        let former = former.iter().filter(|root| !roots.contains(root)).cloned();
        let former: Vec<_> = former.take(FORMER_ROOTS).collect();
        roots.extend(former);
        LoadedFiles::new(roots, ends, &chain, &key, domain)
    }
}

impl LoadedFiles {
    fn new(
        roots: Vec<CertificateDer<'static>>,
        ends: [Option<i64>; 2],
        chain: &[CertificateDer<'static>],
        key: &PrivateKeyDer<'static>,
        domain: Option<&str>,
    ) -> Result<Self, Error> {
        // For libraries that take the provider of the process. It fails if this one is installed already.
        let _ = provider().install_default();
        let mut trusted = RootCertStore::empty();
        for root in &roots {
            let unusable = |source| unusable("the CA certificate", source);
            trusted.add(root.clone()).map_err(unusable)?;
        }
        let trusted = Arc::new(trusted);
        let client = |protocol: &[u8]| -> Result<Arc<ClientConfig>, Error> {
            let verifier = NodeVerifier::new(trusted.clone(), domain)?;
            let mut config = ClientConfig::builder_with_provider(provider().into())
                .with_safe_default_protocol_versions()
                .map_err(|source| unusable("the TLS versions", source))?
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
                .with_client_auth_cert(chain.to_vec(), key.clone_key())
                .map_err(|source| unusable("the node's identity", source))?;
            config.alpn_protocols = vec![protocol.to_vec()];
            // Each connection proves both certificates anew: one that has ended is not taken for what it was.
            config.resumption = Resumption::disabled();
            Ok(Arc::new(config))
        };
        let (calls, links) = (client(CALLS)?, client(PROTOCOL)?);
        // A client without a certificate of the CA is refused in the handshake.
        let verifier =
            WebPkiClientVerifier::builder_with_provider(trusted.clone(), provider().into())
                .build()
                .map_err(|source| Error::Unusable {
                    what: "the CA certificate",
                    source: Box::new(source),
                })?;
        let mut server = ServerConfig::builder_with_provider(provider_without_p384().into())
            .with_safe_default_protocol_versions()
            .map_err(|source| unusable("the TLS versions", source))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.to_vec(), key.clone_key())
            .map_err(|source| unusable("the node's identity", source))?;
        server.alpn_protocols = vec![PROTOCOL.to_vec(), CALLS.to_vec()];
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            roots,
            ends,
            calls,
            links,
            server: Arc::new(server),
        })
    }

    fn show_ends(&self) {
        let [ca, own] = self.ends;
        metrics::certificate_ends(CA, ca);
        metrics::certificate_ends(OWN, own);
    }
}

impl Credentials {
    /// The name of this node.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// The domain in which certificates may have the names of nodes.
    pub(super) fn domain(&self) -> Option<&str> {
        self.shared.files.domain.as_deref()
    }

    /// TLS for calls to other nodes, as the files are now.
    pub(super) fn calls(&self) -> Arc<ClientConfig> {
        self.shared.newest.load().calls.clone()
    }

    /// The same for links.
    pub(super) fn links(&self) -> Arc<ClientConfig> {
        self.shared.newest.load().links.clone()
    }

    /// The same for the server of both.
    pub(super) fn server(&self) -> Arc<ServerConfig> {
        self.shared.newest.load().server.clone()
    }

    /// Reads the files again; new connections use what they hold now, those that stand go on. A CA that was trusted
    /// stays so until the process ends: other nodes may show its certificates for a while.
    ///
    /// # Errors
    ///
    /// As [`Identity::load`]; the old identity then stays.
    #[cfg(test)]
    pub(crate) fn reload(&self) -> Result<(), Error> {
        self.changes().begin();
        self.read_again()
    }

    fn read_again(&self) -> Result<(), Error> {
        let shared = &self.shared;
        let former = shared.newest.load();
        let loaded = shared.files.read(&shared.name, &former.roots)?;
        shared.newest.store(Arc::new(loaded));
        Ok(())
    }

    fn changes(&self) -> MutexGuard<'_, Changes> {
        let changes = self.shared.changes.lock();
        changes.unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks at the files every few seconds and reads them again when they have changed, and at once when `asked` changes,
    /// which it does on SIGHUP; for a task of its own.
    ///
    /// # Errors
    ///
    /// None; it never ends.
    pub async fn watch(self, mut asked: watch::Receiver<()>) -> Result<(), Infallible> {
        self.shared.newest.load().show_ends();
        loop {
            let asked = tokio::select! {
                () = sleep_aligned(LOOK) => false,
                Ok(()) = asked.changed() => true,
            };
            let this = self.clone();
            // A reading that panicked has said so, and the next look comes.
            let _ = tokio::task::spawn_blocking(move || this.look(asked)).await;
        }
    }

    fn look(&self, asked: bool) {
        if asked {
            self.changes().begin();
        } else if !self.changes().have_settled() {
            return;
        }
        let read = self.read_again();
        if !self.changes().is_news(&read) {
            return;
        }
        metrics::certificates_reloaded(OWN, read.is_ok());
        match read {
            Ok(()) => {
                self.shared.newest.load().show_ends();
                tracing::info!("certificates between nodes read again");
            }
            Err(error) => tracing::error!(
                error = %crate::runtime::causes::WithCauses(&error),
                "cannot reload the peer certificates; keeping the current ones"
            ),
        }
    }
}

fn unusable(what: &'static str, source: rustls::Error) -> Error {
    Error::Unusable {
        what,
        source: Box::new(source),
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("name", &self.name())
            .finish_non_exhaustive()
    }
}

fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::ReadFile {
        what,
        path: path.to_owned(),
        source,
    })
}

fn certificates(
    what: &'static str,
    path: &Path,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, Error> {
    pem::certificates(text).map_err(|source| Error::BadFile {
        what,
        path: path.to_owned(),
        source,
    })
}
