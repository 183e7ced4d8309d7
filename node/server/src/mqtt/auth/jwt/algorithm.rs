//! The signature algorithms of tokens (RFC 7518, 8037, 9864).
//!
//! Each belongs to one kind of key, so a token cannot have a public key used as an HMAC secret (RFC 8725, section 3.1).

use mainstay_core::state::catalog::{JwtKey, JwtKeyKind};
use ring::{
    hmac,
    signature::{self, UnparsedPublicKey, VerificationAlgorithm},
};

use crate::runtime::tls;

#[derive(Clone, Copy)]
pub(super) enum Algorithm {
    Hmac(hmac::Algorithm),
    Public(JwtKeyKind, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    pub(super) fn named(alg: &str) -> Option<Self> {
        use JwtKeyKind::{Ed25519, P256, P384, Rsa};
        Some(match alg {
            "HS256" => Self::Hmac(hmac::HMAC_SHA256),
            "HS384" => Self::Hmac(hmac::HMAC_SHA384),
            "HS512" => Self::Hmac(hmac::HMAC_SHA512),
            "RS256" => Self::Public(Rsa, &signature::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Self::Public(Rsa, &signature::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Self::Public(Rsa, &signature::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Self::Public(Rsa, &signature::RSA_PSS_2048_8192_SHA256),
            "PS384" => Self::Public(Rsa, &signature::RSA_PSS_2048_8192_SHA384),
            "PS512" => Self::Public(Rsa, &signature::RSA_PSS_2048_8192_SHA512),
            "ES256" => Self::Public(P256, &signature::ECDSA_P256_SHA256_FIXED),
            "ES384" => Self::Public(P384, &signature::ECDSA_P384_SHA384_FIXED),
            "EdDSA" | "Ed25519" => Self::Public(Ed25519, &signature::ED25519),
            _ => return None,
        })
    }

    pub(super) fn key_kind(self) -> JwtKeyKind {
        match self {
            Self::Hmac(_) => JwtKeyKind::Hmac,
            Self::Public(kind, _) => kind,
        }
    }

    pub(super) fn verifies(self, key: &JwtKey, message: &[u8], signature: &[u8]) -> bool {
        if key.kind != self.key_kind() {
            return false;
        }
        match self {
            Self::Hmac(hash) => {
                hmac::verify(&hmac::Key::new(hash, &key.material), message, signature).is_ok()
            }
            Self::Public(_, algorithm) => tls::public_key(&key.material).is_ok_and(|(_, key)| {
                let key = UnparsedPublicKey::new(algorithm, key);
                key.verify(message, signature).is_ok()
            }),
        }
    }
}
