//! The proxy that the environment names for HTTPS, and connections through it.
//!
//! `HTTPS_PROXY` and `NO_PROXY` mean what they mean to curl and to the gRPC of Go. Loopback never has a proxy.

use std::{env, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderValue, Request, Uri, header};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::{client::proxy::matcher::Matcher, rt::TokioIo};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::time::timeout;

use crate::{
    address::Address,
    address_policy::AddressPolicy,
    connect::{Stream, connect_within, handshake_within},
    error::{ConnectError, Step},
};

#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The address to be reached is not valid in a URL.
    #[error("{0} is not a valid address")]
    Address(String),
    /// The value is not shown, since it may contain a password.
    #[error("HTTPS_PROXY is not the address of an HTTP proxy")]
    Variable,
    #[error("cannot set up TLS")]
    Tls(#[source] rustls::Error),
}

/// What the variables hold.
#[derive(Clone, Default)]
pub struct ProxyVariables {
    /// `HTTPS_PROXY`, which may hold a password.
    pub https: String,
    /// `NO_PROXY`.
    pub no: String,
}

/// A proxy of HTTP.
#[derive(Clone)]
pub struct Proxy {
    address: Address,
    /// For one that is reached over TLS.
    tls: Option<(ServerName<'static>, Arc<ClientConfig>)>,
    authorization: Option<HeaderValue>,
}

impl ProxyVariables {
    pub fn of_environment() -> Self {
        let first = |names: [&str; 2]| {
            let values = names.into_iter().filter_map(|name| env::var(name).ok());
            values
                .map(|value| value.trim().to_owned())
                .find(|value| !value.is_empty())
                .unwrap_or_default()
        };
        Self {
            https: first(["HTTPS_PROXY", "https_proxy"]),
            no: first(["NO_PROXY", "no_proxy"]),
        }
    }

    /// The proxy that leads to an address, if one does. `tls` makes what is needed to reach it over TLS.
    pub fn proxy_to(
        &self,
        address: &Address,
        tls: impl FnOnce() -> Result<Arc<ClientConfig>, rustls::Error>,
    ) -> Result<Option<Proxy>, ProxyError> {
        // The gRPC of other languages does not use a proxy of SOCKS either.
        let is_socks = self.https.to_ascii_lowercase().starts_with("socks");
        if self.https.is_empty() || is_socks || is_loopback(&address.host) {
            return Ok(None);
        }
        let to = format!("https://{address}/").parse::<Uri>();
        let to = to.map_err(|_| ProxyError::Address(address.to_string()))?;
        let any = Matcher::builder().https("http://any");
        if any
            .no(self.exceptions(address))
            .build_lossy()
            .intercept(&to)
            .is_none()
        {
            return Ok(None);
        }
        // A password with one of these would end the address before the host.
        let (_, bare) = self.https.split_once("://").unwrap_or(("", &self.https));
        if bare.trim_end_matches('/').contains(['/', '?', '#']) {
            return Err(ProxyError::Variable);
        }
        let named = Matcher::builder().https(&self.https).build_lossy();
        let found = named.intercept(&to).ok_or(ProxyError::Variable)?;
        let uri = found.uri();
        let is_tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            _ => return Err(ProxyError::Variable),
        };
        let host = uri.host().unwrap_or_default();
        let host = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .to_owned();
        let tls = if is_tls {
            let name = ServerName::try_from(host.clone()).map_err(|_| ProxyError::Variable)?;
            Some((name, tls().map_err(ProxyError::Tls)?))
        } else {
            None
        };
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        Ok(Some(Proxy {
            address: Address { host, port },
            tls,
            authorization: found.basic_auth().cloned(),
        }))
    }

    /// The exceptions in the forms that the library knows: it takes no ports, no `*.` and no brackets.
    fn exceptions(&self, address: &Address) -> String {
        // To the library `*` means all names, but no address.
        if self.no.split([',', ' ']).any(|one| one == "*") {
            return "*,0.0.0.0/0,::/0".to_owned();
        }
        let port = format!(":{}", address.port);
        let all = self.no.split([',', ' ']).filter(|one| !one.is_empty());
        let plain = all.map(|one| {
            // A bare address of IPv6 may end as if it had a port.
            let one = match one.strip_suffix(&port) {
                Some(host) if !host.contains(':') || host.ends_with(']') => host,
                _ => one,
            };
            let one = one
                .strip_prefix('*')
                .filter(|rest| rest.starts_with('.'))
                .unwrap_or(one);
            one.trim_start_matches('[').trim_end_matches(']')
        });
        plain.collect::<Vec<_>>().join(",")
    }
}

/// Whether a host is this machine by its name alone.
fn is_loopback(host: &str) -> bool {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    crate::is_loopback(&name) || name.ends_with(".localhost")
}

impl Proxy {
    /// A connection through the proxy, on which TLS with the server can begin.
    pub async fn connect(
        &self,
        to: &Address,
        limit: Duration,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let connected = self.open(to, limit).await;
        connected.map_err(|fault| ConnectError::Proxy {
            proxy: self.to_string(),
            fault: Box::new(fault),
        })
    }

    async fn open(&self, to: &Address, limit: Duration) -> Result<Box<dyn Stream>, ConnectError> {
        let socket = connect_within(
            &self.address.host,
            self.address.port,
            &AddressPolicy::unrestricted(),
            limit,
        )
        .await?;
        match &self.tls {
            None => self.ask(socket, to, limit).await,
            Some((name, config)) => {
                let stream =
                    handshake_within(socket, name.clone(), Arc::clone(config), limit).await?;
                self.ask(stream, to, limit).await
            }
        }
    }

