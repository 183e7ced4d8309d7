//! The secret references of a target: `${secret.NAME}` in place of a value.
//!
//! Release 0.3 stored such a text as the secret itself, also for tenants. So a stored target has references only if its
//! encoding has the [`Marker`], which that release never wrote.

use mainstay_core::state::integrations::EncodedTarget;
use mainstay_files::secret::{self, SecretDirectory};
use mainstay_proto::mainstay::v1::{Target, TargetTls, target::Kind};
use prost::Message;

use super::fields::{Secrecy, fields, secrets_in};
use crate::sink::InvalidTarget;

/// Valid as a password, token, header value or signing secret.
const PLACEHOLDER: &str = "placeholder";

/// Follows the fields of a stored [`Target`], with a number that is reserved there.
#[derive(Clone, Copy, PartialEq, Message)]
struct Marker {
    #[prost(bool, tag = "1000")]
    has_references: bool,
}

/// The path of each field with a reference, and the name of its secret.
pub fn references(target: &Target) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    visit(&mut target.clone(), |path, takes_reference, value| {
        let name = secret::reference(value).ok().flatten();
        found.extend(
            name.filter(|_| takes_reference)
                .map(|name| (path, name.to_owned())),
        );
    });
    found
}

pub fn has_references(stored: &EncodedTarget) -> bool {
    Marker::decode(stored.0.clone()).is_ok_and(|marker| marker.has_references)
}

/// Replaces each reference with the text of its file. It blocks. For a stored target, ask [`has_references`] first.
///
/// # Errors
/// The first secret that cannot be read.
pub fn resolve(target: &Target, directory: &SecretDirectory) -> Result<Target, InvalidTarget> {
    replace(target, |name| {
        directory.read(name).map_err(|error| error.to_string())
    })
}

/// A target that can be validated without the files, which this node need not have.
///
/// # Errors
/// A reference is malformed, or in a field that takes none.
pub fn with_placeholders(target: &Target) -> Result<Target, InvalidTarget> {
    let mut replaced = replace(target, |_| Ok(PLACEHOLDER.to_owned()))?;
    if let Some((_, tls)) = client_certificate(&mut replaced) {
        let pair = [&tls.client_certificate, &tls.client_key];
        let names = references(target);
        let is_referenced = names.iter().any(|(path, _)| path.contains(".tls."));
        // No placeholder is the key of a certificate.
        if is_referenced && pair.iter().all(|pem| !pem.is_empty()) {
            tls.client_certificate.clear();
            tls.client_key.clear();
        }
    }
    Ok(replaced)
}

/// Each secret that is not a reference, with the path of its field.
pub fn literals(target: &Target) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    for (path, secrecy, value) in fields(&mut target.clone()) {
        for text in secrets_in(secrecy, value) {
            // The query of a login service has placeholders, whose names are checked elsewhere.
            let placeholders: &[&str] = match secrecy {
                Secrecy::WebhookUrl => {
                    &["${username}", "${password}", "${clientid}", "${peerhost}"]
                }
                _ => &[],
            };
            let bare = placeholders
                .iter()
                .fold(text.to_owned(), |text, name| text.replace(name, ""));
            found.extend((!bare.contains(secret::PREFIX)).then_some((path, bare)));
        }
    }
    found
}

/// Alters each text that would be taken for a reference, in a target that has none. Returns the path of the first.
pub fn disguise_literals(target: &mut Target) -> Option<&'static str> {
    let mut first = None;
    visit(target, |path, _, value| {
        if value.contains(secret::PREFIX) {
            first.get_or_insert(path);
            *value = value.replace(secret::PREFIX, PLACEHOLDER);
        }
    });
    first
}

/// What follows the encoding of a target. It is empty without references.
pub(crate) fn marker(target: &Target) -> Vec<u8> {
    let has_references = !references(target).is_empty();
    Marker { has_references }.encode_to_vec()
}

fn replace(
    target: &Target,
    value_of: impl Fn(&str) -> Result<String, String>,
) -> Result<Target, InvalidTarget> {
    let (mut target, mut error) = (target.clone(), None);
    visit(&mut target, |path, takes_reference, value| {
        let replaced = match secret::reference(value) {
            Ok(None) => return,
            _ if !takes_reference => Err(
                "it cannot contain a secret reference; expected that as a password, token, header value, signing secret, client key or client certificate".to_owned(),
            ),
            Ok(Some(name)) => value_of(name),
            Err(invalid) => Err(invalid.to_string()),
        };
        match replaced {
            Ok(replaced) => *value = replaced,
            Err(problem) => drop(error.get_or_insert(InvalidTarget::new(path, problem))),
        }
    });
    error.map_or(Ok(target), Err)
}

/// Passes each field in which a user may try a reference: its path, whether it takes one, and its value.
fn visit(target: &mut Target, mut visitor: impl FnMut(&'static str, bool, &mut String)) {
    for (path, secrecy, value) in fields(target) {
        visitor(path, secrecy == Secrecy::Whole, value);
    }
    // It is no secret, but changes together with its key.
    if let Some((path, tls)) = client_certificate(target) {
        visitor(path, true, &mut tls.client_certificate);
    }
    match &mut target.kind {
        Some(Kind::Webhook(target)) => visitor("webhook.username", false, &mut target.username),
        Some(Kind::Kafka(target)) => visitor("kafka.username", false, &mut target.username),
        Some(Kind::Mqtt(target)) => visitor("mqtt.username", false, &mut target.username),
        Some(Kind::Postgres(_) | Kind::Republish(_)) | None => {}
    }
}

/// The path of the field, and the settings that contain it.
fn client_certificate(target: &mut Target) -> Option<(&'static str, &mut TargetTls)> {
    let (path, tls) = match target.kind.as_mut()? {
        Kind::Webhook(target) => ("webhook.tls.client_certificate", &mut target.tls),
        Kind::Kafka(target) => ("kafka.tls.client_certificate", &mut target.tls),
        Kind::Postgres(target) => ("postgres.tls.client_certificate", &mut target.tls),
        Kind::Mqtt(target) => ("mqtt.tls.client_certificate", &mut target.tls),
        Kind::Republish(_) => return None,
    };
    Some((path, tls.as_mut()?))
}
