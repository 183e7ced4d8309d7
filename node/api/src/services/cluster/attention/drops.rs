//! Messages that the nodes have dropped in the last 15 minutes: one item for each reason, which names the receivers of stored ones.

use std::{cmp::Reverse, collections::BTreeMap};

use mainstay_core::{
    ids::{LogPosition, Principal},
    protocol::reason::DropReason,
    state::{replica::Replica, spools::SpoolId},
};
use mainstay_proto::mainstay::v1::{AttentionItem, NodeStatistics, attention_item::Severity};

use super::item;
use crate::context::{command_line::CommandLine, prose::counted, to_proto::quoted};

/// Further receivers are only counted.
const NAMED: usize = 3;

/// A login, and the spool of its group or integration.
type Receiver = (Principal, Option<SpoolId>);

pub(super) fn items(nodes: &[NodeStatistics], state: &Replica) -> Vec<AttentionItem> {
    let reasons = DropReason::ALL.into_iter();
    reasons
        .filter_map(|reason| of_reason(nodes, state, reason))
        .collect()
}

fn of_reason(
    nodes: &[NodeStatistics],
    state: &Replica,
    reason: DropReason,
) -> Option<AttentionItem> {
    let (cause, advice, command) = remedy(reason)?;
    let (discarded, receivers) = discards(nodes, state, reason);
    // The drops for another reason are part of normal operation, unless the messages were stored.
    let dropped = nodes
        .iter()
        .filter_map(|node| node.recent_drops.get(reason.label()))
        .filter(|_| reason.is_fault());
    let count = Some(discarded.max(dropped.sum::<u64>())).filter(|count| *count > 0)?;

    let named = || receivers.iter().take(NAMED);
    let mut parts = Vec::from_iter(
        named().map(|(receiver, count)| format!("{count} for {}", name(state, *receiver))),
    );
    let others = count - named().map(|(_, count)| *count).sum::<u64>();
    if !parts.is_empty() && others > 0 {
        parts.push(format!("{others} for others"));
    }
    let verb = if count == 1 { "was" } else { "were" };
    let separator = if parts.is_empty() { "" } else { ": " };
    let description = format!(
        "{} {verb} dropped in the last 15 minutes, because {cause}{separator}{}",
        counted(count, "message"),
        parts.join("; ")
    );
    let found = AttentionItem {
        command: command.to_owned(),
        reason: reason.label().to_owned(),
        ..item::new(Severity::Warning, "dropped_messages", &description, advice)
    };
    Some(match receivers.first() {
        Some(((login, _), _)) => item::of_principal(state.catalog(), login, found),
        None => found,
    })
}

/// The number of discarded messages, and the receivers whose logins still exist, the largest loss first.
fn discards(
    nodes: &[NodeStatistics],
    state: &Replica,
    reason: DropReason,
) -> (u64, Vec<(Receiver, u64)>) {
    let (mut total, mut receivers) = (0, BTreeMap::<Receiver, u64>::new());
    let all = nodes.iter().flat_map(|node| &node.recent_discards);
    for one in all.filter(|one| one.reason == reason.label()) {
        total += one.messages;
        let id = one.principal_id.parse().ok();
        if let Some(login) = id.and_then(|id| state.catalog().get(&id)) {
            let spool = one.spool.map(|spool| SpoolId(LogPosition(spool)));
            *receivers.entry((login.principal(), spool)).or_default() += one.messages;
        }
    }
    let mut receivers = Vec::from_iter(receivers);
    receivers.sort_by_key(|(_, messages)| Reverse(*messages));
    (total, receivers)
}

fn name(state: &Replica, (login, spool): Receiver) -> String {
    let login = item::principal_text(CommandLine::new(state.catalog()), &login);
    let Some(spool) = spool else {
        return login;
    };
    let owner = if let Some(group) = state.groups().get(spool) {
        format!("the group {}", quoted(group.name.asked.as_str()))
    } else if !spool.is_of_integration() {
        "a former group".to_owned()
    } else if let Some(integration) = state.integrations().of_spool(spool.backlog()) {
        format!("the integration {}", quoted(&integration.settings.name))
    } else {
        "a former integration or a stream".to_owned()
    };
    format!("{owner} of {login}")
}

/// The cause, the advice and a command. `None` for a reason that needs no operator.
fn remedy(reason: DropReason) -> Option<(&'static str, &'static str, &'static str)> {
    Some(match reason {
        DropReason::NoSubscriber | DropReason::Expired | DropReason::Damaged => return None,
        DropReason::SessionEnded => (
            "their session or group ended before they were delivered",
            "let the clients resume their sessions before those expire, and reserve the groups that must keep their backlog",
            "",
        ),
        DropReason::NotAuthorized => (
            "the rules no longer let their subscriber read them",
            "correct the rules if that is a mistake",
            "",
        ),
        DropReason::Qos0Slow => (
            "subscribers were too slow",
            "make them faster, or use QoS 1, which slows publishers down instead",
            "mainstay top --sort backlog",
        ),
        DropReason::QueueFull => (
            "queues of persistent sessions were full",
            "let their clients catch up, or delete sessions that nobody uses",
            "mainstay top --sort backlog",
        ),
        DropReason::LinkFull => (
            "a link between nodes was overloaded",
            "check the network and the load of the nodes, or use QoS 1",
            "mainstay top",
        ),
        DropReason::Quota => (
            "a registry or broker reached its limit of retained messages",
            "delete retained messages, or raise the limit",
            "mainstay cluster usage",
        ),
        DropReason::TooLarge => (
            "they exceeded a subscriber's Maximum Packet Size",
            "raise it in the client, or publish smaller messages",
            "",
        ),
        DropReason::SpoolFull => (
            "the backlog of a group or integration was full",
            "make its workers or its target catch up, grow the disks, or let it hold publishers",
            "",
        ),
    })
}
