//! The configuration of `mainstay serve --data DIR`, which has no file.
//!
//! Its defaults never apply to a file: a file without listeners opens no MQTT port.

use std::{collections::BTreeMap, net::Ipv6Addr};

use crate::config::{Config, Error, Listener, ProxyProtocol, parse};

const NODE_NAME: &str = "n0";
const MQTT_PORT: u16 = 1883;

/// A single node with MQTT on port 1883, unless the environment or the flags (`key=value`) name a cluster or a listener.
///
/// # Errors
/// As [`parse`].
pub fn without_file(
    environment: &BTreeMap<String, String>,
    flags: &[String],
) -> Result<Config, Error> {
    let mut config = parse("from flags and variables", "", environment, flags)?;
    // The members of a cluster must not share a name.
    if config.cluster.is_none() {
        config.node.name.get_or_insert_with(|| NODE_NAME.into());
    }
    // Otherwise a node with TLS could not turn off the unencrypted port.
    if config.listeners.all().is_empty() {
        config.listeners.mqtt = Some(Listener {
            addresses: vec![(Ipv6Addr::UNSPECIFIED, MQTT_PORT).into()],
            certificate_file: None,
            key_file: None,
            certificates: Vec::new(),
            path: None,
            proxy_protocol: ProxyProtocol::Off,
            trusted_networks: Vec::new(),
            proxy_client_certificates: false,
        });
    }
    config.validate()?;
    Ok(config)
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
