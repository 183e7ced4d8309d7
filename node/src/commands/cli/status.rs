//! Prints `mainstay cluster status`.

use mainstay_client::{
    output::{Error, Printer, Table, Value, non_empty},
    record,
};
use mainstay_proto::mainstay::v1::{ClusterMember, ClusterStatus};

const HEADERS: [&str; 8] = [
    "NAME",
    "ROLE",
    "STATE",
    "LAG",
    "VERSION",
    "ZONE",
    "CONNECTIONS",
    "ADDRESS",
];

pub(super) fn print(status: &ClusterStatus, printer: &Printer) -> Result<(), Error> {
    let members = Value::list(&status.members, |member| {
        record!(member =>
            name, id = format!("{:016x}", member.id), role, state, incarnation, applied_index, lag,
            version = non_empty(&member.version), zone = non_empty(&member.zone), address, connections,
            consistency = non_empty(&member.consistency), draining, can_restart, restart_risks,
        )
    });
    let waiting = status.waiting.iter();
    let waiting = waiting.map(|node| record!(node => name, address, reason, silent_seconds));
    let no_quorum = status.no_quorum.as_ref();
    let no_quorum = no_quorum.map(|found| record!(found => voters, answering, problem, advice));
    let value = record!(status =>
        cluster_id, leader = non_empty(&status.leader), members = members, waiting = Vec::from_iter(waiting),
        low_disks, low_memory, no_quorum = no_quorum, feature_level, under_way, warnings,
        health = non_empty(&status.health), health_reasons, draining_connections,
    );
    printer.report(value, &text(status))
}

pub(super) fn text(status: &ClusterStatus) -> String {
    let cluster = non_empty(&status.cluster_id).unwrap_or("unknown");
    let leader = non_empty(&status.leader).unwrap_or("unknown");
    let mut out = format!("cluster {cluster}, leader {leader}");
    // An earlier release reports no level.
    if status.feature_level > 0 && !status.cluster_id.is_empty() {
        out += &format!(", feature level {}", status.feature_level);
    }
    match (status.health.as_str(), status.health_reasons.join("; ")) {
        ("", _) => {}
        (health, reasons) if reasons.is_empty() => out += &format!("\nhealth: {health}"),
        (health, reasons) => out += &format!("\nhealth: {health} ({reasons})"),
    }
    if let Some(left) = status.draining_connections {
        out += &format!("\n{} is draining: {left} connections left", status.node);
    }
    if let Some(found) = &status.no_quorum {
        out += &format!("\n{}", found.problem);
    }
    for node in &status.waiting {
        let (name, address, reason) = (&node.name, &node.address, &node.reason);
        out += &format!("\nwaiting for {name} at {address}: {reason}");
        if let Some(seconds) = node.silent_seconds {
            out += &format!("; last contact {seconds} s ago");
        }
    }
    if let Some(found) = &status.no_quorum {
        out += &format!("\nwhat to do: {}", found.advice);
    }
    if !status.low_disks.is_empty() {
        out += &format!("\nlow disk space: {}", status.low_disks.join(", "));
    }
    if !status.low_memory.is_empty() {
        out += &format!("\nlow memory: {}", status.low_memory.join(", "));
    }
    for line in &status.warnings {
        out += &format!("\nwarning: {line}");
    }
    for line in &status.under_way {
        out += &format!("\nin progress: {line}");
    }
    let table = Table::of(HEADERS, &status.members, |member| row(member, status));
    out + "\n" + &table.plain()
}

fn row(member: &ClusterMember, status: &ClusterStatus) -> [String; 8] {
    let or_dash = |text: &str| non_empty(text).unwrap_or("-").to_owned();
    let namesakes = status.members.iter().filter(|one| one.name == member.name);
    [
        match namesakes.count() {
            1 => member.name.clone(),
            // Commands tell them apart by their IDs.
            _ => format!("{} {:016x}", member.name, member.id),
        },
        member.role.clone(),
        member.state.clone(),
        member.lag.map_or("-".to_owned(), |lag| lag.to_string()),
        or_dash(&member.version),
        or_dash(&member.zone),
        member.connections.to_string(),
        or_dash(&member.address),
    ]
}
