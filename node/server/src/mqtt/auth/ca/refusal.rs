//! Why the CAs of a space do not accept a certificate.

use mainstay_core::limits::LOGIN_NAME_BYTES;

/// The texts are for the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaRefusal {
    #[error("no trusted CA has signed it, or an intermediate certificate is missing")]
    Untrusted,
    #[error("it or an intermediate certificate is revoked")]
    Revoked,
    #[error(
        "it or an intermediate certificate has expired; see `mainstay issuer set --ignore-dates`"
    )]
    Expired,
    #[error(
        "it or an intermediate certificate is not yet valid; see `mainstay issuer set --ignore-dates`"
    )]
    NotYetValid,
    #[error("it is a CA certificate (CA:TRUE); expected a client certificate")]
    IsCa,
    #[error("its extended key usage does not include clientAuth")]
    NotForClients,
    #[error(
        "unsupported signature algorithm; expected RSA or ECDSA with SHA-256 or SHA-384, RSA with SHA-512, or Ed25519"
    )]
    Algorithm,
    #[error(
        "it is a version 1 certificate, so the CA that signed it must be one of the issuer's and have no name constraints"
    )]
    Version1,
    #[error("invalid certificate chain: {0}")]
    Invalid(String),
    #[error("it has no {0}")]
    MissingField(String),
    #[error("it has several values of {0}; expected one")]
    AmbiguousField(String),
    #[error("its {0} must be 1 to {LOGIN_NAME_BYTES} bytes of text without control characters")]
    MalformedField(String),
}

impl From<webpki::Error> for CaRefusal {
    fn from(error: webpki::Error) -> Self {
        use webpki::Error as E;
        match error {
            // The last two mean another CA with the same name.
            E::UnknownIssuer
            | E::InvalidSignatureForPublicKey
            | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Self::Untrusted,
            E::CertRevoked => Self::Revoked,
            E::CertExpired { .. } => Self::Expired,
            E::CertNotValidYet { .. } => Self::NotYetValid,
            E::CaUsedAsEndEntity => Self::IsCa,
            E::RequiredEkuNotFoundContext(_) => Self::NotForClients,
            E::UnsupportedSignatureAlgorithmContext(_) => Self::Algorithm,
            other => Self::Invalid(other.to_string()),
        }
    }
}
