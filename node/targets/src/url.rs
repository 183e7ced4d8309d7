//! The URL of a target. It may contain secrets, so errors and `Debug` never quote it.

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
};

use mainstay_outbound::AddressPolicy;
use percent_encoding::percent_decode_str;

const FORM: &str = "expected a URL of the form SCHEME://[USER:PASSWORD@]HOST[:PORT][/PATH], such as https://…, postgres://… or mqtt://…";
const ESCAPES: &str = "in a password, write / as %2F, ? as %3F and # as %23";

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct TargetUrl {
    /// In lower case.
    pub(crate) scheme: String,
    /// Percent-decoded, as is the password. Empty if there is none.
    pub(crate) username: String,
    pub(crate) password: String,
    /// In lower case, without brackets.
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
    /// As written: empty, or with its leading slash.
    pub(crate) path: String,
    /// As written, without the question mark.
    pub(crate) query: Option<String>,
}

/// The parts of a URL as they are written. An absent part is empty.
#[derive(Clone, Copy)]
pub(crate) struct UrlParts<'a> {
    pub(crate) scheme: &'a str,
    pub(crate) username: &'a str,
    pub(crate) password: &'a str,
    pub(crate) host_and_port: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
}

impl TargetUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text
            .trim()
            .contains(|c: char| c.is_whitespace() || c.is_control())
        {
            return Err(
                "the URL contains a space or control character; write a space as %20".to_owned(),
            );
        }
        if text.contains('#') {
            return Err("the URL may not have a fragment; write # as %23".to_owned());
        }
        let parts = UrlParts::split(text).ok_or(FORM)?;
        let (host, port) = host_and_port(parts.host_and_port)?;
        Ok(Self {
            scheme: parts.scheme.to_ascii_lowercase(),
            username: decode(parts.username)?,
            password: decode(parts.password)?,
            host: host.to_ascii_lowercase(),
            port,
            path: parts.path.to_owned(),
            query: (!parts.query.is_empty()).then(|| parts.query.to_owned()),
        })
    }

    /// `HOST[:PORT]`, with brackets around an IPv6 address.
    pub(crate) fn authority(&self) -> String {
        let port = self
            .port
            .map_or_else(String::new, |port| format!(":{port}"));
        if self.host.contains(':') {
            format!("[{}]{port}", self.host)
        } else {
            format!("{}{port}", self.host)
        }
    }

    /// `SCHEME://HOST[:PORT]`, which has no secret.
    pub(crate) fn origin(&self) -> String {
        format!("{}://{}", self.scheme, self.authority())
    }

    /// Checks a host that is an IP address. The addresses of a name are checked at each connection.
    pub(crate) fn check_host(&self, policy: &AddressPolicy) -> Result<(), String> {
        match self.host.parse::<IpAddr>() {
            Ok(address) => policy
                .check(address)
                .map_err(|refused| format!("{address}: {refused}")),
            Err(_) => Ok(()),
        }
    }
}

impl fmt::Debug for TargetUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TargetUrl").field(&self.origin()).finish()
    }
}

impl<'a> UrlParts<'a> {
    /// `None` if it has no scheme.
    pub(crate) fn split(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.trim().split_once("://")?;
        if scheme.is_empty()
            || !scheme
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || c == '+')
        {
            return None;
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (user, host_and_port) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (username, password) = user.split_once(':').unwrap_or((user, ""));
        Some(Self {
            scheme,
            username,
            password,
            host_and_port,
            path,
            query,
        })
    }
}

