//! Converts the JWT settings of an issuer between the API and the catalog. Responses and errors contain no secret.

use std::{fmt::Display, sync::Arc};

use mainstay_core::state::catalog::{IssuerOptions, JwksSource, JwtKey, JwtKeyKind, JwtTrust};
use mainstay_files::{pem, secret};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::{self as proto, jwt_key::Material};
use mainstay_targets::{
    Download, InvalidDownload,
    secrets::{MASK, check_new_url, redact_url},
};
use tonic::Status;

use crate::mqtt::auth::jwt::{AUDIENCE_CLAIM, keys};

pub(super) const DEFAULT_LOGIN_FIELD: &str = "sub";
/// As many as a request may have, so that a response can be sent back.
const MAX_KEYS: usize = 32;
const CLAIM_BYTES: usize = 256;

pub(super) fn check_field(field: &str) -> Result<(), String> {
    if field.is_empty() || field.len() > CLAIM_BYTES || field.contains(char::is_control) {
        return Err(format!(
            "expected the name of a claim: 1 to {CLAIM_BYTES} bytes without control characters"
        ));
    }
    Ok(())
}

/// `stored` supplies the secrets that the request masks. `is_admin`: the caller is an admin of all folders.
pub(super) fn trust(
    requested: &proto::JwtTrust,
    stored: Option<&JwtTrust>,
    is_admin: bool,
    policy: &dyn Fn(bool) -> AddressPolicy,
) -> Result<JwtTrust, Status> {
    let keys = static_keys(&requested.keys, stored.map_or(&[], |stored| &stored.keys))?;
    check_references(&keys, is_admin)?;
    let jwks = if requested.jwks_url.is_empty() {
        if keys.is_empty() {
            return Err(invalid("keys", "expected at least one key, or jwks_url"));
        }
        if !requested.jwks_ca.is_empty() {
            return Err(invalid("jwks_ca", "requires jwks_url"));
        }
        None
    } else {
        let stored = stored.and_then(|stored| stored.jwks.as_ref());
        let source = jwks_source(requested, stored, is_admin)?;
        Download::new(&source.url, &source.ca, policy(source.is_trusted)).map_err(|error| {
            match error {
                InvalidDownload::Url(problem) => invalid("jwks_url", problem),
                InvalidDownload::Ca(problem) => invalid("jwks_ca", problem),
            }
        })?;
        for (field, value) in [
            ("issuer", &requested.issuer),
            ("audience", &requested.audience),
        ] {
            if value.is_empty() {
                let why = "required with jwks_url, since an identity provider also signs tokens for other applications";
                return Err(invalid(field, why));
            }
        }
        Some(source)
    };
    Ok(JwtTrust {
        keys,
        jwks,
        issuer: requested.issuer.as_str().into(),
        audience: requested.audience.as_str().into(),
    })
}

/// Whoever may name a secret as a key can test guesses of it.
pub(super) fn check_references(keys: &[JwtKey], is_admin: bool) -> Result<(), Status> {
    if is_admin || keys.iter().all(|key| key.kind != JwtKeyKind::HmacReference) {
        return Ok(());
    }
    Err(Status::permission_denied(
        "jwt.keys: only an admin of all folders may create or change an issuer with a secret reference",
    ))
}

pub(super) fn has_reference(requested: &proto::JwtTrust) -> bool {
    let mut materials = requested
        .keys
        .iter()
        .filter_map(|key| key.material.as_ref());
    materials.any(|material| reference_in(material).is_some())
}

/// Also in `secret`: as a key, the text of a reference could be guessed.
fn reference_in(material: &Material) -> Option<&str> {
    match material {
        Material::SecretReference(text) => Some(text),
        Material::Secret(bytes) => str::from_utf8(bytes)
            .ok()
            .filter(|text| text.contains(secret::PREFIX)),
        Material::PublicKey(_) => None,
    }
}

/// `None` for the standard claim.
pub(super) fn audience_claim(requested: &proto::JwtTrust) -> Result<Option<Arc<str>>, Status> {
    let claim = requested.audience_claim.as_str();
    if claim.is_empty() || claim == AUDIENCE_CLAIM {
        return Ok(None);
    }
    check_field(claim).map_err(|problem| invalid("audience_claim", problem))?;
    if requested.audience.is_empty() {
        return Err(invalid(
            "audience_claim",
            "requires audience, the value that the claim must have",
        ));
    }
    Ok(Some(claim.into()))
}

pub(super) fn acl_claim(requested: &proto::JwtTrust) -> Result<Option<Arc<str>>, Status> {
    let claim = requested.acl_claim.as_str();
    if claim.is_empty() {
        return Ok(None);
    }
    check_field(claim).map_err(|problem| invalid("acl_claim", problem))?;
    Ok(Some(claim.into()))
}

