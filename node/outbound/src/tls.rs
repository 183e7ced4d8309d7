//! TLS client configurations: the trusted CAs and the client certificate.

use std::{path::Path, sync::Arc};

use rustls::{
    ClientConfig, ConfigBuilder, InconsistentKeys, RootCertStore,
    client::WantsClientCert,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::{CertifiedKey, SingleCertAndKey},
};

use crate::server_verifier::ServerVerifier;

/// Where distributions keep all CAs in one file: Debian and Alpine, Fedora, SUSE, BSD.
const BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// A configuration that lacks only the choice of a client certificate.
pub type TlsBuilder = ConfigBuilder<ClientConfig, WantsClientCert>;

/// The file with the system's CAs, if there is one.
pub fn system_bundle() -> Option<&'static Path> {
    BUNDLES
        .into_iter()
        .map(Path::new)
        .find(|bundle| bundle.exists())
}

/// Trusts servers whose certificates are among these, or signed by them. Without any, it trusts no server.
///
/// # Errors
/// If rustls refuses its own defaults.
pub fn trusting(authorities: Vec<CertificateDer<'static>>) -> Result<TlsBuilder, rustls::Error> {
    let provider = Arc::new(mainstay_files::crypto::provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions()?;
    Ok(match ServerVerifier::new(authorities, provider) {
        Ok(verifier) => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier)),
        Err(_) => builder.with_root_certificates(RootCertStore::empty()),
    })
}

/// Makes a configuration trust these instead, as [`trusting`] does. If none can be used, it stays as it is.
pub fn replace_authorities(config: &mut ClientConfig, authorities: Vec<CertificateDer<'static>>) {
    if let Ok(verifier) = ServerVerifier::new(authorities, Arc::clone(config.crypto_provider())) {
        let verifier = Arc::new(verifier);
        config.dangerous().set_certificate_verifier(verifier);
    }
}

/// Unlike rustls, it accepts an X.509 version 1 certificate, whose key it cannot compare.
///
/// # Errors
/// [`InconsistentKeys::KeyMismatch`], or that the type of the key is not supported.
pub fn with_client_certificate(
    builder: TlsBuilder,
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<ClientConfig, rustls::Error> {
    let certified = CertifiedKey::new(chain, rustls::crypto::ring::sign::any_supported_type(key)?);
    if let Err(error @ rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) =
        certified.keys_match()
    {
        return Err(error);
    }
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
}
