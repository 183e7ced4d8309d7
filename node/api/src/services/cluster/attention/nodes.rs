//! What only operators see: the health and warnings of `cluster status`, overload, the nodes' certificates, and dropped messages.

use mainstay_core::{
    state::{replica::Replica, stalls::Stalls},
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{AttentionItem, ClusterStatus, attention_item::Severity};

use super::{certificates, drops, item, overload};
use crate::services::cluster::{NodeParts, health, status};

pub(super) async fn items(node: &NodeParts, now: WallTime) -> Vec<AttentionItem> {
    // Stalls have items of their own.
    let no_stalls = Stalls::new();
    let (status, (nodes, _)) = tokio::join!(
        status::status(node, &no_stalls, true),
        node.observer.node_statistics()
    );
    let state = node.control.state();
    let mut items = of_status(&status, &state);
    items.extend(nodes.iter().flat_map(overload::items));
    items.extend(
        nodes
            .iter()
            .flat_map(|node| certificates::of_node(node, now)),
    );
    items.extend(drops::items(&nodes, &state));
    items
}

fn of_status(status: &ClusterStatus, state: &Replica) -> Vec<AttentionItem> {
    let mut items = Vec::new();
    let count = health::count_of_warnings(status);
    for reason in status
        .health_reasons
        .iter()
        .filter(|reason| Some(*reason) != count.as_ref())
    {
        let problem = |name: &str| reason.strip_prefix(name)?.strip_prefix(' ');
        let of_member = status
            .members
            .iter()
            .find_map(|member| Some((&member.name, problem(&member.name)?)));
        let found = match (of_member, &status.no_quorum) {
            (Some((name, problem)), _) => {
                let (severity, kind, advice) = match problem {
                    health::LOW_DISK => (
                        Severity::Error,
                        "low_disk",
                        "free or add disk space, or delete backlogs, streams and retained messages",
                    ),
                    health::LOW_MEMORY => (
                        Severity::Error,
                        "low_memory",
                        "raise its memory limit, or delete sessions and retained messages",
                    ),
                    health::DRAINING => (
                        Severity::Warning,
                        "node_unhealthy",
                        "undrain it when its maintenance is done",
                    ),
                    _ => (
                        Severity::Warning,
                        "node_unhealthy",
                        "check its process and its log, and stop no other node meanwhile",
                    ),
                };
                AttentionItem {
                    node: name.clone(),
                    ..item::new(severity, kind, &format!("the node {reason}"), advice)
                }
            }
            (None, Some(found)) if reason == health::NO_QUORUM => {
                item::new(Severity::Error, "no_quorum", &found.problem, &found.advice)
            }
            (None, _) => item::new(Severity::Warning, "cluster_warning", reason, ""),
        };
        items.push(found);
    }
    // A warning has its remedy, and may begin with the name of a node, which must keep its case.
    let zone_risks = health::zone_risks(status, state);
    items.extend(
        status
            .warnings
            .iter()
            .chain(&zone_risks)
            .map(|text| AttentionItem {
                description: format!("{text}."),
                ..item::new(Severity::Warning, "cluster_warning", "", "")
            }),
    );
    items
}
