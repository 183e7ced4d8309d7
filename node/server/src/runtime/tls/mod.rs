//! TLS of client connections: server certificates, client certificates, and one connection's records on bytes.
//!
//! rustls' unbuffered API: a [`TlsSession`] holds keys and nothing else while the connection is idle; the caller
//! brings the buffers. `listener` shakes hands on the login runtime, `shards` goes on with the same session.
//! Nothing here touches a socket but `handshake`. Other TLS listeners take their configuration from
//! [`ServerCertificates`].

mod changes;
mod client_certificate;
mod client_verifier;
mod config;
mod diagnosis;
mod handshake;
mod key_pair;
mod key_proof;
pub mod metrics;
mod resolver;
mod server_certificates;
mod session;
mod subject_key;

#[cfg(test)]
mod client_certificate_test;
#[cfg(test)]
mod server_certificates_test;
#[cfg(test)]
mod session_test;
#[cfg(test)]
pub(crate) mod testing;

pub(crate) use changes::Changes;
#[cfg(test)]
pub(crate) use client_certificate::ProvenCertificate;
pub(crate) use client_certificate::{ClientCertificate, VouchedCertificate, key_kind};
pub use client_verifier::ExpiredPolicy;
pub use config::TlsServer;
pub(crate) use config::peek_hello;
pub(crate) use diagnosis::Diagnosis;
pub use handshake::HandshakeError;
pub(crate) use handshake::{TlsConnection, shake_hands};
pub use key_pair::{CertificateFiles, ConfigError};
pub use key_proof::proves_key;
pub use mainstay_files::x509::{dns_names, not_after};
pub use resolver::canonical_server_name;
pub use server_certificates::{ClientAuth, ServerCertificates};
pub use session::RecordError;
pub(crate) use session::{Progress, TlsSession};
pub(crate) use subject_key::public_key;
pub use subject_key::{KeyKind, UnsupportedCertificate};