    async fn ask(
        &self,
        stream: impl Stream + 'static,
        to: &Address,
        limit: Duration,
    ) -> Result<Box<dyn Stream>, ConnectError> {
        let asked = async {
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection.with_upgrades());
            let answer = sender.send_request(self.request(to)).await?;
            if !answer.status().is_success() {
                return Ok(Err(ConnectError::Denied(answer.status())));
            }
            let stream = hyper::upgrade::on(answer).await?;
            Ok(Ok(Box::new(TokioIo::new(stream)) as Box<dyn Stream>))
        };
        match timeout(limit, asked).await {
            Ok(Ok(answered)) => answered,
            Ok(Err(error)) => Err(fault(&error)),
            Err(_) => Err(ConnectError::Silent(Step::Proxy, limit)),
        }
    }

    fn request(&self, to: &Address) -> Request<Empty<Bytes>> {
        let mut request = Request::new(Empty::new());
        *request.method_mut() = http::Method::CONNECT;
        let to = to.to_string();
        // Both were read as parts of an address before.
        *request.uri_mut() = to.parse().unwrap_or_default();
        let headers = request.headers_mut();
        if let Ok(host) = HeaderValue::from_str(&to) {
            headers.insert(header::HOST, host);
        }
        if let Some(authorization) = &self.authorization {
            headers.insert(header::PROXY_AUTHORIZATION, authorization.clone());
        }
        request
    }
}

fn fault(error: &hyper::Error) -> ConnectError {
    if error.is_parse() {
        return ConnectError::OtherProtocol;
    }
    ConnectError::Other("it closed the connection without an answer".to_owned())
}

/// Without user and password.
impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.address)
    }
}

impl fmt::Debug for ProxyVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProxyVariables").finish_non_exhaustive()
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The proxy to an address, as text.
    fn found(https: &str, no: &str, address: &str) -> Result<Option<String>, ProxyError> {
        let variables = ProxyVariables {
            https: https.to_owned(),
            no: no.to_owned(),
        };
        let tls = || {
            Ok(Arc::new(
                crate::tls::trusting(Vec::new())
                    .unwrap()
                    .with_no_client_auth(),
            ))
        };
        let proxy = variables.proxy_to(&Address::parse(address, 8443).unwrap(), tls)?;
        Ok(proxy.map(|proxy| proxy.to_string()))
    }

    #[test]
    fn a_proxy_is_read_in_all_its_forms() {
        for (https, expected) in [
            ("proxy.test:3128", "http://proxy.test:3128"),
            ("http://proxy.test:3128/", "http://proxy.test:3128"),
            ("http://user:pass@proxy.test", "http://proxy.test:80"),
            ("https://proxy.test", "https://proxy.test:443"),
            ("http://[2001:db8::1]:3128", "http://[2001:db8::1]:3128"),
        ] {
            let proxy = found(https, "", "api.test").unwrap();
            assert_eq!(proxy.as_deref(), Some(expected), "{https}");
        }
        let socks = found("socks5h://proxy.test:1080", "", "api.test").unwrap();
        assert_eq!(socks, None, "it is not used");
        for https in ["ftp://proxy.test", "http://", "a b", "http://u:se/cret@p"] {
            let error = found(https, "", "api.test").unwrap_err();
            assert!(
                matches!(error, ProxyError::Variable) && !error.to_string().contains("cret"),
                "{https}: {error}"
            );
        }
    }

    #[test]
    fn exceptions_are_names_with_what_is_below_them_addresses_and_networks() {
        for (no, address, is_used) in [
            ("", "api.test", true),
            ("*", "api.test", false),
            ("*", "10.1.2.3", false),
            ("other.test, *", "[2001:db8::1]:8443", false),
            ("api.test", "api.test", false),
            ("test", "api.test", false),
            ("other.test, api.test", "API.test", false),
            (".test", "api.test", false),
            ("*.test", "api.test", false),
            ("pi.test", "api.test", true),
            ("api.test:8443", "api.test:8443", false),
            ("api.test:443", "api.test:8443", true),
            ("10.0.0.0/8", "10.1.2.3", false),
            ("10.0.0.0/8", "11.1.2.3", true),
            ("10.1.2.3", "10.1.2.3:1", false),
            ("[2001:db8::1]:8443", "[2001:db8::1]:8443", false),
            ("2001:db8::/32", "2001:db8::1", false),
        ] {
            let proxy = found("proxy.test:1", no, address).unwrap();
            assert_eq!(proxy.is_some(), is_used, "{no:?} {address}");
        }
    }

    #[test]
    fn a_proxy_that_is_not_used_may_be_anything() {
        for (no, address) in [("*", "api.test"), ("", "localhost")] {
            assert_eq!(found("ftp://proxy.test:1080", no, address).unwrap(), None);
        }
    }

    #[test]
    fn loopback_never_has_a_proxy() {
        for address in [
            "localhost",
            "LOCALHOST:1",
            "a.localhost",
            "127.3.2.1",
            "::1",
            "[::ffff:127.0.0.1]:1",
        ] {
            assert_eq!(
                found("proxy.test:1", "", address).unwrap(),
                None,
                "{address}"
            );
        }
    }
}
