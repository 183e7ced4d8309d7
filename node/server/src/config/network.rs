//! An IP network in CIDR notation.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use serde::{Deserialize, Deserializer, Serialize};

/// Addresses that share a prefix, such as `10.0.0.0/8` or `::1/128`; a bare address is a network of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Network(IpNet);

/// A text that is no network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an IP network such as 10.0.0.0/8, found {found:?}")]
pub struct BadNetwork {
    found: String,
}

impl Network {
    /// The network that one client has: an IPv4 address, or 64 bits of IPv6, in which it can choose any address.
    pub(crate) fn of_client(address: IpAddr) -> Self {
        let address = address.to_canonical();
        let prefix = if address.is_ipv4() { 32 } else { 64 };
        Self(IpNet::new_assert(address, prefix).trunc())
    }

    /// Whether it has all addresses of its family.
    pub(super) fn is_everything(&self) -> bool {
        self.0.prefix_len() == 0
    }

    /// Whether the address is in the network; an IPv4 address mapped into IPv6 counts as IPv4.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl From<Network> for IpNet {
    fn from(network: Network) -> Self {
        network.0
    }
}

impl FromStr for Network {
    type Err = BadNetwork;

    fn from_str(text: &str) -> Result<Self, BadNetwork> {
        let bad = || BadNetwork {
            found: text.to_owned(),
        };
        // `IpNet`'s own parser refuses a bare address, and prefixes such as `/008` that earlier releases accept.
        let network = match text.split_once('/') {
            Some((address, prefix)) => {
                let address = address.parse().map_err(|_| bad())?;
                let prefix = prefix.parse().map_err(|_| bad())?;
                IpNet::new(address, prefix).map_err(|_| bad())?
            }
            None => text.parse::<IpAddr>().map_err(|_| bad())?.into(),
        };
        Ok(Self(network))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

impl Serialize for Network {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_what_shares_the_prefix() {
        let network: Network = "10.1.0.0/16".parse().unwrap();
        assert!(network.contains("10.1.255.3".parse().unwrap()));
        assert!(network.contains("::ffff:10.1.2.3".parse().unwrap()));
        assert!(!network.contains("10.2.0.1".parse().unwrap()));
        let all: Network = "0.0.0.0/0".parse().unwrap();
        assert!(all.contains("192.0.2.1".parse().unwrap()));
        let one: Network = "::1".parse().unwrap();
        assert!(one.contains("::1".parse().unwrap()) && !one.contains("::2".parse().unwrap()));
    }

    #[test]
    fn a_client_has_an_ipv4_address_or_half_of_an_ipv6_one() {
        let network = |text: &str| Network::of_client(text.parse().unwrap()).to_string();
        assert_eq!(network("192.0.2.1"), "192.0.2.1/32");
        assert_eq!(network("::ffff:192.0.2.1"), "192.0.2.1/32");
        assert_eq!(network("2001:db8:1:2:3:4:5:6"), "2001:db8:1:2::/64");
    }

    #[test]
    fn prints_the_address_as_given_and_the_prefix() {
        let printed = |text: &str| text.parse::<Network>().unwrap().to_string();
        assert_eq!(printed("10.1.2.3/8"), "10.1.2.3/8");
        assert_eq!(printed("10.1.2.3"), "10.1.2.3/32");
        assert_eq!(printed("::1"), "::1/128");
    }

    #[test]
    fn refuses_what_is_no_network() {
        for text in [
            "",
            "10.0.0.0/33",
            "10.0.0",
            "010.0.0.0/8",
            "::/129",
            "localhost",
            "10.0.0.0/x",
        ] {
            assert!(text.parse::<Network>().is_err(), "{text}");
        }
    }
}
