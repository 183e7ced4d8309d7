//! Why a login is refused.

use std::{fmt, sync::Arc};

use mainstay_core::ids::{Principal, ResourceId, SpaceId};

use super::{ca::CaRefusal, enrollment::EnrollmentRefusal, jwt::JwtRefusal};
use crate::runtime::tls::{self};

/// Why a login is refused. The texts are for the log: a client is told no more than the CONNACK code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginRefusal {
    /// Neither a password nor a certificate: CONNACK 4.
    #[error("neither password nor client certificate")]
    NoCredential,
    /// CONNACK 4.
    #[error("the listener requires a client certificate")]
    NoCertificate,
    /// Nobody has this username: CONNACK 4.
    #[error("unknown user name")]
    UnknownUser,
    /// None of the user's passwords: CONNACK 4.
    #[error("wrong password for {0}")]
    WrongPassword(ResourceId),
    /// Refused without a look at the password: too many wrong ones came from there: CONNACK 4.
    #[error("too many wrong passwords for this user name from this address")]
    TooManyGuesses,
    /// Checked after a delay, and wrong: CONNACK 4.
    #[error("wrong password, after too many wrong passwords for this user name from this address")]
    WrongPastLimit,
    /// Nobody has this certificate: CONNACK 4.
    #[error("unknown client certificate")]
    UnknownCertificate,
    /// The certificate was not proven: CONNACK 4.
    #[error("client certificate not accepted: {0}")]
    Unproven(tls::UnsupportedCertificate),
    /// The username, without a password, is not the owner of the certificate: CONNACK 4.
    #[error("the client certificate does not match the user name")]
    OtherUser,
    /// No credentials, on a route that allows that: CONNACK 4.
    #[error("the route allows anonymous clients, but its registry or broker has no anonymous user")]
    NoAnonymousUser,
    /// A CA of the space signed the certificate: CONNACK 4.
    #[error("client certificate not accepted: {1}")]
    IssuedCertificate(SpaceId, CaRefusal),
    /// The password is a JWT, and the space has an issuer of those: CONNACK 4.
    #[error("token not accepted: {1}")]
    Token(SpaceId, JwtRefusal),
    /// The certificate or token is valid: CONNACK 4, or 3 if the cause is temporary.
    #[error("{1}")]
    Enrollment(SpaceId, EnrollmentRefusal),
    /// By the login service of the space, with the user if that exists: CONNACK 4, or 3 if the service failed.
    #[error("{2}")]
    Service(SpaceId, Option<ResourceId>, ServiceRefusal),
    /// The credential is right and its registry is disabled: CONNACK 5.
    #[error("disabled")]
    Disabled,
    /// The credential is right and its user or device is disabled: CONNACK 5.
    #[error("the user or device is disabled")]
    IdentityDisabled(Principal),
    /// The check could not be made in time: CONNACK 3.
    #[error("too many pending password checks")]
    Busy,
    /// As `TooManyGuesses`, for a login service. A whole fleet may share the user name, so its clients have to retry: CONNACK 3.
    #[error("too many wrong passwords for this user name from this address")]
    ServiceNotAsked,
}

/// Why a login service did not accept a login.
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
    pub(super) fn refused(why: impl fmt::Display) -> Self {
        Self::Refused(why.to_string().into())
    }

    pub(super) fn failed(why: impl fmt::Display) -> Self {
        Self::Failed(why.to_string().into())
    }
}

impl LoginRefusal {
    /// Whether the same login may succeed when it is repeated.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Busy | Self::ServiceNotAsked | Self::Service(.., ServiceRefusal::Failed(_)) => {
                true
            }
            Self::Enrollment(_, refusal) => refusal.is_temporary(),
            _ => false,
        }
    }

    pub(crate) fn is_disabled(&self) -> bool {
        matches!(
            self,
            Self::Disabled
                | Self::IdentityDisabled(_)
                | Self::Enrollment(_, EnrollmentRefusal::RegistryDisabled)
        )
    }
}
