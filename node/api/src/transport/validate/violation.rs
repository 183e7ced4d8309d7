//! What is wrong with a request, in words for a person and as `google.rpc.BadRequest`.
//!
//! Values are shown cut, and those of fields that carry secrets never.

use mainstay_proto::google::rpc::{self, BadRequest, bad_request::FieldViolation};
use prost::Message;
use tonic::{Code, Status};

/// Characters of a value that are shown: enough to recognise it.
const SHOWN: usize = 64;
/// Violations that the answer names. Message and details travel in headers, for which clients allow 8 KiB: four values of
/// 64 characters of 4 bytes take less in both, escaped.
const NAMED: usize = 4;

/// Fields whose values are never shown, whatever message they are in.
const SECRET: [&str; 22] = [
    "password",
    // Some clients send the password itself.
    "password_id",
    "jwt",
    "yandex_passport_oauth_token",
    "iam_token",
    "certificate_data",
    "bearer_token",
    "client_key",
    "headers",
    "signing_secret",
    "url",
    // Of users and issuers, and the messages around them.
    "passwords",
    "keep_password_ids",
    "text",
    "binary",
    "hash",
    "user",
    "users",
    "keys",
    "secret",
    "jwks_url",
    "spec",
];

/// Whether values of fields with this name stay out of messages and logs.
pub(crate) fn is_secret(field: &str) -> bool {
    SECRET.contains(&field)
}

/// A value as a message shows it: quoted, control characters escaped, cut.
pub(crate) fn shown(value: &str) -> String {
    let cut: String = value.chars().take(SHOWN).collect();
    let more = if cut.len() < value.len() { "…" } else { "" };
    format!("{cut:?}{more}")
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    /// Where, as in `items[3].registry.name`.
    pub(crate) field: String,
    /// The rule, and the value if it may be shown.
    pub(crate) rule: String,
}

/// The first violations, and how many more there are.
#[derive(Debug, Default)]
pub(crate) struct Violations {
    named: Vec<Violation>,
    more: usize,
}

impl Violations {
    pub(crate) fn one(field: impl Into<String>, rule: impl Into<String>) -> Self {
        let mut found = Self::default();
        found.add(field, rule);
        found
    }

    pub(crate) fn add(&mut self, field: impl Into<String>, rule: impl Into<String>) {
        if self.named.len() < NAMED {
            self.named.push(Violation {
                field: field.into(),
                rule: rule.into(),
            });
        } else {
            self.more += 1;
        }
    }

    /// Whether no rule is broken.
    pub(crate) fn is_empty(&self) -> bool {
        self.named.is_empty()
    }

    /// INVALID_ARGUMENT with all of them in the message and in the details.
    pub(crate) fn into_status(self) -> Status {
        let texts: Vec<String> = self
            .named
            .iter()
            .map(|one| format!("{}: {}", one.field, one.rule))
            .collect();
        let mut message = texts.join("; ");
        if self.more > 0 {
            message.push_str(&format!("; and {} more", self.more));
        }
        let field_violations = self
            .named
            .into_iter()
            .map(|one| FieldViolation {
                field: one.field,
                description: one.rule,
                ..FieldViolation::default()
            })
            .collect();
        let detail = BadRequest { field_violations };
        let status = rpc::Status {
            code: Code::InvalidArgument as i32,
            message: message.clone(),
            details: vec![prost_types::Any {
                type_url: "type.googleapis.com/google.rpc.BadRequest".to_owned(),
                value: detail.encode_to_vec(),
            }],
        };
        let details = status.encode_to_vec().into();
        Status::with_details(Code::InvalidArgument, message, details)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_cut_and_escaped() {
        assert_eq!(shown("a\nb"), r#""a\nb""#);
        let long = "é".repeat(65);
        assert_eq!(shown(&long), format!("\"{}\"…", "é".repeat(64)));
        assert_eq!(shown(&"é".repeat(64)), format!("\"{}\"", "é".repeat(64)));
    }

    #[test]
    fn many_violations_are_counted_and_fit_into_headers() {
        let mut found = Violations::default();
        for _ in 0..100 {
            found.add("name", shown(&"\u{1F980}".repeat(100)));
        }
        let status = found.into_status();
        assert!(status.message().ends_with("; and 96 more"));
        let escaped = status.message().len() * 3 + status.details().len() * 4 / 3;
        assert!(escaped < 8 * 1024, "{escaped}");
    }
}
