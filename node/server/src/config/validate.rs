//! The rules that values of a configuration keep between them.

use std::time::Duration;

use mainstay_core::{ids::ShardId, time};

use toml::{Table, Value};

use crate::config::{
    Cluster, Config, Error, Listener, ProxyProtocol, addresses::is_host_and_port, error::rule,
    keys::KEYS,
};

/// The longest election: an election time-out after the lease of the same length, on which openraft waits first.
const LONGEST_ELECTION_MS: u64 = 1_200;
/// The least value of `cluster.forget_after_seconds`.
const MIN_FORGET_AFTER: u64 = 60;
/// As long as a label of Kubernetes, from which the zone of a node is often taken.
const MAX_ZONE: usize = 63;

impl Config {
    pub(super) fn validate(&self) -> Result<(), Error> {
        if let Some(name) = &self.node.name {
            check_name("node.name", name)?;
        }
        self.validate_listeners()?;
        self.validate_cluster()?;
        self.validate_kubernetes()?;
        self.validate_timing()?;
        self.login.validate()?;
        self.drain.validate()?;
        self.validate_queues()?;
        if let Some(api) = &self.api {
            rule(
                !api.addresses.is_empty(),
                "api.addresses",
                "needs an address",
                &"none",
            )?;
        }
        if let Some(oidc) = &self.oidc {
            oidc.validate(self.api.is_some(), self.secrets.directory.is_some())?;
        }
        self.validate_addresses()?;
        self.log.filter().map(drop)
    }

    fn validate_listeners(&self) -> Result<(), Error> {
        for (name, listener) in self.listeners.all() {
            let key = &format!("listeners.{name}");
            check_listener(key, listener)?;
            if let "mqtts" | "wss" = name {
                check_certificates(key, listener)?;
            } else {
                rule(
                    listener.certificate_file.is_none()
                        && listener.key_file.is_none()
                        && listener.certificates.is_empty(),
                    key,
                    format!("does not accept a certificate; use {key}s for TLS"),
                    &"certificate_file, key_file or certificates",
                )?;
                rule(
                    listener.request_client_certificate.is_none(),
                    &format!("{key}.request_client_certificate"),
                    "applies only to the TLS listeners, listeners.mqtts and listeners.wss",
                    &"a value",
                )?;
            }
            if let "wss" | "ws" = name {
                check_path(key, listener.websocket_path())?;
            } else {
                rule(
                    listener.path.is_none(),
                    &format!("{key}.path"),
                    "applies only to the WebSocket listeners, listeners.wss and listeners.ws",
                    &"a path",
                )?;
            }
        }
        Ok(())
    }

    fn validate_queues(&self) -> Result<(), Error> {
        let limits = &self.limits;
        let least = 16 * limits.max_payload() as u64;
        rule(
            limits.session_queue_bytes >= least,
            "limits.session_queue_bytes",
            format!("must be at least {least}, 16 times the maximum payload"),
            &limits.session_queue_bytes,
        )?;
        rule(
            limits.space_queue_bytes >= limits.session_queue_bytes,
            "limits.space_queue_bytes",
            "must be at least limits.session_queue_bytes",
            &limits.space_queue_bytes,
        )
    }

    fn validate_cluster(&self) -> Result<(), Error> {
        let Some(cluster) = &self.cluster else {
            return Ok(());
        };
        rule(
            !cluster.listen.is_empty(),
            "cluster.listen",
            "needs an address",
            &"none",
        )?;
        rule(
            !cluster.seeds.is_empty(),
            "cluster.seeds",
            "must list at least this node",
            &"none",
        )?;
        for seed in &cluster.seeds {
            check_name("cluster.seeds", &seed.name)?;
            let same = cluster
                .seeds
                .iter()
                .filter(|other| other.name == seed.name)
                .count();
            rule(
                same == 1,
                "cluster.seeds",
                "must not contain duplicate names",
                &seed.name,
            )?;
        }
        let is_alone = match (&cluster.seeds[..], &self.node.name) {
            ([seed], Some(name)) => seed.name == *name,
            ([_], None) => true,
            _ => false,
        };
        if let Some(address) = &cluster.advertise
            && !is_alone
        {
            rule(
                is_host_and_port(address),
                "cluster.advertise",
                "must be host:port, at which other nodes reach this one",
                &format!("{address:?}"),
            )?;
        }
        if let Some(zone) = &cluster.zone {
            rule(
                (1..=MAX_ZONE).contains(&zone.chars().count()) && !zone.contains(char::is_control),
                "cluster.zone",
                format!("must be 1 to {MAX_ZONE} characters on one line"),
                &format!("{zone:?}"),
            )?;
        }
        let expect = cluster.bootstrap_expect.unwrap_or(cluster.seeds.len());
        rule(
            (1..=cluster.seeds.len()).contains(&expect),
            "cluster.bootstrap_expect",
            format!("must be 1 to the number of seeds ({})", cluster.seeds.len()),
            &expect,
        )?;
        rule(
            matches!(cluster.max_voters, 1 | 3 | 5),
            "cluster.max_voters",
            "must be 1, 3 or 5",
            &cluster.max_voters,
        )?;
        rule(
            matches!(cluster.data_groups, 0 | 2..=Cluster::MAX_DATA_GROUPS),
            "cluster.data_groups",
            format!("must be 0, or 2 to {}", Cluster::MAX_DATA_GROUPS),
            &cluster.data_groups,
        )?;
        rule(
            cluster.forget_after_seconds >= MIN_FORGET_AFTER,
            "cluster.forget_after_seconds",
            format!(
                "must be at least {MIN_FORGET_AFTER}, so that a restart does not remove a member"
            ),
            &cluster.forget_after_seconds,
        )
    }

