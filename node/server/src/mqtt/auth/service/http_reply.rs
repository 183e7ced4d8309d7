//! Reads the response of an HTTP service as EMQX (`emqx_authn_http.erl`) or mosquitto-go-auth (`backends/http.go`) does.

use std::{collections::BTreeMap, sync::Arc};

use http::{Response, StatusCode, header};
use mainstay_core::{
    limits::{MAX_RULES, USER_ATTRIBUTES},
    protocol::login_text::check_attribute_value,
    state::catalog::{LoginGrant, Rule, RuleAction, RuleFilter, is_attribute_name},
    time::WallTime,
};
use mainstay_proto::mainstay::v1::http_trust::Reply;
use serde_json::{Map, Value};

use super::{
    answer::{Acceptance, Answer},
    http_request::FORM,
};
use crate::mqtt::auth::{ServiceRefusal, acl};

const SECOND: i64 = 1_000_000_000;

/// `username` is as in [`acl::rules`]. `sends_credentials`: the issuer authenticates itself to the service.
pub(super) fn answer(
    (format, sends_credentials): (Reply, bool),
    response: &Response<Vec<u8>>,
    username: Option<&str>,
    now: WallTime,
) -> Answer {
    let status = response.status();
    let responded = format!("the login service responded {status}");
    let refused = |why: &str| Err(ServiceRefusal::refused(format_args!("{responded}{why}")));
    let failed = |why: &str| ServiceRefusal::failed(format_args!("{responded}{why}"));
    // A proxy or a router sends these without JSON, and says nothing about the client's password.
    let is_of_proxy =
        || matches!(format, Reply::Emqx | Reply::Unspecified) && !is_of_service(response);
    let is_challenge =
        sends_credentials && response.headers().contains_key(header::WWW_AUTHENTICATE);
    match status.as_u16() {
        200..300 => {}
        404 | 405 if is_of_proxy() => {
            return Err(failed(
                " without a result or other JSON; check the URL and the method",
            ));
        }
        401 if is_challenge && is_of_proxy() => {
            return Err(failed(
                " with WWW-Authenticate; check the issuer's own credentials",
            ));
        }
        _ if status.is_redirection() => return Err(failed("; redirects are not followed")),
        _ if is_rejection(status) => return refused(""),
        _ => return Err(failed("")),
    }
    let object = || {
        let object = serde_json::from_slice::<Map<String, Value>>(response.body());
        let why = ", and the body is not a JSON object; check --http-reply, which is status for a service of EMQX 4";
        // As a failure, a plain `deny` would admit the client from the cache.
        object.map_err(|_| match objection(response) {
            Some(_) => ServiceRefusal::refused(format_args!("{responded}{why}")),
            None => failed(why),
        })
    };
    let mut acceptance = Acceptance::default();
    match format {
        Reply::Status => {
            if let Some(result) = objection(response) {
                return refused(&format!(" with the result {result}"));
            }
        }
        Reply::Text if response.body() == b"ok" => {}
        Reply::Text => return refused(", and the body is not exactly ok"),
        Reply::Json if is_ok(&object()?) => {}
        Reply::Json => return refused(", and ok is not true"),
        Reply::Emqx | Reply::Unspecified if status == StatusCode::NO_CONTENT => {}
        Reply::Emqx | Reply::Unspecified if status != StatusCode::OK => {
            return refused("; expected 200 or 204");
        }
        Reply::Emqx | Reply::Unspecified => {
            let body = form(response).map_or_else(object, Ok)?;
            match body.get("result").and_then(Value::as_str) {
                Some("allow") => {}
                Some(result @ ("deny" | "ignore")) => {
                    return refused(&format!(" with the result {result}"));
                }
                _ => {
                    return refused(
                        " without the result allow, deny or ignore; check --http-reply",
                    );
                }
            }
            acceptance = match granted(&body, username, now) {
                Ok(acceptance) => acceptance,
                Err(why) => {
                    return refused(&format!(" with a reply that cannot be enforced: {why}"));
                }
            };
        }
    }
    acceptance.response = responded;
    Ok(acceptance)
}

/// Whether a status may mean that the credentials are no longer valid.
pub(super) fn is_rejection(status: StatusCode) -> bool {
    let is_overload = matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT
    );
    status.is_client_error() && !is_overload
}

/// Whether the body is a JSON object, other JSON, or a form with a result.
fn is_of_service(response: &Response<Vec<u8>>) -> bool {
    let text = lenient_text(response);
    leading_object(&text).is_some()
        || serde_json::from_str::<Value>(&text).is_ok()
        || form(response).is_some_and(|form| form.contains_key("result"))
}

