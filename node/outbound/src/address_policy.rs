//! Decides which IP addresses may be dialled, so that an integration cannot reach what only the node should.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use ipnet::IpNet;

/// The metadata services of clouds that are not at a link-local address.
const METADATA: [IpAddr; 6] = [
    // Alibaba Cloud, Azure, Oracle Cloud.
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    // Amazon EC2, the pod identities of Amazon EKS, Google Cloud.
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

#[derive(Clone, Debug)]
pub struct AddressPolicy(Scope);

#[derive(Clone, Debug)]
enum Scope {
    Unrestricted,
    Admin,
    Tenant(Arc<[IpNet]>),
}

/// It does not name the address, which would tell a tenant what an internal name resolves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefusedAddress {
    #[error("link-local and metadata addresses are not allowed")]
    Metadata,
    #[error("multicast, broadcast and unspecified addresses are not allowed")]
    NotUnicast,
    #[error(
        "a private address is not allowed unless it is in integrations.allowed_networks or an admin of all folders sets the target"
    )]
    Private,
}

impl AddressPolicy {
    /// For addresses from the process's own arguments or environment.
    pub fn unrestricted() -> Self {
        Self(Scope::Unrestricted)
    }

    /// Allows all unicast addresses except link-local and metadata addresses.
    pub fn admin() -> Self {
        Self(Scope::Admin)
    }

    /// As [`Self::admin`], but a private address must be in one of these networks.
    pub fn tenant(allowed: Arc<[IpNet]>) -> Self {
        Self(Scope::Tenant(allowed))
    }

    /// An IPv6 address that embeds an IPv4 address is judged as that.
    ///
    /// # Errors
    /// The rule that refuses it.
    pub fn check(&self, address: IpAddr) -> Result<(), RefusedAddress> {
        let address = match address {
            IpAddr::V6(v6) => embedded(v6).map_or(address, IpAddr::V4),
            IpAddr::V4(_) => address,
        };
        match &self.0 {
            Scope::Unrestricted => Ok(()),
            Scope::Admin => check_for_all(address),
            Scope::Tenant(allowed) => {
                check_for_all(address)?;
                let is_allowed =
                    is_global(address) || allowed.iter().any(|network| network.contains(&address));
                is_allowed.then_some(()).ok_or(RefusedAddress::Private)
            }
        }
    }
}

fn check_for_all(address: IpAddr) -> Result<(), RefusedAddress> {
    let is_link_local = match address {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => match v6.segments() {
            // Local-use NAT64 (RFC 8215) is private whatever it embeds, and usually has a prefix of 96 bits.
            [0x64, 0xff9b, 1, .., high, low] => {
                check_for_all(ipv4(high, low).into()) == Err(RefusedAddress::Metadata)
            }
            _ => v6.is_unicast_link_local(),
        },
    };
    if is_link_local || METADATA.contains(&address) {
        return Err(RefusedAddress::Metadata);
    }
    if address.is_multicast() || address.is_unspecified() || address == Ipv4Addr::BROADCAST {
        return Err(RefusedAddress::NotUnicast);
    }
    Ok(())
}

fn embedded(address: Ipv6Addr) -> Option<Ipv4Addr> {
    match address.segments() {
        // Unspecified and loopback.
        [0, 0, 0, 0, 0, 0, 0, 0 | 1] => None,
        // Compatible, mapped, translated, NAT64 and 6to4.
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => Some(ipv4(high, low)),
        _ => None,
    }
}

fn ipv4(high: u16, low: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits((u32::from(high) << 16) | u32::from(low))
}

