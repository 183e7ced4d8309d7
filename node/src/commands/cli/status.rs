//! Prints `mainstay cluster status`, and `mainstay status`, which adds listeners, clients and what needs attention.

use mainstay_client::{
    output::{Error, Printer, Table, Value, escape, non_empty},
    record, size,
};
use mainstay_proto::mainstay::v1::{
    AttentionItem, ClusterMember, ClusterStatistics, ClusterStatus, DataGroupReplica,
    DataGroupStatus, GetClusterStatisticsRequest, GetClusterStatusRequest, ListAttentionRequest,
    ListAttentionResponse, NodeListener,
};
use tonic::Code;

use crate::commands::cli::{Failure, target::Target};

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

const GROUP_HEADERS: [&str; 8] = [
    "DATA GROUP",
    "STATE",
    "REPLICAS",
    "LEADER",
    "CONSUMER",
    "BACKLOG",
    "SIZE",
    "RELAY",
];

pub(super) async fn overview(target: &Target, printer: &Printer) -> Result<(), Failure> {
    let has_code =
        |error: &Failure, code| matches!(error, Failure::Api(error) if error.code() == Some(code));
    let attention: ListAttentionResponse =
        match target.call("ListAttention", &ListAttentionRequest {}).await {
            // The node runs a release before 0.4.0.
            Err(error) if has_code(&error, Code::Unimplemented) => {
                return Ok(print(&target.status().await?, printer)?);
            }
            result => result?,
        };
    let cluster: Option<(ClusterStatus, ClusterStatistics)> = match target
        .call("GetStatus", &GetClusterStatusRequest { ask_members: true })
        .await
    {
        // A tenant sees only what needs attention in its folder.
        Err(error) if has_code(&error, Code::PermissionDenied) => None,
        status => Some((
            status?,
            target
                .call("GetStatistics", &GetClusterStatisticsRequest::default())
                .await?,
        )),
    };
    let (status, statistics) = cluster
        .as_ref()
        .map(|(status, statistics)| (status, statistics))
        .unzip();
    let items = Value::list(&attention.items, |item| {
        record!(item =>
            kind, severity = item.severity().as_str_name(), description, advice, command, folder_id, space_id, space_name,
            integration_id, group_name, group_filter, principal_id, client_id, issuer, node, reason,
        )
    });
    let listeners = cluster.as_ref().map(|(status, statistics)| {
        Value::list(
            listeners(status, statistics),
            |one| record!(one => name, address),
        )
    });
    let report = record!(attention =>
        cluster = status.map(value), listeners = listeners, connections = status.map(connections),
        offline_sessions = statistics.map(|all| all.offline_sessions), attention = items, total_items, missing_nodes,
        group_backlog_messages, integration_backlog_messages, dead_letters, refused_logins,
    );
    let overview = cluster
        .as_ref()
        .map(|(status, statistics)| cluster_text(status, statistics));
    Ok(printer.report(
        report,
        &(overview.unwrap_or_default() + &attention_text(&attention)),
    )?)
}

pub(super) fn print(status: &ClusterStatus, printer: &Printer) -> Result<(), Error> {
    printer.report(value(status), &text(status))
}

/// Of the called node.
fn listeners<'a>(status: &ClusterStatus, statistics: &'a ClusterStatistics) -> &'a [NodeListener] {
    let own = statistics
        .nodes
        .iter()
        .find(|node| node.name == status.node);
    own.map_or(&[], |node| &node.listeners)
}

fn connections(status: &ClusterStatus) -> u64 {
    status.members.iter().map(|member| member.connections).sum()
}

/// Without the reasons and warnings of `cluster status`, which the list of what needs attention has.
fn cluster_text(status: &ClusterStatus, statistics: &ClusterStatistics) -> String {
    let listeners = listeners(status, statistics)
        .iter()
        .map(|one| format!("{} {}", one.name, one.address));
    let listeners = Vec::from_iter(listeners).join(", ");
    let mut out = format!(
        "cluster: {}\nlisteners: {}\nclients: {} connected, {} offline\n",
        status.health,
        non_empty(&listeners).unwrap_or("none"),
        connections(status),
        statistics.offline_sessions
    );
    for line in &status.under_way {
        // A missing voter is a state, which does not end by itself.
        let label = if line.contains("a quorum needs") || line.ends_with("has no quorum") {
            "warning"
        } else {
            "in progress"
        };
        out += &format!("{label}: {line}\n");
    }
    let table = Table::of(HEADERS, &status.members, |member| row(member, status));
    let tables = with_data_groups(table.plain(), status);
    format!("{out}\n{}\n\n", tables.trim_end())
}

fn attention_text(attention: &ListAttentionResponse) -> String {
    let mut out = match (
        attention.items.is_empty(),
        attention.missing_nodes.is_empty(),
    ) {
        (true, true) => "Nothing needs attention.\n",
        (true, false) => "The nodes that responded know of nothing that needs attention.\n",
        (false, _) => "Needs attention:\n",
    }
    .to_owned();
    out.extend(attention.items.iter().map(item_text));
    match attention.total_items - attention.items.len() as i64 {
        ..=0 => out,
        more => format!("{out}\nand {more} more\n"),
    }
}

fn item_text(item: &AttentionItem) -> String {
    let mut out = format!(
        "\n{:<7} {}\n",
        item.severity().as_str_name(),
        escape::text(&item.description)
    );
    for line in [&item.advice, &item.command]
        .into_iter()
        .filter(|line| !line.is_empty())
    {
        out += &format!("        {}\n", escape::text(line));
    }
    out
}

fn value(status: &ClusterStatus) -> Value {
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
    let data_groups = Value::list(&status.data_groups, |group| {
        let replicas = Value::list(
            &group.replicas,
            |replica| record!(replica => node, state, lag),
        );
        record!(group =>
            id, state, surplus, replicas = replicas, leader = non_empty(&group.leader), consumer = non_empty(&group.consumer),
            partitions, backlog_messages, backlog_bytes, relay_bytes,
        )
    });
    record!(status =>
        cluster_id, leader = non_empty(&status.leader), members = members, waiting = Vec::from_iter(waiting),
        low_disks, low_memory, no_quorum = no_quorum, feature_level, under_way, warnings,
        health = non_empty(&status.health), health_reasons, draining_connections, data_groups = data_groups,
        repartitioning_spools, notes,
    )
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
    for line in &status.notes {
        out += &format!("\nnote: {line}");
    }
    let table = Table::of(HEADERS, &status.members, |member| row(member, status));
    out + "\n" + &with_data_groups(table.plain(), status)
}

fn with_data_groups(members: String, status: &ClusterStatus) -> String {
    if status.data_groups.is_empty() {
        return members;
    }
    let groups = Table::of(GROUP_HEADERS, &status.data_groups, group_row);
    format!("{}\n\n{}", members.trim_end(), groups.plain())
}

fn group_row(group: &DataGroupStatus) -> [String; 8] {
    let replica = |replica: &DataGroupReplica| match replica.state.as_str() {
        "up" => replica.node.clone(),
        state => format!("{} ({state})", replica.node),
    };
    [
        group.id.to_string(),
        match group.surplus {
            true => format!("{}, surplus", group.state),
            false => group.state.clone(),
        },
        Vec::from_iter(group.replicas.iter().map(replica)).join(", "),
        non_empty(&group.leader).unwrap_or("-").to_owned(),
        non_empty(&group.consumer).unwrap_or("-").to_owned(),
        group.backlog_messages.to_string(),
        size::text(group.backlog_bytes as f64),
        size::text(group.relay_bytes as f64),
    ]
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
