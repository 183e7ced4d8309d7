//! Validates a Kafka target, and derives the addresses and credentials that krafka gets.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use futures_util::future::join_all;
use krafka::{
    Record,
    auth::{AuthConfig, TlsConfig},
};
use mainstay_outbound::{AddressPolicy, tls::system_bundle};
use mainstay_proto::mainstay::v1::{
    KafkaTarget, TargetTls,
    kafka_target::{Format, SaslMechanism},
};
use tokio::{net::lookup_host, time::timeout};

use crate::{
    sink::{InvalidTarget, SinkContext},
    tls,
};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);
/// A lower limit is probably a mistake, and would turn the backlog into dead letters.
const MIN_REQUEST_BYTES: i64 = 16 * 1024;

/// A valid target.
pub(super) struct Settings {
    target: KafkaTarget,
    /// The stored target has no `tls`, and `target` has the default.
    is_tls_implied: bool,
    context: SinkContext,
}

impl Settings {
    pub(super) fn new(target: &KafkaTarget, context: SinkContext) -> Result<Self, InvalidTarget> {
        // krafka dials the addresses that the cluster advertises, and the policy cannot check those.
        if !context.integration.settings.is_trusted {
            return Err(InvalidTarget::new(
                "kafka",
                "only an admin of all folders may name a Kafka cluster",
            ));
        }
        check_servers(&target.bootstrap_servers, &context.policy)
            .map_err(|problem| InvalidTarget::new("kafka.bootstrap_servers", problem))?;
        if Record::new(target.topic.as_str(), "").validate().is_err()
            || matches!(target.topic.as_str(), "." | "..")
        {
            let problem = "expected a Kafka topic name: 1 to 249 letters, digits, '.', '_' and '-'";
            return Err(InvalidTarget::new("kafka.topic", problem));
        }
        if Format::try_from(target.format).is_err() {
            return Err(InvalidTarget::new("kafka.format", "expected JSON or RAW"));
        }
        if (1..MIN_REQUEST_BYTES).contains(&target.max_request_bytes) {
            let found = target.max_request_bytes;
            let problem =
                format!("expected at least {MIN_REQUEST_BYTES}, or 0 for no limit, found {found}");
            return Err(InvalidTarget::new("kafka.max_request_bytes", problem));
        }
        check_login(target)?;
        let mut target = target.clone();
        let is_tls_implied = target.tls.is_none() && would_expose_password(&target);
        if is_tls_implied {
            target.tls = Some(TargetTls::default());
        }
        if target.tls.is_some() {
            tls::client_config(target.tls.as_ref(), "kafka.tls")?;
        }
        Ok(Self {
            target,
            is_tls_implied,
            context,
        })
    }

    /// Completes the error of a failed connection.
    pub(super) fn with_advice(&self, error: String) -> String {
        match self.is_tls_implied {
            true => format!(
                "{error}; SASL PLAIN implies TLS: give a private CA with --target-ca-file, or allow a server without TLS with --allow-plaintext"
            ),
            false => error,
        }
    }

    pub(super) fn context(&self) -> &SinkContext {
        &self.context
    }

    pub(super) fn topic(&self) -> &str {
        &self.target.topic
    }

    pub(super) fn format(&self) -> Format {
        self.target.format()
    }

    pub(super) fn max_request_bytes(&self) -> Option<usize> {
        let bytes = usize::try_from(self.target.max_request_bytes).ok();
        bytes.filter(|bytes| *bytes > 0)
    }

    pub(super) fn is_idempotent(&self) -> bool {
        !self.target.disable_idempotence
    }

    /// The bootstrap servers that resolve, separated by commas. They keep their names, which TLS verifies.
    ///
    /// # Errors
    /// None resolves, or the policy refuses an address of one.
    pub(super) async fn resolve(&self) -> Result<String, String> {
        let servers = &self.target.bootstrap_servers;
        let lookups = servers
            .iter()
            .map(|server| timeout(RESOLVE_TIMEOUT, lookup_host(server.clone())));
        let mut resolved = Vec::new();
        for (server, lookup) in servers.iter().zip(join_all(lookups).await) {
            let Ok(Ok(addresses)) = lookup else { continue };
            for address in addresses {
                self.context
                    .policy
                    .check(address.ip())
                    .map_err(|refused| format!("{server}: {refused}"))?;
            }
            resolved.push(server.as_str());
        }
        if resolved.is_empty() {
            return Err(format!(
                "cannot resolve {}; check the host name",
                servers.join(", ")
            ));
        }
        Ok(resolved.join(","))
    }