/// Refuses a URL whose host may be the start of a password with `/` or `?`, since the rest of that would be shown as its path.
/// Stored URLs are not checked, and malformed ones are left to [`TargetUrl::parse`].
///
/// # Errors
/// An `@` follows the host, and the URL has a password, or a host and port that look like `USER:DIGITS`.
pub fn check_new_url(text: &str) -> Result<(), String> {
    let (Some(parts), Ok(url)) = (UrlParts::split(text), TargetUrl::parse(text)) else {
        return Ok(());
    };
    let has_at = |path: &str| path.contains('@') || parts.query.contains('@');
    let is_ambiguous = match parts.password {
        // A segment such as `/@me` is common in paths.
        "" => {
            url.port.is_some()
                && !url.host.contains(['.', ':'])
                && has_at(&parts.path.replace("/@", ""))
        }
        _ => has_at(parts.path),
    };
    match is_ambiguous {
        true => Err(format!(
            "an @ after the host makes the URL ambiguous; {ESCAPES}; in a path or query, write @ as %40"
        )),
        false => Ok(()),
    }
}

fn host_and_port(text: &str) -> Result<(&str, Option<u16>), String> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(rest) => rest
            .split_once(']')
            .filter(|(host, _)| host.parse::<Ipv6Addr>().is_ok())
            .ok_or("expected an IPv6 address between [ and ]")?,
        None => {
            let (host, rest) = text.split_at(text.find(':').unwrap_or(text.len()));
            let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
            if host.is_empty() || !host.chars().all(is_valid) {
                return Err("expected a host: a DNS name in ASCII, an IPv4 address, or an IPv6 address in brackets".to_owned());
            }
            (host, rest)
        }
    };
    if rest.is_empty() {
        return Ok((host, None));
    }
    let digits = rest
        .strip_prefix(':')
        .filter(|port| port.bytes().all(|byte| byte.is_ascii_digit()));
    match digits.and_then(|port| port.parse().ok()) {
        None | Some(0) => Err(format!(
            "expected a port from 1 to 65535 after the host; {ESCAPES}"
        )),
        port => Ok((host, port)),
    }
}

fn decode(text: &str) -> Result<String, String> {
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => {
            Err("the user or password is not percent-encoded UTF-8; write % as %25".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_are_parsed() {
        let url =
            TargetUrl::parse("HTTPS://us%40er:p%2Fa:s@s@Hooks.Test:8443/a%20b/c@d?k=v&x=/?\n")
                .unwrap();
        assert_eq!((&*url.username, &*url.password), ("us@er", "p/a:s@s"));
        assert_eq!(
            (&*url.path, url.query.as_deref()),
            ("/a%20b/c@d", Some("k=v&x=/?"))
        );
        assert_eq!(url.origin(), "https://hooks.test:8443");
        assert_eq!(
            format!("{url:?}"),
            r#"TargetUrl("https://hooks.test:8443")"#
        );

        let url = TargetUrl::parse("mqtt://[2001:db8::1]").unwrap();
        assert_eq!(
            (&*url.host, url.port, &*url.path),
            ("2001:db8::1", None, "")
        );
        assert_eq!(url.origin(), "mqtt://[2001:db8::1]");
    }

    #[test]
    fn errors_name_the_problem_without_quoting_the_url() {
        for (text, expected) in [
            ("", "SCHEME://"),
            ("user:hunter2@host/", "SCHEME://"),
            ("host/?hunter2=http://a", "SCHEME://"),
            ("http://", "expected a host"),
            ("http://user:hunter2@", "expected a host"),
            ("http://пример.test", "ASCII"),
            ("http://::1/", "brackets"),
            ("http://[hunter2]/", "IPv6"),
            ("http://[::1]80/", "port"),
            ("http://host:0", "port"),
            ("http://host:65536", "port"),
            ("http://user:hunter2/x@host", "%2F"),
            ("http://user:hunter2#x@host", "%23"),
            ("http://user:hunter2%ff@host", "%25"),
            ("http://host/hunter2 x", "%20"),
        ] {
            let error = TargetUrl::parse(text).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn a_literal_address_is_checked() {
        let check = |text| {
            TargetUrl::parse(text)
                .unwrap()
                .check_host(&AddressPolicy::tenant([].into()))
        };
        assert!(
            check("http://10.0.0.1/")
                .unwrap_err()
                .starts_with("10.0.0.1: ")
        );
        assert!(check("http://[::ffff:169.254.169.254]/").is_err());
        assert_eq!(check("http://hooks.test/"), Ok(()));
    }
}
