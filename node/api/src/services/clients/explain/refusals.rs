//! Findings from refused logins, subscriptions and messages in the connection log.

use mainstay_core::{access, ids::Actor, protocol::topic::TopicFilter, state::catalog::RuleAction};
use mainstay_proto::mainstay::v1::{ClientDetails, finding::Severity};

use super::{
    finding::Finding,
    history::{History, Line},
    subject::Subject,
};
use crate::{
    context::{prose::capitalized, to_proto::quoted},
    storage::connection_log::{ConnectionLimit, LineKind, LoginFailure},
};

pub(super) fn findings(
    subject: &Subject<'_>,
    history: &History,
    clients: &[ClientDetails],
    online: bool,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for line in &history.lines {
        // Anybody who knows the name can have a login refused, so that does not make an online client faulty.
        let finding = match refused_connection(subject, line) {
            Some(finding) if online => Some(finding.with_severity(Severity::Warning)),
            Some(finding) => Some(finding),
            None => refused_packet(subject, line, clients),
        };
        findings.extend(finding.map(|finding| with_line(finding, line)));
    }
    for line in history
        .earlier_denials
        .iter()
        .filter(|line| !is_allowed_now(subject, line, clients))
    {
        let finding = refused_packet(subject, line, clients);
        findings.extend(
            finding.map(|finding| with_line(finding, line).with_severity(Severity::Warning)),
        );
    }
    if let Some(line) = history.refused_by_issuer.as_ref().filter(|_| !online) {
        let cause = "a certificate or token was refused that may be its own";
        let finding = Finding::new(Severity::Warning, "refused_by_issuer", cause)
            .evidence(login_evidence(line))
            .advice("If that address is its own, renew its certificate or token, or compare it with the issuers.")
            .command(subject.space_command("issuer list"));
        findings.push(with_line(finding, line));
    }
    findings
}

/// For a connection that was closed for a denied publish. Only the log knows the topic.
pub(super) fn closed_for_publish(
    subject: &Subject<'_>,
    history: &History,
    clients: &[ClientDetails],
) -> Finding {
    let lines = history.lines.iter().chain(&history.earlier_denials);
    let denials = lines.filter(|line| line.kind == LineKind::PublishDenied);
    let open = denials
        .clone()
        .find(|line| !is_allowed_now(subject, line, clients));
    match (open, denials.filter_map(Line::subject).next()) {
        (Some(line), _) => with_line(publish_denied(subject, line.subject().as_deref()), line),
        (None, Some(topic)) => {
            let cause = format!(
                "it was disconnected for publishing to {}, which it is now allowed to do",
                quoted(&topic)
            );
            Finding::new(Severity::Info, "publish_allowed", cause)
                .advice("The client must reconnect.")
                .topic(&topic)
        }
        (None, None) => publish_denied(subject, None),
    }
}

fn publish_denied(subject: &Subject<'_>, topic: Option<&str>) -> Finding {
    let effect = match subject.catalog.ignores_denied(&subject.principal) {
        true => ", so the message was dropped",
        false => "",
    };
    let cause = format!(
        "it published to {} without permission{effect}",
        topic.map_or_else(|| "a topic".to_owned(), quoted)
    );
    let finding =
        Finding::new(Severity::Error, "publish_denied", cause).topic(topic.unwrap_or_default());
    match subject.principal.actor {
        Actor::Device(_) => finding.advice("A device publishes only to $me/device/events and $me/device/state, the same topics of $me/registry, their subtopics, and its aliases."),
        Actor::Registry => finding.advice("A registry publishes only to the commands and config topics of itself and its devices."),
        Actor::Broker => finding.advice("The login of a broker cannot publish to topics that begin with $."),
        Actor::User(_) => finding.advice(CHANGE_RULES).command(subject.check_command("publish", topic.unwrap_or_default())),
    }
}

const CHANGE_RULES: &str =
    "Correct the client's topic, or change the user's rules or roles. Check which rule decides.";

/// Adds what to do about a filter or topic that it may not read.
pub(super) fn not_readable(subject: &Subject<'_>, finding: Finding, filter: &str) -> Finding {
    let finding = finding.topic(filter);
    match subject.principal.actor {
        Actor::Device(_) => finding.advice("A device reads only $me/device/commands and $me/device/config, the same topics of $me/registry, their subtopics, its aliases, and $monitoring."),
        Actor::Registry => finding.advice("A registry reads only the events and state topics of itself and its devices, such as $devices/+/events/#, and $monitoring."),
        Actor::Broker => finding.advice("The login of a broker cannot read topics that begin with $."),
        Actor::User(_) => finding.advice(CHANGE_RULES).command(subject.check_command("read", filter)),
    }
}

