//! Converts the HTTP service or old broker of an issuer between the API and the catalog, and tests it. Responses and errors
//! contain no secret.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    time::Duration,
};

use mainstay_core::state::{
    catalog::{Issuer, ServiceTrust},
    replica::Replica,
};
use mainstay_files::{pem, secret};
use mainstay_outbound::AddressPolicy;
use mainstay_proto::mainstay::v1::{
    HttpTrust, IssuerSpec, MqttTrust, TargetTls, TestIssuerRequest, TestIssuerResponse,
    http_trust::{Reply, Request},
    issuer_spec,
    test_issuer_response::Decision,
};
use mainstay_targets::secrets::{self, MASK};
use tokio::sync::Semaphore;
use tonic::Status;

use crate::{
    context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest, to_proto},
    identity::rights::Action,
    mqtt::auth::{
        EnrollmentRefusal, ServiceRefusal,
        service::{CLIENT_ID_FIELD, Checker, Credentials, ServiceSettings, USERNAME_FIELD},
    },
    runtime::tasks::clock,
    services::access::{fields::invalid, lookup, messages},
};

/// A whole login has 10 s.
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(8);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_CACHE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3_600);
/// Each holds a socket for up to the timeout.
const CONCURRENT_TESTS: usize = 16;

static TESTS: Semaphore = Semaphore::const_new(CONCURRENT_TESTS);

pub(super) fn check_http_field(field: &str) -> Result<(), String> {
    let is_known = [USERNAME_FIELD, CLIENT_ID_FIELD].contains(&field);
    is_known
        .then_some(())
        .ok_or_else(|| format!("expected {USERNAME_FIELD} or {CLIENT_ID_FIELD}"))
}

pub(super) fn check_mqtt_field(field: &str) -> Result<(), String> {
    let is_known = field == USERNAME_FIELD;
    is_known.then_some(()).ok_or_else(|| {
        format!("expected {USERNAME_FIELD}, since the old broker is not told the client ID")
    })
}

/// `stored` supplies the secrets that the request masks. `is_admin`: the caller is an admin of all folders.
pub(super) fn trust(
    mut settings: ServiceSettings,
    login_field: &str,
    stored: Option<&ServiceTrust>,
    is_admin: bool,
    policy: &dyn Fn(bool) -> AddressPolicy,
) -> Result<ServiceTrust, Status> {
    let is_restricted = std::mem::take(restricted(&mut settings));
    // The same bytes as before 0.6.0, so that such an issuer stays unchanged.
    allow_slash(&mut settings).take_if(|is_allowed| *is_allowed);
    keep_only_certificates(&mut settings)?;
    let mut earlier = stored.map(ServiceSettings::decode);
    if let Some(earlier) = &mut earlier {
        restore_secrets(&mut settings, earlier);
    }
    let target = settings.target();
    if let Some(field) = secrets::masked(&target) {
        let why = format!(
            "there is no stored secret for this URL and CA in place of {MASK}; give the complete value, or clear it"
        );
        return Err(invalid(field.replacen("webhook.", "http.", 1), why));
    }
    secrets::check_changed_url(
        &target,
        earlier.as_ref().map(ServiceSettings::target).as_ref(),
    )
    .map_err(|error| Status::invalid_argument(Checker::describe(&error)))?;
    let sample = secrets::with_placeholders(&target)
        .map_err(|error| Status::invalid_argument(Checker::describe(&error)))?;
    check_references(&settings, is_admin)?;
    complete(&mut settings, login_field)?;
    let (kind, encoded) = settings.encode();
    let has_same_url = earlier
        .as_mut()
        .is_some_and(|earlier| address(earlier).0 == address(&mut settings).0);
    let is_trusted = !is_restricted
        && match stored {
            Some(stored) if (stored.kind, &stored.encoded) == (kind, &encoded) => stored.is_trusted,
            // An admin who only repeats a tenant's URL has not chosen it.
            Some(stored) if has_same_url => stored.is_trusted && is_admin,
            _ => is_admin,
        };
    Checker::new(&settings, &sample, login_field, policy(is_trusted))
        .map_err(Status::invalid_argument)?;
    Ok(ServiceTrust {
        kind,
        encoded,
        is_trusted,
    })
}

