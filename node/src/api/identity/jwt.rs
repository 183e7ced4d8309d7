//! The assertion by which a service account proves itself: a JWT, signed PS256 (RFC 7515, 7518, 7519).
//!
//! Parsed first, since its issuer names the key; nothing in it is trusted before [`Assertion::verify`].

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mainstay_core::{state::catalog::ServiceAccount, time::WallTime};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use serde::Deserialize;

/// Clocks of client and node may differ by so much, in seconds.
const SKEW: i64 = 60;
/// The longest that an assertion may stand, in seconds.
const LONGEST: i64 = 3600;
const SECOND: i64 = 1_000_000_000;

/// Why an assertion proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    #[error("not of the form HEADER.CLAIMS.SIGNATURE in base64url without padding")]
    Form,
    #[error("the {0} is no JSON object with the expected members")]
    Json(&'static str),
    #[error("the header alg is {0:?}, expected \"PS256\"")]
    Algorithm(String),
    #[error("the header kid is not the ID of the service account's key")]
    Key,
    #[error("the claim aud is {found:?}, expected one of {expected:?}")]
    Audience {
        found: Vec<String>,
        expected: Vec<String>,
    },
    #[error("the claim iat is more than {SKEW} s ahead of this node's clock")]
    Future,
    #[error("the claim nbf is more than {SKEW} s ahead of this node's clock")]
    NotYet,
    #[error("the JWT has expired (claim exp)")]
    Expired,
    #[error("exp is not within {LONGEST} s after iat")]
    Long,
    #[error("the signature is not of the service account's key")]
    Signature,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default)]
    kid: String,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    aud: Audiences,
    iat: Seconds,
    exp: Seconds,
    nbf: Option<Seconds>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audiences {
    One(String),
    Many(Vec<String>),
}

/// RFC 7519 allows fractions.
#[derive(Clone, Copy, Deserialize)]
#[serde(transparent)]
struct Seconds(f64);

impl Seconds {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "a cast from f64 saturates, and times beyond its range are wrong in any case"
    )]
    fn whole(self) -> i64 {
        self.0 as i64
    }
}

pub(crate) struct Assertion<'a> {
    signed: &'a str,
    signature: Vec<u8>,
    header: Header,
    claims: Claims,
}

impl<'a> Assertion<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, JwtError> {
        let (signed, signature) = text.rsplit_once('.').ok_or(JwtError::Form)?;
        let (header, claims) = signed.split_once('.').ok_or(JwtError::Form)?;
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| JwtError::Form);
        let (header, claims) = (decode(header)?, decode(claims)?);
        Ok(Self {
            signed,
            signature: decode(signature)?,
            header: serde_json::from_slice(&header).map_err(|_| JwtError::Json("header"))?,
            claims: serde_json::from_slice(&claims).map_err(|_| JwtError::Json("payload"))?,
        })
    }

    /// Whose assertion it says it is.
    pub(crate) fn issuer(&self) -> &str {
        &self.claims.iss
    }

    /// Whether the account's key signed it, for this cluster, and it is valid now.
    pub(crate) fn verify(
        &self,
        account: &ServiceAccount,
        audiences: &[String],
        now: WallTime,
    ) -> Result<(), JwtError> {
        if self.header.alg != "PS256" {
            return Err(JwtError::Algorithm(
                self.header.alg.chars().take(16).collect(),
            ));
        }
        if self.header.kid != account.key.as_str() {
            return Err(JwtError::Key);
        }
        let spki = SubjectPublicKeyInfoDer::from(&account.public_key[..]);
        let key = webpki::RawPublicKeyEntity::try_from(&spki).map_err(|_| JwtError::Signature)?;
        let algorithm = webpki::ring::RSA_PSS_2048_8192_SHA256_LEGACY_KEY;
        key.verify_signature(algorithm, self.signed.as_bytes(), &self.signature)
            .map_err(|_| JwtError::Signature)?;
        let found = match &self.claims.aud {
            Audiences::One(one) => std::slice::from_ref(one),
            Audiences::Many(many) => many,
        };
        if !found.iter().any(|audience| audiences.contains(audience)) {
            return Err(JwtError::Audience {
                found: found.iter().take(4).cloned().collect(),
                expected: audiences.to_vec(),
            });
        }
        let now = now.0 / SECOND;
        let (issued, ends) = (self.claims.iat.whole(), self.claims.exp.whole());
        if issued > now.saturating_add(SKEW) {
            return Err(JwtError::Future);
        }
        if self
            .claims
            .nbf
            .is_some_and(|from| from.whole() > now.saturating_add(SKEW))
        {
            return Err(JwtError::NotYet);
        }
        if ends <= now.saturating_sub(SKEW) {
            return Err(JwtError::Expired);
        }
        if !(0..=LONGEST).contains(&ends.saturating_sub(issued)) {
            return Err(JwtError::Long);
        }
        Ok(())
    }
}
