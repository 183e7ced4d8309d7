//! The running Mosquitto: its URL, the login, and a connection to it. No message quotes the URL, which may contain a password.

use std::{path::PathBuf, sync::Arc};

use mainstay_core::protocol::codec::{
    ConnackCode, Connect, Kind, Properties, PropertyId, ReasonCode, Version, encode_properties,
};
use mainstay_files::pem;
use mainstay_outbound::{
    AddressPolicy, ConnectError, Stream,
    mqtt::{self, Connection},
    tls,
};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;

use crate::{
    api::{self, Address, MQTT_PORT, PLAIN_MQTT_PORT, Secret, Settings},
    mosquitto::Error,
    random,
};

const KEEP_ALIVE_SECONDS: u16 = 60;

pub(in crate::mosquitto) struct Origin {
    pub(super) address: Address,
    is_tls: bool,
    username: Option<Secret>,
    password: Option<Secret>,
}

impl Origin {
    /// The environment supplies the parts of the login that the URL lacks.
    pub(in crate::mosquitto) fn parse(url: &Secret) -> Result<Self, Error> {
        let invalid = || {
            Error::Argument(
                "--retained-from: expected mqtt://[USER[:PASSWORD]@]HOST[:PORT], or mqtts://",
            )
        };
        let (is_tls, port, rest) = match url.reveal().split_once("://") {
            Some(("mqtt", rest)) => (false, PLAIN_MQTT_PORT, rest),
            Some(("mqtts", rest)) => (true, MQTT_PORT, rest),
            _ => return Err(invalid()),
        };
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (username, password) = login.split_once(':').unwrap_or((login, ""));
        let part = |text: &str, variable| -> Option<Secret> {
            Some(match text {
                "" => api::variable(variable)?
                    .to_string_lossy()
                    .into_owned()
                    .into(),
                text => percent_decode_str(text)
                    .decode_utf8_lossy()
                    .into_owned()
                    .into(),
            })
        };
        let origin = Self {
            address: Address::parse(host, port).map_err(|_| invalid())?,
            is_tls,
            username: part(username, "MOSQUITTO_USERNAME"),
            password: part(password, "MOSQUITTO_PASSWORD"),
        };
        if origin.password.is_some() && origin.username.is_none() {
            return Err(Error::Argument(
                "--retained-from: a password needs a user name, in the URL or in MOSQUITTO_USERNAME",
            ));
        }
        Ok(origin)
    }

    /// Trusts the system's CAs, `--ca`, and Mosquitto's own certificates, which then need not name the URL's host.
    pub(super) fn tls(
        &self,
        settings: &Settings,
        certfiles: &[PathBuf],
    ) -> Result<Option<Arc<ClientConfig>>, Error> {
        if !self.is_tls {
            return Ok(None);
        }
        let mut trusted = api::authorities(None).unwrap_or_default();
        if let Some(file) = &settings.ca {
            trusted.extend(api::authorities(Some(file))?);
        }
        for file in certfiles {
            let chain = pem::certificates_of_file(file).unwrap_or_default();
            trusted.extend(chain.into_iter().take(1));
        }
        let builder = tls::trusting(trusted).map_err(api::Error::Tls)?;
        Ok(Some(Arc::new(builder.with_no_client_auth())))
    }

    /// Logs in with a clean session and a new client ID, so that no other client is disturbed.
    pub(super) async fn connect(
        &self,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<Connection, Error> {
        let stream = self.open(tls).await.map_err(|error| {
            let advice = match error {
                ConnectError::UnknownAuthority
                | ConnectError::OtherNames(_)
                | ConnectError::MarkedAsCa => {
                    "; give Mosquitto's certificate or its CA with --ca FILE"
                }
                _ => "",
            };
            self.failure(format!("{error}{advice}"))
        })?;
        let suffix = random::text::<12>().map_err(|error| self.failure(error.to_string()))?;
        // Mosquitto drops what fits neither into this window, which replaces max_inflight_messages, nor into its queue.
        let properties = encode_properties([PropertyId::ReceiveMaximum.number(u16::MAX)]);
        let properties = properties.expect("a number fits");
        let connect = Connect {
            version: Version::V5,
            properties: Properties::parse(&properties, Kind::Connect)
                .expect("CONNECT has this property"),
            clean_session: true,
            keep_alive: KEEP_ALIVE_SECONDS,
            client_id: &format!("mainstay-{suffix}"),
            username: self.username.as_ref().map(Secret::reveal),
            password: self
                .password
                .as_ref()
                .map(|secret| secret.reveal().as_bytes()),
            ..Connect::default()
        };
        Connection::open(stream, &connect).await.map_err(|error| {
            let advice = match &error {
                mqtt::Error::Refused5(reason)
                    if [
                        ReasonCode::NOT_AUTHORIZED,
                        ReasonCode::BAD_USERNAME_OR_PASSWORD,
                    ]
                    .contains(&reason.code) =>
                {
                    "; give one of Mosquitto's logins in MOSQUITTO_USERNAME and MOSQUITTO_PASSWORD"
                }
                mqtt::Error::Refused(ConnackCode::UnacceptableProtocolVersion) => {
                    "; it needs MQTT 5, as in Mosquitto 1.6 or newer"
                }
                mqtt::Error::SpeaksTls | mqtt::Error::Closed if !self.is_tls => {
                    "; for a port with TLS, use mqtts://"
                }
                _ => "",
            };
            self.failure(format!("{error}{advice}"))
        })
    }

    async fn open(&self, tls: Option<Arc<ClientConfig>>) -> Result<Box<dyn Stream>, ConnectError> {
        let Address { host, port } = &self.address;
        let socket =
            mainstay_outbound::connect(host, *port, &AddressPolicy::unrestricted()).await?;
        Ok(match tls {
            Some(config) => Box::new(mainstay_outbound::handshake(socket, host, config).await?),
            None => Box::new(socket),
        })
    }

    pub(super) fn failure(&self, reason: String) -> Error {
        Error::Origin {
            address: self.address.to_string(),
            reason,
        }
    }
}
