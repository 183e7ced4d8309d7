//! The address of a server, as people write it.

use std::{fmt, net::IpAddr};

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
}

/// A text that is not a valid address.
#[derive(Debug)]
pub struct NoAddress {
    /// Without the credentials and the query of a URL.
    pub found: String,
}

impl Address {
    /// Reads `HOST`, `HOST:PORT`, `[IPV6]` or `[IPV6]:PORT`; `https://` or `mqtts://` before and `/` behind do no harm.
    ///
    /// # Errors
    /// If it is none of those.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, NoAddress> {
        let bad = || NoAddress {
            found: without_secrets(text),
        };
        let schemes = ["https://", "mqtts://"];
        let bare = schemes.iter().find_map(|scheme| text.strip_prefix(scheme));
        let bare = bare.unwrap_or(text);
        let bare = bare.strip_suffix('/').unwrap_or(bare);
        let (host, port) = if let Some(rest) = bare.strip_prefix('[') {
            let (host, after) = rest.split_once(']').ok_or_else(bad)?;
            (
                host,
                after
                    .strip_prefix(':')
                    .or((!after.is_empty()).then_some("")),
            )
        } else {
            match bare.split_once(':') {
                Some((_, port)) if port.contains(':') => (bare, None),
                Some((host, port)) => (host, Some(port)),
                None => (bare, None),
            }
        };
        let fits = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c);
        if host.is_empty() || !host.chars().all(fits) {
            return Err(bad());
        }
        let port = match port {
            Some(port) => port.parse().map_err(|_| bad())?,
            None => default_port,
        };
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

/// Whether a connection to this host stays on the machine, without trust in DNS.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}

fn without_secrets(url: &str) -> String {
    let shown = match url.rsplit_once('@') {
        // The `@` may be in the query, or the `?` in a password.
        Some((before, _)) if before.contains('?') => return "***".to_owned(),
        Some((_, rest)) => format!("***@{rest}"),
        None => url.to_owned(),
    };
    match shown.split_once('?') {
        Some((rest, _)) => format!("{rest}?***"),
        None => shown,
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
