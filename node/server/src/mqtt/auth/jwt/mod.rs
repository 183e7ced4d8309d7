//! A JWT as the MQTT password: the keys of issuers, the verification of tokens, and the fetching of JWK sets.
//!
//! The login calls [`JwtVerifier`]; the API reads keys with [`keys`]. No token or secret is logged.

pub mod metrics;

mod algorithm;
mod claims;
mod fetcher;
mod id_token;
mod jwk;
pub mod keys;
mod refusal;
mod schedule;
mod spki;
mod verifier;

#[cfg(test)]
mod schedule_test;

pub use claims::AUDIENCE_CLAIM;
pub use id_token::{ExpectedIdToken, IdTokenError, PersonClaims};
pub use refusal::JwtRefusal;
pub use verifier::JwtVerifier;
pub(crate) use verifier::is_token;
