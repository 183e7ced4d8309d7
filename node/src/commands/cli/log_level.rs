//! `mainstay cluster log-level`: shows or changes the log filter of running nodes.

use clap::builder::NonEmptyStringValueParser;
use mainstay_client::{
    output::{Error, Printer, Table, Value},
    record,
};
use mainstay_proto::mainstay::v1::{GetLogLevelRequest, LogLevels, SetLogLevelRequest};

use crate::commands::cli::{Failure, target::Target};

#[derive(Debug, clap::Args)]
pub(super) struct LogLevel {
    /// New filter, as log.level in the configuration: a level, or a list such as info,mainstay::raft=debug.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    filter: Option<String>,
    /// Node name (default: all nodes).
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Restore the configured filter.
    #[arg(long, conflicts_with = "filter")]
    reset: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(options: LogLevel, printer: &Printer) -> Result<(), Failure> {
    let (node, target) = (options.node.unwrap_or_default(), options.target);
    let changes = options.reset || options.filter.is_some();
    let levels: LogLevels = if changes {
        let filter = options.filter.unwrap_or_default();
        let request = SetLogLevelRequest { node, filter };
        target.call("SetLogLevel", &request).await?
    } else {
        let request = GetLogLevelRequest { node };
        target.call("GetLogLevel", &request).await?
    };
    print(&levels, printer)?;
    if changes && !levels.missing_nodes.is_empty() {
        let missing = levels.missing_nodes.join(", ");
        return Err(Failure::Refused(format!(
            "the change was not confirmed by {missing}"
        )));
    }
    Ok(())
}

fn print(levels: &LogLevels, printer: &Printer) -> Result<(), Error> {
    let mut table = Table::of(["NAME", "FILTER", "CONFIGURED"], &levels.nodes, |node| {
        [&node.name, &node.filter, &node.configured].map(String::clone)
    });
    for name in &levels.missing_nodes {
        table.push([name, "(no response)", "-"].map(str::to_owned));
    }
    let nodes = Value::list(
        &levels.nodes,
        |one| record!(one => name, filter, configured),
    );
    let value = record!(levels => nodes = nodes, missing_nodes);
    printer.report(value, &table.plain())
}
