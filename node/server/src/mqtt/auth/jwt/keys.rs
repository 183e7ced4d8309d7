//! Reads the keys of an issuer: those that the API is given, and those of a JWKS URL. No error quotes key material.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use mainstay_core::state::catalog::{JwtKey, JwtKeyKind};
use mainstay_files::{
    pem,
    secret::{InvalidReference, SecretDirectory, UnreadableSecret, reference},
    text,
    x509::Fields,
};
use rustls::pki_types::alg_id;
use serde_json::Value;

pub use super::jwk::InvalidJwk;
use super::{jwk::Jwk, spki};
use crate::runtime::tls::{self, KeyKind, UnsupportedCertificate};

const KEY_ID_BYTES: usize = 256;
/// HMAC hashes a secret of more than 128 bytes down to 64, so a longer one is the wrong file.
const SECRET_BYTES: usize = 1024;
/// They are replicated. Identity providers publish fewer than 20.
const FETCHED_KEYS: usize = 64;

#[derive(Debug, thiserror::Error)]
pub enum InvalidKey {
    #[error("expected a PEM public key or certificate, a JWK or a JWK set")]
    Unrecognized,
    #[error(
        "it contains a private key; expected only the public key, which `openssl pkey -in FILE -pubout` prints"
    )]
    Private,
    #[error(transparent)]
    Pem(pem::Error),
    #[error(
        "line {line}: found a {label} block; expected PUBLIC KEY, RSA PUBLIC KEY or CERTIFICATE"
    )]
    Block { line: usize, label: String },
    #[error("invalid JSON at line {line}, column {column}")]
    Json { line: usize, column: usize },
    #[error(transparent)]
    Jwk(#[from] InvalidJwk),
    #[error("expected a JWK set: a JSON object with the list \"keys\"")]
    NotASet,
    #[error("it has no key for signatures")]
    NoSigningKey,
    #[error("the JWK set has {0} signing keys; expected at most {FETCHED_KEYS}")]
    TooMany(usize),
    #[error("expected a key ID of at most {KEY_ID_BYTES} bytes without control characters")]
    Id,
    #[error("the public key or certificate is damaged")]
    Damaged,
    #[error(transparent)]
    Unsupported(UnsupportedCertificate),
    #[error(
        "this is a PEM, DER or JWK key; expected the bytes of an HMAC secret. With a public key as the secret, anyone could sign tokens"
    )]
    KeyAsSecret,
    #[error("expected 1 to {SECRET_BYTES} bytes, found {0}")]
    SecretLength(usize),
    #[error(transparent)]
    Reference(#[from] InvalidReference),
}

/// The keys in a text: PEM public keys or certificates, a JWK, a JWK set, or one PEM body without its markers, as
/// Keycloak shows it. `id` replaces the `kid` of each, unless it is empty.
///
/// # Errors
/// If one of them cannot be used, except that keys for encryption are left out.
pub fn public_keys(id: &str, text: &str) -> Result<Vec<JwtKey>, InvalidKey> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.starts_with('{') {
        return json_keys(id, text);
    }
    let blocks = pem::blocks(text.as_bytes()).map_err(|error| match error {
        pem::Error::Encrypted { .. } => InvalidKey::Private,
        error => InvalidKey::Pem(error),
    })?;
    if blocks.iter().any(pem::Block::is_private_key) {
        return Err(InvalidKey::Private);
    }
    if !blocks.is_empty() {
        return blocks.into_iter().map(|block| pem_key(id, block)).collect();
    }
    let der = STANDARD.decode(text.split_whitespace().collect::<String>());
    match der_key(id, &der.map_err(|_| InvalidKey::Unrecognized)?) {
        Err(InvalidKey::Damaged) => Err(InvalidKey::Unrecognized),
        key => Ok(vec![key?]),
    }
}

/// # Errors
/// If it is empty, too long, or a key of another kind.
pub fn secret(id: &str, bytes: &[u8]) -> Result<JwtKey, InvalidKey> {
    let text = text::decode_lossy(bytes);
    let is_jwk = |json: Value| json.get("kty").or(json.get("keys")).is_some();
    if text.contains("-----BEGIN ")
        || serde_json::from_str(&text).is_ok_and(is_jwk)
        || der_key("", bytes).is_ok()
        || der_key("", &spki::encode(alg_id::RSA_ENCRYPTION, bytes)).is_ok()
        || public_keys("", &text).is_ok()
    {
        return Err(InvalidKey::KeyAsSecret);
    }
    if !(1..=SECRET_BYTES).contains(&bytes.len()) {
        return Err(InvalidKey::SecretLength(bytes.len()));
    }
    Ok(JwtKey {
        id: key_id(id)?,
        kind: JwtKeyKind::Hmac,
        material: bytes.to_vec().into(),
    })
}

