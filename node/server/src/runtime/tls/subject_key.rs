//! The public key of a client certificate: which kinds can be proven, and the proof.
//!
//! The verifier of the handshake and whoever asks afterwards read a certificate by the same function, which sees
//! nothing but its bytes: what it calls fit was verified, what it calls unfit was not. Checks are made on the key
//! as such (`webpki::RawPublicKeyEntity`), never through a certificate parser.

use std::fmt;

use mainstay_files::{
    der::{BIT_STRING, Element, INTEGER, OBJECT_ID, Reader, SEQUENCE},
    x509::Fields,
};
use rustls::{
    SignatureScheme,
    pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer},
};
use webpki::{RawPublicKeyEntity, ring as algorithms};

const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0a];
const DSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 0x04, 0x01];
const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const ED448: &[u8] = &[0x2b, 0x65, 0x71];
const CURVE_P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
const CURVE_P384: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x22];
const CURVE_P521: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x23];
const CURVE_P224: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x21];
const CURVE_SECP256K1: &[u8] = &[0x2b, 0x81, 0x04, 0x00, 0x0a];
const NULL: &[u8] = &[0x05, 0x00];

/// Bits of an RSA modulus that can be verified; bits count in whole bytes.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
/// The first byte of a point that is not compressed.
const UNCOMPRESSED: u8 = 0x04;

/// What a client may prove a key with: TLS 1.3 takes those of its own from it, and TLS 1.2 all. SHA-1 is left
/// out: a collision could be signed in advance.
pub(super) const SCHEMES: [SignatureScheme; 9] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
];

/// The kinds of key that a handshake can prove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// RSA with a modulus of so many bits, rounded up to whole bytes: 2,048 to 8,192.
    Rsa { bits: usize },
    /// ECDSA on NIST P-256.
    P256,
    /// ECDSA on NIST P-384.
    P384,
    /// Ed25519.
    Ed25519,
}

/// Why a certificate cannot be proven, and so cannot be used to log in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedCertificate {
    /// The bytes are not an X.509 certificate, or something follows it.
    #[error("not a DER-encoded X.509 certificate")]
    Unreadable,
    /// An RSA key of a size that is not verified.
    #[error("the key is RSA with {bits} bits; RSA must have 2048 to 8192")]
    RsaSize { bits: usize },
    /// An RSA key whose numbers are none.
    #[error("the key is RSA with a modulus or exponent that cannot be used")]
    RsaNumbers,
    /// A key for another algorithm.
    #[error("the key is {name}; it must be RSA, ECDSA on P-256 or P-384, or Ed25519")]
    Algorithm {
        /// The algorithm, or its object identifier.
        name: String,
    },
    /// An elliptic curve that is not verified.
    #[error("the key is on the curve {name}; ECDSA must be on P-256 or P-384")]
    Curve {
        /// The curve, or its object identifier.
        name: String,
    },
    /// A point in a form that is not verified.
    #[error(
        "the point of the elliptic-curve key is compressed or malformed; it must be uncompressed"
    )]
    Point,
    /// It has expired, and the node refuses such (`tls.refuse_expired_client_certificates`).
    #[error("it expired {seconds} s ago, and expired certificates are refused here")]
    Expired { seconds: u64 },
    /// Its end cannot be read, and the node refuses expired ones.
    #[error("its expiry date cannot be read, and expired certificates are refused here")]
    NoEnd,
}

/// A certificate's key of a kind that can be proven.
#[derive(Clone, Copy, Debug)]
pub(super) struct SubjectKey<'a> {
    pub(super) kind: KeyKind,
    info: &'a [u8],
}

/// A handshake's signature does not prove the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnprovenKey {
    /// The scheme is not for this kind of key.
    Scheme,
    /// The signature is wrong.
    Signature,
}

/// Which version's meaning a signature scheme has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    /// ECDSA schemes name a hash and no curve.
    Tls12,
    /// ECDSA schemes name the curve too, and PKCS #1 is gone.
    Tls13,
}

