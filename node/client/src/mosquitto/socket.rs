//! The address, protocol and server certificate of one of Mosquitto's listeners.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use super::source::Setting;

#[derive(Clone, Debug, Default)]
pub(super) struct Socket {
    /// 0 for a Unix socket.
    pub(super) port: Option<u16>,
    pub(super) host: Option<String>,
    pub(super) interface: Option<String>,
    pub(super) is_ipv4_only: bool,
    pub(super) is_ipv6_only: bool,
    pub(super) is_websocket: bool,
    pub(super) certfile: Option<Setting<PathBuf>>,
    pub(super) keyfile: Option<Setting<PathBuf>>,
}

impl Socket {
    /// The node's listener of the same kind.
    pub(super) fn listener_name(&self) -> &'static str {
        match (self.is_websocket, self.certificate().is_some()) {
            (false, false) => "mqtt",
            (false, true) => "mqtts",
            (true, false) => "ws",
            (true, true) => "wss",
        }
    }

    /// Whether it listens on all addresses of its machine.
    pub(super) fn is_public(&self) -> bool {
        self.port != Some(0) && self.ip().is_ok_and(|ip| ip.is_unspecified())
    }

    /// # Errors
    /// A description of the address, which only the operator knows.
    pub(super) fn ip(&self) -> Result<IpAddr, String> {
        let address_of = |name: &str| format!("that of {name:?}");
        // On a node, `[::]` also accepts IPv4.
        let ipv6 = || "an IPv6 address, or with [::] to accept IPv4 as well".to_owned();
        match (self.host.as_deref(), self.interface.as_deref()) {
            (Some("localhost"), _) => Ok(Ipv4Addr::LOCALHOST.into()),
            (Some(host), None) => match host.parse() {
                Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => Err(ipv6()),
                parsed => parsed.map_err(|_| address_of(host)),
            },
            (Some(host), Some(interface)) => match host.parse::<IpAddr>() {
                Ok(ip) if !ip.is_unspecified() => Ok(ip),
                _ => Err(address_of(interface)),
            },
            (None, Some(interface)) => Err(address_of(interface)),
            // Mosquitto 2 without a listener.
            (None, None) if self.port.is_none() => Ok(Ipv4Addr::LOCALHOST.into()),
            (None, None) if self.is_ipv4_only => Ok(Ipv4Addr::UNSPECIFIED.into()),
            (None, None) if self.is_ipv6_only => Err(ipv6()),
            (None, None) => Ok(Ipv6Addr::UNSPECIFIED.into()),
        }
    }

    /// Mosquitto uses TLS only with both files.
    pub(super) fn certificate(&self) -> Option<[&Setting<PathBuf>; 2]> {
        Some([self.certfile.as_ref()?, self.keyfile.as_ref()?])
    }
}
