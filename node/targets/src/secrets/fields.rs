//! The one list of the secret fields of a target.

use mainstay_files::secret;
pub use mainstay_proto::MASK;
use mainstay_proto::mainstay::v1::{Target, TargetTls, target::Kind};

use crate::{
    sink::InvalidTarget,
    url::{TargetUrl, UrlParts, check_new_url},
};

/// What is secret in a field.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secrecy {
    Whole,
    /// The password, also as a parameter.
    Url,
    /// The password and the query. A user without a password is an API key, and secret too.
    WebhookUrl,
}

/// Replaces each secret with [`MASK`]. References stay.
pub fn redact(target: &mut Target) {
    for (_, secrecy, value) in fields(target) {
        if !matches!(secret::reference(value), Ok(Some(_))) {
            *value = redacted(secrecy, value);
        }
    }
}

/// As [`redact`], for a target without references: what looks like one is a secret too.
pub fn redact_literals(target: &mut Target) {
    for (_, secrecy, value) in fields(target) {
        *value = redacted(secrecy, value);
    }
}

/// Replaces the credentials and the query of an HTTP URL with [`MASK`].
pub fn redact_url(url: &str) -> String {
    redacted(Secrecy::WebhookUrl, url)
}

/// The paths of the fields that contain a secret, such as `webhook.bearer_token` or `webhook.url`.
pub fn present(target: &Target) -> Vec<&'static str> {
    paths(target, |secrecy, value| {
        !secrets_in(secrecy, value).is_empty()
    })
}

/// A secret field that contains [`MASK`], as one copied from a response does.
pub fn masked(target: &Target) -> Option<&'static str> {
    paths(target, |_, value| value.contains(MASK))
        .first()
        .copied()
}

/// Applies [`check_new_url`] to the URL of a target, unless `stored` has the same.
///
/// # Errors
/// The URL is ambiguous.
pub fn check_changed_url(target: &Target, stored: Option<&Target>) -> Result<(), InvalidTarget> {
    let url_of = |target: &Target| {
        let mut target = target.clone();
        let mut fields = fields(&mut target).into_iter();
        let url = fields.find(|(_, secrecy, _)| *secrecy != Secrecy::Whole);
        url.map(|(path, _, url)| (path, url.clone()))
    };
    match url_of(target).filter(|url| stored.and_then(url_of).as_ref() != Some(url)) {
        Some((path, url)) => {
            check_new_url(&url).map_err(|problem| InvalidTarget::new(path, problem))
        }
        None => Ok(()),
    }
}

/// The fields that are set and may contain a secret, with their paths.
pub(super) fn fields(target: &mut Target) -> Vec<(&'static str, Secrecy, &mut String)> {
    use Secrecy::{Url, WebhookUrl, Whole};
    let mut fields = Vec::new();
    match &mut target.kind {
        Some(Kind::Webhook(target)) => {
            fields.push(("webhook.url", WebhookUrl, &mut target.url));
            fields.extend(
                target
                    .headers
                    .values_mut()
                    .map(|value| ("webhook.headers", Whole, value)),
            );
            fields.push(("webhook.password", Whole, &mut target.password));
            fields.push(("webhook.bearer_token", Whole, &mut target.bearer_token));
            fields.push(("webhook.signing_secret", Whole, &mut target.signing_secret));
            fields.extend(key("webhook.tls.client_key", &mut target.tls));
        }
        Some(Kind::Kafka(target)) => {
            fields.push(("kafka.password", Whole, &mut target.password));
            fields.extend(key("kafka.tls.client_key", &mut target.tls));
        }
        Some(Kind::Postgres(target)) => {
            fields.push(("postgres.url", Url, &mut target.url));
            fields.push(("postgres.password", Whole, &mut target.password));
            fields.extend(key("postgres.tls.client_key", &mut target.tls));
        }
        Some(Kind::Mqtt(target)) => {
            fields.push(("mqtt.url", Url, &mut target.url));
            fields.push(("mqtt.password", Whole, &mut target.password));
            fields.extend(key("mqtt.tls.client_key", &mut target.tls));
        }
        Some(Kind::Republish(_)) | None => {}
    }
    fields.retain(|(_, _, value)| !value.is_empty());
    fields
}

/// The secrets in a field, as they are written there. All of a malformed URL is secret.
pub(super) fn secrets_in(secrecy: Secrecy, value: &str) -> Vec<&str> {
    let Some(url) = url_parts(secrecy, value) else {
        return vec![value];
    };
    let mut secrets = vec![url.password];
    secrets.extend(is_user_secret(secrecy, &url).then_some(url.username));
    secrets.extend(is_query_secret(secrecy, &url).then_some(url.query));
    secrets.retain(|secret| !secret.is_empty());
    secrets
}

fn key<'a>(
    path: &'static str,
    tls: &'a mut Option<TargetTls>,
) -> Option<(&'static str, Secrecy, &'a mut String)> {
    tls.as_mut()
        .map(|tls| (path, Secrecy::Whole, &mut tls.client_key))
}

fn paths(target: &Target, is_listed: impl Fn(Secrecy, &str) -> bool) -> Vec<&'static str> {
    let mut target = target.clone();
    let listed = fields(&mut target)
        .into_iter()
        .filter(|(_, secrecy, value)| is_listed(*secrecy, value.as_str()));
    let mut paths: Vec<_> = listed.map(|(path, ..)| path).collect();
    paths.dedup();
    paths
}

fn redacted(secrecy: Secrecy, value: &str) -> String {
    let Some(url) = url_parts(secrecy, value) else {
        return MASK.to_owned();
    };
    if secrets_in(secrecy, value).is_empty() {
        return value.to_owned();
    }
    let user = match (url.username, url.password) {
        ("", "") => String::new(),
        _ if is_user_secret(secrecy, &url) => format!("{MASK}@"),
        (username, "") => format!("{username}@"),
        (username, _) => format!("{username}:{MASK}@"),
    };
    let query = match url.query {
        "" => String::new(),
        _ if is_query_secret(secrecy, &url) => format!("?{MASK}"),
        query => format!("?{query}"),
    };
    format!(
        "{}://{user}{}{}{query}",
        url.scheme, url.host_and_port, url.path
    )
}

fn url_parts(secrecy: Secrecy, value: &str) -> Option<UrlParts<'_>> {
    UrlParts::split(value).filter(|_| secrecy != Secrecy::Whole && TargetUrl::parse(value).is_ok())
}

fn is_user_secret(secrecy: Secrecy, url: &UrlParts<'_>) -> bool {
    secrecy == Secrecy::WebhookUrl && url.password.is_empty()
}

fn is_query_secret(secrecy: Secrecy, url: &UrlParts<'_>) -> bool {
    secrecy == Secrecy::WebhookUrl || url.query.to_ascii_lowercase().contains("password")
}