/// Whoever may change or test such an issuer could send the node's secret files anywhere.
pub(super) fn check_references(settings: &ServiceSettings, is_admin: bool) -> Result<(), Status> {
    match secrets::references(&settings.target()).first() {
        Some((field, _)) if !is_admin => Err(Status::permission_denied(format!(
            "{}: only an admin of all folders may set or test an issuer with a secret reference",
            field.replacen("webhook.", "http.", 1)
        ))),
        _ => Ok(()),
    }
}

pub(super) fn message(stored: &ServiceTrust) -> issuer_spec::Trust {
    let mut settings = redacted(&ServiceSettings::decode(stored));
    *restricted(&mut settings) = !stored.is_trusted;
    allow_slash(&mut settings).get_or_insert(true);
    into_trust(settings)
}

pub(super) async fn test(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    state: &Replica,
    request: &TestIssuerRequest,
) -> Result<TestIssuerResponse, Status> {
    let (.., issuer) = lookup::issuer(
        caller,
        state,
        Action::Change,
        &request.space_id,
        &request.name,
    )?;
    let trust = issuer.settings.service();
    let trust = trust.ok_or_else(|| {
        Status::failed_precondition("name: only an HTTP or MQTT issuer can be tested")
    })?;
    let settings = ServiceSettings::decode(trust);
    check_references(&settings, caller.identity.check_admin().is_ok())?;
    let (field, name) = match &*issuer.settings.login_field {
        CLIENT_ID_FIELD => ("client_id", &request.client_id),
        _ => ("username", &request.username),
    };
    if name.is_empty() {
        return Err(invalid(field, "required, since it is the login name"));
    }
    let _permit = TESTS.try_acquire().map_err(|_| {
        Status::resource_exhausted(format!(
            "this node is already running {CONCURRENT_TESTS} tests; try again"
        ))
    })?;
    let credentials = Credentials {
        username: &request.username,
        password: request.password.as_bytes(),
        client_id: &request.client_id,
        address: IpAddr::V4(Ipv4Addr::LOCALHOST),
    };
    let (targets, started) = (&context.options().targets, clock::now());
    let target = Checker::resolve(&settings, &targets.secrets()).await;
    let policy = targets.policy(trust.is_trusted);
    let answer = match target
        .and_then(|target| Checker::new(&settings, &target, &issuer.settings.login_field, policy))
    {
        Ok(checker) => Box::pin(checker.check(&credentials)).await,
        Err(why) => Err(ServiceRefusal::Failed(why.into())),
    };
    let (decision, reason) = match &answer {
        Ok(_) if name.contains('/') && issuer.options.has_strict_attributes => (
            Decision::Refused,
            EnrollmentRefusal::SlashInName.to_string(),
        ),
        Ok(_) if name.contains('/') && !settings.allows_slash_in_names() => (
            Decision::Refused,
            EnrollmentRefusal::SlashNotAllowed.to_string(),
        ),
        Ok(acceptance) => (Decision::Accepted, acceptance.response.clone()),
        Err(ServiceRefusal::Refused(why)) => (Decision::Refused, why.to_string()),
        Err(ServiceRefusal::Failed(why)) => (Decision::Failed, why.to_string()),
    };
    let acceptance = answer.unwrap_or_default();
    // The API's rules have no conditions.
    let conditional = acceptance
        .grant
        .rules
        .iter()
        .filter(|rule| rule.has_condition());
    let reason = conditional.fold(reason, |reason, rule| {
        format!("{reason}; with a condition: {rule}")
    });
    Ok(TestIssuerResponse {
        decision: decision.into(),
        reason,
        rules: acceptance.grant.rules.iter().map(messages::rule).collect(),
        attributes: to_proto::labels(&acceptance.grant.attributes),
        expires_at: acceptance.expires_at.map(to_proto::time),
        duration: clock::now().since(started).try_into().ok(),
    })
}

fn restricted(settings: &mut ServiceSettings) -> &mut bool {
    match settings {
        ServiceSettings::Http(http) => &mut http.restricted,
        ServiceSettings::Mqtt(mqtt) => &mut mqtt.restricted,
    }
}

fn declares_form_for_json(http: &HttpTrust) -> bool {
    let is_form = |(name, value): (&String, &String)| {
        name.eq_ignore_ascii_case("content-type")
            && value
                .trim()
                .to_ascii_lowercase()
                .starts_with("application/x-www-form-urlencoded")
    };
    matches!(http.request(), Request::PostJson | Request::Unspecified)
        && http.headers.iter().any(is_form)
}

