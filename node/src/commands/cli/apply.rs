//! `mainstay apply`: sends a file to `FleetService.Apply`, and prints the changes.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::builder::NonEmptyStringValueParser;
use mainstay_api::context::audit;
use mainstay_client::{
    output::{Error, Printer, Value, escape},
    record,
};
use mainstay_files::text;
use mainstay_proto::mainstay::v1::{ApplyRequest, ApplyResponse, applied_change::Action};
use mainstay_server::runtime::logging;

use crate::commands::{
    cli::{Failure, target::Target},
    socket::{SeedFile, access_warnings},
};

/// The kubelet updates a volume within about 90 s.
const WATCHED_TIMEOUT: Duration = Duration::from_secs(120);
const WATCHED_POLL: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(super) struct Apply {
    /// TOML file in the format of `mainstay node seed`; - reads standard input.
    file: PathBuf,
    /// Check the file and list the changes, but write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Make the changes only if they are still those of the dry run that printed this ID.
    #[arg(long, value_name = "ID", conflicts_with_all = ["dry_run", "wait_watched"], value_parser = NonEmptyStringValueParser::new())]
    plan: Option<String>,
    /// Write nothing, and wait up to 2 minutes until the nodes have applied this text as their watched file.
    #[arg(long, conflicts_with = "dry_run")]
    wait_watched: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(options: &Apply, printer: &Printer) -> Result<(), Failure> {
    let content = read(&options.file).map_err(|source| Failure::File {
        path: options.file.display().to_string(),
        source,
    })?;
    let dry_run = options.dry_run;
    let client = options.target.client().await?;
    let request = ApplyRequest {
        content,
        // A node of an earlier release ignores `check_watched`.
        dry_run: dry_run || options.wait_watched,
        check_watched: options.wait_watched,
        plan_id: options.plan.clone().unwrap_or_default(),
    };
    if !request.plan_id.is_empty() && !request.dry_run {
        // A node of 0.6.0 would ignore the ID and apply the file. Its dry runs have no ID.
        let trial = ApplyRequest {
            dry_run: true,
            plan_id: String::new(),
            ..request.clone()
        };
        let call = client.query("mainstay.v1.FleetService", "Apply", &trial);
        let response: ApplyResponse = Box::pin(call).await?;
        if response.plan_id.is_empty() {
            let text = "--plan: the node runs a release before 0.7.0, which would ignore the plan; use an upgraded node";
            return Err(Failure::Refused(text.to_owned()));
        }
    }
    let deadline = Instant::now() + WATCHED_TIMEOUT;
    let mut response: ApplyResponse = loop {
        let call = client.query("mainstay.v1.FleetService", "Apply", &request);
        match Box::pin(call).await {
            Err(error)
                if options.wait_watched
                    && error.code() == Some(tonic::Code::FailedPrecondition)
                    && Instant::now() < deadline =>
            {
                tokio::time::sleep(WATCHED_POLL).await;
            }
            result => break result?,
        }
    };
    if options.wait_watched {
        let value = record!(response => applied = true);
        return Ok(printer.report(value, "the watched file is applied\n")?);
    }
    if let Ok(file) = SeedFile::parse(&request.content) {
        response.warnings.extend(access_warnings(&file));
    }
    for warning in &response.warnings {
        logging::plain_line(&format!("warning: {warning}"));
    }
    print(&response, dry_run, printer)?;
    if !response.changes.is_empty() && !response.plan_id.is_empty() {
        let id = escape::text(&response.plan_id);
        logging::plain_line(&format!(
            "to make exactly these changes, replace --dry-run with --plan {id}"
        ));
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<String> {
    if path != Path::new("-") {
        return text::read(path);
    }
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes)?;
    Ok(text::decode(&bytes).map_err(io::Error::other)?.into_owned())
}

fn print(response: &ApplyResponse, dry_run: bool, printer: &Printer) -> Result<(), Error> {
    let (changes, unchanged) = (&response.changes, response.unchanged);
    let [created, updated, deleted] = [Action::Created, Action::Updated, Action::Deleted]
        .map(|action| changes.iter().filter(|one| one.action() == action).count() as u64);
    let mut text = String::new();
    for change in changes {
        text += &(escape::text(&audit::change_text(change)) + "\n");
        if dry_run && !change.keys.is_empty() {
            text += &format!("  changes {}\n", escape::text(&change.keys.join(", ")));
        }
    }
    let note = if dry_run { " (dry run)" } else { "" };
    text += &format!(
        "{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged{note}\n"
    );
    let changes = Value::list(
        changes,
        |one| record!(one => action = one.action().as_str_name().to_lowercase(), kind, space, name, id, keys),
    );
    let value = record!(response =>
        changes = changes, created = created, updated = updated, deleted = deleted, unchanged = i64::from(unchanged),
        warnings, dry_run = dry_run, plan_id,
    );
    printer.report(value, &text)
}
