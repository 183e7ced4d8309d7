//! The proof that somebody has the private key of a certificate, outside a handshake.

use rustls::SignatureScheme;

use super::{
    KeyKind, UnsupportedCertificate,
    subject_key::{SubjectKey, Version},
};

/// Whether `signature` of `message` was made with the key of this certificate (DER): by RSA (PKCS #1) and ECDSA on P-256 with
/// SHA-256, by ECDSA on P-384 with SHA-384, or by Ed25519.
///
/// # Errors
///
/// If its key is of a kind that cannot be checked.
pub fn proves_key(
    certificate: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Result<bool, UnsupportedCertificate> {
    let key = SubjectKey::of(certificate)?;
    let scheme = match key.kind {
        KeyKind::Rsa { .. } => SignatureScheme::RSA_PKCS1_SHA256,
        KeyKind::P256 => SignatureScheme::ECDSA_NISTP256_SHA256,
        KeyKind::P384 => SignatureScheme::ECDSA_NISTP384_SHA384,
        KeyKind::Ed25519 => SignatureScheme::ED25519,
    };
    let verified = key.verify(Version::Tls12, scheme, message, signature);
    Ok(verified.is_ok())
}
