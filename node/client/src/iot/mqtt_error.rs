//! What can go wrong between this client and a broker.

use std::path::PathBuf;

use mainstay_core::protocol::{
    codec::{self, ConnackCode, Version},
    topic::{self, TopicFilter},
};
use mainstay_outbound::mqtt::{self, BrokerReason, RESPONSE_TIMEOUT};

use crate::api::{self, ConnectError};

#[derive(Debug, thiserror::Error)]
pub enum MqttError {
    /// Arguments that do not go together.
    #[error("{0}")]
    Usage(&'static str),
    /// A topic or filter that no broker takes.
    #[error("{text:?} cannot be used: {why}{}", shell_hint(text))]
    Topic { text: String, why: topic::Error },
    /// A file cannot be read, or is not what it should be.
    #[error("cannot use {}: {why}", path.display())]
    File { path: PathBuf, why: String },
    #[error("cannot connect to {address}: {fault}; {}", advice(fault))]
    Connect {
        address: String,
        fault: ConnectError,
    },
    /// Certificate, key or name make no client.
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
    /// The name of the host is no name.
    #[error("{0:?} is not a valid server name")]
    ServerName(String),
    /// The broker refused the login.
    #[error("the broker refused the connection: {}", reason(*.0))]
    Refused(ConnackCode),
    #[error("the broker refused the connection: {0}")]
    Refused5(BrokerReason),
    #[error(
        "the broker refused the connection: it does not accept MQTT 5 (1); leave --mqtt5 out, or check the setting \
         login.mqtt5 and that the last upgrade is finalized"
    )]
    NoMqtt5,
    /// The broker refused the filter.
    #[error(
        "the broker refused the subscription to {filter:?}: {}{}",
        reason.as_ref().map_or_else(|| refusal_of(filter).to_owned(), ToString::to_string),
        shell_hint(filter)
    )]
    NotAllowed {
        filter: String,
        reason: Option<BrokerReason>,
    },
    #[error(
        "the broker refused the message to {topic:?}: {reason}{}",
        shell_hint(topic)
    )]
    MessageRefused { topic: String, reason: BrokerReason },
    #[error("the message needs a packet of {bytes} bytes, and the broker accepts at most {max}")]
    PacketTooLarge { bytes: usize, max: usize },
    /// The broker sent a DISCONNECT.
    #[error(
        "the broker closed the connection: {reason}{}",
        server.as_ref().map(|server| format!("; server reference: {server:?}")).unwrap_or_default()
    )]
    Disconnected {
        reason: BrokerReason,
        server: Option<String>,
    },
    /// The broker closed the connection.
    #[error("the broker closed the connection; {LOGS}")]
    Closed,
    /// The broker closed the connection before it took a message.
    #[error(
        "the broker closed the connection and did not accept the message. MQTT 3.1.1 cannot say why; likely causes: {}; {LOGS}",
        causes(topic, *bytes)
    )]
    NotTaken {
        topic: String,
        /// The length of the message.
        bytes: usize,
    },
    /// Publishing line after line ended early.
    #[error("the broker has confirmed {taken} messages; line {} is the first that may not have arrived", taken + 1)]
    Stopped {
        /// Messages that the broker has confirmed.
        taken: u64,
        #[source]
        why: Box<Self>,
    },
    /// A message that is not read to its end.
    #[error("a message of more than {max} bytes cannot be sent")]
    TooLong { max: u64 },
    #[error("timed out")]
    TimedOut,
    /// The broker does not answer.
    #[error("the broker did not respond within {} s", RESPONSE_TIMEOUT.as_secs())]
    Silent,
    #[error("the connection failed")]
    Socket(#[source] std::io::Error),
    /// An address of the API, or of another server: what it speaks, and what else may be wrong.
    #[error(
        "the server speaks {0} give the address of an MQTT listener with --mqtt-endpoint, MAINSTAY_MQTT_ENDPOINT or \
         mqtt-endpoint in a profile"
    )]
    OtherProtocol(&'static str),
    /// Bytes that are no MQTT.
    #[error("the broker sent a packet that is not valid MQTT {version}")]
    Protocol {
        version: Version,
        source: codec::Error,
    },
    /// Topic, filter or message are too long.
    #[error("the message cannot be sent")]
    Encode(#[from] codec::EncodeError),
    /// Standard input or output.
    #[error("standard input or output failed")]
    Local(#[source] std::io::Error),
}

impl MqttError {
    /// Whether the user gave the wrong arguments.
    pub(crate) fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Usage(_) | Self::Topic { .. } | Self::ServerName(_)
        )
    }

    /// Whether the connection is gone; another one may do better.
    pub(super) fn ends_connection(&self) -> bool {
        match self {
            Self::Disconnected { reason, .. } => reason.is_temporary(),
            other => matches!(other, Self::Closed | Self::Socket(_)),
        }
    }
}

