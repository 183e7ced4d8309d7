//! The types of what a principal proves itself by: passwords and certificates. `catalog` adds and deletes them.
//!
//! Nothing here hashes or verifies: PHC strings and fingerprints are made by whoever proposes them.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{ids::ResourceId, time::WallTime};

/// A password of a principal, hashed before it was proposed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    /// Its ID: the API shows it, and a Claim names it.
    pub id: ResourceId,
    /// The PHC string (argon2id), or an imported hash of Mosquitto.
    pub phc: Arc<str>,
    /// When it was added.
    pub created_at: WallTime,
}

impl Password {
    /// A password, at no time of day.
    pub fn new(id: ResourceId, phc: &str) -> Self {
        Self {
            id,
            phc: phc.into(),
            created_at: WallTime::default(),
        }
    }
}

/// SHA-256 of a certificate's DER: what decides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// SHA-1 of a certificate's DER: what the API shows, for it has the service's length, and decides nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ShownFingerprint(pub [u8; 20]);

impl fmt::Display for ShownFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ShownFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A certificate of a principal.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Unique in the cluster.
    pub fingerprint: Fingerprint,
    /// As it is shown.
    pub shown: ShownFingerprint,
    pub der: Bytes,
    /// When it was added.
    pub created_at: WallTime,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({})", self.shown)
    }
}

/// A certificate as its owner wrote it. It is stored only where another text would be made of the DER.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateText {
    /// Whose text it is.
    pub fingerprint: Fingerprint,
    pub text: Arc<str>,
}

impl fmt::Debug for CertificateText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CertificateText({:?})", self.fingerprint)
    }
}

/// The credential that a connection used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Credential {
    /// The password of this ID.
    Password(ResourceId),
    /// The certificate with this fingerprint.
    Certificate(Fingerprint),
    /// A certificate of a trusted CA. From feature level 7 on, as the next two.
    Issued(Issuance, SerialHash),
    /// A JWT, or a password that an HTTP service accepted.
    Token(Issuance),
    Anonymous,
    /// A login that matches nobody, on a route that admits it as the anonymous user. From feature level 8 on.
    AnyLogin,
}

/// The state of issuer and identity that a login was checked against. It is invalid once either counter has moved on, also
/// if its connection has not reached a shard yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Issuance {
    pub issuer: ResourceId,
    /// See [`super::Issuer::revision`].
    pub revision: u8,
    /// See [`super::Identity::generation`].
    pub generation: u8,
}

/// Names a certificate by its CA and serial number. Truncated, so that a [`Credential`] is no larger for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SerialHash(pub [u8; 10]);
