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
