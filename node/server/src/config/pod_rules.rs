//! What a pod's settings need to fit together.

use crate::config::{Config, Error, addresses::is_host_and_port, error::rule, kubernetes::ORDINAL};

impl Config {
    pub(super) fn validate_kubernetes(&self) -> Result<(), Error> {
        let pods = &self.kubernetes;
        if let Some(address) = &pods.pod_address {
            let example = address.replacen(ORDINAL, "0", 1);
            rule(
                *address != example && !example.contains(['{', '}']) && is_host_and_port(&example),
                "kubernetes.pod_address",
                "must be host:port and contain {ordinal} exactly once",
                &format!("{address:?}"),
            )?;
        }
        if let Some(domain) = &pods.domain {
            let is_name = |label: &str| {
                let is_fine = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
                !label.is_empty() && label.bytes().all(is_fine)
            };
            rule(
                domain.split('.').all(is_name),
                "kubernetes.domain",
                "must be a DNS name",
                &format!("{domain:?}"),
            )?;
        }
        let Some(set) = &pods.stateful_set else {
            return Ok(());
        };
        rule(
            pods.pod_address.is_some(),
            "kubernetes.pod_address",
            "is required with kubernetes.stateful_set",
            &"none",
        )?;
        rule(
            self.cluster.is_some(),
            "kubernetes.stateful_set",
            "needs the section [cluster]",
            &"none",
        )?;
        let name = self.node.name.as_ref();
        rule(
            name.is_none_or(|name| pods.ordinal(name).is_some()),
            "node.name",
            format!("must be the name of a pod of kubernetes.stateful_set, such as {set}-0"),
            &format!("{:?}", name.map_or("", String::as_str)),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::{Kubernetes, parse};

    const CLUSTER: &str = "[cluster]\nlisten = [\"127.0.0.1:7400\"]\nseeds = [\"m-0=a:7400\"]\nca_file = \"a\"\n\
                           certificate_file = \"b\"\nkey_file = \"c\"\n";

    fn read(cluster: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
        let text = format!("[node]\nname = \"m-0\"\ndata = \"d\"\n{cluster}");
        let variables = variables.iter();
        let variables = variables.map(|(key, value)| (format!("MAINSTAY_{key}"), (*value).into()));
        parse("t", &text, &variables.collect(), &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn pods_have_names_and_addresses_by_their_number() {
        let set = ("KUBERNETES_STATEFUL_SET", "m");
        let address = ("KUBERNETES_POD_ADDRESS", "m-{ordinal}.nodes.iot.svc:7400");
        let config = read(CLUSTER, &[set, address]).unwrap().kubernetes;
        let pod = ("m-7".to_owned(), "m-7.nodes.iot.svc:7400".to_owned());
        assert_eq!(config.pod(7), Some(pod));
        assert_eq!(config.ordinal("m-12"), Some(12));
        for other in ["m", "m-", "m-x", "m-01", "m-+1", "mm-1", "m-1-1"] {
            assert_eq!(config.ordinal(other), None, "{other}");
        }
        let alone = read(CLUSTER, &[("KUBERNETES_POD_ADDRESS", "10.0.0.{ordinal}:1")]);
        let alone = alone.unwrap().kubernetes;
        assert_eq!((alone.pod(0), alone.ordinal("m-0")), (None, None));
        let without = parse("t", "[node]\ndata = \"d\"", &BTreeMap::new(), &[]);
        assert_eq!(without.unwrap().kubernetes, Kubernetes::default());
    }

    #[test]
    fn what_is_wrong_is_named() {
        let address = ("KUBERNETES_POD_ADDRESS", "m-{ordinal}.nodes:7400");
        let set = ("KUBERNETES_STATEFUL_SET", "m");
        for (cluster, variables, said) in [
            (CLUSTER, &[set][..], "kubernetes.pod_address: is required"),
            (
                "",
                &[set, address],
                "kubernetes.stateful_set: needs the section [cluster]",
            ),
            (
                CLUSTER,
                &[("KUBERNETES_STATEFUL_SET", "other"), address],
                "such as other-0",
            ),
            (
                CLUSTER,
                &[("KUBERNETES_POD_ADDRESS", "m-0.nodes:7400")],
                "{ordinal} exactly once",
            ),
            (
                CLUSTER,
                &[("KUBERNETES_POD_ADDRESS", "m-{ordinal}")],
                "host:port",
            ),
            (
                CLUSTER,
                &[("KUBERNETES_DOMAIN", "*.nodes")],
                "kubernetes.domain: must be a DNS name",
            ),
        ] {
            let error = read(cluster, variables).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
    }
}
