//! Findings from refused logins, subscriptions and messages in the connection log.

use mainstay_core::ids::Actor;
use mainstay_proto::mainstay::v1::finding::Severity;

use super::{
    finding::{Finding, without_backticks},
    history::{History, Line},
    subject::Subject,
};
use crate::storage::connection_log::{ConnectionLimit, LineKind, LoginFailure};

pub(super) fn findings(subject: &Subject<'_>, history: &History, online: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for line in &history.lines {
        // Anybody who knows the name can have a login refused, so that does not make an online client faulty.
        let finding = match refused_connection(subject, line.kind) {
            Some(finding) if online => Some(finding.with_severity(Severity::Warning)),
            Some(finding) => Some(finding),
            None => refused_packet(subject, line.kind),
        };
        findings.extend(finding.map(|finding| with_line(finding, line)));
    }
    if let Some(line) = history.refused_by_issuer.as_ref().filter(|_| !online) {
        let cause = "a certificate or token was refused that may be its own";
        let finding = Finding::new(Severity::Warning, "refused_by_issuer", cause).remedy(format!(
            "If the address is its own, renew its certificate or token, or compare it with `mainstay issuer list {}`.",
            subject.space_flag()
        ));
        findings.push(with_line(finding, line));
    }
    findings
}

pub(super) fn publish_denied(subject: &Subject<'_>) -> Finding {
    let cause = "it published to a topic without permission";
    Finding::new(Severity::Error, "publish_denied", cause).remedy(match subject.principal.actor {
        Actor::Device(_) => "A device publishes only to $me/device/events and $me/device/state, the same topics of $me/registry, their subtopics, and its aliases.".to_owned(),
        Actor::Registry => "A registry publishes only to the commands and config topics of itself and its devices.".to_owned(),
        Actor::Broker => "The login of a broker cannot publish to topics that begin with $.".to_owned(),
        Actor::User(_) => check_rules(subject, "publish TOPIC"),
    })
}

/// What to do about a filter or topic that it may not read.
pub(super) fn readable_topics(subject: &Subject<'_>) -> String {
    match subject.principal.actor {
        Actor::Device(_) => "A device reads only $me/device/commands and $me/device/config, the same topics of $me/registry, their subtopics, its aliases, and $monitoring.".to_owned(),
        Actor::Registry => "A registry reads only the events and state topics of itself and its devices, such as $devices/+/events/#, and $monitoring.".to_owned(),
        Actor::Broker => "The login of a broker cannot read topics that begin with $.".to_owned(),
        Actor::User(_) => check_rules(subject, "read FILTER"),
    }
}

fn check_rules(subject: &Subject<'_>, question: &str) -> String {
    format!(
        "Find the rule that decides with `{} {question}`, and change its rules or roles with `{}`.",
        subject.command("check"),
        subject.command("update")
    )
}

fn with_line(finding: Finding, line: &Line) -> Finding {
    finding
        .evidence(format!("Connection log: {}", line.message))
        .at(line.time)
}

fn refused_connection(subject: &Subject<'_>, kind: LineKind) -> Option<Finding> {
    let (code, cause, setting) = match kind {
        LineKind::LoginRefused(cause) => return refused_login(subject, cause),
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
    Some(Finding::new(Severity::Error, code, cause).remedy(format!(
        "A client that changes its client ID leaves connections and sessions behind. Find them with `mainstay iot client list {}`, \
         and remove them with `mainstay iot client delete-session`; or raise {setting}.",
        subject.space_flag()
    )))
}

fn refused_login(subject: &Subject<'_>, cause: Option<LoginFailure>) -> Option<Finding> {
    let new_password = || {
        format!(
            "Correct the client's password, or set a new one with `{}`.",
            subject.password_command()
        )
    };
    let check_issuers = || {
        format!(
            "Compare it with `mainstay issuer list {}`.",
            subject.space_flag()
        )
    };
    let register = || match subject.certificate_command() {
        Some(command) => format!("Register the client's certificate with `{command}`."),
        None => check_issuers(),
    };
    let (code, cause, remedy) = match cause {
        // The catalog says whether that is still so.
        Some(LoginFailure::Disabled | LoginFailure::IdentityDisabled) => return None,
        Some(LoginFailure::WrongPassword) => ("wrong_password", "a login had a wrong password", new_password()),
        Some(LoginFailure::Unchecked) => (
            "too_many_wrong_passwords",
            "a login was refused after too many wrong passwords from its address",
            "Stop the client that keeps failing at that address. A retry with the same password is checked.".to_owned(),
        ),
        Some(LoginFailure::NoCredential) => (
            "credential_not_sent",
            "a login had neither a password nor a certificate",
            "Give the client its password. A certificate is sent only on a TLS listener.".to_owned(),
        ),
        Some(LoginFailure::UnknownCertificate) => ("unknown_certificate", "a login had an unknown certificate", register()),
        Some(LoginFailure::BadCertificate) => (
            "certificate_refused",
            "a certificate was refused for its dates, its key or its issuer",
            format!("Install a valid certificate. {}", register()),
        ),
        Some(LoginFailure::BadToken | LoginFailure::NoIdentity) => {
            ("refused_by_issuer", "a certificate or token was refused", check_issuers())
        }
        Some(LoginFailure::OtherUserName) => (
            "wrong_user_name",
            "a login had its certificate with another user name",
            format!("Send no user name, or {}.", without_backticks(&subject.mqtt_user_name())),
        ),
        Some(LoginFailure::BadClientId) => (
            "bad_client_id",
            "a login had an invalid client ID",
            "Use a client ID of 1 to 1,024 bytes.".to_owned(),
        ),
        Some(LoginFailure::Unsupported(_)) | None => (
            "unsupported_protocol",
            "a login asked for a protocol version or feature that is not available",
            "Select MQTT 3.1.1 in the client, or enable what the log line names.".to_owned(),
        ),
    };
    Some(Finding::new(Severity::Error, code, cause).remedy(remedy))
}

fn refused_packet(subject: &Subject<'_>, kind: LineKind) -> Option<Finding> {
    let finding = |severity, code, cause: &str, remedy: &str| {
        Finding::new(severity, code, cause).remedy(remedy)
    };
    Some(match kind {
        LineKind::PublishDenied => publish_denied(subject),
        LineKind::FilterRefused => finding(
            Severity::Error,
            "filter_refused",
            "a subscription was refused",
            &(readable_topics(subject) + " The client must then subscribe again."),
        ),
        LineKind::SubscriptionLimit => finding(
            Severity::Error,
            "subscription_limit",
            "a subscription was refused at the limit of subscriptions per session",
            "Use wildcards, or raise limits.session_subscriptions.",
        ),
        LineKind::PublishRefused => finding(
            Severity::Error,
            "publish_refused",
            "a message exceeded a limit",
            "Stay within the limit that the log line names, or raise it.",
        ),
        LineKind::WillDropped => finding(
            Severity::Warning,
            "will_dropped",
            "its will was dropped",
            "Give the will a topic and size that the client may publish.",
        ),
        LineKind::Throttled => finding(
            Severity::Warning,
            "throttled",
            "it was slowed down by a rate limit",
            "Find the busiest clients with `mainstay top`, or raise the per-second settings in [limits] or in the user's role.",
        ),
        _ => return None,
    })
}