fn allow_slash(settings: &mut ServiceSettings) -> &mut Option<bool> {
    match settings {
        ServiceSettings::Http(http) => &mut http.allow_slash_in_names,
        ServiceSettings::Mqtt(mqtt) => &mut mqtt.allow_slash_in_names,
    }
}

/// Completes a request: a new issuer refuses names with `/`, and sends a form if a header declares one, as EMQX does. A stored
/// issuer keeps its behavior in both respects.
pub(crate) fn with_defaults(spec: &IssuerSpec, stored: Option<&Issuer>) -> IssuerSpec {
    let mut spec = spec.clone();
    let is_allowed = stored.is_some_and(allows_slash);
    if let Some(
        issuer_spec::Trust::Http(HttpTrust {
            allow_slash_in_names: rule,
            ..
        })
        | issuer_spec::Trust::Mqtt(MqttTrust {
            allow_slash_in_names: rule,
            ..
        }),
    ) = &mut spec.trust
    {
        rule.get_or_insert(is_allowed);
    }
    let earlier = stored
        .and_then(|one| one.settings.service())
        .map(ServiceSettings::decode);
    if let Some(issuer_spec::Trust::Http(http)) = &mut spec.trust
        && http.request() == Request::Unspecified
        && declares_form_for_json(http)
        && !matches!(earlier, Some(ServiceSettings::Http(http)) if declares_form_for_json(&http))
    {
        http.set_request(Request::PostForm);
    }
    spec
}

fn allows_slash(issuer: &Issuer) -> bool {
    let service = issuer.settings.service();
    service.is_some_and(|service| ServiceSettings::decode(service).allows_slash_in_names())
}

/// Prepares stored settings for a request that leads to `after`. For another server, references become masks too, so that the
/// request has to repeat them like any other secret. Whoever chooses another URL decides again whether it is restricted.
pub(super) fn for_server(
    mut stored: ServiceSettings,
    mut after: ServiceSettings,
) -> issuer_spec::Trust {
    let [old, new] = [&mut stored, &mut after].map(|settings| {
        let (url, tls) = address(settings);
        (url.clone(), tls.clone().unwrap_or_default().ca_certificate)
    });
    *restricted(&mut stored) &= old.0 == new.0;
    if old != new {
        let mut target = stored.target();
        secrets::redact_literals(&mut target);
        stored = stored.with_target(target);
    }
    into_trust(stored)
}

fn into_trust(settings: ServiceSettings) -> issuer_spec::Trust {
    match settings {
        ServiceSettings::Http(http) => issuer_spec::Trust::Http(*http),
        ServiceSettings::Mqtt(mqtt) => issuer_spec::Trust::Mqtt(*mqtt),
    }
}

fn address(settings: &mut ServiceSettings) -> (&mut String, &mut Option<TargetTls>) {
    match settings {
        ServiceSettings::Http(http) => (&mut http.url, &mut http.tls),
        ServiceSettings::Mqtt(mqtt) => (&mut mqtt.url, &mut mqtt.tls),
    }
}

fn redacted(settings: &ServiceSettings) -> ServiceSettings {
    let mut target = settings.target();
    secrets::redact(&mut target);
    settings.clone().with_target(target)
}

/// Responses show these fields, and their texts may also contain a private key.
fn keep_only_certificates(settings: &mut ServiceSettings) -> Result<(), Status> {
    let kind = match settings {
        ServiceSettings::Http(_) => "http",
        ServiceSettings::Mqtt(_) => "mqtt",
    };
    let (_, tls) = address(settings);
    tls.take_if(|tls| *tls == TargetTls::default());
    let Some(tls) = tls else { return Ok(()) };
    for (field, text) in [
        ("ca_certificate", &mut tls.ca_certificate),
        ("client_certificate", &mut tls.client_certificate),
    ] {
        let is_reference = field == "client_certificate" && text.starts_with(secret::PREFIX);
        if !text.is_empty() && !is_reference {
            let certificates = pem::certificates(text.as_bytes());
            *text = pem::write_certificates(
                &certificates
                    .map_err(|error| invalid(format_args!("{kind}.tls.{field}"), error))?,
            );
        }
    }
    Ok(())
}

