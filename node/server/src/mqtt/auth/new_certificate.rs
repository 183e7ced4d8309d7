//! A client certificate as it is added to a principal: is it one, and can a handshake prove it.
//!
//! Whoever adds certificates (API, import) asks [`check`] first, so that a client can log in with what is stored. Chain, dates,
//! names and version are not looked at. Whose it is, is the catalog's matter.

use mainstay_core::{
    state::catalog::{self, CertificateText, Fingerprint, ShownFingerprint},
    time::WallTime,
};
use mainstay_files::{pem, text};
use ring::digest::{self, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use rustls::pki_types::pem::SectionKind;

use crate::runtime::tls::{self, KeyKind};

/// The longest text or DER that is looked at. Real ones have 1 to 4 KiB, and a longer one would not fit the bound
/// of a handshake either.
pub(crate) const MAX_BYTES: usize = 16 * 1024;

/// The first byte of DER: a sequence. No PEM begins with it but after it ("0" in a text before the block).
const DER_START: u8 = 0x30;

/// A certificate that can log in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Its bytes.
    pub der: Vec<u8>,
    /// SHA-256 of them, by which it is found.
    pub fingerprint: Fingerprint,
    /// SHA-1 of them, which the API shows and nothing trusts.
    pub shown: ShownFingerprint,
    /// The kind of its key.
    pub kind: KeyKind,
}

impl Certificate {
    /// As the catalog keeps it.
    pub fn into_stored(self, created_at: WallTime) -> catalog::Certificate {
        catalog::Certificate {
            fingerprint: self.fingerprint,
            shown: self.shown,
            der: self.der.into(),
            created_at,
        }
    }

    /// What the catalog keeps of the text that was given, so that it can be returned as it was: nothing where
    /// [`pem::write_certificates`] makes the same of the DER.
    pub fn stored_text(&self, given: &str) -> Option<CertificateText> {
        let is_other = given != pem::write_certificates(&[&self.der]);
        is_other.then(|| CertificateText {
            fingerprint: self.fingerprint,
            text: given.into(),
        })
    }
}

/// Why it cannot be added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCertificate {
    #[error("the certificate is empty")]
    Empty,
    /// It is above [`MAX_BYTES`].
    #[error("the certificate has {bytes} bytes; it must have at most {MAX_BYTES}")]
    TooLong {
        /// Its bytes.
        bytes: usize,
    },
    /// Neither PEM nor DER.
    #[error("not a certificate: expected PEM with one CERTIFICATE block, or DER")]
    Garbage,
    /// A block that does not end, or is not base64.
    #[error("malformed PEM: {why}")]
    Pem { why: String },
    /// A secret that should not have been sent.
    #[error("a private key, not a certificate; it should stay on the device")]
    PrivateKey,
    /// Another thing in PEM.
    #[error("the PEM holds {what}, not a certificate")]
    Other { what: &'static str },
    /// A chain, or several certificates.
    #[error("{count} certificates; expected one, that of the device without its chain")]
    Several { count: usize },
    /// Its key cannot be proven, or it is no certificate.
    #[error(transparent)]
    Key(#[from] tls::UnsupportedCertificate),
}

/// Checks a certificate as PEM or DER.
///
/// # Errors
///
/// [`InvalidCertificate`], which names what it is instead, or the kind of key and why it cannot be used.
pub fn check(pem_or_der: &[u8]) -> Result<Certificate, InvalidCertificate> {
    if pem_or_der.trim_ascii().is_empty() {
        return Err(InvalidCertificate::Empty);
    }
    if pem_or_der.len() > MAX_BYTES {
        let bytes = pem_or_der.len();
        return Err(InvalidCertificate::TooLong { bytes });
    }
    let der = if pem_or_der[0] == DER_START && !is_pem(pem_or_der) {
        pem_or_der.to_vec()
    } else {
        only_block(pem_or_der)?
    };
    let kind = tls::key_kind(&der)?;
    let (mut sha256, mut sha1) = ([0; 32], [0; 20]);
    sha256.copy_from_slice(digest::digest(&SHA256, &der).as_ref());
    sha1.copy_from_slice(digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, &der).as_ref());
    Ok(Certificate {
        der,
        fingerprint: Fingerprint(sha256),
        shown: ShownFingerprint(sha1),
        kind,
    })
}

/// Whether a block begins somewhere.
fn is_pem(bytes: &[u8]) -> bool {
    text::decode_lossy(bytes).contains("-----BEGIN ")
}

/// The one certificate among the blocks; text before and after is no harm.
fn only_block(text: &[u8]) -> Result<Vec<u8>, InvalidCertificate> {
    if !is_pem(text) {
        return Err(InvalidCertificate::Garbage);
    }
    let blocks = pem::blocks(text).map_err(|error| match error {
        pem::Error::Encrypted { .. } => InvalidCertificate::PrivateKey,
        error => InvalidCertificate::Pem {
            why: error.to_string(),
        },
    })?;
    // Even beside a certificate: it should not have been sent.
    if blocks.iter().any(pem::Block::is_private_key) {
        return Err(InvalidCertificate::PrivateKey);
    }
    let (certificates, others): (Vec<_>, Vec<_>) =
        blocks.into_iter().partition(pem::Block::is_certificate);
    match (certificates.len(), certificates.into_iter().next()) {
        (1, Some(certificate)) => Ok(certificate.der),
        (0, _) => Err(InvalidCertificate::Other {
            what: match others.first().and_then(pem::Block::kind) {
                Some(SectionKind::PublicKey) => "a public key",
                Some(SectionKind::Csr) => "a certificate request",
                Some(SectionKind::Crl) => "a revocation list",
                _ => "a block of another kind",
            },
        }),
        (count, _) => Err(InvalidCertificate::Several { count }),
    }
}
