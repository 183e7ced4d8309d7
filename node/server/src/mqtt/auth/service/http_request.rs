//! Builds the request to an HTTP service. A value is inserted once and then encoded, so it is never read as syntax or as a
//! placeholder.

use std::{collections::BTreeMap, fmt::Write};

use mainstay_proto::mainstay::v1::http_trust::Request;
use mainstay_targets::HttpCall;

use super::answer::Credentials;

pub(super) const FORM: &str = "application/x-www-form-urlencoded";
const PLACEHOLDERS: [&str; 4] = ["username", "password", "clientid", "peerhost"];
const UNKNOWN_PLACEHOLDER: &str =
    "unknown placeholder; expected ${username}, ${password}, ${clientid} or ${peerhost}";

pub(super) struct RequestTemplate {
    request: Request,
    path: Template,
    query: Template,
    fields: Vec<(String, Template)>,
}

struct Template(Vec<Part>);

enum Part {
    Text(String),
    /// An index of [`PLACEHOLDERS`].
    Value(usize),
}

impl RequestTemplate {
    /// An error begins with the name of the setting.
    pub(super) fn new(
        request: Request,
        (path, query): (&str, Option<&str>),
        fields: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        let of_url =
            |text| Template::parse(text).ok_or_else(|| format!("url: {UNKNOWN_PLACEHOLDER}"));
        let fields = fields
            .iter()
            .map(|(name, text)| match Template::parse(text) {
                _ if name.is_empty() => Err("fields: a name is empty".to_owned()),
                Some(template) => Ok((name.clone(), template)),
                None => Err(format!("fields[{name:?}]: {UNKNOWN_PLACEHOLDER}")),
            });
        Ok(Self {
            request,
            path: of_url(if path.is_empty() { "/" } else { path })?,
            query: of_url(query.unwrap_or_default())?,
            fields: fields.collect::<Result<_, _>>()?,
        })
    }

    /// An error says why these credentials cannot be sent.
    pub(super) fn call(&self, credentials: &Credentials<'_>) -> Result<HttpCall, &'static str> {
        let password =
            str::from_utf8(credentials.password).map_err(|_| "the password is not UTF-8")?;
        let address = credentials.address.to_canonical().to_string();
        let values = [
            credentials.username,
            password,
            credentials.client_id,
            &address,
        ];
        // A server would read these as another path, even when they are encoded.
        let moves = |value: &str| {
            value
                .split(['/', '\\'])
                .any(|part| matches!(part, "" | "." | ".."))
        };
        if self
            .path
            .0
            .iter()
            .any(|part| matches!(part, Part::Value(at) if moves(values[*at])))
        {
            return Err(
                "a value for the path of the URL is empty, or has a segment that is empty, . or ..",
            );
        }
        let fields = self.fields.iter();
        let fields =
            fields.map(|(name, template)| (name.as_str(), template.render(&values, str::to_owned)));
        let form = || {
            let pairs = fields
                .clone()
                .map(|(name, value)| format!("{}={}", encoded(name), encoded(&value)));
            pairs.collect::<Vec<_>>().join("&")
        };
        let mut query = vec![self.query.render(&values, encoded)];
        let (body, content_type) = match self.request {
            Request::Get => {
                query.push(form());
                (None, None)
            }
            Request::PostForm => (Some(form()), Some(FORM)),
            Request::PostJson | Request::Unspecified => (
                Some(fields.collect::<serde_json::Value>().to_string()),
                None,
            ),
        };
        query.retain(|part| !part.is_empty());
        let separator = if query.is_empty() { "" } else { "?" };
        Ok(HttpCall {
            path_and_query: [
                &self.path.render(&values, encoded),
                separator,
                &query.join("&"),
            ]
            .concat(),
            body: body.map(Into::into),
            content_type,
        })
    }
}

impl Template {
    /// `None` if it has an unknown placeholder.
    fn parse(mut text: &str) -> Option<Self> {
        let mut parts = Vec::new();
        while let Some((before, rest)) = text.split_once("${") {
            let (name, after) = rest.split_once('}')?;
            let value = PLACEHOLDERS.iter().position(|known| *known == name)?;
            parts.extend([Part::Text(before.to_owned()), Part::Value(value)]);
            text = after;
        }
        parts.push(Part::Text(text.to_owned()));
        Some(Self(parts))
    }

    fn render(&self, values: &[&str; 4], encode: fn(&str) -> String) -> String {
        let parts = self.0.iter().map(|part| match part {
            Part::Text(text) => text.clone(),
            Part::Value(at) => encode(values[*at]),
        });
        parts.collect()
    }
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
fn encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}
