//! `mainstay cluster recover-group`: says what a data group's recovery loses, asks for a confirmation, and recovers it.

use std::io;

use mainstay_client::{
    output::{Printer, Value},
    record,
};
use mainstay_proto::mainstay::v1::{RecoverDataGroupRequest, RecoverDataGroupResponse};
use mainstay_server::runtime::logging;

use crate::commands::cli::{Failure, target::Target};

#[derive(Debug, clap::Args)]
pub(super) struct RecoverGroup {
    /// ID of the data group, as `mainstay cluster status` shows it.
    group: u32,
    /// Discard the group's messages, if no replica is left.
    #[arg(long)]
    abandon: bool,
    /// Show what would be lost, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(options: &RecoverGroup, printer: &Printer) -> Result<(), Failure> {
    let RecoverGroup { group, abandon, .. } = *options;
    let call = async |dry_run, node| {
        let request = RecoverDataGroupRequest {
            group,
            abandon,
            dry_run,
            node,
        };
        options
            .target
            .call::<RecoverDataGroupResponse>("RecoverDataGroup", &request)
            .await
    };
    let mut confirmed = String::new();
    if !options.dry_run && !options.yes {
        let preview = call(true, String::new()).await?;
        let losses = losses(options, &preview);
        confirmed = preview.node;
        logging::plain_line(&format!(
            "{losses}The other replicas are deleted, also if they return. To go on, type {group}:"
        ));
        let mut typed = String::new();
        io::stdin().read_line(&mut typed).map_err(Failure::Typed)?;
        if typed.trim() != group.to_string() {
            return Err(Failure::NotConfirmed(
                "the ID of the group was not entered; without a terminal, add --yes",
            ));
        }
    }
    let response = call(options.dry_run, confirmed).await?;
    let mut text = match options.dry_run || options.yes {
        true => losses(options, &response),
        false => String::new(),
    };
    let (new, node) = (response.new_group, &response.node);
    text += &match response.available {
        _ if options.dry_run => "Nothing was changed.\n".to_owned(),
        true if new == 0 => "It was surplus and empty, and has been deleted.\n".to_owned(),
        true => format!(
            "It is data group {new} now, and takes messages again. Other nodes are copying it from {node}.\n"
        ),
        false => format!(
            "It is data group {new} now, and {node} is still preparing it: see its log, and `mainstay cluster status`.\n"
        ),
    };
    let backlogs = Value::list(
        &response.backlogs,
        |one| record!(one => owner, kept_messages, lost_messages, repeated_messages, damaged_messages),
    );
    Ok(printer.report(
        record!(response => node, new_group, available, backlogs = backlogs),
        &text,
    )?)
}

fn losses(options: &RecoverGroup, response: &RecoverDataGroupResponse) -> String {
    let how = if options.abandon {
        "without its messages, on"
    } else {
        "from the replica on"
    };
    let mut text = format!(
        "Data group {} continues {how} {}.\n",
        options.group, response.node
    );
    for backlog in &response.backlogs {
        text += &format!(
            "  {} keeps {} messages and loses {}\n",
            backlog.owner, backlog.kept_messages, backlog.lost_messages
        );
        if backlog.repeated_messages > 0 {
            text += &format!(
                "    up to {} of the kept ones are delivered again, after later messages of their devices\n",
                backlog.repeated_messages
            );
        }
        if backlog.damaged_messages > 0 {
            text += &format!(
                "    {} of the lost ones are in damaged files on {}: start another of the group's nodes instead if you can, or run \
                 `mainstay cluster skip-damaged` afterwards\n",
                backlog.damaged_messages, response.node
            );
        }
    }
    text + "It is unknown whether messages from the last second before the outage are lost too.\n"
}
