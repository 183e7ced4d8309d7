//! What is unusual in a configuration that works all the same: `config check` prints it, and `serve` logs it.

use std::collections::BTreeMap;

use crate::config::{Config, Oidc, ProxyProtocol, addresses::is_host_and_port, variables};

impl Config {
    /// A sentence for each, with its key or variable.
    pub fn warnings(&self, environment: &BTreeMap<String, String>) -> Vec<String> {
        let mut warnings = self.of_listeners();
        warnings.extend(self.of_other_nodes());
        warnings.extend(self.oidc.iter().flat_map(Oidc::warnings));
        for word in self.log.unknown_words() {
            warnings.push(format!(
                "log.level: {word:?} is not a level (error, warn, info, debug, trace or off) and is treated as a module name"
            ));
        }
        for (variable, meant) in variables::without_effect(environment) {
            warnings.push(format!(
                "environment variable {variable} has no effect; did you mean {meant}?"
            ));
        }
        warnings
    }

    fn of_listeners(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, addresses) in self.addresses() {
            for address in addresses.iter().filter(|address| address.port() == 0) {
                warnings.push(format!(
                    "{key}: {address} binds a different ephemeral port at each start"
                ));
            }
        }
        let listeners = self.listeners.all();
        if listeners.is_empty() {
            warnings.push("no MQTT client can connect: there is no section [listeners.mqtts], [listeners.mqtt], [listeners.wss] or [listeners.ws]".to_owned());
        }
        for (name, listener) in listeners {
            if listener.proxy_protocol == ProxyProtocol::Off
                && !listener.trusted_networks.is_empty()
            {
                warnings.push(format!(
                    "listeners.{name}.trusted_networks has no effect while listeners.{name}.proxy_protocol is \"off\""
                ));
            }
        }
        let advertised = self.api.as_ref().and_then(|api| api.advertise.as_deref());
        if let Some(advertised) = advertised.filter(|address| !is_host_and_port(address)) {
            warnings.push(format!(
                "api.advertise should be host:port, or clients may not find the API; found {advertised:?}"
            ));
        }
        warnings
    }

    fn of_other_nodes(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let seeds = self.cluster.iter().flat_map(|cluster| &cluster.seeds);
        let seeds: Vec<_> = seeds.collect();
        if let Some(name) = &self.node.name
            && !seeds.is_empty()
            && seeds.iter().all(|seed| seed.name != *name)
        {
            warnings.push(format!(
                "node.name: {name} is not in cluster.seeds, so this node can join an existing cluster but cannot bootstrap one"
            ));
        }
        if seeds.len() < 2 {
            return warnings;
        }
        for (at, seed) in seeds.iter().enumerate() {
            if !is_host_and_port(&seed.address) {
                warnings.push(format!(
                    "cluster.seeds: no node can be reached at {:?}, which should be host:port",
                    seed.address
                ));
            }
            let same = seeds[..at].iter().find(|one| one.address == seed.address);
            if let Some(other) = same {
                warnings.push(format!(
                    "cluster.seeds: {} and {} have the same address {}",
                    other.name, seed.name, seed.address
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::config::parse;

    fn warnings(text: &str, variables: &[&str]) -> Vec<String> {
        let text = format!("[node]\nname = \"n0\"\ndata = \"d\"\n{text}");
        let variables = variables
            .iter()
            .map(|name| ((*name).to_owned(), "1".into()));
        let environment: BTreeMap<String, String> = variables.collect();
        let config = parse("t", &text, &environment, &[]).unwrap();
        config.warnings(&environment)
    }

    #[test]
    fn what_is_unusual_is_said_and_still_valid() {
        let mqtt = "[listeners.mqtt]\naddresses = [\"127.0.0.1:1883\"]\n";
        assert_eq!(warnings(mqtt, &["MAINSTAY_TOKEN"]), [""; 0]);
        let files = "ca_file = \"a\"\ncertificate_file = \"c\"\nkey_file = \"k\"";
        for (text, variable, part) in [
            ("", "HOME", "no MQTT client can connect"),
            (
                mqtt,
                "MAINSTAY_SHARDS",
                "did you mean MAINSTAY_NODE_SHARDS?",
            ),
            (
                mqtt,
                "MAINSTAY_NODE0_NAME",
                "MAINSTAY_NODE0_NAME has no effect; did you mean MAINSTAY_NODE_NAME?",
            ),
            (
                &format!("{mqtt}[log]\nlevel = \"info,tokio_util\""),
                "HOME",
                "log.level: \"tokio_util\" is not a level (error, warn",
            ),
            (
                "[listeners.mqtt]\naddresses = [\"127.0.0.1:0\"]",
                "HOME",
                "listeners.mqtt.addresses: 127.0.0.1:0 binds a different ephemeral port",
            ),
            (
                &format!("{mqtt}trusted_networks = [\"10.0.0.0/8\"]"),
                "HOME",
                "listeners.mqtt.trusted_networks has no effect",
            ),
            (
                &format!("{mqtt}[api]\nadvertise = \"api.example.org\"\n{files}")
                    .replace("ca_file = \"a\"\n", ""),
                "HOME",
                "api.advertise should be host:port",
            ),
            (
                &format!(
                    "{mqtt}[cluster]\nlisten = [\"127.0.0.1:7400\"]\nseeds = [\"n0=a:1\", \"n1=a:1\"]\n{files}"
                ),
                "HOME",
                "n0 and n1 have the same address a:1",
            ),
            (
                &format!(
                    "{mqtt}[cluster]\nlisten = [\"127.0.0.1:7400\"]\nseeds = [\"n0=a:1\", \"n1=http://b:1\"]\n{files}"
                ),
                "HOME",
                "no node can be reached at \"http://b:1\"",
            ),
        ] {
            let warnings = warnings(text, &[variable]);
            assert_eq!(warnings.len(), 1, "{warnings:?}");
            assert!(warnings[0].contains(part), "{warnings:?}");
        }
    }
}
