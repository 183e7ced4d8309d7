//! `mainstay cluster can-restart`: whether a node can be restarted now.

use mainstay_client::{output::Printer, record};

use crate::commands::cli::{Failure, target::Target};

#[derive(Debug, clap::Args)]
pub(super) struct CanRestart {
    /// Node name, or node ID if several members have that name.
    node: String,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(options: &CanRestart, printer: &Printer) -> Result<(), Failure> {
    let (node, status) = (&options.node, options.target.status().await?);
    if status.health.is_empty() {
        return Err(Failure::Refused(
            "the called node runs a release before 0.3.0, which cannot tell; see `mainstay cluster status`".to_owned(),
        ));
    }
    let members = status.members.iter();
    let named: Vec<_> = members
        .filter(|member| member.name == *node || format!("{:016x}", member.id) == *node)
        .collect();
    if named.is_empty() {
        let names: Vec<&str> = status.members.iter().map(|one| &*one.name).collect();
        return Err(Failure::Refused(match names[..] {
            [] => status.health_reasons.join("; "),
            _ => format!(
                "no member has the name or ID {node:?}; the members are {}",
                names.join(", ")
            ),
        }));
    }
    let is_safe = named.iter().all(|member| member.can_restart);
    let risks = named.iter().flat_map(|member| &member.restart_risks);
    let risks: Vec<&String> = risks.collect();
    let lines: String = risks.iter().map(|risk| format!("  {risk}\n")).collect();
    let text = match is_safe {
        true => format!("{node} can be restarted now\n"),
        false => format!("{node} cannot be restarted safely now:\n{lines}"),
    };
    let value = record!(node = node, can_restart = is_safe, restart_risks = risks);
    printer.report(value, &text)?;
    match is_safe {
        true => Ok(()),
        false => Err(Failure::Reported),
    }
}