/// The CLI has its own messages, with advice about its flags.
impl From<mqtt::Error> for MqttError {
    fn from(error: mqtt::Error) -> Self {
        match error {
            mqtt::Error::Refused(code) => Self::Refused(code),
            mqtt::Error::Refused5(reason) => Self::Refused5(reason),
            mqtt::Error::Disconnected { reason, server } => Self::Disconnected { reason, server },
            mqtt::Error::Closed => Self::Closed,
            mqtt::Error::Timeout => Self::Silent,
            mqtt::Error::Socket(error) => Self::Socket(error),
            mqtt::Error::SpeaksHttp => Self::OtherProtocol("HTTP and not MQTT:"),
            mqtt::Error::SpeaksTls => Self::OtherProtocol(
                "TLS: leave --plain out, add --cafile FILE to `pub` and `sub`, or",
            ),
            mqtt::Error::Protocol { version, error } => Self::Protocol {
                version,
                source: error,
            },
            mqtt::Error::PacketTooLarge { bytes, max } => Self::PacketTooLarge { bytes, max },
            mqtt::Error::Encode(error) => Self::Encode(error),
        }
    }
}

/// Where the broker says why it has closed a connection.
const LOGS: &str =
    "its connection log has the reason (mainstay logs, or mainstay iot device logs ID)";

/// The API's advice names flags and ports that do not apply to an MQTT listener.
fn advice(fault: &ConnectError) -> &'static str {
    match fault {
        ConnectError::Refused | ConnectError::Name(_) | ConnectError::Silent(..) => {
            "check the address (-h and -p, or --mqtt-endpoint), and whether a node listens there; a listener without TLS needs --plain or -p 1883"
        }
        ConnectError::OtherProtocol | ConnectError::Closed => {
            "if the port has no TLS, as is usual for 1883, add --plain; MQTT over TLS usually has port 8883"
        }
        ConnectError::OtherNames(_) => {
            "connect to one of these names, or give the server a certificate that has the other"
        }
        other => api::advice(other),
    }
}

/// Why a broker may refuse a message, the likeliest first.
fn causes(topic: &str, bytes: usize) -> String {
    /// The length is hardly ever the reason below this.
    const SHORT: usize = 1_024;
    let login = format!(
        "this login may not publish to {topic:?}{}",
        shell_hint(topic)
    );
    if bytes > SHORT {
        return format!("a message of {bytes} bytes is too long; {login}");
    }
    format!("{login}; the login was removed or disabled a moment ago")
}

/// MQTT 3.1.1 has one code for every refused filter.
fn refusal_of(filter: &str) -> &'static str {
    if filter.starts_with("$stream/") {
        return "the stream or its start is unknown, the session is persistent, or it is not allowed; --mqtt5 shows which";
    }
    match filter.starts_with(TopicFilter::SHARE_PREFIX) && TopicFilter::of_shared(filter).is_none()
    {
        true => "expected $share/GROUP/FILTER, without wildcards in GROUP",
        false => "it is not allowed",
    }
}

/// What to say of a topic that was probably meant to begin with `$me` or `$devices`.
fn shell_hint(topic: &str) -> &'static str {
    if topic.is_empty() || topic.starts_with('/') {
        " (if it should begin with $…, write it in single quotes: in double quotes the shell replaces that)"
    } else {
        ""
    }
}

/// The codes of MQTT 3.1.1, section 3.2.2.3.
fn reason(code: ConnackCode) -> &'static str {
    match code {
        ConnackCode::Accepted => "accepted (0)",
        ConnackCode::UnacceptableProtocolVersion => "it does not speak MQTT 3.1.1 (1)",
        ConnackCode::IdentifierRejected => "the client ID is rejected (2)",
        ConnackCode::ServerUnavailable => "it is unavailable (3)",
        ConnackCode::BadUsernameOrPassword => "wrong or missing credentials (4)",
        ConnackCode::NotAuthorized => "not authorized, or the registry is disabled (5)",
    }
}
