//! Why a token is refused. The texts are for logs, and quote only short values of a token.

use std::sync::Arc;

use mainstay_core::time::WallTime;
use mainstay_files::secret::UnreadableSecret;

use crate::runtime::jwt::SKEW;

/// Characters of a quoted value. The URLs that issuers use as `iss` fit.
const EXCERPT: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwtRefusal {
    #[error("the password is not a JWT")]
    Malformed,
    #[error(
        "the header alg is {0:?}; expected HS, RS or PS with 256, 384 or 512, ES256, ES384 or EdDSA"
    )]
    Algorithm(String),
    #[error("the header crit requires extensions, and none is supported")]
    Critical,
    #[error("the claim iss is {0:?}, which no issuer expects")]
    Issuer(String),
    #[error("no key matches the header's alg {alg:?} and kid {kid:?}")]
    UnknownKey { alg: String, kid: String },
    #[error(
        "no keys have been fetched for the issuer {0}; look for `cannot fetch the JWK set` in the node's log"
    )]
    NotFetched(Arc<str>),
    #[error(transparent)]
    Secret(UnreadableSecret),
    #[error("the signature is invalid")]
    Signature,
    #[error("too many keys could have signed the token; give them IDs and set the header kid")]
    TooManyKeys,
    #[error("the token expired at {}", .0.rfc3339())]
    Expired(WallTime),
    #[error("the claim nbf is more than {SKEW} s ahead of this node's clock")]
    NotYetValid,
    #[error("the claim {claim} does not contain {expected:?}")]
    Audience { claim: Arc<str>, expected: Arc<str> },
    #[error("the claim {name} is missing or invalid; expected {expected}")]
    Claim {
        name: Arc<str>,
        expected: &'static str,
    },
    #[error("its rules cannot be enforced: {0}")]
    Acl(String),
}

impl JwtRefusal {
    /// Of the refusals by several issuers, the one from the latest check is most likely by the token's own issuer.
    pub(super) fn most_specific(self, other: Self) -> Self {
        let stage = |refusal: &Self| match refusal {
            Self::Malformed | Self::Algorithm(_) | Self::Critical | Self::Issuer(_) => 0,
            Self::UnknownKey { .. } => 1,
            Self::NotFetched(_) | Self::Signature => 2,
            Self::TooManyKeys | Self::Secret(_) => 3,
            Self::Audience { .. } => 4,
            Self::Expired(_) | Self::NotYetValid | Self::Claim { .. } | Self::Acl(_) => 5,
        };
        if stage(&other) > stage(&self) {
            other
        } else {
            self
        }
    }
}

pub(super) fn excerpt(value: &str) -> String {
    value.chars().take(EXCERPT).collect()
}
