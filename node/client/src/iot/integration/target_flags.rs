//! The flags that describe a target.
//!
//! clap quotes what it cannot parse, so it must never refuse a word that may be a secret. Such flags take any value, also
//! one with a leading hyphen, and are checked here.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args, ValueEnum};
use mainstay_files::{pem, secret::in_place_of_file};
use mainstay_proto::mainstay::v1::{kafka_target, webhook_target};
use prost_reflect::Value;

use super::{
    changes::Changes,
    field::{self, Field},
};
use crate::{
    api::Secret,
    iot::{Error, fields, secrets},
};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("address").args(["webhook", "kafka", "postgres", "mqtt", "republish"])))]
pub(super) struct TargetFlags {
    /// Send to a webhook: http://… or https://….
    #[arg(long, value_name = "URL")]
    webhook: Option<Secret>,
    /// Webhook: the body of a request [default: trigger].
    #[arg(long, alias = "webhook-format", value_name = "FORMAT", value_enum)]
    webhook_body: Option<WebhookBody>,
    /// Webhook: a request header; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", allow_hyphen_values = true)]
    header: Vec<Secret>,
    /// Webhook: the token for bearer authentication.
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    bearer_token: Option<Secret>,
    /// Webhook: a file that contains the bearer token.
    #[arg(long, value_name = "FILE", conflicts_with = "bearer_token")]
    bearer_token_file: Option<PathBuf>,
    /// Webhook: the key of the HMAC-SHA256 signature of each request.
    #[arg(long, value_name = "SECRET", allow_hyphen_values = true)]
    signing_secret: Option<Secret>,
    /// Webhook: a file that contains the signing secret.
    #[arg(long, value_name = "FILE", conflicts_with = "signing_secret")]
    signing_secret_file: Option<PathBuf>,
    #[command(flatten)]
    cluster: KafkaFlags,
    /// Kafka: the topic to write to.
    #[arg(long, value_name = "TOPIC")]
    kafka_topic: Option<String>,
    /// Insert into PostgreSQL: postgres://USER@HOST:PORT/DATABASE?sslmode=MODE.
    #[arg(long, value_name = "URL")]
    postgres: Option<Secret>,
    /// PostgreSQL: TABLE or SCHEMA.TABLE; without --columns, it is created if it is missing.
    #[arg(long)]
    table: Option<String>,
    /// PostgreSQL: columns of an existing table, filled from the payload's fields; event_id gets the message's ID.
    #[arg(long, value_name = "COLUMN,…", value_delimiter = ',')]
    columns: Vec<String>,
    /// Bridge to another broker: mqtt://HOST:PORT or mqtts://HOST:PORT.
    #[arg(long, value_name = "URL")]
    mqtt: Option<Secret>,
    /// MQTT: topic filter of the messages to fetch from the other broker, as their topics are here; can be repeated.
    #[arg(long, value_name = "FILTER")]
    inbound_topic: Vec<String>,
    /// MQTT: the topic prefix here that corresponds to --remote-prefix.
    #[arg(long, value_name = "PREFIX")]
    local_prefix: Option<String>,
    /// MQTT: the topic prefix on the other broker that corresponds to --local-prefix.
    #[arg(long, value_name = "PREFIX")]
    remote_prefix: Option<String>,
    /// MQTT: the client ID on the other broker (default: mainstay-ID).
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// MQTT: maximum outbound messages per second (default: no limit).
    #[arg(long, value_name = "N")]
    max_rate: Option<u32>,
    /// Publish the results of the transform in the integration's own broker or registry.
    #[arg(long)]
    republish: bool,
    #[command(flatten)]
    credentials: CredentialFlags,
}

#[derive(Debug, Args)]
pub(super) struct KafkaFlags {
    /// Write to Kafka: bootstrap servers, separated by commas.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    kafka: Vec<String>,
    /// Kafka: a JSON record, or the raw payload with headers (default: json).
    #[arg(long, value_name = "FORMAT", value_enum)]
    kafka_format: Option<KafkaFormat>,
    /// Kafka: the SASL mechanism for --username (default: scram-sha-512).
    #[arg(long, value_name = "MECHANISM", value_enum)]
    sasl_mechanism: Option<SaslMechanism>,
    /// Kafka: use TLS; implied by --target-ca-file and --target-cert-file, and by the mechanism plain without --allow-plaintext.
    #[arg(long)]
    kafka_tls: bool,
    /// Kafka: let the mechanism plain send the password without TLS.
    #[arg(long, conflicts_with = "kafka_tls")]
    allow_plaintext: bool,
    /// Kafka: turn off the idempotent producer, for servers that lack it.
    #[arg(long)]
    no_idempotence: bool,
    /// Kafka: maximum size of a request, from 16384; a larger record becomes a dead letter (default: no limit).
    #[arg(long, value_name = "BYTES")]
    max_request_bytes: Option<u32>,
}

