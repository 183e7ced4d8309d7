//! The MQTT client of `mainstay pub`, `sub` and `iot mqtt`.
//!
//! A small client on the codec of the core: MQTT 3.1.1 and 5, QoS 0 and 1, and a clean session. For trying things out and for
//! scripts; it is not a client library.

mod check;
mod client;
mod connect;
mod mosquitto_flags;
pub(super) mod properties;
mod publish;
mod publisher;
mod stream;
mod subscribe;

#[cfg(test)]
mod mqtt5_test;
#[cfg(test)]
mod mqtt_test;

use std::path::PathBuf;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};

pub use mosquitto_flags::{Pub, Sub};

use super::mqtt_error::MqttError;

use crate::{
    api::{self, Secret, Settings},
    output::Printer,
};

/// What it does.
#[derive(Debug, Subcommand)]
pub enum MqttCommand {
    /// Publish a message.
    #[command(after_help = "Examples:
  mainstay iot mqtt publish --mqtt-endpoint localhost:8883 -u alice -P PASSWORD -t demo/hello -m world
  mainstay iot mqtt publish --cert pump-1.pem --key pump-1.key -t '$devices/DEVICE_ID/events' -q 1 -m 21.5
  mainstay iot mqtt publish -u alice -P PASSWORD --mqtt5 -t demo/ping -m 1 --response-topic demo/pong --user-property site=7")]
    Publish(publish::Publish),
    /// Subscribe to a topic filter and print messages until interrupted.
    #[command(after_help = "Example:
  mainstay iot mqtt subscribe --mqtt-endpoint localhost:8883 -u alice -P PASSWORD -t 'demo/#'")]
    Subscribe(subscribe::Subscribe),
    /// Test the API and MQTT end to end: create a broker, send a message through it and delete it.
    Check,
}

/// Who connects, and how.
#[derive(Debug, Args)]
pub(super) struct Login {
    /// Client certificate (PEM or DER).
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM or DER).
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// User name, or the ID of a device, registry or broker.
    #[arg(short, long)]
    username: Option<String>,
    #[arg(
        short = 'P',
        long,
        alias = "pw",
        allow_hyphen_values = true,
        help = "Password; other users can see it in the process list [env: MAINSTAY_MQTT_PASSWORD]"
    )]
    password: Option<Secret>,
    /// Client ID (default: a random one).
    #[arg(short, long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Connect without TLS.
    #[arg(long)]
    plain: bool,
    /// Use MQTT 5, which has message properties and reports why something is refused (default: MQTT 3.1.1).
    #[arg(long, group = "mqtt_version")]
    mqtt5: bool,
    /// Topic to publish to, or topic filter to subscribe to; `sub` takes several.
    #[arg(short, long = "topic", value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Quality of service: 0 or 1 (default: 0, and 1 for a shared subscription).
    #[arg(short, long, value_parser = clap::value_parser!(u8).range(0..=1))]
    qos: Option<u8>,
}

impl Login {
    /// Of a repeated flag the last counts; only `sub` uses all.
    fn topic(&self) -> &str {
        self.topics.last().map_or("", String::as_str)
    }

    /// The password of the flag, or of the variable. Who logs in by certificate alone may have the variable for others.
    fn password(&self) -> Option<Secret> {
        let is_by_certificate = self.cert.is_some() && self.username.is_none();
        let variable = || api::variable("MAINSTAY_MQTT_PASSWORD").filter(|_| !is_by_certificate);
        let given = self.password.clone();
        given.or_else(|| Some(variable()?.to_string_lossy().into_owned().into()))
    }
}

/// Runs one.
pub(super) async fn run(
    command: &MqttCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<(), super::Error> {
    match command {
        MqttCommand::Publish(publish) => publish::run(publish, settings).await,
        MqttCommand::Subscribe(subscribe) => subscribe::run(subscribe, settings, printer).await,
        MqttCommand::Check => check::run(settings, printer).await,
    }
}
