//! Explains a failed handshake to an operator.

use rustls::{AlertDescription as Alert, Error, InvalidMessage, PeerIncompatible as Incompatible};

use super::{HandshakeError, RecordError, TlsServer};
use crate::runtime::causes::WithCauses;

const TRUST: &str = "check that the client trusts the CA of the server certificate, and connects to a name in that certificate";
const LEGACY: &str =
    "update the client, or terminate TLS at a proxy; see \"Legacy TLS\" in the manual";

#[derive(Debug)]
pub(crate) struct Diagnosis {
    /// Ends with the words of the TLS library.
    pub cause: String,
    pub remedy: Option<&'static str>,
}

impl TlsServer {
    pub(crate) fn diagnose(&self, error: &HandshakeError) -> Diagnosis {
        let details = WithCauses(error).to_string();
        let HandshakeError::Records(RecordError::Tls(error)) = error else {
            // Many clients reject a certificate by closing the connection, without an alert.
            let is_closed = matches!(error, HandshakeError::Closed | HandshakeError::Socket(_));
            return Diagnosis {
                cause: details,
                remedy: is_closed.then_some(TRUST),
            };
        };
        match self.explain(error) {
            Some((cause, remedy)) => Diagnosis {
                cause: format!("{cause}: {details}"),
                remedy: Some(remedy),
            },
            None => Diagnosis {
                cause: details,
                remedy: None,
            },
        }
    }

    fn explain(&self, error: &Error) -> Option<(String, &'static str)> {
        // rustls has no variant for a resolver that found no certificate.
        let is_unresolved =
            matches!(error, Error::General(text) if text.contains("no server certificate"));
        if is_unresolved
            || matches!(
                error,
                Error::PeerIncompatible(
                    Incompatible::NoCipherSuitesInCommon | Incompatible::NoSignatureSchemesInCommon
                )
            )
        {
            let key_types = self.certificates.key_types();
            return Some((
                format!(
                    "no cipher suite of the client is supported with the server's key type ({key_types})"
                ),
                "the client needs ECDHE with AES-GCM or ChaCha20; if it offers only ECDHE-RSA, add an RSA certificate \
                 (`mainstay config certs --key-type rsa`)",
            ));
        }
        let (cause, remedy) = match error {
            Error::PeerIncompatible(
                Incompatible::Tls12NotOffered
                | Incompatible::Tls12NotOfferedOrEnabled
                | Incompatible::SupportedVersionsExtensionRequired
                | Incompatible::SignatureAlgorithmsExtensionRequired,
            ) => ("the client supports neither TLS 1.2 nor 1.3", LEGACY),
            Error::PeerIncompatible(_) => ("the client lacks a required TLS feature", LEGACY),
            Error::InvalidMessage(
                InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
            ) => (
                "the client does not use TLS",
                "enable TLS in the client, or connect it to a listener without TLS",
            ),
            Error::AlertReceived(Alert::CertificateExpired) => (
                "the client considers the server certificate expired",
                "renew the certificate, or correct the client's clock",
            ),
            Error::AlertReceived(
                Alert::UnknownCA
                | Alert::BadCertificate
                | Alert::CertificateUnknown
                | Alert::UnsupportedCertificate,
            ) => ("the client rejected the server certificate", TRUST),
            Error::InvalidCertificate(_) => (
                "the client certificate is unusable",
                "check that the client's key belongs to its certificate, and that its chain is at most 16 KiB",
            ),
            _ => return None,
        };
        Some((cause.to_owned(), remedy))
    }
}
