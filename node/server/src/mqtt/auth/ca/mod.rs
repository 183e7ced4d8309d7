//! Logins with a certificate that a trusted CA has signed.
//!
//! The login calls [`verify`] for a certificate whose key the handshake has proven and that no resource owns. The API
//! validates uploads with [`read_trusted`] and [`Revocations`]. Only the issuers of one space are ever consulted.

mod chain;
mod crl;
mod field;
mod login;
mod refusal;
mod revocation;
mod signed;
mod trusted;

#[cfg(test)]
mod ca_test;

pub use crl::{InvalidCrl, Revocations};
pub use field::{CertificateField, UnknownField};
pub(crate) use login::verify;
pub use refusal::CaRefusal;
pub use revocation::RevocationCheck;
pub use trusted::{InvalidCa, read_trusted};
