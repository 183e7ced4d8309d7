//! Removes secrets from text that a target or a library wrote, which may echo a request.

use std::fmt;

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use mainstay_proto::mainstay::v1::{Target, target::Kind};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use super::fields::{MASK, Secrecy, fields, secrets_in};
use crate::url::TargetUrl;

/// What RFC 3986 has percent-encoded.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// A shorter secret, such as the 1 of `?v=1`, is removed only as a whole word; otherwise no error would be legible.
const MIN_SUBSTRING: usize = 4;

#[derive(Clone, Default)]
pub struct Scrubber {
    /// Each secret in each of its encodings. None is empty.
    patterns: Vec<String>,
}

impl Scrubber {
    pub fn new(target: &Target) -> Self {
        let mut scrubber = Self::default();
        if let Some(Kind::Webhook(webhook)) = &target.kind
            && let Ok(url) = TargetUrl::parse(&webhook.url)
        {
            // Only one of each pair is set.
            let basic = format!(
                "{}{}:{}{}",
                url.username, webhook.username, url.password, webhook.password
            );
            scrubber
                .patterns
                .extend((basic != ":").then(|| STANDARD_NO_PAD.encode(&basic)));
        }
        for (path, secrecy, value) in fields(&mut target.clone()) {
            for secret in secrets_in(secrecy, value) {
                scrubber.add(secret);
                if secrecy != Secrecy::Whole {
                    scrubber.add_url_part(secret);
                } else if path == "webhook.headers" {
                    // The credentials of `SCHEME CREDENTIALS`.
                    scrubber.add(secret.split_whitespace().last().unwrap_or_default());
                }
            }
        }
        scrubber.patterns.retain(|pattern| !pattern.is_empty());
        scrubber.patterns.sort_unstable();
        scrubber.patterns.dedup();
        scrubber
    }

    /// Replaces secrets with [`MASK`], also in base64, percent-encoded or escaped for JSON or HTML, and control characters with spaces.
    pub fn scrub(&self, text: &str) -> String {
        self.excerpt(text, text.len())
    }

    /// Scrubs the first `bytes` of a text. Truncating it first would leave the beginning of a secret.
    pub(crate) fn excerpt(&self, text: &str, bytes: usize) -> String {
        let end = text.floor_char_boundary(bytes);
        let mut is_secret = vec![false; end];
        for pattern in &self.patterns {
            let searched = &text[..text.floor_char_boundary(end + pattern.len())];
            for (from, _) in searched.match_indices(pattern.as_str()) {
                let to = from + pattern.len();
                let is_word = !text[..from].ends_with(char::is_alphanumeric)
                    && !text[to..].starts_with(char::is_alphanumeric);
                if pattern.len() >= MIN_SUBSTRING || is_word {
                    is_secret[from.min(end)..to.min(end)].fill(true);
                }
            }
        }
        let mut scrubbed = String::with_capacity(end);
        for (at, character) in text[..end].char_indices() {
            if !is_secret[at] {
                scrubbed.push(if character.is_control() {
                    ' '
                } else {
                    character
                });
            } else if at == 0 || !is_secret[at - 1] {
                scrubbed.push_str(MASK);
            }
        }
        scrubbed
    }

    /// A password or a query. A server may quote it decoded, or the value of one parameter.
    fn add_url_part(&mut self, part: &str) {
        let values = part
            .split('&')
            .map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        for value in values.chain([part]) {
            self.add(value);
            self.add(&percent_decode_str(value).decode_utf8_lossy());
            self.add(&percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy());
        }
    }

    fn add(&mut self, secret: &str) {
        let quoted = serde_json::to_string(secret).unwrap_or_default();
        let escaped = quoted
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        self.patterns.extend([
            secret.trim().to_owned(),
            STANDARD_NO_PAD.encode(secret),
            utf8_percent_encode(secret, RESERVED).to_string(),
            escaped.unwrap_or_default().to_owned(),
            // As PHP's JSON, Go's JSON and HTML escape it.
            escaped.unwrap_or_default().replace('/', "\\/"),
            escaped
                .unwrap_or_default()
                .replace('&', "\\u0026")
                .replace('<', "\\u003c")
                .replace('>', "\\u003e"),
            secret
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
                .replace('"', "&quot;"),
        ]);
    }
}

impl fmt::Debug for Scrubber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrubber").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_as_web_frameworks_escape_it() {
        let mut scrubber = Scrubber::default();
        scrubber.add("key/a&b");
        for echo in [r"key\/a&b", r"key/a\u0026b", "key/a&amp;b"] {
            assert_eq!(scrubber.scrub(echo), MASK, "{echo}");
        }
    }
}
