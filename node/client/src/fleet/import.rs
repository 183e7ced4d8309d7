//! An import: checks here, a dry run at the server, then the writing.

use std::path::Path;

use mainstay_core::limits::labels::check_label;
use mainstay_proto::mainstay::v1::import_item::Item;

use super::{
    Error, Import,
    access_import::AccessPlan,
    batch::Purpose,
    check::Check,
    export_folder::is_unfinished,
    missing,
    report::{Report, Summary},
    send::SendPass,
    source::{AccessEntry, Folder, Group, Passwords, Walk},
};
use crate::{
    api::{ApiClient, Flags, Settings},
    output::{Printer, note},
};

/// Moves a fleet in, and prints a summary.
///
/// # Errors
/// [`Error`]; unless it is `Failed` or `Interrupted`, nothing was written.
pub(crate) async fn run(options: &Import, flags: &Flags, printer: &Printer) -> Result<(), Error> {
    if options.dir.is_file() {
        return Err(Error::NotDirectory(options.dir.clone()));
    }
    let settings = Settings::load(flags)?;
    // A missing address or token is told before minutes of reading.
    let api = ApiClient::connect(&settings)?;
    if is_unfinished(&options.dir) {
        return Err(Error::Unfinished(options.dir.clone()));
    }
    let mut report = Report::default();
    let (folder, passwords) = open(options, &mut report)?;
    let (total, seen) = check(&folder, &passwords, &mut report);
    // A resource with a problem would seem to be missing.
    let is_complete = report.problems == 0;
    let (access, problems) = AccessEntry::read_all(&folder, |id| !is_complete || seen.has(id));
    drop(seen);
    for problem in &problems {
        report.problem(problem);
    }
    let issuers = access.iter().filter(|(entry, _)| entry.is_device_issuer());
    report.with_device_issuer = issuers
        .filter_map(|(entry, _)| entry.space_id.parse().ok())
        .collect();
    let users = access
        .iter()
        .filter(|(entry, _)| entry.kind() == super::source::ItemKind::User);
    report.with_users = users
        .filter_map(|(entry, _)| entry.space_id.parse().ok())
        .collect();
    report.finish();
    if report.problems > 0 {
        return Err(Error::Problems {
            count: report.problems,
        });
    }
    let pass = |purpose, left_out| SendPass {
        api: &api,
        folder: &folder,
        passwords: &passwords,
        purpose,
        total,
        left_out,
    };
    let mut tried = pass(Purpose::DryRun, Default::default())
        .run(&mut report)
        .await?;
    let access = Box::pin(AccessPlan::new(&api, access, &tried.left_out, &mut report)).await?;
    tried.conflicts += access.conflicts;
    tried.summary.add(&access.expected());
    report.finish_answers();
    missing::write(options, &report.missing)?;
    if report.problems > 0 {
        return Err(Error::Problems {
            count: report.problems,
        });
    }
    if options.dry_run {
        tried.summary.add_missing(&report.missing);
        note("dry run: nothing was written; an import would have this result:");
        tried.summary.print(printer)?;
    }
    if tried.conflicts > 0 && !options.skip_conflicts {
        return Err(Error::Conflicts {
            count: tried.conflicts,
        });
    }
    if options.strict && !report.missing.is_empty() {
        return Err(Error::Missing {
            count: report.missing.len() as u64,
        });
    }
    if options.dry_run {
        return Ok(());
    }
    let mut written = pass(Purpose::Write, tried.left_out)
        .run(&mut report)
        .await?;
    let access = Box::pin(access.write(&api, &mut report)).await?;
    written.summary.add(&access);
    written.summary.add_missing(&report.missing);
    written.summary.print(printer)?;
    finished(&written.summary)
}

fn finished(summary: &Summary) -> Result<(), Error> {
    match summary.failed() {
        0 => Ok(()),
        count => Err(Error::Failed { count }),
    }
}

/// Opens the folder and the passwords; what is wrong with names and lines is told.
fn open(options: &Import, report: &mut Report) -> Result<(Folder, Passwords), Error> {
    let failed = |path: &Path| {
        let path = path.to_owned();
        move |source| Error::File { path, source }
    };
    let file = options.passwords.as_deref();
    let (folder, problems) = Folder::open(&options.dir, file).map_err(failed(&options.dir))?;
    let (passwords, told) = match file {
        Some(file) => Passwords::read(file).map_err(failed(file))?,
        None => Default::default(),
    };
    for problem in problems.iter().chain(&told.problems) {
        report.problem(problem);
    }
    for text in &told.notes {
        note(&format!("note: {text}"));
    }
    Ok((folder, passwords))
}

/// Reads the whole fleet, tells what cannot work, and counts its items.
fn check(folder: &Folder, passwords: &Passwords, report: &mut Report) -> (u64, Check) {
    let mut check = Check::default();
    let mut walk = Walk::new(folder, passwords);
    let mut total = 0;
    loop {
        let group = walk.next();
        report.collected(&walk.take_collected());
        let Some(group) = group.filter(|_| !report.has_too_many_problems()) else {
            return (total, check);
        };
        total += group.entries.len() as u64;
        for problem in check.group(&group) {
            report.problem(&problem);
        }
        warn_of_labels(&group);
    }
}

/// An export has the labels that were stored, so an unknown one is imported. Labels configure only registries and brokers.
fn warn_of_labels(group: &Group) {
    for entry in &group.entries {
        let labels = match &entry.item {
            Item::Registry(registry) => &registry.labels,
            Item::Broker(broker) => &broker.labels,
            _ => continue,
        };
        for (name, value) in labels {
            if let Err(why) = check_label(name, value) {
                let at = &entry.at;
                note(&format!("warning: {at}: a label has no effect: {why}"));
            }
        }
    }
}