    fn validate_timing(&self) -> Result<(), Error> {
        let timing = &self.timing;
        rule(
            timing.fence_after_ms >= 2 * LONGEST_ELECTION_MS,
            "timing.fence_after_ms",
            format!(
                "must be at least two election timeouts ({})",
                2 * LONGEST_ELECTION_MS
            ),
            &timing.fence_after_ms,
        )?;
        rule(
            timing.down_after_ms.saturating_mul(2) >= timing.fence_after_ms.saturating_mul(3),
            "timing.down_after_ms",
            format!(
                "must be at least 1.5 x fence_after_ms ({})",
                timing.fence_after_ms.saturating_mul(3) / 2
            ),
            &timing.down_after_ms,
        )?;
        rule(
            (50..=timing.fence_after_ms / 3).contains(&timing.renew_ms),
            "timing.renew_ms",
            format!(
                "must be 50 to a third of fence_after_ms ({})",
                timing.fence_after_ms / 3
            ),
            &timing.renew_ms,
        )
    }

    /// The time-outs as core takes them.
    pub fn timing(&self) -> time::Timing {
        let scaled = |millis| Duration::from_millis(millis).saturating_mul(self.timing.scale);
        time::Timing {
            renew: scaled(self.timing.renew_ms),
            stall_after: scaled(self.timing.stall_after_ms),
            fence_after: scaled(self.timing.fence_after_ms),
            down_after: scaled(self.timing.down_after_ms),
            retry_after: time::Timing::default().retry_after * self.timing.scale,
        }
    }

    /// The keys that may come from elsewhere but must be there to serve.
    pub fn missing_to_serve(&self) -> Vec<&'static str> {
        let mut missing = Vec::new();
        if self.node.name.is_none() {
            missing.push("node.name");
        }
        if self
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.advertise.is_none())
        {
            missing.push("cluster.advertise");
        }
        missing
    }

    /// How many shards to run.
    pub fn shards(&self) -> u8 {
        if self.node.shards > 0 {
            return self.node.shards;
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        u8::try_from(cores)
            .unwrap_or(ShardId::MAX)
            .min(ShardId::MAX)
    }
}

/// The bounds that [`crate::config::model`] states for single values, and that there is a path where one is given. It comes
/// before the values are read, since the types of some are narrower than people expect.
pub(super) fn check_values(values: &Table) -> Result<(), Error> {
    for key in KEYS.iter() {
        let (first, rest) = key.path.split_once('.').unwrap_or((&key.path, ""));
        let mut parts = rest.split('.').filter(|part| !part.is_empty());
        let value = values.get(first);
        let value =
            value.and_then(|section| parts.try_fold(section, |value, part| value.get(part)));
        if let Some(found) = value.and_then(Value::as_integer) {
            let fits = key.minimum.is_none_or(|minimum| found >= minimum)
                && key.maximum.is_none_or(|maximum| found <= maximum);
            rule(fits, &key.path, key.bounds(), &found)?;
        }
        if key.path.ends_with("_file") || key.path == "node.data" {
            let is_path = value.and_then(Value::as_str) != Some("");
            rule(is_path, &key.path, "must be a path", &"\"\"")?;
        }
    }
    Ok(())
}

