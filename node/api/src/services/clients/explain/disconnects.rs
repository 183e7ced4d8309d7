//! Findings from the reasons for which connections were closed.

use std::{collections::BTreeSet, time::Duration};

use mainstay_core::{
    protocol::reason::CloseReason,
    state::{integrations::DisconnectReason, replica::Presence},
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{ClientDetails, Disconnect, finding::Severity};

use super::{finding::Finding, history::History, subject::Subject};
use crate::{
    context::to_proto::{self, quoted},
    storage::connection_log::LineKind,
};

/// One takeover or timeout is normal on a mobile network. This many within [`WINDOW`] are a fault even while the client is
/// connected, since it reconnects after each.
const REPEATS: usize = 3;
/// Long enough for three timeouts at a keep-alive of a few minutes.
const WINDOW: Duration = Duration::from_secs(10 * 60);
const STATUS: &str = "mainstay status";
const REFUSALS: &str = "mainstay client refusals";
const REPEATABLE: [CloseReason; 6] = [
    CloseReason::Takeover,
    CloseReason::KeepAliveTimeout,
    CloseReason::SlowConsumer,
    CloseReason::NotAuthorized,
    CloseReason::ProtocolError,
    CloseReason::TooLarge,
];

/// `denied` is the finding for a connection that was closed for a denied publish, here and in [`last`].
pub(super) fn repeated(clients: &[ClientDetails], denied: &Finding, now: WallTime) -> Vec<Finding> {
    let mut findings = Vec::new();
    for details in clients {
        let Some(client) = &details.client else {
            continue;
        };
        for reason in REPEATABLE {
            let is_recent =
                |one: &&Disconnect| time_of(one).is_some_and(|time| now.since(time) <= WINDOW);
            let same = details
                .disconnects
                .iter()
                .filter(|one| one.reason == reason.label());
            let same: Vec<&Disconnect> = same.filter(is_recent).collect();
            if same.len() < REPEATS || (reason == CloseReason::NotAuthorized && !denied.is_fault())
            {
                continue;
            }
            let (client_id, count, minutes) =
                (quoted(&client.client_id), same.len(), WINDOW.as_secs() / 60);
            let finding = if reason == CloseReason::Takeover {
                let current = client
                    .connection
                    .iter()
                    .map(|connection| connection.address.as_str());
                let addresses: BTreeSet<&str> = same
                    .iter()
                    .map(|one| one.address.as_str())
                    .chain(current)
                    .collect();
                let cause = format!(
                    "two clients seem to share the client ID {client_id}, and disconnect each other"
                );
                Finding::new(Severity::Error, "duplicate_client_id", cause)
                    .evidence(format!(
                        "Its session was taken over at least {count} times in {minutes} minutes, between these addresses: {}.",
                        Vec::from_iter(addresses).join(", ")
                    ))
                    .advice("Give each client its own client ID. If there is only one, it opens a new connection without closing the old one.")
            } else {
                let evidence = format!(
                    "That closed the connection of {client_id} at least {count} times in {minutes} minutes."
                );
                closed(reason, denied)
                    .with_severity(Severity::Warning)
                    .evidence(evidence)
            };
            let latest = same.iter().filter_map(|one| time_of(one)).max();
            findings.push(
                finding
                    .client_id(&client.client_id)
                    .at(latest.unwrap_or(now)),
            );
        }
    }
    findings
}

/// Why an offline principal lost its last connection. Each source has gaps: presence is of devices only, nodes forget
/// disconnects when they restart, and the log may be disabled.
pub(super) fn last(
    subject: &Subject<'_>,
    history: &History,
    clients: &[ClientDetails],
    presence: Presence,
    denied: &Finding,
) -> Vec<Finding> {
    let logged = history.lines.iter().filter_map(|line| match line.kind {
        LineKind::Closed(reason) => Some((line.time, reason.label())),
        _ => None,
    });
    let remembered = clients.iter().flat_map(|details| &details.disconnects);
    let remembered = remembered.filter_map(|one| Some((time_of(one)?, one.reason.as_str())));
    let replicated = presence.time.zip(presence.reason());
    let latest = logged.chain(remembered).chain(replicated).max();
    let mut findings = vec![match latest {
        Some((time, label)) if Some(time) >= history.last_connected => match reason_of(label) {
            // The connection that took over has ended too.
            Some(CloseReason::Takeover) => unrecorded(),
            Some(reason) => closed(reason, denied).at(time),
            None if label == DisconnectReason::NodeDown.label() => {
                node_fault("its node went down").at(time)
            }
            None => unrecorded(),
        },
        None if history.last_connected.is_none() => never_connected(subject, history),
        _ => unrecorded(),
    }];
    if history.is_partial {
        let (kind, id) = (subject.space_kind(), subject.principal.space.id());
        let cause = format!("the log options of its {kind} hide events from this diagnosis");
        let finding = Finding::new(Severity::Info, "log_limited", cause);
        let command = format!("mainstay iot {kind} update {id} --min-log-level info");
        findings.push(
            finding
                .advice("Set its log level to info.")
                .command(command),
        );
    }
    findings
}

fn time_of(disconnect: &Disconnect) -> Option<WallTime> {
    to_proto::wall(disconnect.time.as_ref()?)
}

fn reason_of(label: &str) -> Option<CloseReason> {
    CloseReason::ALL
        .into_iter()
        .find(|reason| reason.label() == label)
}

fn unrecorded() -> Finding {
    Finding::new(
        Severity::Warning,
        "disconnected",
        "the reason for its last disconnect is unknown",
    )
    .advice("Its node may have stopped. Check the nodes.")
    .command(STATUS)
}

fn never_connected(subject: &Subject<'_>, history: &History) -> Finding {
    let finding = Finding::new(
        Severity::Warning,
        "never_connected",
        "there is no record that it has ever connected",
    );
    // A refused login shows that address, TLS and user name are right.
    if !history.lines.is_empty() {
        return finding.with_severity(Severity::Info);
    }
    let login = match subject.user_name() {
        Some("") => "no credentials".to_owned(),
        _ => format!("the user name {}", quoted(&subject.mqtt_user_name())),
    };
    finding
        .advice(format!("Check the client's host, port and CA, and that it sends {login}. Then look for it among the refused connections."))
        .command(REFUSALS)
}

fn node_fault(cause: &str) -> Finding {
    Finding::new(Severity::Warning, "node_down", cause)
        .advice("The client must reconnect, at an address that reaches the other nodes too. Check the nodes.")
        .command(STATUS)
}

fn closed(reason: CloseReason, denied: &Finding) -> Finding {
    let reconnect =
        "The client must reconnect. If it tries to, look for it among the refused connections.";
    let status = "Check the nodes.";
    let (severity, cause, advice) = match reason {
        CloseReason::NotAuthorized => return denied.clone(),
        CloseReason::Fence => return node_fault("its node lost contact with the cluster"),
        CloseReason::ClientDisconnect => (Severity::Info, "it disconnected by itself", reconnect),
        CloseReason::IoError => (
            Severity::Warning,
            "its connection was lost without a DISCONNECT",
            reconnect,
        ),
        CloseReason::Takeover => return unrecorded(),
        CloseReason::Drain => (
            Severity::Warning,
            "its node was drained or shut down",
            reconnect,
        ),
        CloseReason::Rebalance => (
            Severity::Warning,
            "it was disconnected to balance the nodes",
            reconnect,
        ),
        CloseReason::AuthRevoked => (
            Severity::Warning,
            "its credential was revoked or its login disabled",
            reconnect,
        ),
        CloseReason::AdminAction => (
            Severity::Info,
            "an administrator disconnected it",
            "The audit log says who. The client may reconnect.",
        ),
        CloseReason::GroupSuspended => (
            Severity::Warning,
            "it lost the permission for a shared subscription",
            "The group keeps its backlog. Restore the permission to resume.",
        ),
        CloseReason::StreamGap => (
            Severity::Warning,
            "it would have missed a message of a stream",
            "The stream dropped messages before they were read, was deleted, or has one above the client's Maximum Packet Size. Read faster, or raise the limits.",
        ),
        CloseReason::TokenExpired => (
            Severity::Warning,
            "its token expired",
            "The client must reconnect with a new token.",
        ),
        CloseReason::KeepAliveTimeout => (
            Severity::Warning,
            "it sent nothing for 1.5 times its keep-alive",
            "Check its power and network. If a NAT gateway or load balancer drops idle connections, shorten the keep-alive.",
        ),
        CloseReason::SlowConsumer => (
            Severity::Error,
            "it received its messages too slowly",
            "Narrow its subscriptions, make it faster, or divide the load with a shared subscription.",
        ),
        CloseReason::ProtocolError => (
            Severity::Error,
            "it broke a rule of MQTT",
            "Look for \"client broke a rule\" in the log of its node, and correct the client.",
        ),
        CloseReason::TooLarge => (
            Severity::Error,
            "it sent a packet that is too large",
            "Send smaller messages, or raise limits.max_payload_bytes.",
        ),
        CloseReason::Quota => (
            Severity::Error,
            "its registry or broker reached a limit on retained messages or sessions",
            "Raise the limit, or delete what is unused.",
        ),
        CloseReason::NoQuorum => (Severity::Error, "the cluster was unavailable", status),
        CloseReason::Overload => (
            Severity::Error,
            "its node was overloaded",
            "Find the busiest clients.",
        ),
        CloseReason::DiskFull => (
            Severity::Error,
            "the cluster was low on disk space or memory",
            status,
        ),
    };
    let command = match reason {
        CloseReason::Quota => "mainstay cluster usage",
        CloseReason::Overload => "mainstay top",
        CloseReason::NoQuorum | CloseReason::DiskFull => STATUS,
        _ if advice == reconnect => REFUSALS,
        _ => "",
    };
    Finding::new(severity, reason.label(), cause)
        .advice(advice)
        .command(command)
}