    /// # Errors
    /// TLS needs the system's CA bundle, and there is none.
    pub(super) fn security(&self) -> Result<AuthConfig, String> {
        let (username, password) = (self.target.username.as_str(), self.target.password.as_str());
        let login = match self.target.sasl_mechanism() {
            _ if username.is_empty() => AuthConfig::plaintext(),
            SaslMechanism::Plain => AuthConfig::sasl_plain(username, password),
            SaslMechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(username, password),
            SaslMechanism::ScramSha512 | SaslMechanism::Unspecified => {
                AuthConfig::sasl_scram_sha512(username, password)
            }
        };
        let Some(given) = &self.target.tls else {
            return Ok(login);
        };
        let mut config = match given.ca_certificate.as_str() {
            "" => {
                let bundle = system_bundle()
                    .ok_or("the node has no CA bundle; give the CA certificate of Kafka")?;
                TlsConfig::new().with_ca_cert(bundle.to_string_lossy())
            }
            ca => TlsConfig::new().with_ca_cert_pem(ca),
        };
        if !given.client_certificate.is_empty() {
            config = config.with_client_cert_pem(
                given.client_certificate.as_str(),
                given.client_key.as_bytes().to_vec(),
            );
        }
        Ok(login.with_tls(config))
    }
}

// The target has secrets.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("topic", &self.target.topic)
            .finish_non_exhaustive()
    }
}

fn check_servers(servers: &[String], policy: &AddressPolicy) -> Result<(), String> {
    if servers.is_empty() {
        return Err("expected at least one HOST:PORT".into());
    }
    for (number, server) in (1..).zip(servers) {
        // Not quoted: it could be a URL with a password.
        let host = host(server).ok_or_else(|| {
            format!("server {number}: expected HOST:PORT, such as kafka.example.com:9092")
        })?;
        if let Ok(address) = host.parse::<IpAddr>() {
            policy
                .check(address)
                .map_err(|refused| refused.to_string())?;
        }
    }
    Ok(())
}

/// The host of `HOST:PORT`, without brackets.
fn host(server: &str) -> Option<&str> {
    let (host, port) = server.rsplit_once(':')?;
    port.parse::<u16>().ok().filter(|port| *port > 0)?;
    if let Some(host) = host.strip_prefix('[') {
        return host
            .strip_suffix(']')
            .filter(|host| host.parse::<Ipv6Addr>().is_ok());
    }
    let is_name = host
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    (is_name && !host.is_empty()).then_some(host)
}

/// PLAIN sends the password itself. SCRAM sends only a proof, and verifies that the server knows the password too.
///
/// Loopback is no exception, since a bootstrap server can advertise brokers at any address.
fn would_expose_password(target: &KafkaTarget) -> bool {
    target.sasl_mechanism() == SaslMechanism::Plain && !target.allow_plaintext
}

fn check_login(target: &KafkaTarget) -> Result<(), InvalidTarget> {
    let Ok(mechanism) = SaslMechanism::try_from(target.sasl_mechanism) else {
        return Err(InvalidTarget::new(
            "kafka.sasl_mechanism",
            "expected PLAIN, SCRAM_SHA_256 or SCRAM_SHA_512",
        ));
    };
    let login = [
        ("kafka.username", &target.username),
        ("kafka.password", &target.password),
    ];
    let uses_sasl =
        mechanism != SaslMechanism::Unspecified || login.iter().any(|(_, value)| !value.is_empty());
    for (field, value) in login {
        if uses_sasl && value.is_empty() {
            return Err(InvalidTarget::new(
                field,
                "SASL needs a username and a password",
            ));
        }
        if value.contains('\0') {
            return Err(InvalidTarget::new(field, "expected no NUL character"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(server: &str) -> Result<(), String> {
        check_servers(&[server.to_owned()], &AddressPolicy::admin())
    }

    #[test]
    fn a_server_is_a_host_and_a_port() {
        for server in ["kafka-0.example.com:9092", "10.0.0.1:9092", "[::1]:9092"] {
            assert_eq!(check(server), Ok(()), "{server}");
        }
        for server in [
            "",
            "kafka",
            ":9092",
            "kafka:0",
            "kafka:65536",
            "::1:9092",
            "[x]:1",
            "a:1,b:2",
            "kafka://u:secret@a:1",
        ] {
            assert_eq!(
                check(server).unwrap_err(),
                "server 1: expected HOST:PORT, such as kafka.example.com:9092",
                "{server}"
            );
        }
    }

    #[test]
    fn the_policy_refuses_a_link_local_server() {
        for (server, address) in [
            ("169.254.0.1:9092", "169.254.0.1"),
            ("[fe80::1]:9092", "fe80::1"),
        ] {
            let refused = AddressPolicy::admin()
                .check(address.parse().unwrap())
                .unwrap_err();
            assert_eq!(check(server), Err(refused.to_string()));
        }
    }
}