/// Whether a node can have this name.
///
/// # Errors
/// Names what it has to be.
pub fn check_node_name(name: &str) -> Result<(), Error> {
    check_name("node.name", name)
}

fn check_name(key: &str, name: &str) -> Result<(), Error> {
    let fine = (1..=63).contains(&name.len())
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'.')
        && name.as_bytes()[0].is_ascii_alphanumeric();
    rule(
        fine,
        key,
        "must be 1 to 63 letters, digits, '-' and '.', a DNS name",
        &format!("{name:?}"),
    )
}

fn check_listener(key: &str, listener: &Listener) -> Result<(), Error> {
    rule(
        !listener.addresses.is_empty(),
        &format!("{key}.addresses"),
        "needs an address",
        &"none",
    )?;
    rule(
        listener.proxy_protocol == ProxyProtocol::Off || !listener.trusted_networks.is_empty(),
        &format!("{key}.trusted_networks"),
        "must list the networks that may send a PROXY header",
        &"none",
    )?;
    if !listener.proxy_client_certificates {
        let can_request = listener.certificate_file.is_some()
            && listener.request_client_certificate != Some(false);
        return rule(
            can_request || !listener.require_client_certificate,
            &format!("{key}.require_client_certificate"),
            "needs a TLS listener that requests a client certificate, or proxy_client_certificates",
            &"true",
        );
    }
    rule(
        listener.proxy_protocol != ProxyProtocol::Off,
        &format!("{key}.proxy_client_certificates"),
        format!("needs {key}.proxy_protocol \"required\" or \"optional\""),
        &"\"off\"",
    )?;
    let mut trusted = listener.trusted_networks.iter();
    let open = trusted.find(|network| network.is_everything());
    rule(
        open.is_none(),
        &format!("{key}.trusted_networks"),
        format!(
            "must list only the proxies when {key}.proxy_client_certificates is set, since they can log in as any client"
        ),
        &open.map(ToString::to_string).unwrap_or_default(),
    )
}

/// As a client's request has it: without escapes, which it would have to choose just so.
fn check_path(key: &str, path: &str) -> Result<(), Error> {
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"/-._~".contains(&b);
    rule(
        path.starts_with('/') && path.bytes().all(plain),
        &format!("{key}.path"),
        "must begin with '/' and contain only letters, digits, '/', '-', '.', '_' and '~'",
        &format!("{path:?}"),
    )
}

