//! One server certificate with its key and the names that it is shown for.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use mainstay_files::{
    pem,
    x509::{Fields, not_after},
};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};

/// Where a server certificate comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate with its chain, PEM.
    pub certificate: PathBuf,
    /// Its private key, PEM.
    pub key: PathBuf,
    /// The server names that it is shown for, `*.` for one label of any name; none: its DNS names.
    pub names: Vec<String>,
}

impl CertificateFiles {
    /// Reads certificate and key, and checks that they belong together. Gives the earliest end of a certificate in
    /// the chain, in seconds since 1970, if that can be read.
    ///
    /// # Errors
    ///
    /// A file that cannot be read or used, named.
    pub fn check(&self) -> Result<Option<i64>, ConfigError> {
        KeyPair::read(self).map(|pair| pair.not_after)
    }
}

/// A server certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The certificate file cannot be read or holds no certificate.
    #[error("cannot read certificates from {}", path.display())]
    Certificate {
        path: PathBuf,
        #[source]
        source: pem::Error,
    },
    /// The key file cannot be read or holds no key.
    #[error("cannot read the private key from {}", path.display())]
    Key {
        path: PathBuf,
        #[source]
        source: pem::Error,
    },
    /// The key is of a kind that no server can use.
    #[error("cannot use the private key in {}", path.display())]
    KeyKind {
        path: PathBuf,
        #[source]
        source: rustls::Error,
    },
    /// What is in the certificate file is no certificate.
    #[error("the first certificate in {} is not an X.509 certificate", path.display())]
    Unreadable { path: PathBuf },
    /// Certificate and key do not belong together.
    #[error("the key in {} does not match the certificate in {}", key.display(), certificate.display())]
    Mismatch { certificate: PathBuf, key: PathBuf },
    /// No certificate was given.
    #[error("a TLS server needs a certificate")]
    None,
    /// rustls refuses the configuration.
    #[error("invalid TLS configuration")]
    Unusable(#[source] rustls::Error),
    /// The system gave no randomness for the ticket keys.
    #[error("cannot generate session ticket keys")]
    Tickets(#[source] rustls::Error),
}

/// A certificate that was read.
#[derive(Clone, Debug)]
pub(super) struct KeyPair {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) names: Vec<String>,
    /// When the first certificate of its chain ends, in seconds since 1970, if that can be read.
    pub(super) not_after: Option<i64>,
}

impl KeyPair {
    pub(super) fn read(files: &CertificateFiles) -> Result<Self, ConfigError> {
        let chain = pem::certificates_of_file(&files.certificate).map_err(|source| {
            ConfigError::Certificate {
                path: files.certificate.clone(),
                source,
            }
        })?;
        let key = pem::key_of_file(&files.key).map_err(|source| ConfigError::Key {
            path: files.key.clone(),
            source,
        })?;
        Self::new(chain, &key, files)
    }

    /// Makes it of a chain and a key, which `files` names in errors.
    pub(super) fn new(
        chain: Vec<CertificateDer<'static>>,
        key: &PrivateKeyDer<'_>,
        files: &CertificateFiles,
    ) -> Result<Self, ConfigError> {
        let (certificate, key_path): (&Path, &Path) = (&files.certificate, &files.key);
        let key = rustls::crypto::ring::sign::any_supported_type(key).map_err(|source| {
            ConfigError::KeyKind {
                path: key_path.to_owned(),
                source,
            }
        })?;
        // By fields of our own: rustls' comparison parses strictly, and refuses version 1.
        let leaf = chain.first().and_then(|leaf| Fields::of(leaf));
        let fields = leaf.ok_or_else(|| ConfigError::Unreadable {
            path: certificate.to_owned(),
        })?;
        if key.public_key().is_some_and(|own| *own != *fields.key) {
            return Err(ConfigError::Mismatch {
                certificate: certificate.to_owned(),
                key: key_path.to_owned(),
            });
        }
        let names = if files.names.is_empty() {
            fields.dns_names()
        } else {
            files.names.iter().map(|n| n.to_ascii_lowercase()).collect()
        };
        // Clients may refuse a chain of which one certificate has ended.
        let not_after = chain.iter().filter_map(|one| not_after(one)).min();
        Ok(Self {
            certified: Arc::new(CertifiedKey::new(chain, key)),
            names,
            not_after,
        })
    }
}
