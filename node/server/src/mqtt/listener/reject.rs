//! The reasons for which a connection is not let in: labels of a metric, and what the client is told.

use mainstay_core::protocol::codec::{ConnackCode, Reason, ReasonCode};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reject {
    /// The TLS handshake failed.
    TlsError,
    /// The PROXY header is malformed, missing, or comes from someone who may not send it.
    ProxyError,
    /// Header, handshake or CONNECT took too long.
    ConnectTimeout,
    /// It had sent no CONNECT when another connection needed its place.
    HalfOpen,
    /// The socket failed or ended in the middle.
    IoError,
    /// The first packet is no well-formed CONNECT [MQTT-3.1.0-1].
    ProtocolError,
    /// The CONNECT is above its bound.
    TooLarge,
    /// A version of MQTT that is unknown or turned off [MQTT-3.1.2-2].
    UnsupportedVersion,
    /// The client ID is empty with clean session 0 [MQTT-3.1.3-8], or too long.
    BadClientId,
    /// No credential, or a wrong one: code 4, though the released label is `not_authorized`.
    BadCredential,
    /// A password that was not looked at, after too many wrong ones.
    RateLimited,
    /// The credential is right, but its user, device or registry is disabled.
    Disabled,
    Quota,
    /// The process may open no more files, except those that it keeps in reserve.
    OpenFiles,
    /// Too many logins at once.
    Busy,
    /// The node does not serve now.
    NoQuorum,
    /// The client asks for the enhanced authentication of MQTT 5.
    AuthenticationMethod,
    /// The HTTP service or old broker of an issuer gave no answer.
    LoginService,
}

impl Reject {
    mainstay_core::reason_labels! {
        pub(super)
        TlsError => "tls_error",
        ProxyError => "proxy_error",
        ConnectTimeout => "connect_timeout",
        HalfOpen => "half_open",
        IoError => "io_error",
        ProtocolError => "protocol_error",
        TooLarge => "too_large",
        UnsupportedVersion => "unsupported_version",
        BadClientId => "bad_client_id",
        BadCredential => "not_authorized",
        RateLimited => "rate_limited",
        Disabled => "disabled",
        Quota => "quota",
        OpenFiles => "open_files",
        Busy => "busy",
        NoQuorum => "no_quorum",
        AuthenticationMethod => "authentication_method",
        LoginService => "login_service",
    }

    /// What an MQTT 5 client is told; `None` where it gets what earlier versions get. `cause` is used only where it cannot tell
    /// one credential from another.
    pub(super) fn reason(self, cause: &str) -> Option<Reason<'_>> {
        Some(match self {
            Self::TooLarge => ReasonCode::PACKET_TOO_LARGE.because(cause),
            Self::BadClientId => {
                ReasonCode::CLIENT_ID_INVALID.because("the client identifier exceeds 1024 bytes")
            }
            Self::BadCredential | Self::RateLimited => ReasonCode::BAD_USERNAME_OR_PASSWORD
                .because(
                    "the credential is unknown or wrong, or there were too many failed logins",
                ),
            Self::Disabled => {
                ReasonCode::NOT_AUTHORIZED.because("the user, device or registry is disabled")
            }
            Self::Quota => ReasonCode::QUOTA_EXCEEDED.because("connection limit reached"),
            Self::Busy | Self::OpenFiles => {
                ReasonCode::SERVER_BUSY.because("the node is overloaded")
            }
            Self::NoQuorum => ReasonCode::SERVER_UNAVAILABLE.because("the node is not serving"),
            Self::LoginService => {
                ReasonCode::SERVER_UNAVAILABLE.because("the login service is unavailable")
            }
            Self::AuthenticationMethod => ReasonCode::BAD_AUTHENTICATION_METHOD.because(cause),
            Self::ProtocolError => ReasonCode::MALFORMED_PACKET.because(cause),
            Self::UnsupportedVersion
            | Self::TlsError
            | Self::ProxyError
            | Self::ConnectTimeout
            | Self::HalfOpen
            | Self::IoError => return None,
        })
    }

    /// The answer before MQTT 5, where the standard has one.
    pub(super) fn connack(self) -> Option<ConnackCode> {
        match self {
            Self::UnsupportedVersion => Some(ConnackCode::UnacceptableProtocolVersion),
            Self::BadClientId => Some(ConnackCode::IdentifierRejected),
            // A guess must not learn that it was not looked at.
            Self::BadCredential | Self::RateLimited => Some(ConnackCode::BadUsernameOrPassword),
            Self::Disabled => Some(ConnackCode::NotAuthorized),
            // Bounds of ours, which the standard lets a server check (section 3.1.4).
            Self::Busy
            | Self::NoQuorum
            | Self::Quota
            | Self::OpenFiles
            | Self::TooLarge
            | Self::LoginService => Some(ConnackCode::ServerUnavailable),
            Self::TlsError
            | Self::ProxyError
            | Self::ConnectTimeout
            | Self::HalfOpen
            | Self::IoError
            | Self::ProtocolError
            | Self::AuthenticationMethod => None,
        }
    }
}