/// Whether the topic or filter of a denial is permitted by now.
fn is_allowed_now(subject: &Subject<'_>, line: &Line, clients: &[ClientDetails]) -> bool {
    let (Some(topic), catalog, principal) = (line.subject(), subject.catalog, &subject.principal)
    else {
        return false;
    };
    let is_publish = line.kind == LineKind::PublishDenied;
    let shared = TopicFilter::of_shared(&topic).filter(|_| !is_publish);
    let topic = shared.as_ref().map_or(topic.as_str(), TopicFilter::as_str);
    if principal.is_user() {
        // Rules may contain the client ID, which a line of an earlier release lacks.
        let known = || Some(clients.first()?.client.as_ref()?.client_id.clone());
        let client_id = line.field("clientID: ").or_else(known).unwrap_or_default();
        let action = if is_publish {
            RuleAction::Publish
        } else {
            RuleAction::Read
        };
        crate::context::permissions::check(subject.state, principal, &client_id, action, topic)
            .is_ok_and(|check| check.is_allowed)
    } else if is_publish {
        access::publish(principal, topic, catalog, &mut String::new()).is_some()
    } else {
        TopicFilter::new(topic)
            .is_ok_and(|filter| access::subscribe(principal, &filter, catalog).is_ok())
    }
}

fn with_line(finding: Finding, line: &Line) -> Finding {
    finding
        .client_id(&line.field("clientID: ").unwrap_or_default())
        .at(line.time)
}

fn login_evidence(line: &Line) -> String {
    let mut text = format!(
        "The attempt came from {}",
        line.field("address: ").unwrap_or_default()
    );
    match line.field("clientID: ").filter(|id| !id.is_empty()) {
        Some(id) => text += &format!(", with the client ID {}.", quoted(&id)),
        None => text += ".",
    }
    match (line.subject(), line.kind) {
        (Some(detail), _) => format!("{text} Reason: {}.", detail.replace(char::is_control, " ")),
        (None, LineKind::LoginRefused(None)) => format!("{text} Reason: {}.", line.reason()),
        (None, _) => text,
    }
}

fn refused_connection(subject: &Subject<'_>, line: &Line) -> Option<Finding> {
    let (code, cause, setting) = match line.kind {
        LineKind::LoginRefused(cause) => {
            return Some(refused_login(subject, cause)?.evidence(login_evidence(line)));
        }
        LineKind::ConnectionLimit(ConnectionLimit::Device) => (
            "connection_limit",
            "a connection was refused at the limit of connections per device",
            "limits.device_connections",
        ),
        LineKind::ConnectionLimit(ConnectionLimit::Space) => (
            "connection_limit",
            "a connection was refused at the limit of connections per registry or broker",
            "limits.space_connections",
        ),
        LineKind::ConnectionLimit(ConnectionLimit::User) => (
            "connection_limit",
            "a connection was refused at the limit of connections per user",
            "--max-connections of its role",
        ),
        LineKind::SessionLimit => (
            "session_limit",
            "a connection was refused at the limit of persistent sessions",
            "limits.device_sessions or limits.space_sessions",
        ),
        _ => return None,
    };
    let advice = format!(
        "Raise {setting}, or delete the connections and sessions that a client leaves behind when it changes its client ID."
    );
    Some(
        Finding::new(Severity::Error, code, cause)
            .advice(advice)
            .command(subject.space_command("client list")),
    )
}

