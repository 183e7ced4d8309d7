//! The TLS settings of a target.

use std::sync::LazyLock;

use mainstay_files::pem;
use mainstay_outbound::tls::{self, TlsBuilder};
use mainstay_proto::mainstay::v1::TargetTls;
use rustls::{ClientConfig, InconsistentKeys, RootCertStore};

use crate::sink::InvalidTarget;

/// Without a bundle it trusts no server, so that connections fail and the creation of an integration does not.
static SYSTEM: LazyLock<Result<TlsBuilder, rustls::Error>> = LazyLock::new(|| {
    let authorities = match tls::system_bundle() {
        Some(path) => {
            pem::certificates_of_file(path).map_err(|error| format!("{}: {error}", path.display()))
        }
        None => Err("none is installed".to_owned()),
    };
    tls::trusting(authorities.unwrap_or_else(|error| {
        tracing::warn!(error, "cannot load the system's CA bundle");
        Vec::new()
    }))
});

/// Trusts the given CAs, else the system's. `field` is the path of the settings, such as `webhook.tls`.
pub(crate) fn client_config(
    settings: Option<&TargetTls>,
    field: &'static str,
) -> Result<ClientConfig, InvalidTarget> {
    let none = TargetTls::default();
    let settings = settings.unwrap_or(&none);
    let config =
        trusting(&settings.ca_certificate).and_then(|builder| with_identity(builder, settings));
    config.map_err(|problem| InvalidTarget::new(field, problem))
}

fn trusting(ca_certificate: &str) -> Result<TlsBuilder, String> {
    if ca_certificate.is_empty() {
        return SYSTEM.clone().map_err(|error| error.to_string());
    }
    let authorities = pem::certificates(ca_certificate.as_bytes())
        .map_err(|error| format!("ca_certificate: {error}"))?;
    let (valid, _) = RootCertStore::empty().add_parsable_certificates(authorities.iter().cloned());
    if valid == 0 {
        return Err(
            "ca_certificate: expected an X.509 certificate; the PEM block is damaged".to_owned(),
        );
    }
    tls::trusting(authorities).map_err(|error| error.to_string())
}

fn with_identity(builder: TlsBuilder, settings: &TargetTls) -> Result<ClientConfig, String> {
    match (
        settings.client_certificate.is_empty(),
        settings.client_key.is_empty(),
    ) {
        (true, true) => return Ok(builder.with_no_client_auth()),
        (false, true) => return Err("client_certificate needs client_key".to_owned()),
        (true, false) => return Err("client_key needs client_certificate".to_owned()),
        (false, false) => {}
    }
    let chain = pem::certificates(settings.client_certificate.as_bytes())
        .map_err(|error| format!("client_certificate: {error}"))?;
    let key =
        pem::key(settings.client_key.as_bytes()).map_err(|error| format!("client_key: {error}"))?;
    tls::with_client_certificate(builder, chain, &key).map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => "client_key is not the key of client_certificate".to_owned(),
        _ => "client_key: expected an RSA key of 2048 to 4096 bits, or an ECDSA P-256, P-384 or Ed25519 key".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_name_their_field() {
        let new = || rcgen::generate_simple_self_signed(["target.test".to_owned()]).unwrap();
        let (own, other) = (new(), new());
        let (certificate, key) = (&*own.cert.pem(), &*own.signing_key.serialize_pem());
        let config = |ca: &str, certificate: &str, key: &str| {
            let settings = TargetTls {
                ca_certificate: ca.to_owned(),
                client_certificate: certificate.to_owned(),
                client_key: key.to_owned(),
            };
            client_config(Some(&settings), "webhook.tls")
        };
        assert!(
            config(certificate, certificate, key)
                .unwrap()
                .client_auth_cert_resolver
                .has_certs()
        );
        assert!(
            !config("", "", "")
                .unwrap()
                .client_auth_cert_resolver
                .has_certs()
        );

        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for (result, expected) in [
            (
                config("/etc/ca.pem", "", ""),
                "ca_certificate: no certificate",
            ),
            (config(damaged, "", ""), "ca_certificate: expected"),
            (config("", certificate, ""), "client_certificate needs"),
            (config("", "", key), "client_key needs"),
            (
                config("", key, certificate),
                "client_certificate: no certificate",
            ),
            (
                config("", certificate, certificate),
                "client_key: no private key",
            ),
            (
                config("", certificate, &other.signing_key.serialize_pem()),
                "client_key is not the key",
            ),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("target.webhook.tls: {expected}")),
                "{error}"
            );
        }
    }
}
