//! Where a PostgreSQL target is and how to log in, from its URL, password and TLS settings.

use std::sync::Arc;

use mainstay_outbound::{AddressPolicy, is_loopback};
use mainstay_proto::mainstay::v1::{PostgresTarget, TargetTls};
use percent_encoding::percent_decode_str;
use tokio_postgres::{Config, config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::verifier::AnyHostVerifier;
use crate::{sink::InvalidTarget, tls, url::TargetUrl};

const DEFAULT_PORT: u16 = 5432;
const TLS_FIELD: &str = "postgres.tls";

pub(super) struct Server {
    /// For errors.
    pub(super) address: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) policy: AddressPolicy,
    pub(super) login: Config,
    pub(super) tls: MakeRustlsConnect,
}

/// As in libpq.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SslMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Server {
    pub(super) fn new(
        target: &PostgresTarget,
        policy: AddressPolicy,
    ) -> Result<Self, InvalidTarget> {
        let invalid = |problem: String| InvalidTarget::new("postgres.url", problem);
        let url = TargetUrl::parse(&target.url).map_err(invalid)?;
        let mut login = login(&url).map_err(invalid)?;
        url.check_host(&policy).map_err(invalid)?;
        if let Some(password) = [&target.password, &url.password]
            .into_iter()
            .find(|password| !password.is_empty())
        {
            login.password(password);
        }

        let no_tls = TargetTls::default();
        let given = target.tls.as_ref().unwrap_or(&no_tls);
        // libpq defaults to `prefer`, which sends the password to any server that asks for it.
        let default = if is_loopback(&url.host) && given.ca_certificate.is_empty() {
            SslMode::Prefer
        } else {
            SslMode::VerifyFull
        };
        let mode = ssl_mode(url.query.as_deref().unwrap_or_default())
            .map_err(invalid)?
            .unwrap_or(default);
        login.ssl_mode(match mode {
            SslMode::Disable => config::SslMode::Disable,
            SslMode::Prefer => config::SslMode::Prefer,
            SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull => config::SslMode::Require,
        });
        Ok(Self {
            tls: MakeRustlsConnect::new(tls_config(mode, given)?),
            port: url.port.unwrap_or(DEFAULT_PORT),
            address: url.authority(),
            host: url.host,
            policy,
            login,
        })
    }
}

fn login(url: &TargetUrl) -> Result<Config, String> {
    const EXPECTED: &str = "expected postgres://USER@HOST:PORT/DATABASE";
    if !matches!(url.scheme.as_str(), "postgres" | "postgresql") {
        return Err(format!("the scheme is {}; {EXPECTED}", url.scheme));
    }
    if url.username.is_empty() {
        return Err(format!("the user is missing; {EXPECTED}"));
    }
    let database =
        percent_decode_str(url.path.strip_prefix('/').unwrap_or(&url.path)).decode_utf8();
    let database = database.map_err(|_| format!("the database name is not UTF-8; {EXPECTED}"))?;
    if url.username.contains('\0') || database.contains('\0') {
        return Err(format!(
            "the user or database name contains a NUL character; {EXPECTED}"
        ));
    }
    let mut login = Config::new();
    login.user(&url.username).application_name("mainstay");
    if !database.is_empty() {
        login.dbname(database);
    }
    Ok(login)
}

/// An error quotes neither a name nor a value, since either may be part of a password.
fn ssl_mode(query: &str) -> Result<Option<SslMode>, String> {
    let mut mode = None;
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        mode = Some(match parameter.split_once('=') {
            Some(("sslmode", "disable")) => SslMode::Disable,
            Some(("sslmode", "prefer")) => SslMode::Prefer,
            Some(("sslmode", "require")) => SslMode::Require,
            Some(("sslmode", "verify-ca")) => SslMode::VerifyCa,
            Some(("sslmode", "verify-full")) => SslMode::VerifyFull,
            Some(("sslmode", _)) => {
                return Err("sslmode is not supported with this value; expected disable, prefer, require, verify-ca or verify-full".into());
            }
            Some(_) => return Err("a parameter is not supported; expected only sslmode".into()),
            None => return Err("a parameter has no value; expected sslmode=MODE".into()),
        });
    }
    Ok(mode)
}

fn tls_config(mode: SslMode, given: &TargetTls) -> Result<rustls::ClientConfig, InvalidTarget> {
    let invalid = |problem| InvalidTarget::new(TLS_FIELD, problem);
    if mode == SslMode::Disable && *given != TargetTls::default() {
        return Err(invalid(
            "certificates are given with sslmode=disable; expected a mode with TLS",
        ));
    }
    // Anyone can get a certificate from one of the system's CAs.
    if mode == SslMode::VerifyCa && given.ca_certificate.is_empty() {
        return Err(invalid(
            "sslmode=verify-ca needs a CA certificate; use verify-full with the system's CAs",
        ));
    }
    let mut config = tls::client_config(Some(given), TLS_FIELD)?;
    if mode != SslMode::VerifyFull {
        let verifier = AnyHostVerifier::new(&given.ca_certificate, config.crypto_provider());
        let verifier = verifier.map_err(|error| InvalidTarget::new(TLS_FIELD, error))?;
        config
            .dangerous()
            .set_certificate_verifier(Arc::new(verifier));
    }
    Ok(config)
}
