//! Why a connection failed, in words. The caller adds the address.

use std::{fmt, io, time::Duration};

use http::StatusCode;
use rustls::{AlertDescription, CertificateError, Error as TlsError};

use crate::{address_policy::RefusedAddress, server_verifier::is_marked_as_ca};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectError {
    /// The policy allows no address of the host.
    Forbidden(RefusedAddress),
    /// Nothing listens at the address.
    Refused,
    /// The host has no address, by the words of the system.
    Name(String),
    /// A step took longer than it may.
    Silent(Step, Duration),
    /// The certificate is of a CA that is not believed.
    UnknownAuthority,
    /// The certificate has these names, and not that of the address.
    OtherNames(Vec<String>),
    /// The certificate is that of a CA, and was not given itself.
    MarkedAsCa,
    /// The certificate is refused for another reason.
    Certificate(String),
    /// What answers does not speak as it should.
    OtherProtocol,
    /// It closed the connection in the handshake.
    Closed,
    /// The proxy at this address, shown without its password, made no connection.
    Proxy {
        proxy: String,
        fault: Box<Self>,
    },
    /// What a proxy answered in place of a connection.
    Denied(StatusCode),
    Other(String),
}

/// The steps of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Name,
    Connection,
    /// A proxy's answer.
    Proxy,
    Tls,
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        let wrapped = error.get_ref();
        match wrapped.and_then(|error| error.downcast_ref()) {
            Some(tls) => Self::of_tls(tls),
            None => Self::of_socket(&error),
        }
    }
}

impl ConnectError {
    fn of_tls(error: &TlsError) -> Self {
        match error {
            TlsError::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => Self::UnknownAuthority,
            TlsError::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            }) => Self::OtherNames(presented.clone()),
            TlsError::InvalidCertificate(why) if is_marked_as_ca(why) => Self::MarkedAsCa,
            TlsError::InvalidCertificate(why) => Self::Certificate(why.to_string()),
            TlsError::InvalidMessage(_)
            | TlsError::InappropriateMessage { .. }
            | TlsError::AlertReceived(AlertDescription::NoApplicationProtocol) => {
                Self::OtherProtocol
            }
            other => Self::Other(other.to_string()),
        }
    }

    fn of_socket(error: &io::Error) -> Self {
        let text = error.to_string();
        // The standard library has no kind for it.
        if let Some(why) = text.strip_prefix("failed to lookup address information: ") {
            return Self::Name(why.to_owned());
        }
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::Refused,
            io::ErrorKind::UnexpectedEof => Self::Closed,
            _ => Self::Other(text),
        }
    }

    /// Whether the next try would only fail again. A node that restarts refuses connections for a moment.
    pub fn lasts(&self) -> bool {
        match self {
            // Kubernetes and Docker know the name of a node only while it runs.
            Self::Name(_) | Self::Refused | Self::Closed | Self::Silent(..) | Self::Other(_) => {
                false
            }
            Self::Proxy { fault, .. } => fault.lasts(),
            // Such as 502 and 503, while what is behind the proxy starts again.
            Self::Denied(status) => !status.is_server_error(),
            Self::Forbidden(_)
            | Self::UnknownAuthority
            | Self::OtherNames(_)
            | Self::MarkedAsCa
            | Self::Certificate(_)
            | Self::OtherProtocol => true,
        }
    }

    /// Whether it took the whole time of a step to find out.
    pub fn is_silence(&self) -> bool {
        match self {
            Self::Silent(..) => true,
            Self::Proxy { fault, .. } => fault.is_silence(),
            _ => false,
        }
    }
}

impl std::error::Error for ConnectError {}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Forbidden(refused) => write!(f, "{refused}"),
            Self::Refused => f.write_str("nothing listens there (connection refused)"),
            Self::Name(why) => write!(f, "its name was not found ({why})"),
            Self::Silent(step, limit) => {
                let limit = limit.as_secs_f32();
                match step {
                    Step::Name => write!(f, "its name was not found within {limit} s"),
                    Step::Connection => {
                        write!(f, "it did not take the connection within {limit} s")
                    }
                    Step::Proxy => write!(f, "it did not answer within {limit} s"),
                    Step::Tls => write!(
                        f,
                        "it took the connection, and did not finish the TLS handshake within {limit} s"
                    ),
                }
            }
            Self::Proxy { proxy, fault } => write!(f, "the proxy {proxy} was asked: {fault}"),
            Self::Denied(status) => write!(f, "it refused the connection ({status})"),
            Self::UnknownAuthority => {
                f.write_str("its certificate is from a CA that is not trusted here")
            }
            Self::OtherNames(names) if names.is_empty() => {
                f.write_str("its certificate has no name")
            }
            Self::OtherNames(names) => {
                write!(
                    f,
                    "its certificate is for other names: {}",
                    names.join(", ")
                )
            }
            Self::MarkedAsCa => f.write_str("its certificate is marked as a CA (CA:TRUE)"),
            Self::Certificate(why) => write!(f, "its certificate is refused ({why})"),
            Self::OtherProtocol => f.write_str("what answers there speaks another protocol"),
            Self::Closed => {
                f.write_str("it closed the connection before the TLS handshake was over")
            }
            Self::Other(why) => f.write_str(why),
        }
    }
}