/// The kind of a SubjectPublicKeyInfo, and the key in it as `ring` takes it.
///
/// # Errors
///
/// Why its signatures cannot be verified.
pub(crate) fn public_key(info: &[u8]) -> Result<(KeyKind, &[u8]), UnsupportedCertificate> {
    let key = || {
        let mut parts = Reader(Reader(info).body(SEQUENCE)?);
        parts.body(SEQUENCE)?;
        parts.body(BIT_STRING)?.get(1..)
    };
    let (kind, key) = kind(info)
        .zip(key())
        .ok_or(UnsupportedCertificate::Unreadable)?;
    Ok((kind?, key))
}

impl<'a> SubjectKey<'a> {
    /// The key of a certificate.
    pub(super) fn of(certificate: &'a [u8]) -> Result<Self, UnsupportedCertificate> {
        let info = Fields::of(certificate)
            .ok_or(UnsupportedCertificate::Unreadable)?
            .key;
        let kind = kind(info).unwrap_or(Err(UnsupportedCertificate::Unreadable))?;
        // What the verification would stumble over later is not fit either.
        RawPublicKeyEntity::try_from(&SubjectPublicKeyInfoDer::from(info))
            .map_err(|_| UnsupportedCertificate::Unreadable)?;
        Ok(Self { kind, info })
    }

    /// Whether `signature` of `message` was made with the key's other half.
    pub(super) fn verify(
        &self,
        version: Version,
        scheme: SignatureScheme,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), UnprovenKey> {
        let algorithm = algorithm(self.kind, version, scheme).ok_or(UnprovenKey::Scheme)?;
        let info = SubjectPublicKeyInfoDer::from(self.info);
        let key = RawPublicKeyEntity::try_from(&info).map_err(|_| UnprovenKey::Signature)?;
        key.verify_signature(algorithm, message, signature)
            .map_err(|_| UnprovenKey::Signature)
    }
}

fn algorithm(
    kind: KeyKind,
    version: Version,
    scheme: SignatureScheme,
) -> Option<&'static dyn SignatureVerificationAlgorithm> {
    use SignatureScheme as S;
    Some(match (kind, scheme, version) {
        (KeyKind::P256, S::ECDSA_NISTP256_SHA256, _) => algorithms::ECDSA_P256_SHA256,
        (KeyKind::P384, S::ECDSA_NISTP384_SHA384, _) => algorithms::ECDSA_P384_SHA384,
        (KeyKind::P256, S::ECDSA_NISTP384_SHA384, Version::Tls12) => algorithms::ECDSA_P256_SHA384,
        (KeyKind::P384, S::ECDSA_NISTP256_SHA256, Version::Tls12) => algorithms::ECDSA_P384_SHA256,
        (KeyKind::Ed25519, S::ED25519, _) => algorithms::ED25519,
        (KeyKind::Rsa { .. }, S::RSA_PSS_SHA256, _) => {
            algorithms::RSA_PSS_2048_8192_SHA256_LEGACY_KEY
        }
        (KeyKind::Rsa { .. }, S::RSA_PSS_SHA384, _) => {
            algorithms::RSA_PSS_2048_8192_SHA384_LEGACY_KEY
        }
        (KeyKind::Rsa { .. }, S::RSA_PSS_SHA512, _) => {
            algorithms::RSA_PSS_2048_8192_SHA512_LEGACY_KEY
        }
        (KeyKind::Rsa { .. }, S::RSA_PKCS1_SHA256, Version::Tls12) => {
            algorithms::RSA_PKCS1_2048_8192_SHA256
        }
        (KeyKind::Rsa { .. }, S::RSA_PKCS1_SHA384, Version::Tls12) => {
            algorithms::RSA_PKCS1_2048_8192_SHA384
        }
        (KeyKind::Rsa { .. }, S::RSA_PKCS1_SHA512, Version::Tls12) => {
            algorithms::RSA_PKCS1_2048_8192_SHA512
        }
        _ => return None,
    })
}

