//! What `mainstay serve` adds to a configuration: the defaults without a file, and the listeners of its flags.
//!
//! A file without listeners opens no MQTT port.

use std::{collections::BTreeMap, net::Ipv6Addr, path::PathBuf};

use crate::config::{Config, Error, Listener, parse};

const NODE_NAME: &str = "n0";
const MQTT_PORT: u16 = 1883;
const MQTTS_PORT: u16 = 8883;

/// A single node with MQTT on port 1883, unless the environment or the flags (`key=value`) name a cluster or a listener.
///
/// # Errors
/// As [`parse`].
// Inlined for the same reason as `parse`.
#[inline]
pub fn without_file(
    environment: &BTreeMap<String, String>,
    flags: &[String],
) -> Result<Config, Error> {
    let mut config = parse("from flags and variables", "", environment, flags)?;
    config.name_single_node();
    // Otherwise a node with TLS could not turn off the unencrypted port.
    if config.listeners.all().is_empty() {
        config.listeners.mqtt = Some(listener_on(MQTT_PORT));
    }
    config.validate()?;
    Ok(config)
}

impl Config {
    /// Gives a node its default name, unless it is in a cluster, whose members must not share one.
    pub fn name_single_node(&mut self) {
        if self.cluster.is_none() {
            self.node.name.get_or_insert_with(|| NODE_NAME.into());
        }
    }

    /// Sets the certificate of `listeners.mqtts`, which is added on port 8883 if it is missing.
    ///
    /// # Errors
    /// If another listener has that port.
    pub fn add_tls_listener(&mut self, certificate: PathBuf, key: PathBuf) -> Result<(), Error> {
        let listener = self
            .listeners
            .mqtts
            .get_or_insert_with(|| listener_on(MQTTS_PORT));
        (listener.certificate_file, listener.key_file) = (Some(certificate), Some(key));
        self.validate()
    }

    /// Sets the port of `listeners.ws`, which is added if it is missing.
    ///
    /// # Errors
    /// If another listener has that port.
    pub fn add_ws_listener(&mut self, port: u16) -> Result<(), Error> {
        let listener = self.listeners.ws.get_or_insert_with(|| listener_on(port));
        for address in &mut listener.addresses {
            address.set_port(port);
        }
        self.validate()
    }
}

fn listener_on(port: u16) -> Listener {
    Listener {
        addresses: vec![(Ipv6Addr::UNSPECIFIED, port).into()],
        ..Listener::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(flags: &[&str]) -> Config {
        let flags = flags.iter().chain(&["node.data=/var/lib/mainstay"]);
        let flags: Vec<_> = flags.map(ToString::to_string).collect();
        without_file(&BTreeMap::new(), &flags).unwrap()
    }

    #[test]
    fn the_defaults_are_those_of_a_new_package() {
        let packaged = include_str!("../../../../deploy/plain.toml");
        let packaged = parse("plain.toml", packaged, &BTreeMap::new(), &[]);
        assert_eq!(read(&[]), packaged.unwrap());
    }

    #[test]
    fn any_listener_replaces_the_default_one() {
        let config = read(&["listeners.ws.addresses=127.0.0.1:8083"]);
        assert!(config.listeners.ws.is_some() && config.listeners.mqtt.is_none());
    }

    #[test]
    fn a_cluster_member_has_no_default_name() {
        let config = read(&[
            "cluster.listen=127.0.0.1:7400",
            "cluster.advertise=a:7400",
            "cluster.seeds=n0=a:7400,n1=b:7400",
            "cluster.ca_file=a",
            "cluster.certificate_file=c",
            "cluster.key_file=k",
        ]);
        assert_eq!(config.missing_to_serve(), ["node.name"]);
    }
}
