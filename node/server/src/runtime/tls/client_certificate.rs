//! Client certificates: asking for one in the handshake, and what the handshake proved.
//!
//! Any certificate is taken, self-signed ones above all, and none is needed. A key of a kind that can be checked
//! must be proven, or the handshake fails; one of another kind lets the handshake go on, since a password may
//! follow, and is [`ClientCertificate::Unproven`] ever after. A certificate must never count without its proof:
//! certificates are public. Where TLS ends at a proxy, the proxy has checked that proof.

use mainstay_core::state::catalog::Fingerprint;
use mainstay_files::x509::Fields;
use rustls::pki_types::UnixTime;

use super::{
    TlsServer, TlsSession,
    subject_key::{KeyKind, SubjectKey, UnsupportedCertificate},
};
use crate::runtime::tls::client_verifier::ExpiredPolicy;

/// What a client's certificate is worth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientCertificate {
    /// The client holds the private key.
    Proven(ProvenCertificate),
    /// The client sent it, and that is all.
    Unproven(UnsupportedCertificate),
    /// A trusted proxy says that the client holds the private key.
    Vouched(VouchedCertificate),
}

/// A certificate that a proxy has seen; only its fingerprint is known here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VouchedCertificate {
    fingerprint: Fingerprint,
    expired: ExpiredPolicy,
}

impl VouchedCertificate {
    pub(crate) fn new(fingerprint: Fingerprint, expired: ExpiredPolicy) -> Self {
        Self {
            fingerprint,
            expired,
        }
    }

    /// By which its owner is found.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Looks at the same certificate as it was stored, DER.
    ///
    /// # Errors
    ///
    /// If it has expired, and such ones are refused.
    pub(crate) fn check(&self, stored: &[u8]) -> Result<(), UnsupportedCertificate> {
        check_end(stored, self.expired, UnixTime::now())
    }
}

/// A certificate whose private key the peer holds; made nowhere but from a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProvenCertificate {
    fingerprint: Fingerprint,
    kind: KeyKind,
}

impl ProvenCertificate {
    /// By which its owner is found.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// What kind of key was proven.
    #[cfg(test)]
    pub(crate) fn kind(&self) -> KeyKind {
        self.kind
    }

    /// As if a handshake had proven a certificate of this fingerprint.
    #[cfg(test)]
    pub(crate) fn pretended(fingerprint: Fingerprint) -> Self {
        Self {
            fingerprint,
            kind: KeyKind::P256,
        }
    }
}

impl TlsServer {
    /// What the client's certificate is worth, if it sent one, now; of a session whose handshake is done.
    pub(crate) fn client_certificate(&self, session: &TlsSession) -> Option<ClientCertificate> {
        certificate_of(session, self.expired, UnixTime::now())
    }
}

/// The client's certificate of a session whose handshake is done, at the time `now`.
///
/// A resumed session has the certificate of the one that it goes on with: it is in the ticket, which only this
/// server can write, and the key that the ticket belongs to is known to that client alone.
pub(super) fn certificate_of(
    session: &TlsSession,
    expired: ExpiredPolicy,
    now: UnixTime,
) -> Option<ClientCertificate> {
    let certificate = session.peer_certificate()?;
    Some(match judge(certificate, expired, now) {
        Ok(proven) => ClientCertificate::Proven(proven),
        Err(unfit) => ClientCertificate::Unproven(unfit),
    })
}

/// Whether a certificate can be used for a login. The verifier in `client_verifier` accepts a handshake without a valid
/// signature only for certificates that are refused here.
fn judge(
    certificate: &[u8],
    expired: ExpiredPolicy,
    now: UnixTime,
) -> Result<ProvenCertificate, UnsupportedCertificate> {
    let key = SubjectKey::of(certificate)?;
    check_end(certificate, expired, now)?;
    let mut sha256 = [0; 32];
    sha256.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, certificate).as_ref());
    Ok(ProvenCertificate {
        fingerprint: Fingerprint(sha256),
        kind: key.kind,
    })
}

fn check_end(
    certificate: &[u8],
    expired: ExpiredPolicy,
    now: UnixTime,
) -> Result<(), UnsupportedCertificate> {
    if expired == ExpiredPolicy::Accepted {
        return Ok(());
    }
    let end = Fields::of(certificate).and_then(|fields| fields.not_after());
    let end = u64::try_from(end.ok_or(UnsupportedCertificate::NoEnd)?).unwrap_or(0);
    if end < now.as_secs() {
        let seconds = now.as_secs() - end;
        return Err(UnsupportedCertificate::Expired { seconds });
    }
    Ok(())
}

/// What kind of key a certificate has.
///
/// # Errors
///
/// Why no handshake could prove it, or that it is no certificate.
pub(crate) fn key_kind(certificate: &[u8]) -> Result<KeyKind, UnsupportedCertificate> {
    SubjectKey::of(certificate).map(|key| key.kind)
}