/// By IANA's registries of special-purpose addresses. The standard library's `is_global` is not stable.
fn is_global(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            // This network, reserved, CGNAT, protocol assignments, 6to4 relays and benchmarking.
            let is_special = matches!(
                v4.octets(),
                [0 | 240..=255, ..]
                    | [100, 64..=127, ..]
                    | [192, 0, 0, _]
                    | [192, 88, 99, _]
                    | [198, 18 | 19, ..]
            );
            !(is_special || v4.is_loopback() || v4.is_private() || v4.is_documentation())
        }
        IpAddr::V6(v6) => match v6.segments() {
            // Protocol assignments, which include Teredo, and documentation.
            [0x2001, 0..=0x1ff | 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => false,
            [first, ..] => (0x2000..=0x3fff).contains(&first),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tenant(networks: &str) -> AddressPolicy {
        AddressPolicy::tenant(
            networks
                .split_whitespace()
                .map(|network| network.parse::<IpNet>().unwrap())
                .collect(),
        )
    }

    #[track_caller]
    fn assert_all(policy: &AddressPolicy, addresses: &str, expected: Result<(), RefusedAddress>) {
        for address in addresses.split_whitespace() {
            assert_eq!(
                policy.check(address.parse().unwrap()),
                expected,
                "{address}"
            );
        }
    }

    #[test]
    fn link_local_metadata_and_multicast_are_refused_whatever_is_allowed() {
        let metadata = "169.254.0.0 169.254.169.254 169.254.255.255 fe80::1 febf::1 fd00:ec2::254 fd00:ec2::23 fd20:ce::254
            100.100.100.200 168.63.129.16 192.0.0.192 ::ffff:169.254.169.254 ::169.254.169.254 ::ffff:0:169.254.169.254
            64:ff9b::169.254.169.254 64:ff9b:1::169.254.169.254 2002:a9fe:a9fe::1 ::ffff:168.63.129.16";
        let not_unicast = "0.0.0.0 :: ::ffff:0.0.0.0 224.0.0.1 239.255.255.255 255.255.255.255 ff02::1 ::ffff:224.0.0.1";
        for policy in [AddressPolicy::admin(), tenant(""), tenant("0.0.0.0/0 ::/0")] {
            assert_all(&policy, metadata, Err(RefusedAddress::Metadata));
            assert_all(&policy, not_unicast, Err(RefusedAddress::NotUnicast));
        }
        assert_all(&AddressPolicy::unrestricted(), metadata, Ok(()));
    }

    #[test]
    fn private_addresses_need_an_admin_or_the_allow_list() {
        let private = "127.0.0.1 127.255.255.254 0.0.0.1 10.0.0.1 172.16.0.0 172.31.255.255 192.168.1.1 100.64.0.0
            100.127.255.255 192.0.0.1 192.0.2.1 198.18.0.1 198.19.255.255 203.0.113.1 240.0.0.1 ::1 fc00::1 fdff::1 fec0::1
            100::1 2001::1 2001:db8::1 3fff::1 ::ffff:127.0.0.1 ::10.0.0.1 64:ff9b::10.0.0.1 64:ff9b:1::8.8.8.8 2002:c0a8:101::1";
        assert_all(&tenant(""), private, Err(RefusedAddress::Private));
        assert_all(&tenant("0.0.0.0/0 ::/0"), private, Ok(()));
        assert_all(&AddressPolicy::admin(), private, Ok(()));

        let policy = tenant("10.1.0.0/16 fd12::/16");
        assert_all(&policy, "10.1.2.3 ::ffff:10.1.2.3 fd12::1", Ok(()));
        assert_all(
            &policy,
            "10.2.0.0 fd13::1 127.0.0.1",
            Err(RefusedAddress::Private),
        );
        assert_all(
            &tenant("::/0"),
            "::ffff:127.0.0.1",
            Err(RefusedAddress::Private),
        );
    }

    #[test]
    fn public_addresses_are_allowed() {
        let public = "8.8.8.8 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 169.253.255.255 169.255.0.0 172.15.255.255
            172.32.0.0 198.20.0.0 223.255.255.255 2001:200::1 2606:4700::1 ::ffff:8.8.8.8 64:ff9b::8.8.8.8 2002:808:808::1";
        assert_all(&tenant(""), public, Ok(()));
    }
}