/// # Errors
/// If the text is not `${secret.NAME}`.
pub fn secret_reference(id: &str, text: &str) -> Result<JwtKey, InvalidKey> {
    let name = reference(text)?.ok_or(InvalidReference)?;
    Ok(JwtKey {
        id: key_id(id)?,
        kind: JwtKeyKind::HmacReference,
        material: name.to_owned().into(),
    })
}

/// The HMAC key that a reference stands for now. It blocks.
pub(super) fn resolve(key: &JwtKey, secrets: &SecretDirectory) -> Result<JwtKey, UnreadableSecret> {
    let name = String::from_utf8_lossy(&key.material);
    let value = secrets.read(&name)?;
    secret(&key.id, value.as_bytes()).map_err(|error| secrets.unreadable(&name, error.to_string()))
}

/// The public signing keys of a fetched JWK set, sorted so that sets can be compared. The others are ignored
/// (RFC 7517, section 5), among them symmetric and private keys: everyone who reads the URL could sign with those.
pub(super) fn fetched_keys(body: &[u8]) -> Result<Vec<JwtKey>, InvalidKey> {
    let json = parse_json(&text::decode_lossy(body))?;
    let members = json.get("keys").and_then(Value::as_array);
    let usable = signing_keys(members.ok_or(InvalidKey::NotASet)?);
    let mut keys: Vec<_> = usable.filter_map(|jwk| json_key("", jwk).ok()).collect();
    keys.sort_by(|a, b| (&a.id, &a.material).cmp(&(&b.id, &b.material)));
    keys.dedup();
    if keys.len() > FETCHED_KEYS {
        return Err(InvalidKey::TooMany(keys.len()));
    }
    Ok(keys)
}

fn json_keys(id: &str, text: &str) -> Result<Vec<JwtKey>, InvalidKey> {
    let json = parse_json(text)?;
    let members = match json.get("keys") {
        Some(Value::Array(members)) => members.as_slice(),
        None if json.get("kty").is_some() => std::slice::from_ref(&json),
        _ => return Err(InvalidKey::Unrecognized),
    };
    let keys = signing_keys(members).map(|jwk| json_key(id, jwk));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    if keys.is_empty() {
        return Err(InvalidKey::NoSigningKey);
    }
    Ok(keys)
}

fn parse_json(text: &str) -> Result<Value, InvalidKey> {
    serde_json::from_str(text).map_err(|error| InvalidKey::Json {
        line: error.line(),
        column: error.column(),
    })
}

fn signing_keys(members: &[Value]) -> impl Iterator<Item = Jwk<'_>> {
    let all = members.iter().map(Jwk);
    all.filter(|jwk| !jwk.is_for_encryption())
}

fn json_key(id: &str, jwk: Jwk<'_>) -> Result<JwtKey, InvalidKey> {
    let id = if id.is_empty() { jwk.id() } else { id };
    der_key(id, &jwk.public_key()?)
}

fn pem_key(id: &str, block: pem::Block) -> Result<JwtKey, InvalidKey> {
    if block.label == "RSA PUBLIC KEY" {
        return der_key(id, &spki::encode(alg_id::RSA_ENCRYPTION, &block.der));
    }
    if block.label == "PUBLIC KEY" || block.is_certificate() {
        return der_key(id, &block.der);
    }
    let pem::Block { line, label, .. } = block;
    Err(InvalidKey::Block { line, label })
}

/// Of a certificate or a SubjectPublicKeyInfo.
fn der_key(id: &str, der: &[u8]) -> Result<JwtKey, InvalidKey> {
    let info = Fields::of(der).map_or(der, |certificate| certificate.key);
    let (kind, _) = tls::public_key(info).map_err(|error| match error {
        UnsupportedCertificate::Unreadable => InvalidKey::Damaged,
        error => InvalidKey::Unsupported(error),
    })?;
    Ok(JwtKey {
        id: key_id(id)?,
        kind: match kind {
            KeyKind::Rsa { .. } => JwtKeyKind::Rsa,
            KeyKind::P256 => JwtKeyKind::P256,
            KeyKind::P384 => JwtKeyKind::P384,
            KeyKind::Ed25519 => JwtKeyKind::Ed25519,
        },
        material: info.to_vec().into(),
    })
}

fn key_id(id: &str) -> Result<Arc<str>, InvalidKey> {
    if id.len() > KEY_ID_BYTES || id.contains(char::is_control) {
        return Err(InvalidKey::Id);
    }
    Ok(id.into())
}
