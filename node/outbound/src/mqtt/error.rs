//! Why a connection failed, or a packet cannot be sent.

use std::{fmt, io, time::Duration};

use mainstay_core::protocol::codec::{self, ConnackCode, Reason, ReasonCode, Version};

/// Longer than an election and a failover together, during which a cluster holds responses back.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the broker refused the connection: {} ({})", refusal(*.0), *.0 as u8)]
    Refused(ConnackCode),
    #[error("the broker refused the connection: {0}")]
    Refused5(BrokerReason),
    #[error("the broker closed the connection: {reason}")]
    Disconnected {
        reason: BrokerReason,
        /// Its Server Reference.
        server: Option<String>,
    },
    #[error("the broker closed the connection")]
    Closed,
    #[error("the broker did not respond within {} s", RESPONSE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the connection failed: {0}")]
    Socket(io::Error),
    #[error("the server speaks HTTP, not MQTT")]
    SpeaksHttp,
    #[error("the server expects TLS")]
    SpeaksTls,
    #[error("the broker sent a packet that is not valid MQTT {version}: {error}")]
    Protocol {
        version: Version,
        error: codec::Error,
    },
    /// Nothing was sent, and the connection is still usable; as after the next.
    #[error("the message needs a packet of {bytes} bytes, and the broker accepts at most {max}")]
    PacketTooLarge { bytes: usize, max: usize },
    #[error("the packet cannot be encoded: {0}")]
    Encode(codec::EncodeError),
}

/// The reason code and reason string of MQTT 5.
#[derive(Debug)]
pub struct BrokerReason {
    pub code: ReasonCode,
    text: String,
}

impl BrokerReason {
    /// Whether a new connection may do better. Full disks and connection limits are reported as an exceeded quota.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self.code,
            ReasonCode::UNSPECIFIED_ERROR
                | ReasonCode::SERVER_UNAVAILABLE
                | ReasonCode::SERVER_BUSY
                | ReasonCode::SERVER_SHUTTING_DOWN
                | ReasonCode::KEEP_ALIVE_TIMEOUT
                | ReasonCode::QUOTA_EXCEEDED
                | ReasonCode::USE_ANOTHER_SERVER
        )
    }
}

impl From<Reason<'_>> for BrokerReason {
    fn from(Reason { code, text }: Reason<'_>) -> Self {
        let text = text.to_owned();
        Self { code, text }
    }
}

impl fmt::Display for BrokerReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.text {
            "" => write!(f, "{}", self.code),
            // Quoted and escaped: it comes from the network.
            text => write!(f, "{}: {text:?}", self.code),
        }
    }
}

impl From<io::Error> for Error {
    /// A broker that closes while data is on its way to it resets the connection.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::NotConnected
            | io::ErrorKind::UnexpectedEof => Self::Closed,
            _ => Self::Socket(error),
        }
    }
}

fn refusal(code: ConnackCode) -> &'static str {
    match code {
        ConnackCode::Accepted => "accepted",
        ConnackCode::UnacceptableProtocolVersion => "unacceptable protocol version",
        ConnackCode::IdentifierRejected => "client identifier rejected",
        ConnackCode::ServerUnavailable => "server unavailable",
        ConnackCode::BadUsernameOrPassword => "bad user name or password",
        ConnackCode::NotAuthorized => "not authorized",
    }
}
