//! What a login service is asked, and what it answers.

use std::{fmt, net::IpAddr, sync::Arc};

use mainstay_core::{state::catalog::LoginGrant, time::WallTime};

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

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceRefusal {
    /// The service said no, or its acceptance cannot be used.
    #[error("{0}")]
    Refused(Arc<str>),
    /// It gave no answer, so the client should try again.
    #[error("{0}")]
    Failed(Arc<str>),
}

impl ServiceRefusal {
    pub(in crate::mqtt::auth) fn refused(why: impl fmt::Display) -> Self {
        Self::Refused(why.to_string().into())
    }

    pub(super) fn failed(why: impl fmt::Display) -> Self {
        Self::Failed(why.to_string().into())
    }
}

impl fmt::Debug for Credentials<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.address)
    }
}
