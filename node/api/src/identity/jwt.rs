//! The assertion by which a service account proves itself: a JWT, signed PS256 (RFC 7515, 7518, 7519).
//!
//! Parsed first, since its issuer names the key; nothing in it is trusted before [`Assertion::verify`].

use mainstay_core::{state::catalog::ServiceAccount, time::WallTime};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use serde::Deserialize;

use crate::runtime::jwt::{Audiences, Jwt, MalformedJwt, SKEW, Seconds};

/// The longest that an assertion may stand, in seconds.
const LONGEST: i64 = 3600;
const SECOND: i64 = 1_000_000_000;

/// Why an assertion proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    #[error(transparent)]
    Malformed(#[from] MalformedJwt),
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
    #[error("the signature does not match the service account's key")]
    Signature,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    aud: Audiences,
    iat: Seconds,
    exp: Seconds,
    nbf: Option<Seconds>,
}

pub(crate) struct Assertion<'a>(Jwt<'a, Claims>);

impl<'a> Assertion<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, JwtError> {
        Ok(Self(Jwt::parse(text)?))
    }

    /// Whose assertion it says it is.
    pub(crate) fn issuer(&self) -> &str {
        &self.0.claims.iss
    }

    /// Whether the account's key signed it, for this cluster, and it is valid now.
    pub(crate) fn verify(
        &self,
        account: &ServiceAccount,
        audiences: &[String],
        now: WallTime,
    ) -> Result<(), JwtError> {
        let Jwt {
            signed,
            signature,
            header,
            claims,
        } = &self.0;
        if header.alg != "PS256" {
            return Err(JwtError::Algorithm(header.alg.chars().take(16).collect()));
        }
        if header.kid.as_deref() != Some(account.key.as_str()) {
            return Err(JwtError::Key);
        }
        let spki = SubjectPublicKeyInfoDer::from(&account.public_key[..]);
        let key = webpki::RawPublicKeyEntity::try_from(&spki).map_err(|_| JwtError::Signature)?;
        let algorithm = webpki::ring::RSA_PSS_2048_8192_SHA256_LEGACY_KEY;
        key.verify_signature(algorithm, signed.as_bytes(), signature)
            .map_err(|_| JwtError::Signature)?;
        let found = claims.aud.as_slice();
        if !found.iter().any(|audience| audiences.contains(audience)) {
            return Err(JwtError::Audience {
                found: found.iter().take(4).cloned().collect(),
                expected: audiences.to_vec(),
            });
        }
        let now = now.0 / SECOND;
        let (issued, ends) = (claims.iat.whole(), claims.exp.whole());
        if issued > now.saturating_add(SKEW) {
            return Err(JwtError::Future);
        }
        if claims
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
