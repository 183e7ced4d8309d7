//! The kinds of targets, with their names on the command line and in the API.

use mainstay_proto::mainstay::v1::target::Kind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TargetKind {
    Webhook,
    Kafka,
    Postgres,
    Mqtt,
    Republish,
}

impl TargetKind {
    pub(super) fn of(target: &Kind) -> Self {
        match target {
            Kind::Webhook(_) => Self::Webhook,
            Kind::Kafka(_) => Self::Kafka,
            Kind::Postgres(_) => Self::Postgres,
            Kind::Mqtt(_) => Self::Mqtt,
            Kind::Republish(_) => Self::Republish,
        }
    }

    /// Its flag, and its field in `Target`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::Kafka => "kafka",
            Self::Postgres => "postgres",
            Self::Mqtt => "mqtt",
            Self::Republish => "republish",
        }
    }

    pub(super) fn message(self) -> &'static str {
        match self {
            Self::Webhook => "mainstay.v1.WebhookTarget",
            Self::Kafka => "mainstay.v1.KafkaTarget",
            Self::Postgres => "mainstay.v1.PostgresTarget",
            Self::Mqtt => "mainstay.v1.MqttTarget",
            Self::Republish => "mainstay.v1.RepublishTarget",
        }
    }
}
