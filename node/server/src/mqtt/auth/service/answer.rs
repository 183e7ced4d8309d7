//! What a login service is asked, and what it answers.

use std::{fmt, net::IpAddr};

use mainstay_core::{state::catalog::LoginGrant, time::WallTime};

use crate::mqtt::auth::ServiceRefusal;

#[derive(Clone, Copy)]
pub struct Credentials<'a> {
    /// Without the prefix of the space.
    pub username: &'a str,
    pub password: &'a [u8],
    pub client_id: &'a str,
    pub address: IpAddr,
}

/// For a request that may outlast its login.
pub(super) struct OwnedCredentials {
    username: String,
    password: Vec<u8>,
    client_id: String,
    address: IpAddr,
}

impl From<Credentials<'_>> for OwnedCredentials {
    fn from(credentials: Credentials<'_>) -> Self {
        Self {
            username: credentials.username.to_owned(),
            password: credentials.password.to_owned(),
            client_id: credentials.client_id.to_owned(),
            address: credentials.address,
        }
    }
}

impl OwnedCredentials {
    pub(super) fn borrowed(&self) -> Credentials<'_> {
        Credentials {
            username: &self.username,
            password: &self.password,
            client_id: &self.client_id,
            address: self.address,
        }
    }
}

pub type Answer = Result<Acceptance, ServiceRefusal>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acceptance {
    /// The status or return code.
    pub response: String,
    pub grant: LoginGrant,
    pub expires_at: Option<WallTime>,
}

impl fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.address)
    }
}
