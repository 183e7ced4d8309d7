//! `mainstay pub` and `sub`: the built-in client with the connection flags and defaults of Mosquitto's clients.

use std::path::PathBuf;

use clap::{ArgAction, Args, builder::PossibleValuesParser, value_parser};
use mainstay_outbound::is_loopback;

use super::{
    Login,
    publish::{self, Publish},
    subscribe::{self, Subscribe},
};
use crate::{
    api::{self, API_PORT, Address, Flags, MQTT_PORT, PLAIN_MQTT_PORT, Settings},
    iot::Error,
    output::Printer,
};

#[derive(Debug, Args)]
#[group(skip)]
pub struct Pub {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    publish: Publish,
}

#[derive(Debug, Args)]
#[group(skip)]
pub struct Sub {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    subscribe: Subscribe,
}

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
struct ServerFlags {
    /// Host of the broker (default: that of --mqtt-endpoint or --endpoint, else localhost).
    #[arg(short, long)]
    host: Option<String>,
    /// Port (default: 1883, or 8883 with TLS). 8883 turns TLS on, and so does a password for a remote host, unless the port is 1883.
    #[arg(short, long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Connect with TLS, and trust this CA or server certificate (PEM).
    #[arg(long, value_name = "FILE", conflicts_with = "plain")]
    cafile: Option<PathBuf>,
    /// Connect with TLS, and trust the system's CAs.
    #[arg(long, conflicts_with_all = ["plain", "cafile"])]
    tls_use_os_certs: bool,
    /// MQTT version; 5 is the same as --mqtt5.
    #[arg(short = 'V', long, value_name = "VERSION", value_parser = PossibleValuesParser::new(["311", "mqttv311", "5", "mqttv5"]))]
    #[arg(group = "mqtt_version")]
    protocol_version: Option<String>,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
}

impl Pub {
    /// # Errors
    /// Unless the broker has accepted every message.
    pub(crate) async fn run(mut self, flags: Flags) -> Result<(), Error> {
        let settings = self.server.apply(flags, &mut self.publish.login)?;
        publish::run(&self.publish, &settings).await
    }
}

impl Sub {
    /// # Errors
    /// If the login or a subscription is refused, or the connection ends.
    pub(crate) async fn run(mut self, flags: Flags, printer: &Printer) -> Result<(), Error> {
        let settings = self.server.apply(flags, &mut self.subscribe.login)?;
        self.subscribe.is_like_mosquitto = true;
        subscribe::run(&self.subscribe, &settings, printer).await
    }
}

impl ServerFlags {
    /// Translates these flags into those of `iot mqtt`.
    fn apply(self, mut flags: Flags, login: &mut Login) -> Result<Settings, api::Error> {
        login.mqtt5 |= self
            .protocol_version
            .is_some_and(|version| version.ends_with('5'));
        flags.ca = self.cafile.or(flags.ca);
        let wants_tls = self.tls_use_os_certs || flags.ca.is_some() || login.cert.is_some();
        let configured = match self.host {
            None => configured_address(&flags, login)?,
            Some(_) => None,
        };
        // A password goes to another machine without TLS only on request. A configured cluster is usually remote.
        let (mut address, prefers_tls) = match configured {
            Some(address) => (address, true),
            None => {
                let host = self.host.as_deref().unwrap_or("localhost");
                let is_remote = !is_loopback(&Address::parse(host, MQTT_PORT)?.host);
                let prefers_tls =
                    wants_tls || is_remote && !login.plain && login.password().is_some();
                let port = if prefers_tls {
                    MQTT_PORT
                } else {
                    PLAIN_MQTT_PORT
                };
                (Address::parse(host, port)?, prefers_tls)
            }
        };
        address.port = self.port.unwrap_or(address.port);
        login.plain |= match address.port {
            MQTT_PORT => false,
            PLAIN_MQTT_PORT => !wants_tls,
            _ => !prefers_tls,
        };
        flags.mqtt_endpoint = Some(address.to_string());
        Settings::load(&flags)
    }
}

/// The MQTT address of the flags, variables and profile; the host of the API stands in for it.
fn configured_address(flags: &Flags, login: &Login) -> Result<Option<Address>, api::Error> {
    let port = if login.plain {
        PLAIN_MQTT_PORT
    } else {
        MQTT_PORT
    };
    match Settings::load(flags)?.mqtt_address(port) {
        Err(api::Error::Missing { .. }) => Ok(None),
        Ok(address) if address.port == API_PORT => Ok(Some(Address { port, ..address })),
        found => found.map(Some),
    }
}
