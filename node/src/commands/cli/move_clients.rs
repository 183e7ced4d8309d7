//! `mainstay node drain`, `node undrain` and `cluster rebalance`: moves clients to other nodes.

use std::{path::Path, time::Duration};

use mainstay_client::{
    output::{Error, Printer, Table, Value},
    record,
};
use mainstay_proto::mainstay::v1::{
    ClusterStatistics, DrainNodeRequest, DrainNodeResponse, GetClusterStatisticsRequest,
    RebalanceClusterRequest, RebalanceClusterResponse, UndrainNodeRequest, UndrainNodeResponse,
};
use mainstay_server::runtime::logging;

use crate::commands::{
    cli::{
        Failure,
        target::{NodeTarget, SelectedNode, Target},
    },
    socket,
};

/// Between two looks at a node that drains.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// `mainstay node drain`
#[derive(Debug, clap::Args)]
pub(super) struct Drain {
    #[command(flatten)]
    node: NodeTarget,
    /// Connections to close per second (default: drain.rate of the node's configuration).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Wait until all clients are disconnected.
    #[arg(long)]
    wait: bool,
}

/// `mainstay cluster rebalance`
#[derive(Debug, clap::Args)]
pub(super) struct Rebalance {
    #[command(flatten)]
    target: Target,
    /// Connections to close per second on each node.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// Show how many connections would be closed, without closing any.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn drain(options: Drain, printer: &Printer) -> Result<(), Failure> {
    let Drain { node, rate, wait } = options;
    let (selected, target) = (node.node()?, &node.target);
    let per_second = rate.unwrap_or_default().into();
    let request = |node| DrainNodeRequest { per_second, node };
    let begun: DrainNodeResponse = node.call("Drain", request).await?;
    if !begun.others_ready {
        logging::plain_line(
            "warning: no other node accepts clients now; `mainstay node undrain` cancels the drain",
        );
    }
    let mut left = begun.connections;
    let mut said = None;
    while wait && left > 0 {
        if printer.is_text() && said != Some(left) {
            remaining(left, printer)?;
            said = Some(left);
        }
        tokio::time::sleep(LOOK_AGAIN).await;
        left = match selected {
            SelectedNode::Local(data) => connections_left(data).await?,
            SelectedNode::Named(name) => connections_left_on(name, target).await?.unwrap_or(left),
        };
    }
    Ok(remaining(left, printer)?)
}

async fn connections_left(data: &Path) -> Result<u64, Failure> {
    loop {
        match socket::status(data).await {
            Ok(status) => return status.draining_connections.ok_or(Failure::Undrained),
            // It has a second to answer, and much to do.
            Err(socket::Error::Timeout { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// `None` if the node is up, but too busy to respond.
async fn connections_left_on(name: &str, target: &Target) -> Result<Option<u64>, Failure> {
    let request = GetClusterStatisticsRequest::default();
    let ClusterStatistics { nodes, .. } = target.call("GetStatistics", &request).await?;
    match nodes.iter().find(|node| node.name == name) {
        Some(node) if node.draining => Ok(Some(node.connections)),
        Some(_) => Err(Failure::Undrained),
        None => {
            let mut members = target.status().await?.members.into_iter();
            match members.any(|member| member.name == name && member.state == "up") {
                true => Ok(None),
                false => Err(Failure::Refused(format!(
                    "{name} is down; see `mainstay cluster status`"
                ))),
            }
        }
    }
}

fn remaining(connections: u64, printer: &Printer) -> Result<(), Error> {
    let text = format!("draining: {connections} connections left\n");
    printer.report(record!(connections = connections), &text)
}

pub(super) async fn undrain(options: &NodeTarget) -> Result<(), Failure> {
    let request = |node| UndrainNodeRequest { node };
    let UndrainNodeResponse {} = options.call("Undrain", request).await?;
    Ok(())
}

pub(super) async fn rebalance(options: Rebalance, printer: &Printer) -> Result<(), Failure> {
    let request = RebalanceClusterRequest {
        per_second: options.rate.into(),
        dry_run: options.dry_run,
    };
    let found = options.target.call_released("Rebalance", &request).await?;
    Ok(shares(&found, printer)?)
}

fn shares(found: &RebalanceClusterResponse, printer: &Printer) -> Result<(), Error> {
    let headers = ["NAME", "CONNECTIONS", "READY", "CLOSES"];
    let table = Table::of(headers, &found.nodes, |node| {
        [
            node.name.clone(),
            node.connections.to_string(),
            if node.ready { "yes" } else { "no" }.to_owned(),
            node.closes.to_string(),
        ]
    });
    let mut text = table.plain();
    if !found.missing_nodes.is_empty() {
        let missing = found.missing_nodes.join(", ");
        text += &format!("not included: {missing} (no response)\n");
    }
    let nodes = found.nodes.iter();
    let nodes = Value::list(
        nodes,
        |one| record!(one => name, connections, ready, closes),
    );
    printer.report(record!(found => nodes = nodes, missing_nodes), &text)
}