fn check_certificates(key: &str, listener: &Listener) -> Result<(), Error> {
    let names = listener.certificates.iter().flat_map(|one| &one.names);
    for name in names {
        let bare = name.strip_prefix("*.").unwrap_or(name);
        let fine = (1..=253).contains(&bare.len())
            && bare.split('.').all(|label| {
                !label.is_empty()
                    && label
                        .bytes()
                        .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            });
        rule(
            fine,
            &format!("{key}.certificates.names"),
            "must be DNS names, optionally prefixed with '*.'",
            &format!("{name:?}"),
        )?;
    }
    for (name, file) in [
        ("certificate_file", &listener.certificate_file),
        ("key_file", &listener.key_file),
    ] {
        if file.is_none() {
            let key = format!("{key}.{name}");
            return Err(Error::Missing { key });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::config::parse;

    fn error(text: &str) -> String {
        let text = format!("[node]\nname = \"n0\"\ndata = \"d\"\n{text}");
        parse("t", &text, &BTreeMap::new(), &[])
            .expect_err("a rule is broken")
            .to_string()
    }

    #[test]
    fn broken_rules_are_named_with_key_and_value() {
        let cases = [
            ("[timing]\nfence_after_ms = 2000", "timing.fence_after_ms"),
            ("[timing]\ndown_after_ms = 4000", "timing.down_after_ms"),
            ("[timing]\nrenew_ms = 2000", "timing.renew_ms"),
            ("[timing]\nscale = 0", "timing.scale"),
            ("[timing]\nscale = 11", "timing.scale"),
            (
                "[limits]\nmax_payload_bytes = 0",
                "limits.max_payload_bytes",
            ),
            ("[limits]\nsend_window = 0", "limits.send_window"),
            ("[limits]\nsend_window = 16385", "limits.send_window"),
            (
                "[limits]\nmax_keep_alive_seconds = 65536",
                "limits.max_keep_alive_seconds",
            ),
            ("[drain]\nserver_reference = \"\"", "drain.server_reference"),
            (
                "[drain]\nserver_reference = \"a\\u0000b\"",
                "drain.server_reference",
            ),
            ("[tls]\nmax_record_bytes = 511", "tls.max_record_bytes"),
            (
                "[login]\nmax_connect_bytes = 1023",
                "login.max_connect_bytes",
            ),
            (
                "[login]\nmax_connect_bytes = 327701",
                "login.max_connect_bytes",
            ),
            (
                "[login]\nconnect_timeout_ms = 60001",
                "login.connect_timeout_ms",
            ),
            ("[login]\nmax_half_open = 9", "login.max_half_open"),
            ("[login]\nmax_held_bytes = 73727", "login.max_held_bytes"),
            (
                "[limits]\nsession_subscriptions = 10001",
                "limits.session_subscriptions",
            ),
            ("[limits]\nunread_bytes = 1", "limits.unread_bytes"),
            (
                "[limits]\nmin_free_disk_bytes = 1",
                "limits.min_free_disk_bytes",
            ),
            (
                "[limits]\nmin_free_disk_percent = 51",
                "limits.min_free_disk_percent",
            ),
            (
                "[connection_log]\nmax_bytes = 1000000",
                "connection_log.max_bytes",
            ),
            (
                "[connection_log]\nmax_bytes = 1073741825",
                "connection_log.max_bytes",
            ),
            (
                "[limits]\nspace_bytes_per_second = 1000000001",
                "limits.space_bytes_per_second",
            ),
            (
                "[listeners.mqtt]\naddresses = [\"127.0.0.1:1\"]\nproxy_protocol = \"required\"",
                "listeners.mqtt.trusted_networks",
            ),
            (
                "[listeners.mqtts]\naddresses = [\"127.0.0.1:1\"]",
                "listeners.mqtts.certificate_file",
            ),
            (
                "[listeners.mqtts]\naddresses = [\"127.0.0.1:1\"]\n[[listeners.mqtts.certificates]]\n\
                 certificate_file = \"c\"\nkey_file = \"k\"\nnames = [\"a.*.b\"]",
                "listeners.mqtts.certificates.names",
            ),
            (
                "[listeners.wss]\naddresses = [\"127.0.0.1:1\"]\ncertificate_file = \"c\"",
                "listeners.wss.key_file",
            ),
            (
                "[listeners.ws]\naddresses = [\"127.0.0.1:1\"]\nkey_file = \"k\"",
                "listeners.ws:",
            ),
            (
                "[listeners.ws]\naddresses = [\"127.0.0.1:1\"]\npath = \"/mqtt?a=b\"",
                "listeners.ws.path",
            ),
            (
                "[listeners.mqtt]\naddresses = [\"127.0.0.1:1\"]\npath = \"/mqtt\"",
                "listeners.mqtt.path",
            ),
            (
                "[listeners.mqtt]\naddresses = [\"127.0.0.1:1\"]\nproxy_client_certificates = true",
                "listeners.mqtt.proxy_client_certificates: needs listeners.mqtt.proxy_protocol",
            ),
            (
                "[listeners.mqtt]\naddresses = [\"127.0.0.1:1\"]\nproxy_protocol = \"required\"\n\
                 trusted_networks = [\"10.0.0.1\", \"::/0\"]\nproxy_client_certificates = true",
                "listeners.mqtt.trusted_networks: must list only the proxies",
            ),
            (
                "[listeners.mqtt]\naddresses = [\"127.0.0.1:1\"]\nrequire_client_certificate = true",
                "listeners.mqtt.require_client_certificate: needs a TLS listener",
            ),
            ("[log]\nlevel = \"inof\"", "log.level"),
            (
                "[timing]\nfence_after_ms = 9000000000000000000",
                "timing.down_after_ms",
            ),
            (
                "[api]\ncertificate_file = \"\"\nkey_file = \"k\"",
                "api.certificate_file: must be a path",
            ),
            (
                "[cluster]\nlisten = [\"127.0.0.1:1\"]\nadvertise = \"n0\"\nseeds = [\"n0=a:1\", \"n1=b:1\"]\n\
                 ca_file = \"a\"\ncertificate_file = \"c\"\nkey_file = \"k\"",
                "cluster.advertise: must be host:port",
            ),
            (
                "[cluster]\nlisten = [\"127.0.0.1:1\"]\nseeds = [\"n0=a:1\"]\nzone = \"\"\n\
                 ca_file = \"a\"\ncertificate_file = \"c\"\nkey_file = \"k\"",
                "cluster.zone: must be 1 to 63 characters",
            ),
        ];
        for (text, key) in cases {
            let error = error(text);
            assert!(error.contains(key), "{text}: {error}");
        }
    }
}
