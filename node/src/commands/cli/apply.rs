//! `mainstay apply`: sends a file to `FleetService.Apply`, and prints the changes.

use std::{
    io::{self, Read},
    path::{Path, PathBuf},
};

use mainstay_client::{
    output::{Error, Printer, Value, escape},
    record,
};
use mainstay_files::text;
use mainstay_proto::mainstay::v1::{ApplyRequest, ApplyResponse, applied_change::Action};

use crate::{
    api::context::audit,
    commands::{
        cli::{Failure, target::Target},
        socket::{SeedFile, access_warnings},
    },
    runtime::logging,
};

#[derive(Debug, clap::Args)]
pub(super) struct Apply {
    /// TOML file in the format of `mainstay node seed`; - reads standard input.
    file: PathBuf,
    /// Check the file and list the changes, but write nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(options: &Apply, printer: &Printer) -> Result<(), Failure> {
    let content = read(&options.file).map_err(|source| Failure::File {
        path: options.file.display().to_string(),
        source,
    })?;
    let dry_run = options.dry_run;
    let (client, request) = (
        options.target.client().await?,
        ApplyRequest { content, dry_run },
    );
    let call = client.query("mainstay.v1.FleetService", "Apply", &request);
    let mut response: ApplyResponse = Box::pin(call).await?;
    if let Ok(file) = SeedFile::parse(&request.content) {
        response.warnings.extend(access_warnings(&file));
    }
    for warning in &response.warnings {
        logging::plain_line(&format!("warning: {warning}"));
    }
    Ok(print(&response, dry_run, printer)?)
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
    let mut text = String::from_iter(
        changes
            .iter()
            .map(|one| escape::text(&audit::change_text(one)) + "\n"),
    );
    let note = if dry_run { " (dry run)" } else { "" };
    text += &format!(
        "{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged{note}\n"
    );
    let changes = Value::list(
        changes,
        |one| record!(one => action = one.action().as_str_name().to_lowercase(), kind, space, name, id),
    );
    let value = record!(response =>
        changes = changes, created = created, updated = updated, deleted = deleted, unchanged = i64::from(unchanged),
        warnings, dry_run = dry_run,
    );
    printer.report(value, &text)
}
