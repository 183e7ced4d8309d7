//! The remote's address and credentials, and the choice of a protocol version.

use std::num::NonZeroU32;

use mainstay_core::{
    ids::ClientId,
    protocol::{
        body::BodyRef,
        codec::{
            ConnackCode, Connect, Kind, PacketId, Properties, PropertyId, QoS, ReasonCode, Value,
            Version, encode_properties,
        },
        origin,
    },
    state::integrations::{Health, Integration, RemoteOrigins},
    time::WallTime,
};
use mainstay_outbound::{
    AddressPolicy, ConnectError,
    mqtt::{self, Connection, MAX_PACKET, OutgoingMessage},
};
use mainstay_proto::mainstay::v1::MqttTarget;

use super::server::MqttServer;
use crate::sink::InvalidTarget;

const KEEP_ALIVE_SECONDS: u16 = 30;
/// As Mainstay's own default. The session of a deleted integration must not fill the remote forever.
const SESSION_EXPIRY_SECONDS: u32 = 7 * 24 * 3_600;
/// A smaller difference between the clocks may be the delay of the CONNACK.
const MAX_CLOCK_DIFFERENCE_SECONDS: i64 = 60;

pub(super) struct Remote {
    server: MqttServer,
    client_id: String,
    /// Where another Mainstay shows whether the bridge is connected.
    pub(super) state_topic: String,
    username: Option<String>,
    password: Option<String>,
    /// Outbound messages per second.
    pub(super) max_rate: Option<NonZeroU32>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Session {
    Persistent,
    Clean,
    /// Clean, and with a client ID of its own, so that it does not take the bridge's session over.
    Test,
}

/// In the order in which they are tried. Only the last cannot stop the remote from echoing our messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Mqtt5,
    /// With the bridge flag of Mosquitto.
    Bridge311,
    Plain311,
}

pub(super) struct LoginFailure {
    pub(super) error: String,
    /// The remote or its certificate has refused the settings, so a prompt retry would fail too.
    pub(super) is_lasting: bool,
}

#[derive(Debug, thiserror::Error)]
enum LoginError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Mqtt(#[from] mqtt::Error),
}

impl Remote {
    pub(super) fn new(
        target: &MqttTarget,
        integration: &Integration,
        policy: AddressPolicy,
    ) -> Result<Self, InvalidTarget> {
        let (server, url) = MqttServer::with_url(target, policy)?;
        let username = credential("mqtt.username", &target.username, &url.username)?;
        let password = credential("mqtt.password", &target.password, &url.password)?;
        if password.is_some() && username.is_none() {
            return Err(InvalidTarget::new("mqtt.password", "needs a username"));
        }
        let client_id = match &*target.client_id {
            "" => format!("mainstay-{}", integration.id.as_str()),
            given => given.to_owned(),
        };
        let texts = [
            ("mqtt.client_id", &*client_id),
            ("mqtt.username", username.as_deref().unwrap_or_default()),
        ];
        if let Some((field, _)) = texts
            .iter()
            .find(|(_, text)| text.contains(char::is_control))
        {
            return Err(InvalidTarget::new(
                field,
                "must not contain control characters",
            ));
        }
        Ok(Self {
            server,
            state_topic: origin::state_topic(&client_id),
            client_id,
            username,
            password,
            max_rate: u32::try_from(target.max_messages_per_second)
                .ok()
                .and_then(NonZeroU32::new),
        })
    }

    /// Logs in with the best dialect that the remote takes. `known` is one that it took before.
    pub(super) async fn connect(
        &self,
        session: Session,
        receive_maximum: u16,
        known: Option<Dialect>,
    ) -> Result<(Connection, Dialect), LoginFailure> {
        let (connection, dialect, was_closed) =
            self.negotiate(session, receive_maximum, known).await?;
        if !was_closed || known.is_some() {
            return Ok((connection, dialect));
        }
        // The remote may only just have come up. Now that it is known to run, a close says what it lacks.
        connection.disconnect().await;
        let (connection, dialect, _) = self.negotiate(session, receive_maximum, known).await?;
        Ok((connection, dialect))
    }

