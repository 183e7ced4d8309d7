//! The client's side of TLS. It accepts any certificate of a server, since only speed is measured.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::ResolvesClientCert;
use rustls::crypto::ring::kx_group;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
struct NoVerify;
impl ServerCertVerifier for NoVerify {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

#[expect(deprecated, reason = "the broker has no post-quantum key exchange either")]
fn provider() -> rustls::crypto::CryptoProvider {
    // Only the cheap curves, so that all brokers are measured with X25519. By default, rustls proposes P-384.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    rustls::crypto::CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() }
}

/// A client certificate and its key, PEM files.
pub struct ClientCertificate<'a> {
    pub certificate: &'a str,
    pub key: &'a str,
}

/// Sends one certificate, whatever it is: rustls' own way parses it and refuses some.
#[derive(Debug)]
struct Sends(Arc<CertifiedKey>);
impl ResolvesClientCert for Sends {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }
    fn has_certs(&self) -> bool {
        true
    }
}

/// Client side of TLS that accepts any certificate. Without `resume` each handshake is a full one.
pub fn tls_config(resume: bool, own: Option<ClientCertificate<'_>>) -> Result<Arc<ClientConfig>, String> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NoVerify));
    let mut c = match own {
        None => builder.with_no_client_auth(),
        Some(ClientCertificate { certificate, key }) => {
            let chain = CertificateDer::pem_file_iter(certificate)
                .and_then(Iterator::collect)
                .map_err(|e| format!("--certificate {certificate}: {e}"))?;
            let der = PrivateKeyDer::from_pem_file(key).map_err(|e| format!("--key {key}: {e}"))?;
            let signer = any_supported_type(&der).map_err(|e| format!("--key {key}: {e}"))?;
            builder.with_client_cert_resolver(Arc::new(Sends(Arc::new(CertifiedKey::new(chain, signer)))))
        }
    };
    if !resume {
        c.resumption = rustls::client::Resumption::disabled();
    }
    Ok(Arc::new(c))
}
