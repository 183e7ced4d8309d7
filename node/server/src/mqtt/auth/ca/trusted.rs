//! Validates the CA certificates of an issuer before they are stored.

use bytes::Bytes;
use mainstay_files::{pem, x509::Fields};

use super::field::common_name;
use crate::runtime::tls::{self, UnsupportedCertificate};

/// Of DER. An issuer must fit one log entry, and each login reads all its certificates.
const MAX_BYTES: usize = 48 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum InvalidCa {
    #[error("expected PEM with CA certificates: {0}")]
    Pem(pem::Error),
    #[error("it contains a private key, which must stay with the CA; expected only certificates")]
    PrivateKey,
    #[error("the certificates have {0} bytes of DER; the limit is {MAX_BYTES}")]
    TooLong(usize),
    #[error("certificate {number}: {why}")]
    Key {
        number: usize,
        why: UnsupportedCertificate,
    },
    #[error("certificate {number}: malformed ({why})")]
    Malformed { number: usize, why: webpki::Error },
    #[error(
        "certificate {number} ({name}) is not a CA certificate; expected basicConstraints with CA:TRUE"
    )]
    NotCa { number: usize, name: String },
}

/// The DER of each certificate, without duplicates.
///
/// # Errors
///
/// [`InvalidCa`].
pub fn read_trusted(text: &str) -> Result<Vec<Bytes>, InvalidCa> {
    if text.contains("PRIVATE KEY-----") {
        return Err(InvalidCa::PrivateKey);
    }
    let certificates = pem::certificates(text.as_bytes()).map_err(InvalidCa::Pem)?;
    let bytes = certificates.iter().map(|der| der.len()).sum();
    if bytes > MAX_BYTES {
        return Err(InvalidCa::TooLong(bytes));
    }
    let mut trusted = Vec::new();
    for (der, number) in certificates.iter().zip(1..) {
        let unsupported = |why| InvalidCa::Key { number, why };
        tls::key_kind(der).map_err(unsupported)?;
        let fields =
            Fields::of(der).ok_or_else(|| unsupported(UnsupportedCertificate::Unreadable))?;
        // Old roots have no basicConstraints.
        if !fields.is_ca().unwrap_or(fields.subject == fields.issuer) {
            let name = common_name(fields.subject);
            return Err(InvalidCa::NotCa { number, name });
        }
        webpki::anchor_from_trusted_cert(der)
            .map_err(|why| InvalidCa::Malformed { number, why })?;
        let der = Bytes::copy_from_slice(der);
        if !trusted.contains(&der) {
            trusted.push(der);
        }
    }
    Ok(trusted)
}
