//! Who a client is: passwords, certificates and tokens against the catalog, off the hot path.
//!
//! `listener` asks [`Authenticator::check_connection`] with the newest catalog.
//! Hashing runs on threads of its own, shared fairly by tenants; what was verified once is remembered by a keyed tag, never
//! as a password, and by a shorter hash on disk, for the next start (`remembered`); who guesses gets so many tries a
//! minute (`guesses`).

mod acl;
mod attempt;
pub mod ca;
mod cache;
mod cpu_budget;
mod enrollment;
mod fair_queue;
mod guesses;
pub mod issued;
pub mod jwt;
mod login;
pub mod metrics;
pub mod new_certificate;
mod password;
mod pool;
mod refusal;
mod remembered;
pub mod service;
mod service_settings;
mod tag;
mod verifier;

#[cfg(test)]
mod login_test;
#[cfg(test)]
mod new_certificate_test;

pub(crate) use attempt::Attempt;
pub use enrollment::EnrollmentRefusal;
#[cfg(test)]
pub(crate) use login::Authenticated;
pub(crate) use login::Connecting;
pub use login::{Authenticator, LoginStartError};
pub use password::{HashError, hash_password, verify_password};
pub use refusal::{LoginRefusal, ServiceRefusal};
pub use remembered::KnownPasswords;
pub use remembered::SharedPasswords;