/// Without a byte order mark, and with U+FFFD for what is not UTF-8.
fn lenient_text(response: &Response<Vec<u8>>) -> String {
    String::from_utf8_lossy(response.body())
        .trim_start_matches('\u{feff}')
        .to_owned()
}

/// Ignores what follows the object, such as the debug output of a framework.
fn leading_object(text: &str) -> Option<Map<String, Value>> {
    serde_json::Deserializer::from_str(text)
        .into_iter()
        .next()?
        .ok()
}

/// How services for EMQX 4 and 5 refuse a login with the status 200.
fn objection(response: &Response<Vec<u8>>) -> Option<&'static str> {
    // Lenient, since a refusal that is not recognized admits the client.
    let text = lenient_text(response);
    let body = form(response)
        .or_else(|| leading_object(&text))
        .unwrap_or_default();
    let result = body
        .iter()
        .find(|(key, _)| key.eq_ignore_ascii_case("result"));
    let said = result.and_then(|(_, value)| value.as_str());
    let said = said.unwrap_or(text.trim().trim_matches('"'));
    ["deny", "ignore"]
        .into_iter()
        .find(|word| said.eq_ignore_ascii_case(word))
}

/// Go matches the keys of JSON in any case, and many services send `Ok`.
fn is_ok(body: &Map<String, Value>) -> bool {
    let mut found = body
        .iter()
        .filter(|(key, _)| key.eq_ignore_ascii_case("ok"))
        .peekable();
    found.peek().is_some() && found.all(|(_, value)| *value == true)
}

/// EMQX also takes a form. The keys and values that matter need no decoding.
fn form(response: &Response<Vec<u8>>) -> Option<Map<String, Value>> {
    let content_type = response.headers().get(header::CONTENT_TYPE)?;
    let text = str::from_utf8(response.body()).ok()?;
    let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.into()));
    content_type
        .as_bytes()
        .starts_with(FORM.as_bytes())
        .then(|| pairs.collect())
}

fn granted(
    body: &Map<String, Value>,
    username: Option<&str>,
    now: WallTime,
) -> Result<Acceptance, String> {
    let get = |key: &str| body.get(key).filter(|value| !value.is_null());
    for key in ["clientid_override", "zone_override"] {
        if get(key).is_some_and(|value| *value != "") {
            return Err(format!("{key} is not supported"));
        }
    }
    let mut rules = Vec::new();
    if get("is_superuser").is_some_and(is_true) {
        let allow = |(action, filter)| Rule {
            is_allowed: true,
            action,
            filter: RuleFilter::new(filter).expect("it is a filter"),
        };
        rules.extend([(RuleAction::All, "#"), (RuleAction::Read, "$SYS/#")].map(allow));
    }
    if let Some(list) = get("acl") {
        rules.extend(acl::rules(list, username)?);
    }
    if rules.len() > MAX_RULES {
        return Err(format!("expected at most {MAX_RULES} rules"));
    }
    let attributes = get("client_attrs")
        .map(attributes)
        .transpose()?
        .unwrap_or_default();
    Ok(Acceptance {
        response: String::new(),
        grant: LoginGrant { rules, attributes },
        expires_at: get("expire_at").map(|at| expiry(at, now)).transpose()?,
    })
}

/// As `to_bool` of EMQX.
fn is_true(value: &Value) -> bool {
    let number = value.as_i64().or_else(|| value.as_str()?.parse().ok());
    *value == true || *value == "true" || number.is_some_and(|number| number >= 1)
}

/// An invalid name is dropped, as in EMQX: no rule can refer to it.
fn attributes(object: &Value) -> Result<BTreeMap<Arc<str>, Arc<str>>, String> {
    let object = object
        .as_object()
        .ok_or("client_attrs: expected an object")?;
    let mut attributes = BTreeMap::new();
    for (name, value) in object.iter().filter(|(name, _)| is_attribute_name(name)) {
        let value = value
            .as_str()
            .ok_or_else(|| format!("client_attrs.{name}: expected a text"))?;
        check_attribute_value(value).map_err(|why| format!("client_attrs.{name}: {why}"))?;
        attributes.insert(name.as_str().into(), value.into());
    }
    if attributes.len() > USER_ATTRIBUTES {
        return Err(format!("client_attrs: expected at most {USER_ATTRIBUTES}"));
    }
    Ok(attributes)
}

fn expiry(value: &Value, now: WallTime) -> Result<WallTime, &'static str> {
    // EMQX takes a number above half of the time in milliseconds for a mistaken unit.
    let seconds = value
        .as_i64()
        .filter(|seconds| *seconds <= now.0 / SECOND * 500);
    let seconds = seconds.ok_or("expire_at: expected whole seconds since 1970")?;
    let time = WallTime(seconds.saturating_mul(SECOND));
    (time > now)
        .then_some(time)
        .ok_or("expire_at is in the past")
}
