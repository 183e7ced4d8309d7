//! rustls' questions about client certificates.

use super::subject_key::{SCHEMES, SubjectKey, UnprovenKey, Version};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};

/// The longest chain that a client may send: as long as a certificate that can be registered. It is kept in
/// memory while the connection lasts, and it is in the ticket for its resumption.
const CHAIN_BYTES: usize = 16 * 1024;

/// What becomes of a client certificate that has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExpiredPolicy {
    /// It counts: devices in the field outlive their certificates.
    #[default]
    Accepted,
    /// It is [`ClientCertificate::Unproven`](super::ClientCertificate::Unproven).
    Refused,
}

/// rustls' questions about client certificates.
#[derive(Debug)]
pub(super) struct AnyCertificate;

impl AnyCertificate {
    fn verify(
        version: Version,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !SCHEMES.contains(&signed.scheme) {
            return Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        }
        // Nothing can be proven of such a key; `judge` says so of the same bytes.
        let Ok(key) = SubjectKey::of(certificate) else {
            return Ok(HandshakeSignatureValid::assertion());
        };
        match key.verify(version, signed.scheme, message, signed.signature()) {
            Ok(()) => Ok(HandshakeSignatureValid::assertion()),
            Err(UnprovenKey::Scheme) => {
                Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into())
            }
            Err(UnprovenKey::Signature) => Err(CertificateError::BadSignature.into()),
        }
    }
}

impl ClientCertVerifier for AnyCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // With a hint clients would send only what comes from there.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let rest: usize = intermediates.iter().map(|one| one.len()).sum();
        if end_entity.len() + rest > CHAIN_BYTES {
            return Err(CertificateError::BadEncoding.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Self::verify(Version::Tls12, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Self::verify(Version::Tls13, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SCHEMES.to_vec()
    }
}