fn refused_login(subject: &Subject<'_>, cause: Option<LoginFailure>) -> Option<Finding> {
    let finding = |code, cause: &str| Finding::new(Severity::Error, code, cause);
    let check_issuers = |finding: Finding| {
        finding
            .advice("Compare it with the issuers.")
            .command(subject.space_command("issuer list"))
    };
    let register = |finding: Finding| match subject.certificate_command() {
        Some(command) => finding
            .advice("Give the client a valid certificate, and register it.")
            .command(command),
        None => check_issuers(finding),
    };
    Some(match cause {
        // The catalog says whether that is still so.
        Some(LoginFailure::Disabled | LoginFailure::IdentityDisabled) => return None,
        Some(LoginFailure::WrongPassword) => finding("wrong_password", "a login had a wrong password")
            .advice("Correct the client's password, or set a new one.")
            .command(subject.password_command()),
        Some(LoginFailure::Unchecked) => finding("too_many_wrong_passwords", "a login was refused after too many wrong passwords from its address")
            .advice("Stop the client that keeps failing at that address. A retry with the same password is checked."),
        Some(LoginFailure::NoCredential) => finding("credential_not_sent", "a login had neither a password nor a certificate")
            .advice("Give the client its password. A certificate is sent only on a TLS listener that asks for one."),
        Some(LoginFailure::UnknownCertificate) => register(finding("unknown_certificate", "a login had an unknown certificate")),
        Some(LoginFailure::BadCertificate) => register(finding("certificate_refused", "a certificate was refused for its dates, its key or its issuer")),
        Some(LoginFailure::BadToken | LoginFailure::NoIdentity) => check_issuers(finding("refused_by_issuer", "a certificate or token was refused")),
        Some(LoginFailure::RefusedByService) => finding("refused_by_login_service", "the HTTP service or old broker of an issuer did not accept a login")
            .advice("Correct the client's password, or the service's reply. Repeat the login to see the reply.")
            .command(subject.issuer_test_command()),
        Some(LoginFailure::ServiceFailed) => finding("login_service_failed", "the HTTP service or old broker of an issuer gave no answer for a login")
            .advice("Repair the service, or correct the issuer's URL, secrets or timeout. The client was told to retry.")
            .command(subject.issuer_test_command()),
        Some(LoginFailure::OtherUserName) => finding("wrong_user_name", "a login had its certificate with another user name")
            .advice(format!("Send no user name, or {}.", quoted(&subject.mqtt_user_name()))),
        Some(LoginFailure::BadClientId) => finding("bad_client_id", "a login had an invalid client ID").advice("Use a client ID of 1 to 1,024 bytes."),
        Some(LoginFailure::Unsupported(_)) | None => finding("unsupported_protocol", "a login asked for a protocol version or feature that is not available")
            .advice("Select MQTT 3.1.1 in the client, or enable what it asks for."),
    })
}

fn refused_packet(
    subject: &Subject<'_>,
    line: &Line,
    clients: &[ClientDetails],
) -> Option<Finding> {
    let topic = line.subject().unwrap_or_default();
    let (shown, reason) = (quoted(&topic), format!("{}.", capitalized(line.reason())));
    Some(match line.kind {
        LineKind::PublishDenied if is_allowed_now(subject, line, clients) => return None,
        LineKind::PublishDenied => publish_denied(subject, Some(&topic)),
        LineKind::FilterRefused => {
            let finding = Finding::new(Severity::Error, "filter_refused", format!("its subscription to {shown} was refused"));
            if is_allowed_now(subject, line, clients) {
                finding.topic(&topic).advice("It may read that now, but the client must subscribe again.")
            } else {
                not_readable(subject, finding, &topic)
            }
        }
        LineKind::FilterUnusable => Finding::new(Severity::Error, "subscription_refused", format!("its subscription to {shown} was refused"))
            .evidence(reason).topic(&topic).advice("Remove that cause. The client must then subscribe again."),
        LineKind::SubscriptionLimit => {
            let cause = "a subscription was refused at the limit of subscriptions per session";
            let advice = match subject.principal.actor {
                Actor::User(_) => "Raise limits.user_subscriptions, or limits.session_subscriptions for a persistent session.",
                Actor::Device(_) | Actor::Registry | Actor::Broker => "Raise limits.session_subscriptions, or use wildcards.",
            };
            Finding::new(Severity::Error, "subscription_limit", cause).evidence(format!("The filter was {shown}.")).topic(&topic).advice(advice)
        }
        LineKind::PublishRefused => {
            let message = if topic.is_empty() { "a message".to_owned() } else { format!("a message to {shown}") };
            Finding::new(Severity::Error, "publish_refused", format!("{message} exceeded a limit"))
                .evidence(reason).topic(&topic).advice("Stay within that limit, or raise it.")
        }
        LineKind::MalformedOrigin => Finding::new(Severity::Error, "publish_refused", format!("a message to {shown} was refused"))
            .evidence(reason).topic(&topic).advice("Remove mainstay-origin from the client's CONNECT: it is for the bridge of another Mainstay."),
        LineKind::WillDropped => Finding::new(Severity::Warning, "will_dropped", format!("its will for {shown} was dropped"))
            .evidence(reason).topic(&topic).advice("Give the will a topic and size that the client may publish."),
        LineKind::Throttled => Finding::new(Severity::Warning, "throttled", "it was slowed down by a rate limit")
            .evidence(reason)
            .advice("Raise the per-second settings in [limits] or in the user's role, or slow down the busiest clients.")
            .command("mainstay top"),
        _ => return None,
    })
}
