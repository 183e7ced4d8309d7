//! The settings of a login service, which the catalog stores encoded.

use std::time::Duration;

use mainstay_core::state::catalog::{ServiceKind, ServiceTrust};
use mainstay_proto::mainstay::v1::{
    HttpTrust, MqttTarget, MqttTrust, Target, WebhookTarget, target::Kind,
};
use prost::Message;

/// The values of an issuer's login field.
pub const USERNAME_FIELD: &str = "username";
pub const CLIENT_ID_FIELD: &str = "clientid";

/// The API has filled in the defaults.
#[derive(Clone, Debug, PartialEq)]
pub enum ServiceSettings {
    Http(Box<HttpTrust>),
    Mqtt(Box<MqttTrust>),
}

impl ServiceSettings {
    /// Settings that cannot be decoded are empty, and fail every check.
    pub fn decode(stored: &ServiceTrust) -> Self {
        let encoded = stored.encoded.clone();
        match stored.kind {
            ServiceKind::Http => Self::Http(Message::decode(encoded).unwrap_or_default()),
            ServiceKind::Mqtt => Self::Mqtt(Message::decode(encoded).unwrap_or_default()),
        }
    }

    pub fn encode(&self) -> (ServiceKind, bytes::Bytes) {
        match self {
            Self::Http(http) => (ServiceKind::Http, http.encode_to_vec().into()),
            Self::Mqtt(mqtt) => (ServiceKind::Mqtt, mqtt.encode_to_vec().into()),
        }
    }

    /// The address and the secrets as those of an integration, whose code validates, masks and resolves them.
    pub fn target(&self) -> Target {
        let kind = match self.clone() {
            Self::Http(http) => Kind::Webhook(WebhookTarget {
                url: http.url,
                headers: http.headers,
                username: http.username,
                password: http.password,
                bearer_token: http.bearer_token,
                tls: http.tls,
                ..WebhookTarget::default()
            }),
            Self::Mqtt(mqtt) => Kind::Mqtt(MqttTarget {
                url: mqtt.url,
                tls: mqtt.tls,
                ..MqttTarget::default()
            }),
        };
        Target { kind: Some(kind) }
    }

    /// Takes back a changed result of [`Self::target`].
    #[must_use]
    pub fn with_target(mut self, target: Target) -> Self {
        match (&mut self, target.kind) {
            (Self::Http(http), Some(Kind::Webhook(new))) => {
                (http.url, http.headers, http.tls) = (new.url, new.headers, new.tls);
                (http.password, http.bearer_token) = (new.password, new.bearer_token);
            }
            (Self::Mqtt(mqtt), Some(Kind::Mqtt(new))) => (mqtt.url, mqtt.tls) = (new.url, new.tls),
            _ => {}
        }
        self
    }

    /// Whether a request has the value of a placeholder such as `${clientid}`.
    pub fn sends(&self, placeholder: &str) -> bool {
        match self {
            Self::Http(http) => http
                .fields
                .values()
                .chain([&http.url])
                .any(|text| text.contains(placeholder)),
            Self::Mqtt(_) => ["${username}", "${password}"].contains(&placeholder),
        }
    }

    /// The stored form has no value for true, as in the releases that lacked the setting.
    pub fn allows_slash_in_names(&self) -> bool {
        let stored = match self {
            Self::Http(http) => http.allow_slash_in_names,
            Self::Mqtt(mqtt) => mqtt.allow_slash_in_names,
        };
        stored.unwrap_or(true)
    }

    pub(super) fn timeout(&self) -> Duration {
        match self {
            Self::Http(http) => duration(http.timeout),
            Self::Mqtt(mqtt) => duration(mqtt.timeout),
        }
    }

    /// Up to which age an acceptance counts: normally, and while the service fails.
    pub(super) fn cache_times(&self) -> (Duration, Duration) {
        match self {
            Self::Http(http) => (duration(http.cache), duration(http.cache_on_error)),
            Self::Mqtt(_) => Default::default(),
        }
    }
}

fn duration(stored: Option<prost_types::Duration>) -> Duration {
    stored
        .and_then(|stored| stored.try_into().ok())
        .unwrap_or_default()
}