    /// Also returns whether a better dialect was given up merely because the remote closed the connection.
    async fn negotiate(
        &self,
        session: Session,
        receive_maximum: u16,
        known: Option<Dialect>,
    ) -> Result<(Connection, Dialect, bool), LoginFailure> {
        let (mut dialect, mut was_closed) = (Dialect::Mqtt5, false);
        loop {
            let mut login = self.login(session, receive_maximum, dialect).await;
            // A load balancer may lead the next connection to another server.
            if matches!(login, Err(LoginError::Mqtt(mqtt::Error::Closed))) {
                login = self.login(session, receive_maximum, dialect).await;
            }
            let error = match login {
                Ok(connection) => return Ok((connection, dialect, was_closed)),
                Err(LoginError::Connect(error)) => {
                    return Err(LoginFailure {
                        error: format!("{} {}: {error}", Health::CANNOT_CONNECT, self.server),
                        is_lasting: error.lasts(),
                    });
                }
                Err(LoginError::Mqtt(error)) => error,
            };
            was_closed |= matches!(error, mqtt::Error::Closed);
            let may_be_unsupported = match &error {
                mqtt::Error::Refused(code) => *code == ConnackCode::UnacceptableProtocolVersion,
                mqtt::Error::Refused5(reason) => reason.code == ReasonCode::UNSUPPORTED_VERSION,
                // Some brokers close without a CONNACK, but so does any that is restarting.
                mqtt::Error::Closed => known != Some(dialect),
                _ => false,
            };
            dialect = match dialect {
                Dialect::Mqtt5 if may_be_unsupported => Dialect::Bridge311,
                Dialect::Bridge311 if may_be_unsupported => Dialect::Plain311,
                _ => return Err(self.failure(&error, known)),
            };
        }
    }

    /// Reads the response to the offer of origins.
    pub(super) fn origins(&self, connection: &Connection, now: WallTime) -> RemoteOrigins {
        match connection.origins() {
            None => RemoteOrigins::Unsupported,
            Some(origin::Response::Denied) => RemoteOrigins::Denied {
                state_topic: self.state_topic.as_str().into(),
            },
            Some(origin::Response::Accepted(clock)) => {
                let ahead = now.0.saturating_sub(clock.0) / 1_000_000_000;
                let differs = ahead.abs() > MAX_CLOCK_DIFFERENCE_SECONDS;
                RemoteOrigins::Accepted {
                    clock_difference: if differs { ahead } else { 0 },
                }
            }
        }
    }

    /// Queues the state `1` if the remote has accepted origins, and returns its packet ID.
    pub(super) fn announce(
        &self,
        connection: &mut Connection,
        origins: &RemoteOrigins,
        qos: QoS,
    ) -> Option<PacketId> {
        let (RemoteOrigins::Accepted { clock_difference }, Some(origin::Response::Accepted(clock))) =
            (origins, connection.origins())
        else {
            return None;
        };
        let ahead = Some(*clock_difference).filter(|seconds| *seconds != 0);
        let text = ahead.map(|seconds| seconds.to_string());
        let property = text.as_deref().map(|text| {
            (
                PropertyId::UserProperty,
                Value::Pair(origin::CLOCK_DIFFERENCE, text),
            )
        });
        // The center measures the transit of later messages against that of the first.
        let origin = (qos != QoS::AtMostOnce).then(|| {
            let origin = origin::SiteOrigin {
                at: clock,
                serial: 0,
                source: 0,
                kind: origin::MessageKind::Live,
                client_id: ClientId(self.client_id.as_str().into()),
                sent: Some(0),
            };
            origin.to_string()
        });
        let origin = (origin.as_deref()).map(|text| {
            (
                PropertyId::UserProperty,
                Value::Pair(origin::PROPERTY, text),
            )
        });
        let properties = encode_properties(property.into_iter().chain(origin)).ok()?;
        let state = OutgoingMessage {
            topic: &[self.state_topic.as_str()],
            qos,
            retain: true,
            body: BodyRef {
                payload: b"1",
                properties: &properties,
                expiry: None,
            },
        };
        connection.publish(&state).ok()
    }

