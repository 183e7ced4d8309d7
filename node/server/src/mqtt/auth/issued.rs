//! What a verified certificate, token or password says about its holder.
//!
//! `ca`, `jwt` and `service` produce it, and `enrollment` finds or creates the user or device that it names.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    state::catalog::{Issuer, LoginGrant, Password, SerialHash},
    time::WallTime,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IssuedLogin {
    /// As it was when the proof was verified.
    pub issuer: Arc<Issuer>,
    pub login: String,
    pub attributes: BTreeMap<Arc<str>, Arc<str>>,
    pub proof: Proof,
    /// The CA certificates above a client's certificate, which a CRL could revoke. Empty for a token.
    pub signers: Vec<SerialHash>,
    /// `None` if the issuer has no say in rules.
    pub grant: Option<LoginGrant>,
    /// To be stored, so that later logins need no issuer.
    pub password: Option<Password>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    Certificate(SerialHash),
    /// The connection is closed at `expires_at`.
    Token {
        expires_at: WallTime,
    },
    /// A login service accepted the password.
    Service {
        expires_at: Option<WallTime>,
    },
}
