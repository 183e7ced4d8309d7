//! The address and TLS settings of another broker. A bridge connects to it, and the node checks passwords against it.

use std::{fmt, sync::Arc};

use mainstay_outbound::{Address, AddressPolicy, ConnectError, Stream};
use mainstay_proto::mainstay::v1::MqttTarget;
use rustls::ClientConfig;

use crate::{sink::InvalidTarget, tls, url::TargetUrl};

#[derive(Debug)]
pub struct MqttServer {
    address: Address,
    tls: Option<Arc<ClientConfig>>,
    policy: AddressPolicy,
}

impl MqttServer {
    /// For a caller that logs in with credentials of its own.
    ///
    /// # Errors
    /// The URL or the TLS settings are not valid, or the URL has credentials.
    pub fn new(target: &MqttTarget, policy: AddressPolicy) -> Result<Self, InvalidTarget> {
        let (server, url) = Self::with_url(target, policy)?;
        if !url.username.is_empty() || !url.password.is_empty() {
            return Err(InvalidTarget::new(
                "mqtt.url",
                "expected no user name or password in it",
            ));
        }
        Ok(server)
    }

    pub(super) fn with_url(
        target: &MqttTarget,
        policy: AddressPolicy,
    ) -> Result<(Self, TargetUrl), InvalidTarget> {
        let invalid_url = |problem: String| InvalidTarget::new("mqtt.url", problem);
        let url = TargetUrl::parse(&target.url).map_err(invalid_url)?;
        let (has_tls, default_port) = match &*url.scheme {
            "mqtt" => (false, 1883),
            "mqtts" => (true, 8883),
            _ => {
                return Err(invalid_url(
                    "expected the scheme mqtt:// or mqtts://".into(),
                ));
            }
        };
        if !matches!(&*url.path, "" | "/") || url.query.is_some() {
            return Err(invalid_url(
                "expected no path or query after HOST:PORT".into(),
            ));
        }
        url.check_host(&policy).map_err(invalid_url)?;
        if !has_tls
            && target
                .tls
                .as_ref()
                .is_some_and(|tls| *tls != Default::default())
        {
            return Err(InvalidTarget::new("mqtt.tls", "needs a URL with mqtts://"));
        }
        let tls = has_tls.then(|| tls::client_config(target.tls.as_ref(), "mqtt.tls"));
        let server = Self {
            address: Address {
                host: url.host.clone(),
                port: url.port.unwrap_or(default_port),
            },
            tls: tls.transpose()?.map(Arc::new),
            policy,
        };
        Ok((server, url))
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// # Errors
    /// The step that failed or timed out.
    pub async fn connect(&self) -> Result<Box<dyn Stream>, ConnectError> {
        let Address { host, port } = &self.address;
        let socket = mainstay_outbound::connect(host, *port, &self.policy).await?;
        Ok(match &self.tls {
            Some(config) => {
                Box::new(mainstay_outbound::handshake(socket, host, config.clone()).await?)
            }
            None => Box::new(socket),
        })
    }
}

impl fmt::Display for MqttServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)
    }
}