pub(super) fn message(stored: &JwtTrust, options: &IssuerOptions) -> proto::JwtTrust {
    let key = |key: &JwtKey| proto::JwtKey {
        id: key.id.to_string(),
        material: Some(match key.kind {
            JwtKeyKind::Hmac => Material::Secret(Default::default()),
            JwtKeyKind::HmacReference => {
                let name = String::from_utf8_lossy(&key.material);
                Material::SecretReference(format!("{}{name}}}", secret::PREFIX))
            }
            _ => Material::PublicKey(pem::write_public_key(&key.material)),
        }),
    };
    let jwks = stored.jwks.as_ref();
    proto::JwtTrust {
        keys: stored.keys.iter().map(key).collect(),
        jwks_url: jwks.map(|jwks| redact_url(&jwks.url)).unwrap_or_default(),
        jwks_ca: jwks.map(|jwks| jwks.ca.to_string()).unwrap_or_default(),
        issuer: stored.issuer.to_string(),
        audience: stored.audience.to_string(),
        audience_claim: options
            .audience_claim
            .as_deref()
            .unwrap_or_default()
            .to_owned(),
        acl_claim: options.acl_claim.as_deref().unwrap_or_default().to_owned(),
        jwks_restricted: jwks.is_some_and(|jwks| !jwks.is_trusted),
    }
}

fn static_keys(requested: &[proto::JwtKey], stored: &[JwtKey]) -> Result<Vec<JwtKey>, Status> {
    let mut secrets: Vec<_> = stored
        .iter()
        .filter(|key| key.kind == JwtKeyKind::Hmac)
        .collect();
    let mut all = Vec::new();
    for (index, key) in requested.iter().enumerate() {
        let field = |name| format!("keys[{index}].{name}");
        let keys = match &key.material {
            Some(Material::SecretReference(text)) => {
                let key = keys::secret_reference(&key.id, text);
                vec![key.map_err(|error| invalid(&field("secret_reference"), error))?]
            }
            Some(Material::PublicKey(text)) => {
                let keys = keys::public_keys(&key.id, text);
                keys.map_err(|error| invalid(&field("public_key"), error))?
            }
            Some(Material::Secret(secret)) if secret.is_empty() => {
                let kept = secrets.iter().position(|stored| *stored.id == *key.id);
                let why = "it is empty, and the issuer has no stored secret with this key ID";
                let kept = kept.ok_or_else(|| invalid(&field("secret"), why))?;
                vec![secrets.remove(kept).clone()]
            }
            Some(material @ Material::Secret(secret)) => {
                let secret = match reference_in(material) {
                    Some(text) => keys::secret_reference(&key.id, text),
                    None => keys::secret(&key.id, secret),
                };
                vec![secret.map_err(|error| invalid(&field("secret"), error))?]
            }
            None => {
                return Err(invalid(
                    &format!("keys[{index}]"),
                    "expected public_key or secret",
                ));
            }
        };
        for key in keys {
            if !all.contains(&key) {
                all.push(key);
            }
            if all.len() > MAX_KEYS {
                return Err(invalid(
                    "keys",
                    format!("expected at most {MAX_KEYS} keys in total"),
                ));
            }
        }
    }
    Ok(all)
}

fn jwks_source(
    requested: &proto::JwtTrust,
    stored: Option<&JwksSource>,
    is_admin: bool,
) -> Result<JwksSource, Status> {
    // Only the certificates are stored, since responses show them and the text may also contain a private key.
    let ca: Arc<str> = match requested.jwks_ca.as_str() {
        "" => "".into(),
        text => {
            let certificates = pem::certificates(text.as_bytes());
            pem::write_certificates(&certificates.map_err(|error| invalid("jwks_ca", error))?)
                .into()
        }
    };
    let url = requested.jwks_url.trim();
    if url.contains(secret::PREFIX) {
        return Err(invalid(
            "jwks_url",
            "a URL cannot contain a secret reference",
        ));
    }
    // With another CA, another server could receive the stored secrets.
    let stored = stored.filter(|stored| stored.ca == ca);
    let mut source = if url.contains(MASK) {
        let kept = stored.filter(|stored| redact_url(&stored.url) == url);
        let why = format!(
            "it contains {MASK}, and the URL or its CA differs from the stored one; give the complete URL"
        );
        kept.cloned().ok_or_else(|| invalid("jwks_url", why))?
    } else {
        // An admin who only repeats a tenant's URL has not chosen it.
        let kept = stored.filter(|stored| *stored.url == *url);
        if kept.is_none() {
            check_new_url(url).map_err(|problem| invalid("jwks_url", problem))?;
        }
        JwksSource {
            url: url.into(),
            ca,
            is_trusted: kept.map_or(is_admin, |kept| kept.is_trusted),
        }
    };
    source.is_trusted &= !requested.jwks_restricted;
    Ok(source)
}

fn invalid(field: &str, problem: impl Display) -> Status {
    Status::invalid_argument(format!("jwt.{field}: {problem}"))
}
