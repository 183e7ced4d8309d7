//! The addresses that a node listens on: which exclude each other, and which IPv6 ones accept IPv4 too.

use std::net::{IpAddr, SocketAddr};

use crate::config::{Config, Error, error::rule};

/// An address to listen on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    pub socket: SocketAddr,
    /// Whether `[::]` accepts IPv6 alone.
    pub only_ipv6: bool,
}

/// An address that stands alone.
impl From<SocketAddr> for ListenAddress {
    fn from(socket: SocketAddr) -> Self {
        Self {
            socket,
            only_ipv6: false,
        }
    }
}

impl Config {
    /// Addresses of one key as they are to be opened. `[::]` accepts IPv4 and IPv6, except where an IPv4 address with
    /// the same port is configured beside it: that one has the IPv4 clients then.
    pub fn to_listen(&self, addresses: &[SocketAddr]) -> Vec<ListenAddress> {
        let all = self.addresses();
        let has_ipv4 = |port| {
            let mut others = all.iter().flat_map(|(_, addresses)| addresses.iter());
            others.any(|other| other.port() == port && other.ip().to_canonical().is_ipv4())
        };
        let open = |address: &SocketAddr| ListenAddress {
            socket: *address,
            only_ipv6: address.port() != 0 && has_ipv4(address.port()),
        };
        addresses.iter().map(open).collect()
    }

    /// All keys with addresses to listen on.
    pub(super) fn addresses(&self) -> Vec<(String, &[SocketAddr])> {
        let listeners = self.listeners.all().into_iter();
        let mut keys: Vec<(_, &[SocketAddr])> = listeners
            .map(|(name, one)| (format!("listeners.{name}.addresses"), &*one.addresses))
            .collect();
        keys.push(("admin.addresses".to_owned(), &self.admin.addresses));
        if let Some(api) = &self.api {
            keys.push(("api.addresses".to_owned(), &api.addresses));
        }
        if let Some(cluster) = &self.cluster {
            keys.push(("cluster.listen".to_owned(), &cluster.listen));
        }
        keys
    }

    /// Each address and port can be listened on once.
    pub(super) fn validate_addresses(&self) -> Result<(), Error> {
        let keys = self.addresses();
        let all = keys.iter();
        let all = all.flat_map(|(key, addresses)| addresses.iter().map(move |one| (key, one)));
        let all: Vec<_> = all.collect();
        for (at, (key, address)) in all.iter().enumerate() {
            let same = all[..at].iter().find(|(_, other)| overlap(address, other));
            if let Some((other_key, other)) = same {
                let text = format!("must differ from {other}, which {other_key} already uses");
                rule(false, key, text, address)?;
            }
        }
        Ok(())
    }
}

/// Whether other machines can be given a text as an address: a name or IP address, and a port.
pub(super) fn is_host_and_port(text: &str) -> bool {
    let authority = text.parse::<http::uri::Authority>();
    authority.is_ok_and(|address| {
        let has_port = address.port_u16().is_some_and(|port| port != 0);
        has_port && !address.host().is_empty() && !text.contains('@')
    })
}

/// Whether only one of two addresses can be listened on.
fn overlap(one: &SocketAddr, other: &SocketAddr) -> bool {
    let scope = |address: &SocketAddr| match address {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(address) => address.scope_id(),
    };
    let (left, right) = (one.ip().to_canonical(), other.ip().to_canonical());
    let is_any = |ip: IpAddr| ip.is_unspecified();
    one.port() != 0
        && one.port() == other.port()
        && left.is_ipv4() == right.is_ipv4()
        && (is_any(left) || is_any(right) || left == right && scope(one) == scope(other))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::parse;

    fn read(mqtt: &str, ws: &str, more: &str) -> Result<Config, String> {
        let text = format!(
            "[node]\nname = \"n0\"\ndata = \"d\"\n[listeners.mqtt]\naddresses = [{mqtt}]\n\
             [listeners.ws]\naddresses = [{ws}]\n{more}"
        );
        parse("t", &text, &BTreeMap::new(), &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn an_address_that_is_there_twice_is_refused() {
        for (mqtt, ws, more, parts) in [
            (
                "\"1.2.3.4:1\", \"1.2.3.4:1\"",
                "\"[::]:2\"",
                "",
                ["mqtt.", "1.2.3.4:1"],
            ),
            ("\"0.0.0.0:1\"", "\"127.0.0.1:1\"", "", ["ws.", "0.0.0.0:1"]),
            (
                "\"127.0.0.1:1\"",
                "\"0.0.0.0:1\"",
                "",
                ["ws.", "127.0.0.1:1"],
            ),
            ("\"[::1]:1\"", "\"[::]:1\"", "", ["ws.", "[::1]:1"]),
            (
                "\"127.0.0.1:1\"",
                "\"[::ffff:127.0.0.1]:1\"",
                "",
                ["ws.", "127.0.0.1:1"],
            ),
            (
                "\"127.0.0.1:9464\"",
                "\"[::]:1\"",
                "",
                ["admin.", "127.0.0.1:9464"],
            ),
            (
                "\"[::1]:8443\"",
                "\"[::]:1\"",
                "[api]\ncertificate_file = \"c\"\nkey_file = \"k\"",
                ["api.", "[::]:8443"],
            ),
        ] {
            let error = read(mqtt, ws, more).unwrap_err();
            assert!(
                parts.iter().all(|part| error.contains(part)),
                "{mqtt} {ws}: {error}"
            );
        }
        for (mqtt, ws) in [
            ("\"127.0.0.1:1\", \"127.0.0.2:1\"", "\"[::1]:1\""),
            ("\"0.0.0.0:1\", \"[::]:1\"", "\"0.0.0.0:2\""),
            ("\"0.0.0.0:0\"", "\"0.0.0.0:0\""),
            ("\"[fe80::1%1]:1\"", "\"[fe80::1%2]:1\""),
        ] {
            read(mqtt, ws, "").unwrap();
        }
    }

    #[test]
    fn an_ipv4_address_beside_it_takes_ipv4_from_an_ipv6_one() {
        for (mqtt, ws, only_ipv6) in [
            ("\"[::]:1\"", "\"0.0.0.0:2\"", false),
            ("\"[::]:1\", \"0.0.0.0:1\"", "\"0.0.0.0:2\"", true),
            ("\"[::]:1\"", "\"0.0.0.0:1\"", true),
            ("\"[::]:1\", \"127.0.0.1:1\"", "\"0.0.0.0:2\"", true),
            ("\"[::]:0\"", "\"0.0.0.0:0\"", false),
        ] {
            let config = read(mqtt, ws, "").unwrap();
            let mqtt = &config.listeners.mqtt.as_ref().unwrap().addresses;
            assert_eq!(
                config.to_listen(mqtt)[0].only_ipv6,
                only_ipv6,
                "{mqtt:?} {ws}"
            );
        }
    }
}