/// The kind of a SubjectPublicKeyInfo; `None` if it is none.
fn kind(info: &[u8]) -> Option<Result<KeyKind, UnsupportedCertificate>> {
    let mut parts = Reader(Reader(info).body(SEQUENCE)?);
    let mut algorithm = Reader(parts.body(SEQUENCE)?);
    let (&unused_bits, key) = parts.body(BIT_STRING)?.split_first()?;
    if unused_bits != 0 {
        return None;
    }
    let id = algorithm.body(OBJECT_ID)?;
    let parameters = algorithm.0;
    Some(match id {
        RSA if parameters == NULL => rsa(key)?,
        EC => curve(Reader(parameters).element()?, key),
        ED25519 if parameters.is_empty() && key.len() == 32 => Ok(KeyKind::Ed25519),
        _ => Err(UnsupportedCertificate::Algorithm {
            name: algorithm_name(id),
        }),
    })
}

fn rsa(key: &[u8]) -> Option<Result<KeyKind, UnsupportedCertificate>> {
    let mut numbers = Reader(Reader(key).body(SEQUENCE)?);
    let (modulus, exponent) = (numbers.body(INTEGER)?, numbers.body(INTEGER)?);
    let modulus = modulus.strip_prefix(&[0]).unwrap_or(modulus);
    let exponent = exponent.strip_prefix(&[0]).unwrap_or(exponent);
    let bits = modulus.len() * 8;
    let odd = |number: &[u8]| number.last().is_some_and(|byte| byte & 1 == 1);
    // The exponent is odd, from 3 to 33 bits: what is wider makes each check slow.
    let fits = match exponent {
        [byte] => *byte >= 3,
        [1, _, _, _, _] => true,
        bytes => (2..=4).contains(&bytes.len()),
    };
    Some(if !RSA_BITS.contains(&bits) {
        Err(UnsupportedCertificate::RsaSize { bits })
    } else if !odd(modulus) || !odd(exponent) || !fits {
        Err(UnsupportedCertificate::RsaNumbers)
    } else {
        Ok(KeyKind::Rsa { bits })
    })
}

fn curve(parameters: Element<'_>, point: &[u8]) -> Result<KeyKind, UnsupportedCertificate> {
    let (kind, length) = match (parameters.tag, parameters.body) {
        (OBJECT_ID, CURVE_P256) => (KeyKind::P256, 65),
        (OBJECT_ID, CURVE_P384) => (KeyKind::P384, 97),
        (OBJECT_ID, id) => {
            let name = match id {
                CURVE_P521 => "P-521".to_owned(),
                CURVE_P224 => "P-224".to_owned(),
                CURVE_SECP256K1 => "secp256k1".to_owned(),
                other => dotted(other),
            };
            return Err(UnsupportedCertificate::Curve { name });
        }
        _ => {
            let name = "described by explicit parameters".to_owned();
            return Err(UnsupportedCertificate::Curve { name });
        }
    };
    if point.len() != length || point.first() != Some(&UNCOMPRESSED) {
        return Err(UnsupportedCertificate::Point);
    }
    Ok(kind)
}

fn algorithm_name(id: &[u8]) -> String {
    match id {
        RSA => "RSA with unusual parameters".to_owned(),
        RSA_PSS => "RSA for PSS only (RSASSA-PSS)".to_owned(),
        DSA => "DSA".to_owned(),
        ED25519 => "a malformed Ed25519 key".to_owned(),
        ED448 => "Ed448".to_owned(),
        other => format!("of the algorithm {}", dotted(other)),
    }
}

/// An object identifier as people write it; of a long one the beginning.
fn dotted(id: &[u8]) -> String {
    /// Longer than any that names a key or a curve.
    const BYTES: usize = 32;
    let mut arcs = Vec::new();
    let mut arc: u64 = 0;
    for &byte in id.iter().take(BYTES) {
        arc = arc << 7 | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            arcs.push(arc);
            arc = 0;
        }
    }
    let mut text = String::new();
    for (at, arc) in arcs.into_iter().enumerate() {
        match at {
            0 => text = format!("{}.{}", (arc / 40).min(2), arc - 40 * (arc / 40).min(2)),
            _ => text.push_str(&format!(".{arc}")),
        }
    }
    text
}

impl fmt::Display for KeyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rsa { bits } => write!(f, "RSA {bits}"),
            Self::P256 => f.write_str("ECDSA P-256"),
            Self::P384 => f.write_str("ECDSA P-384"),
            Self::Ed25519 => f.write_str("Ed25519"),
        }
    }
}
