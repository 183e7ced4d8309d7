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
    /// The host name or interface that stands for the address.
    pub(super) fn ip(&self) -> Result<IpAddr, &str> {
        match (self.host.as_deref(), self.interface.as_deref()) {
            (Some("localhost"), _) => Ok(Ipv4Addr::LOCALHOST.into()),
            (Some(host), None) => host.parse().map_err(|_| host),
            (Some(host), Some(interface)) => match host.parse::<IpAddr>() {
                Ok(ip) if !ip.is_unspecified() => Ok(ip),
                _ => Err(interface),
            },
            (None, Some(interface)) => Err(interface),
            // Mosquitto 2 without a listener.
            (None, None) if self.port.is_none() => Ok(Ipv4Addr::LOCALHOST.into()),
            (None, None) if self.is_ipv4_only => Ok(Ipv4Addr::UNSPECIFIED.into()),
            (None, None) => Ok(Ipv6Addr::UNSPECIFIED.into()),
        }
    }

    /// Mosquitto uses TLS only with both files.
    pub(super) fn certificate(&self) -> Option<[&Setting<PathBuf>; 2]> {
        Some([self.certfile.as_ref()?, self.keyfile.as_ref()?])
    }
}
