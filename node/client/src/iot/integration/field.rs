//! Which field of the API each flag sets.

use super::target_kind::TargetKind::{self, Kafka, Mqtt, Postgres, Republish, Webhook};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Field {
    /// Without its hyphens.
    pub(super) flag: &'static str,
    pub(super) place: Place,
    /// Within its place; a dot leads into a nested message.
    pub(super) path: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Integration,
    Delivery,
    /// The target, which must be of one of these kinds.
    Target(&'static [TargetKind]),
}

const SERVERS: &[TargetKind] = &[Webhook, Kafka, Postgres, Mqtt];

pub(super) const NEW_NAME: Field = own("new-name", "name");
pub(super) const DESCRIPTION: Field = own("description", "description");
pub(super) const TOPICS: Field = own("mqtt-topic", "mqtt_topics");
pub(super) const EVENTS: Field = own("connection-events", "connection_events");
pub(super) const TRANSFORM: Field = own("transform", "transform");

pub(super) const BATCH_SIZE: Field = delivery("batch-size", "batch_size");
pub(super) const BATCH_CUTOFF: Field = delivery("batch-cutoff", "batch_cutoff");
pub(super) const RETRY_ATTEMPTS: Field = delivery("retry-attempts", "retry_attempts");
pub(super) const RETRY_INTERVAL: Field = delivery("retry-interval", "retry_interval");
pub(super) const BACKLOG_LIMIT: Field = delivery("backlog-limit", "backlog_bytes");
pub(super) const FULL_BACKLOG: Field = delivery("full-backlog", "full_backlog");

pub(super) const WEBHOOK: Field = target("webhook", &[Webhook], "url");
pub(super) const WEBHOOK_BODY: Field = target("webhook-body", &[Webhook], "format");
pub(super) const HEADERS: Field = target("header", &[Webhook], "headers");
pub(super) const BEARER_TOKEN: Field = target("bearer-token", &[Webhook], "bearer_token");
pub(super) const SIGNING_SECRET: Field = target("signing-secret", &[Webhook], "signing_secret");

pub(super) const KAFKA: Field = target("kafka", &[Kafka], "bootstrap_servers");
pub(super) const KAFKA_TOPIC: Field = target("kafka-topic", &[Kafka], "topic");
pub(super) const KAFKA_FORMAT: Field = target("kafka-format", &[Kafka], "format");
pub(super) const SASL_MECHANISM: Field = target("sasl-mechanism", &[Kafka], "sasl_mechanism");
pub(super) const KAFKA_TLS: Field = target("kafka-tls", &[Kafka], "tls");
pub(super) const ALLOW_PLAINTEXT: Field = target("allow-plaintext", &[Kafka], "allow_plaintext");
pub(super) const NO_IDEMPOTENCE: Field = target("no-idempotence", &[Kafka], "disable_idempotence");
pub(super) const MAX_REQUEST: Field = target("max-request-bytes", &[Kafka], "max_request_bytes");

pub(super) const POSTGRES: Field = target("postgres", &[Postgres], "url");
pub(super) const TABLE: Field = target("table", &[Postgres], "table");
pub(super) const COLUMNS: Field = target("columns", &[Postgres], "columns");

pub(super) const MQTT: Field = target("mqtt", &[Mqtt], "url");
pub(super) const INBOUND_TOPICS: Field = target("inbound-topic", &[Mqtt], "inbound_topics");
pub(super) const LOCAL_PREFIX: Field = target("local-prefix", &[Mqtt], "local_prefix");
pub(super) const REMOTE_PREFIX: Field = target("remote-prefix", &[Mqtt], "remote_prefix");
pub(super) const CLIENT_ID: Field = target("client-id", &[Mqtt], "client_id");
pub(super) const MAX_RATE: Field = target("max-rate", &[Mqtt], "max_messages_per_second");

/// Its target has no fields, so this has no path.
pub(super) const REPUBLISH: Field = target("republish", &[Republish], "");

pub(super) const USERNAME: Field = target("username", &[Webhook, Kafka, Mqtt], "username");
pub(super) const PASSWORD: Field = target("password", SERVERS, "password");
pub(super) const CA: Field = target("target-ca-file", SERVERS, "tls.ca_certificate");
pub(super) const CERTIFICATE: Field = target("target-cert-file", SERVERS, "tls.client_certificate");
pub(super) const KEY: Field = target("target-key-file", SERVERS, "tls.client_key");

/// The field that selects each kind of target.
pub(super) const ADDRESSES: [(TargetKind, Field); 5] = [
    (Webhook, WEBHOOK),
    (Kafka, KAFKA),
    (Postgres, POSTGRES),
    (Mqtt, MQTT),
    (Republish, REPUBLISH),
];

/// What `update --clear` takes.
pub(super) const OPTIONAL: &[Field] = &[
    DESCRIPTION,
    TOPICS,
    EVENTS,
    TRANSFORM,
    HEADERS,
    BEARER_TOKEN,
    SIGNING_SECRET,
    WEBHOOK_BODY,
    KAFKA_FORMAT,
    SASL_MECHANISM,
    KAFKA_TLS,
    ALLOW_PLAINTEXT,
    NO_IDEMPOTENCE,
    MAX_REQUEST,
    COLUMNS,
    INBOUND_TOPICS,
    LOCAL_PREFIX,
    REMOTE_PREFIX,
    CLIENT_ID,
    MAX_RATE,
    USERNAME,
    PASSWORD,
    CA,
    CERTIFICATE,
    KEY,
    BATCH_SIZE,
    BATCH_CUTOFF,
    RETRY_ATTEMPTS,
    RETRY_INTERVAL,
    BACKLOG_LIMIT,
    FULL_BACKLOG,
];

impl Field {
    /// The same field, as another flag sets it.
    pub(super) fn by(self, flag: &'static str) -> Self {
        Self { flag, ..self }
    }

    pub(super) fn is_same(self, other: Self) -> bool {
        self.by(other.flag) == other
    }
}

const fn own(flag: &'static str, path: &'static str) -> Field {
    let place = Place::Integration;
    Field { flag, place, path }
}

const fn delivery(flag: &'static str, path: &'static str) -> Field {
    let place = Place::Delivery;
    Field { flag, place, path }
}

const fn target(flag: &'static str, kinds: &'static [TargetKind], path: &'static str) -> Field {
    let place = Place::Target(kinds);
    Field { flag, place, path }
}