    pub(super) fn describe_loss(&self, error: &mqtt::Error) -> String {
        format!("{} {}: {error}", Health::CONNECTION_LOST, self.server)
    }

    fn failure(&self, error: &mqtt::Error, known: Option<Dialect>) -> LoginFailure {
        let is_lasting = match error {
            mqtt::Error::Refused(code) => *code != ConnackCode::ServerUnavailable,
            mqtt::Error::Refused5(reason) | mqtt::Error::Disconnected { reason, .. } => {
                !reason.is_temporary()
            }
            mqtt::Error::Closed | mqtt::Error::Timeout | mqtt::Error::Socket(_) => false,
            _ => true,
        };
        let cause = match (error, self.server.has_tls()) {
            // The scheme and the certificate have worked before.
            (mqtt::Error::Closed, _) if known.is_some() => {
                "the connection was closed before the login was confirmed".to_owned()
            }
            (mqtt::Error::SpeaksTls, _) => format!("{error}; use mqtts://"),
            (mqtt::Error::Closed, false) => format!("{error} at login; it may expect mqtts://"),
            (mqtt::Error::Closed, true) => {
                format!("{error} at login; it may expect a client certificate that it trusts")
            }
            _ => error.to_string(),
        };
        let error = format!("{} {}: {cause}", Health::CANNOT_CONNECT, self.server);
        LoginFailure { error, is_lasting }
    }

    async fn login(
        &self,
        session: Session,
        receive_maximum: u16,
        dialect: Dialect,
    ) -> Result<Connection, LoginError> {
        let stream = self.server.connect().await?;
        let is_persistent = session == Session::Persistent;
        let expiry = if is_persistent {
            SESSION_EXPIRY_SECONDS
        } else {
            0
        };
        let offer = (
            PropertyId::UserProperty,
            Value::Pair(origin::PROPERTY, origin::VERSION),
        );
        let offer = (session != Session::Test).then_some(offer);
        let limits = [
            PropertyId::SessionExpiry.number(expiry),
            PropertyId::ReceiveMaximum.number(receive_maximum),
            PropertyId::MaximumPacketSize.number(MAX_PACKET as u32),
        ];
        let properties = encode_properties(limits.into_iter().chain(offer));
        let properties = properties.map_err(mqtt::Error::Encode)?;
        let suffix = if session == Session::Test {
            "-test"
        } else {
            ""
        };
        let client_id = format!("{}{suffix}", self.client_id);
        let connect = Connect {
            version: match dialect {
                Dialect::Mqtt5 => Version::V5,
                Dialect::Bridge311 | Dialect::Plain311 => Version::V3_1_1,
            },
            is_bridge: dialect == Dialect::Bridge311,
            properties: Properties::parse(&properties, Kind::Connect)
                .expect("the constants are valid in a CONNECT"),
            clean_session: !is_persistent,
            keep_alive: KEEP_ALIVE_SECONDS,
            client_id: &client_id,
            will: None,
            username: self.username.as_deref(),
            password: self.password.as_deref().map(str::as_bytes),
        };
        Ok(Connection::open(stream, &connect).await?)
    }
}

impl Dialect {
    pub(super) fn named(name: &str) -> Option<Self> {
        let all = [Self::Mqtt5, Self::Bridge311, Self::Plain311];
        all.into_iter().find(|dialect| dialect.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Mqtt5 => "MQTT 5",
            Self::Bridge311 => "MQTT 3.1.1 as a bridge",
            Self::Plain311 => "MQTT 3.1.1 as an ordinary client",
        }
    }
}

fn credential(
    field: &'static str,
    given: &str,
    in_url: &str,
) -> Result<Option<String>, InvalidTarget> {
    match (given, in_url) {
        ("", "") => Ok(None),
        (text, "") | ("", text) => Ok(Some(text.to_owned())),
        _ => Err(InvalidTarget::new(
            field,
            "is in the URL too; expected only one",
        )),
    }
}