#[derive(Debug, Args)]
pub(super) struct CredentialFlags {
    /// User name at the target; for PostgreSQL it is part of the URL.
    #[arg(long)]
    username: Option<String>,
    /// Password at the target, or a secret reference; other users can see it in the process list.
    #[arg(long, allow_hyphen_values = true, conflicts_with_all = ["password_file", "read_password"])]
    password: Option<Secret>,
    /// File that contains the password.
    #[arg(long, value_name = "FILE", conflicts_with = "read_password")]
    password_file: Option<PathBuf>,
    /// Prompt for the password, or read one line from standard input if it is not a terminal.
    #[arg(long)]
    read_password: bool,
    /// CA certificates to trust for the target, PEM or DER (default: the system CAs of the nodes).
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    target_ca_file: Option<PathBuf>,
    /// Client certificate to present to the target, PEM or DER, or a secret reference.
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    target_cert_file: Option<PathBuf>,
    /// Private key of the client certificate, PEM or DER, which is stored in the cluster, or a secret reference.
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    target_key_file: Option<PathBuf>,
    /// The rest of a secret with spaces that was not quoted.
    #[arg(hide = true)]
    surplus: Vec<Secret>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum WebhookBody {
    /// As a Yandex Cloud trigger sends it, with the payload in base64.
    Trigger,
    /// Topic, payload as JSON or text, user, client ID, QoS and retain flag.
    Plain,
    /// Each payload followed by a newline, such as InfluxDB's line protocol.
    Lines,
    /// A JSON array of the payloads.
    Array,
}

impl WebhookBody {
    pub(super) fn format(self) -> webhook_target::Format {
        match self {
            Self::Trigger => webhook_target::Format::Trigger,
            Self::Plain => webhook_target::Format::Plain,
            Self::Lines => webhook_target::Format::Lines,
            Self::Array => webhook_target::Format::Array,
        }
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KafkaFormat {
    Json,
    Raw,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SaslMechanism {
    Plain,
    #[value(name = "scram-sha-256")]
    ScramSha256,
    #[value(name = "scram-sha-512")]
    ScramSha512,
}

impl TargetFlags {
    pub(super) fn add_to(&self, changes: &mut Changes) -> Result<(), Error> {
        changes.set(
            field::WEBHOOK,
            secret(field::WEBHOOK, self.webhook.as_ref())?,
        );
        let format = self.webhook_body.map(|body| body.format().into());
        changes.set(field::WEBHOOK_BODY, format.map(Value::EnumNumber));
        let headers = self.headers()?;
        changes.set(
            field::HEADERS,
            (!headers.is_empty()).then(|| fields::map(&headers)),
        );
        let (token, file) = (self.bearer_token.as_ref(), self.bearer_token_file.as_ref());
        changes.set(field::BEARER_TOKEN, secret(field::BEARER_TOKEN, token)?);
        add_secret_file(changes, field::BEARER_TOKEN.by("bearer-token-file"), file)?;
        let (key, file) = (
            self.signing_secret.as_ref(),
            self.signing_secret_file.as_ref(),
        );
        changes.set(field::SIGNING_SECRET, secret(field::SIGNING_SECRET, key)?);
        add_secret_file(
            changes,
            field::SIGNING_SECRET.by("signing-secret-file"),
            file,
        )?;

        self.cluster.add_to(changes)?;
        changes.set_text(field::KAFKA_TOPIC, self.kafka_topic.as_deref());

        changes.set(
            field::POSTGRES,
            secret(field::POSTGRES, self.postgres.as_ref())?,
        );
        changes.set_text(field::TABLE, self.table.as_deref());
        let columns = self.columns.iter().map(|column| column.trim().to_owned());
        changes.set_list(field::COLUMNS, &columns.collect::<Vec<_>>());

        changes.set(field::MQTT, secret(field::MQTT, self.mqtt.as_ref())?);
        changes.set_list(field::INBOUND_TOPICS, &self.inbound_topic);
        changes.set_text(field::LOCAL_PREFIX, self.local_prefix.as_deref());
        changes.set_text(field::REMOTE_PREFIX, self.remote_prefix.as_deref());
        changes.set_text(field::CLIENT_ID, self.client_id.as_deref());
        changes.set(field::MAX_RATE, self.max_rate.map(number));

        changes.set_switch(field::REPUBLISH, self.republish);

        self.credentials.add_to(changes)
    }

    pub(super) fn headers(&self) -> Result<BTreeMap<String, String>, Error> {
        secrets::headers(&self.header)
    }
}

impl KafkaFlags {
    /// Call it before [`CredentialFlags::add_to`], which fills the `tls` that this sets empty.
    pub(super) fn add_to(&self, changes: &mut Changes) -> Result<(), Error> {
        let servers = self.kafka.iter().map(|server| server.trim().to_owned());
        changes.set_list(field::KAFKA, &servers.collect::<Vec<_>>());
        let format = self.kafka_format.map(|format| match format {
            KafkaFormat::Json => kafka_target::Format::Json as i32,
            KafkaFormat::Raw => kafka_target::Format::Raw as i32,
        });
        changes.set(field::KAFKA_FORMAT, format.map(Value::EnumNumber));
        let mechanism = self.sasl_mechanism.map(|mechanism| match mechanism {
            SaslMechanism::Plain => kafka_target::SaslMechanism::Plain as i32,
            SaslMechanism::ScramSha256 => kafka_target::SaslMechanism::ScramSha256 as i32,
            SaslMechanism::ScramSha512 => kafka_target::SaslMechanism::ScramSha512 as i32,
        });
        changes.set(field::SASL_MECHANISM, mechanism.map(Value::EnumNumber));
        let tls = fields::message("mainstay.v1.TargetTls", Vec::new())?;
        changes.set(field::KAFKA_TLS, self.kafka_tls.then_some(tls));
        changes.set_switch(field::ALLOW_PLAINTEXT, self.allow_plaintext);
        changes.set_switch(field::NO_IDEMPOTENCE, self.no_idempotence);
        changes.set(field::MAX_REQUEST, self.max_request_bytes.map(number));
        Ok(())
    }
}

impl CredentialFlags {
    pub(super) fn add_to(&self, changes: &mut Changes) -> Result<(), Error> {
        changes.set(
            field::PASSWORD,
            secret(field::PASSWORD, self.password.as_ref())?,
        );
        if !self.surplus.is_empty() {
            return Err(Error::Usage(
                "unexpected argument, not shown since it may be a secret; quote a value that contains spaces".into(),
            ));
        }
        if self.read_password {
            let password = secrets::read()?.secret;
            changes.set_text(field::PASSWORD.by("read-password"), Some(password.reveal()));
        }
        add_secret_file(
            changes,
            field::PASSWORD.by("password-file"),
            self.password_file.as_ref(),
        )?;
        changes.set_text(field::USERNAME, self.username.as_deref());

        // Written anew, so that a key in the same file as a certificate is not sent in a field that can be read.
        for (field, file) in [
            (field::CA, &self.target_ca_file),
            (field::CERTIFICATE, &self.target_cert_file),
        ] {
            add_pem(changes, field, file.as_deref(), |path| {
                pem::certificates_of_file(path).map(|all| pem::write_certificates(&all))
            })?;
        }
        add_pem(
            changes,
            field::KEY,
            self.target_key_file.as_deref(),
            |path| pem::key_of_file(path).map(|key| pem::write_key(&key)),
        )
    }
}

fn number(number: u32) -> Value {
    Value::I64(number.into())
}

/// Refuses what a variable that is not set leaves behind: an empty value, or the next flag in its place.
fn secret(field: Field, given: Option<&Secret>) -> Result<Option<Value>, Error> {
    let flag = field.flag;
    match given.map(Secret::reveal) {
        Some("") => Err(Error::Usage(format!("--{flag} is empty; expected a value"))),
        Some(text) if text.starts_with("--") => Err(Error::Usage(format!(
            "--{flag} is followed by an option; expected a value. Put a secret that begins with -- in a file"
        ))),
        text => Ok(text.map(fields::text)),
    }
}

fn add_secret_file(
    changes: &mut Changes,
    field: Field,
    file: Option<&PathBuf>,
) -> Result<(), Error> {
    if let Some(reference) = file.and_then(|file| in_place_of_file(file)) {
        changes.set_text(field, Some(reference));
        return Ok(());
    }
    let read = file.map(|file| secrets::of_file(field.flag, file));
    changes.set_text(field, read.transpose()?.as_ref().map(Secret::reveal));
    Ok(())
}

fn add_pem(
    changes: &mut Changes,
    field: Field,
    file: Option<&Path>,
    read: impl Fn(&Path) -> Result<String, pem::Error>,
) -> Result<(), Error> {
    let read = file
        .map(|file| in_place_of_file(file).map_or_else(|| read(file), |text| Ok(text.to_owned())));
    let text = read.transpose().map_err(|error| Error::FlagFile {
        flag: field.flag,
        why: error.to_string(),
    })?;
    changes.set_text(field, text.as_deref());
    Ok(())
}