/// Replaces masks with the stored secrets, unless another URL or CA would let another server receive them.
fn restore_secrets(requested: &mut ServiceSettings, stored: &mut ServiceSettings) {
    let restore = |value: &mut String, stored: &str| {
        if value == MASK && !stored.is_empty() {
            stored.clone_into(value);
        }
    };
    let shown_url = address(&mut redacted(stored)).0.clone();
    let ((url, tls), (stored_url, stored_tls)) = (address(requested), address(stored));
    let ca = |tls: &Option<TargetTls>| tls.clone().unwrap_or_default().ca_certificate;
    if (*url != shown_url && url != stored_url) || ca(tls) != ca(stored_tls) {
        return;
    }
    url.clone_from(stored_url);
    if let (Some(tls), Some(stored)) = (tls, stored_tls) {
        restore(&mut tls.client_key, &stored.client_key);
    }
    if let (ServiceSettings::Http(http), ServiceSettings::Http(stored)) = (requested, stored) {
        restore(&mut http.password, &stored.password);
        restore(&mut http.bearer_token, &stored.bearer_token);
        for (name, value) in &mut http.headers {
            restore(value, stored.headers.get(name).map_or("", String::as_str));
        }
    }
}

/// Fills in the defaults, and checks what [`Checker::new`] does not.
fn complete(settings: &mut ServiceSettings, login_field: &str) -> Result<(), Status> {
    match settings {
        ServiceSettings::Http(http) => complete_http(http)?,
        ServiceSettings::Mqtt(mqtt) => duration(
            "mqtt.timeout",
            &mut mqtt.timeout,
            DEFAULT_TIMEOUT,
            &TIMEOUTS,
        )?,
    }
    for name in ["password", login_field] {
        if !settings.sends(&format!("${{{name}}}")) {
            return Err(invalid(
                "http.fields",
                format!("no field contains ${{{name}}}, so the service could not check it"),
            ));
        }
    }
    Ok(())
}

fn complete_http(http: &mut HttpTrust) -> Result<(), Status> {
    duration(
        "http.timeout",
        &mut http.timeout,
        DEFAULT_TIMEOUT,
        &TIMEOUTS,
    )?;
    duration(
        "http.cache",
        &mut http.cache,
        DEFAULT_CACHE,
        &(Duration::ZERO..=DAY),
    )?;
    duration(
        "http.cache_on_error",
        &mut http.cache_on_error,
        Duration::ZERO,
        &(Duration::ZERO..=7 * DAY),
    )?;
    match Request::try_from(http.request) {
        Ok(Request::Unspecified) => http.set_request(Request::PostJson),
        Ok(_) => {}
        Err(_) => {
            return Err(invalid(
                "http.request",
                "expected POST_JSON, POST_FORM or GET",
            ));
        }
    }
    match Reply::try_from(http.reply) {
        Ok(Reply::Unspecified) => http.set_reply(Reply::Emqx),
        Ok(_) => {}
        Err(_) => return Err(invalid("http.reply", "expected EMQX, STATUS, JSON or TEXT")),
    }
    if http.fields.is_empty() && !http.url.contains("${password}") {
        let names = [USERNAME_FIELD, "password", CLIENT_ID_FIELD];
        http.fields = names
            .map(|name| (name.to_owned(), format!("${{{name}}}")))
            .into();
    }
    let placeholders = ["${username}", "${password}", "${clientid}", "${peerhost}"];
    if http
        .headers
        .values()
        .any(|value| placeholders.iter().any(|one| value.contains(one)))
    {
        return Err(invalid(
            "http.headers",
            "a header cannot have a placeholder; send the value in a field",
        ));
    }
    Ok(())
}

fn duration(
    field: &str,
    value: &mut Option<prost_types::Duration>,
    default: Duration,
    allowed: &RangeInclusive<Duration>,
) -> Result<(), Status> {
    let given = value.map_or(Some(default), |given| Duration::try_from(given).ok());
    let given = given.filter(|given| allowed.contains(given));
    let (min, max) = (allowed.start().as_secs_f64(), allowed.end().as_secs_f64());
    let given = given.ok_or_else(|| invalid(field, format!("expected {min} to {max} seconds")))?;
    *value = given.try_into().ok();
    Ok(())
}
