//! One JSON Web Key (RFC 7517, 7518 section 6, 8037). No error quotes its key material.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use rustls::pki_types::alg_id;
use serde_json::Value;

use super::{refusal::excerpt, spki};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidJwk {
    #[error("the JWK is a private key; expected only its public part")]
    Private,
    #[error("the JWK is a symmetric key; give its bytes as a secret")]
    Symmetric,
    #[error(
        "the JWK has kty {kty:?} and crv {crv:?}; expected RSA, EC with P-256 or P-384, or OKP with Ed25519"
    )]
    Unsupported { kty: String, crv: String },
    #[error(
        "the member {0} of the JWK is missing or invalid; expected a key's number in base64url"
    )]
    Member(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Jwk<'a>(pub(super) &'a Value);

impl<'a> Jwk<'a> {
    /// Empty if it has none.
    pub(super) fn id(self) -> &'a str {
        self.text("kid")
    }

    pub(super) fn is_for_encryption(self) -> bool {
        let operations = self.0.get("key_ops").and_then(Value::as_array);
        let is_signature =
            |operation: &Value| matches!(operation.as_str(), Some("verify" | "sign"));
        !matches!(self.text("use"), "" | "sig")
            || operations.is_some_and(|all| !all.is_empty() && !all.iter().any(is_signature))
    }

    /// Its SubjectPublicKeyInfo.
    pub(super) fn public_key(self) -> Result<Vec<u8>, InvalidJwk> {
        if !self.text("d").is_empty() {
            return Err(InvalidJwk::Private);
        }
        Ok(match (self.text("kty"), self.text("crv")) {
            ("RSA", _) => {
                let key = spki::rsa_key(&self.bytes("n")?, &self.bytes("e")?);
                spki::encode(alg_id::RSA_ENCRYPTION, &key)
            }
            ("EC", "P-256") => spki::encode(alg_id::ECDSA_P256, &self.point(32)?),
            ("EC", "P-384") => spki::encode(alg_id::ECDSA_P384, &self.point(48)?),
            ("OKP", "Ed25519") => spki::encode(alg_id::ED25519, &self.bytes("x")?),
            ("oct", _) => return Err(InvalidJwk::Symmetric),
            (kty, crv) => {
                let (kty, crv) = (excerpt(kty), excerpt(crv));
                return Err(InvalidJwk::Unsupported { kty, crv });
            }
        })
    }

    /// Uncompressed (SEC 1). Some libraries drop the leading zeros of a coordinate, and some add one.
    fn point(self, coordinate_bytes: usize) -> Result<Vec<u8>, InvalidJwk> {
        let mut point = vec![0x04];
        for name in ["x", "y"] {
            let bytes = self.bytes(name)?;
            let digits = spki::without_leading_zeros(&bytes);
            let zeros = coordinate_bytes.checked_sub(digits.len());
            point.resize(point.len() + zeros.ok_or(InvalidJwk::Member(name))?, 0);
            point.extend(digits);
        }
        Ok(point)
    }

    fn bytes(self, name: &'static str) -> Result<Vec<u8>, InvalidJwk> {
        let bytes = URL_SAFE_NO_PAD.decode(self.text(name).trim_end_matches('='));
        let bytes = bytes.ok().filter(|bytes| !bytes.is_empty());
        bytes.ok_or(InvalidJwk::Member(name))
    }

    fn text(self, name: &str) -> &'a str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }
}
