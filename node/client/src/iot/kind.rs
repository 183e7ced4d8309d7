//! What differs between registries, devices, brokers and integrations in the API: names alone.

/// Streams are no [`Kind`], since they have names but no IDs.
pub(super) const STREAMS: &str = "mainstay.v1.StreamService";

/// What a command works on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Registry,
    Device,
    Broker,
    Integration,
}

impl Kind {
    /// As people call it.
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Registry => "registry",
            Self::Device => "device",
            Self::Broker => "broker",
            Self::Integration => "integration",
        }
    }

    /// The full name of its service.
    pub(crate) fn service(self) -> &'static str {
        match self {
            Self::Registry => "yandex.cloud.iot.devices.v1.RegistryService",
            Self::Device => "yandex.cloud.iot.devices.v1.DeviceService",
            Self::Broker => "yandex.cloud.iot.broker.v1.BrokerService",
            Self::Integration => "mainstay.v1.IntegrationService",
        }
    }

    /// The full name of a message of its package.
    pub(super) fn message(self, name: &str) -> String {
        match self {
            Self::Registry | Self::Device => format!("yandex.cloud.iot.devices.v1.{name}"),
            Self::Broker => format!("yandex.cloud.iot.broker.v1.{name}"),
            Self::Integration => format!("mainstay.v1.{name}"),
        }
    }

    /// The full name of its Create method's certificates.
    pub(super) fn certificate_message(self) -> String {
        let (first, rest) = self.word().split_at(1);
        let first = first.to_ascii_uppercase();
        self.message(&format!("Create{first}{rest}Request.Certificate"))
    }

    /// The field of requests that names one.
    pub(super) fn id_field(self) -> &'static str {
        match self {
            Self::Registry => "registry_id",
            Self::Device => "device_id",
            Self::Broker => "broker_id",
            Self::Integration => "integration_id",
        }
    }

    /// The field of a list's answer.
    pub(super) fn list_field(self) -> &'static str {
        match self {
            Self::Registry => "registries",
            Self::Device => "devices",
            Self::Broker => "brokers",
            Self::Integration => "integrations",
        }
    }
}
