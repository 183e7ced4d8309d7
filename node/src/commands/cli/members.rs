//! `mainstay node leave`, `node evacuate` and `cluster remove`: take a member out of the cluster.

use std::{
    collections::BTreeSet,
    io::{self, Write},
};

use mainstay_client::{output::Printer, record};
use mainstay_proto::mainstay::v1::{
    ClusterStatus, EvacuateNodesRequest, EvacuateNodesResponse, LeaveClusterRequest,
    LeaveClusterResponse, RemoveMemberRequest, RemoveMemberResponse,
};
use mainstay_server::runtime::logging;

use crate::commands::{
    cli::{
        Failure,
        target::{NodeTarget, SelectedNode, Target},
    },
    socket,
};

#[derive(Debug, clap::Args)]
pub(super) struct Evacuate {
    /// Node names.
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Skip names that are not members, instead of failing.
    #[arg(long)]
    ignore_unknown: bool,
    /// Let the nodes have votes and replicas again.
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn evacuate(options: Evacuate, printer: &Printer) -> Result<(), Failure> {
    let Evacuate {
        mut nodes,
        ignore_unknown,
        cancel,
        target,
    } = options;
    let mut seen = BTreeSet::new();
    nodes.retain(|node| seen.insert(node.clone()));
    let mut request = EvacuateNodesRequest {
        nodes,
        ignore_unknown,
        cancel,
        wait_only: false,
    };
    loop {
        let EvacuateNodesResponse { remaining } = target.call("Evacuate", &request).await?;
        if remaining.is_empty() {
            let text = match (request.nodes.join(", "), cancel) {
                (nodes, true) => format!("the evacuation of {nodes} is canceled\n"),
                (nodes, false) => format!("no vote or replica is left on {nodes}\n"),
            };
            printer.raw(text.as_bytes())?;
            if !cancel && let Ok(status) = target.status().await {
                warn_of_few_voters(&status);
            }
            return Ok(());
        }
        // A node that is down is dropped as soon as its votes have moved.
        request.ignore_unknown = true;
        request.wait_only = true;
        logging::plain_line(&format!(
            "waiting for the votes and replicas of {} to move; see `mainstay cluster status`",
            remaining.join(", ")
        ));
    }
}

fn warn_of_few_voters(status: &ClusterStatus) {
    let voters = status
        .members
        .iter()
        .filter(|member| member.role != "learner");
    if voters.count() < 3 {
        logging::plain_line(
            "warning: fewer than 3 voters are left, so the cluster tolerates no failure; --cancel gives the votes back",
        );
    }
}

pub(super) async fn leave(options: &NodeTarget, printer: &Printer) -> Result<(), Failure> {
    // The status comes first: the node has exited afterwards.
    let (before, outcome) = match options.explicit_node()? {
        SelectedNode::Local(data) => {
            let before = socket::status(data).await.ok();
            socket::leave(data).await?;
            (before, "has left")
        }
        SelectedNode::Named(name) => {
            let before = options.target.status().await?;
            let node = name.to_owned();
            let request = LeaveClusterRequest { node };
            let LeaveClusterResponse {} = options.target.call("Leave", &request).await?;
            (Some(before), "is leaving")
        }
    };
    before.iter().for_each(warn_of_lost_tolerance);
    let text = format!(
        "the node {outcome} the cluster. Make sure that nothing restarts it, such as systemd at the next boot or Docker: it would join again\n"
    );
    Ok(printer.raw(text.as_bytes())?)
}

pub(super) async fn remove(
    member: String,
    target: &Target,
    printer: &Printer,
) -> Result<(), Failure> {
    let before = target.status().await;
    let request = RemoveMemberRequest { member };
    let removed: RemoveMemberResponse = target.call_released("RemoveMember", &request).await?;
    let name = &removed.name;
    let text = match removed.is_gone {
        true => format!(
            "{name} is removed. To use its machine again, start it with an empty data directory.\n"
        ),
        false => format!(
            "{name} will be removed once it is no longer a voter: see mainstay cluster status\n"
        ),
    };
    let value = record!(removed => name, id = format!("{:016x}", removed.id), is_gone);
    printer.report(value, &text)?;
    before.iter().for_each(warn_of_lost_tolerance);
    Ok(())
}

/// Warns after a member has gone, if no learner takes over its vote. `before` is the status with that member.
fn warn_of_lost_tolerance(before: &ClusterStatus) {
    if before.members.iter().any(|member| member.role == "learner") {
        return;
    }
    let effect = match before.members.len().saturating_sub(1) {
        0 => return,
        1 => "1 member is left, so messages are acknowledged on one disk alone".to_owned(),
        2 => "2 members are left, so the cluster tolerates no failure".to_owned(),
        left => format!(
            "{left} members are left, so the cluster tolerates the failure of only {}",
            (left - 1) / 2
        ),
    };
    // The removal has succeeded, whether this can be written or not.
    let _ = writeln!(
        io::stderr(),
        "warning: {effect}; add a node to restore its fault tolerance"
    );
}
