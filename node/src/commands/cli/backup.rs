//! `mainstay backup …`: calls the commands and says what they did.

use std::{
    io::{self, IsTerminal},
    path::Path,
    time::Instant,
};

use futures_util::FutureExt;
use mainstay_client::{
    api::{self, API_PORT, ApiClient, Settings},
    output::{Printer, Value, escape},
    record, size,
};

use mainstay_core::state::replica::FeatureLevel;
use mainstay_proto::mainstay::v1::{ConfirmBackupRequest, ConfirmFollowerRequest};
use mainstay_server::runtime::logging;

use crate::commands::{
    backup::{
        self, Archive, BackupSummary, CreatedBackup, FollowOptions, Keys, RestoredBackup,
        Selection, StateStream, StoredBackup, TimeRange, is_url,
    },
    cli::{
        Failure,
        backup_args::{BackupCommand, Source},
        storage_runtime,
        target::Target,
    },
};

const SERVICE: &str = "mainstay.v1.BackupService";
const CONFIRM_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

pub(super) fn run(command: BackupCommand, printer: &Printer) -> Result<(), Failure> {
    let runtime = storage_runtime()?;
    let started = Instant::now();
    match command {
        BackupCommand::Create { file, keep, keys, remote } => {
            let (settings, keys) = (Settings::load(&remote)?, Keys::read(&keys.key_file)?);
            let archive = is_url(&file).then(|| Archive::open(&file, keys.clone(), runtime.handle())).transpose()?;
            let (made, file_bytes) = runtime.block_on(Box::pin(async {
                let state = Box::pin(async {
                    match settings.data() {
                        Some(data) => Ok(StateStream::of_folder(data).await?),
                        None => of_api(&settings).await,
                    }
                });
                let (made, file_bytes) = match &archive {
                    Some(archive) => archive.create(state, keep).await?,
                    None => {
                        let made = backup::create(state.await?, &file, keep, &keys).await?;
                        let found = made.file.as_ref().and_then(|file| file.metadata().ok());
                        (made, found.map_or(0, |found| found.len()))
                    }
                };
                if made.warnings.is_empty() {
                    confirm(Target::of(&remote)).await;
                }
                Ok::<_, Failure>((made, file_bytes))
            }))?;
            show_created(&made, file_bytes, started, printer)
        }
        BackupCommand::Follow { location, keys, keep, interval, remote } => {
            let settings = Settings::load(&remote)?;
            if settings.data().is_none() {
                // A missing address, token or CA is reported now, and not retried.
                let _entered = runtime.enter();
                ApiClient::connect(&settings)?;
            }
            let archive = Archive::open(&location, Keys::read(&keys.key_file)?, runtime.handle())?;
            let connect = || async { Target::of(&remote).client().await.map_err(|error| error.to_string()) }.boxed_local();
            let result = runtime.block_on(backup::follow(archive, FollowOptions { keep, interval }, &connect));
            // Its threads may be in the middle of an upload, and end with the process.
            std::mem::forget(runtime);
            Ok(result?)
        }
        BackupCommand::Unfollow { remote } => {
            let request = ConfirmFollowerRequest::default();
            runtime.block_on(async {
                let client = Target::of(&remote).client().await?;
                Ok::<_, Failure>(Box::pin(client.query::<()>(SERVICE, "ConfirmFollower", &request)).await?)
            })?;
            Ok(printer.report(Value::Map(Vec::new()), "the cluster no longer expects a continuous backup\n")?)
        }
        BackupCommand::List { directory } => {
            let files = if is_url(&directory) { Vec::new() } else { backup::list(&directory)? };
            let ranges = Archive::open(&directory, Keys::default(), runtime.handle())?.ranges()?;
            if files.is_empty() && ranges.is_empty() {
                logging::plain_line(&escape::text(&format!("note: {} has no backups", directory.display())));
            }
            show_stored(&files, &ranges, printer)
        }
        BackupCommand::Fetch { path } if is_url(&path) => Err(Failure::Refused(
            "fetch reads only files and directories; `backup verify` and `backup restore` read a bucket".to_owned(),
        )),
        BackupCommand::Fetch { path } => {
            if io::stdout().is_terminal() {
                return Err(backup::Error::FetchToTerminal.into());
            }
            let file = backup::fetch(&path, &mut io::stdout().lock())?;
            logging::plain_line(&format!(
                "fetched {}",
                escape::text(&file.to_string_lossy())
            ));
            Ok(())
        }
        BackupCommand::Verify { source } => {
            backup::clean_up_on_signal(runtime.handle()).map_err(Failure::Signals)?;
            let keys = Keys::read(&source.keys.key_file)?;
            let Some(selection) = selection(&source)? else {
                let loaded = backup::verify(&source.file, &keys, runtime.handle())?;
                return Ok(printer.report(value(&loaded), &summary(&loaded))?);
            };
            let archive = Archive::open(&source.file, keys, runtime.handle())?;
            let (loaded, is_checked) = archive.verify(&selection, runtime.handle())?;
            show_verified(&loaded, is_checked, printer)
        }
        BackupCommand::Restore {
            source,
            data,
            pause_integrations,
        } => {
            let (keys, runtime) = (Keys::read(&source.keys.key_file)?, runtime.handle());
            let restored = match selection(&source)? {
                Some(selection) => Archive::open(&source.file, keys, runtime)?.restore(&selection, &data, pause_integrations, runtime)?,
                None => backup::restore(&source.file, &keys, &data, pause_integrations, runtime)?,
            };
            if pause_integrations {
                note_paused(&restored);
            }
            if restored.loaded.description.feature_level >= FeatureLevel::RELEASE_0_4.0 {
                logging::plain_line(
                    "note: the restored cluster applies no watched file (apply.file) until its text changes, or until you \
                     confirm it with `mainstay apply FILE`",
                );
            }
            show_restored(&restored, &data, printer)
        }
    }
}

/// `None` for a single file.
fn selection(source: &Source) -> Result<Option<Selection>, Failure> {
    let (at, cluster_id) = (source.at, source.cluster.clone());
    if is_url(&source.file) || source.file.is_dir() {
        return Ok(Some(Selection { cluster_id, at }));
    }
    if at.is_some() || cluster_id.is_some() {
        return Err(Failure::Refused(format!(
            "--at and --cluster need s3://BUCKET/PREFIX or the directory of `backup follow`, and {} is neither",
            source.file.display()
        )));
    }
    Ok(None)
}

/// The backup is good whether or not the cluster learns of it.
async fn confirm(target: Target) {
    let call = async {
        let client = target.client().await?;
        let request = ConfirmBackupRequest {};
        match Box::pin(client.query::<()>(SERVICE, "Confirm", &request)).await {
            // A node of an earlier release.
            Err(error) if error.code() == Some(tonic::Code::Unimplemented) => Ok(()),
            result => Ok::<_, Failure>(result?),
        }
    };
    let error = match tokio::time::timeout(CONFIRM_TIMEOUT, call).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "it did not respond".to_owned(),
    };
    logging::plain_line(&format!(
        "warning: the backup is stored, but the cluster has not recorded its time: {}",
        escape::text(&error)
    ));
}

async fn of_api(settings: &Settings) -> Result<StateStream, Failure> {
    let address = settings.address(API_PORT).map_err(|error| match error {
        api::Error::Missing { .. } => api::Error::Missing {
            what: "a node",
            how: "--data DIR for one that runs on this machine, else --endpoint HOST:PORT, MAINSTAY_ENDPOINT or a profile",
        },
        other => other,
    })?;
    Ok(StateStream {
        parts: ApiClient::connect(settings)?.backup().await?,
        from: address.to_string(),
    })
}

fn show_created(
    made: &CreatedBackup,
    file_bytes: u64,
    started: Instant,
    printer: &Printer,
) -> Result<(), Failure> {
    for warning in &made.warnings {
        let warning = escape::text(warning);
        logging::plain_line(&format!("warning: the backup is incomplete: {warning}"));
    }
    let seconds = started.elapsed().as_secs_f64();
    let description = &made.description;
    let (cluster, size) = (&description.cluster_id, size::text(made.state_bytes as f64));
    let Some(file) = &made.file else {
        // Standard output may carry the backup itself, also under a name such as /dev/stdout.
        logging::plain_line(&format!(
            "saved the state of cluster {cluster}: {size} in {seconds:.1} s"
        ));
        return Ok(());
    };
    let file = file.display().to_string();
    let packed = size::text(file_bytes as f64);
    let mut text = format!(
        "{file}\ncluster {cluster} as of {}: {size}, {packed} in the file, in {seconds:.1} s\n",
        description.made_at
    );
    let removed = Vec::from_iter(made.removed.iter().map(|path| path.display().to_string()));
    text.extend(removed.iter().map(|path| format!("removed {path}\n")));
    let value = record!(description =>
        file = file, cluster_id, made_at, index, state_bytes = made.state_bytes, file_bytes = file_bytes, removed = removed,
    );
    Ok(printer.report(value, &text)?)
}

fn show_stored(
    backups: &[StoredBackup],
    ranges: &[(String, TimeRange)],
    printer: &Printer,
) -> Result<(), Failure> {
    let line = |backup: &StoredBackup| {
        let (file, size) = (backup.file.display(), size::text(backup.file_bytes as f64));
        let line = match &backup.description {
            Ok(found) => format!(
                "{file}  {}  {size}  cluster {}",
                found.made_at, found.cluster_id
            ),
            Err(why) => format!("{file}  cannot be read: {why}"),
        };
        escape::text(&line) + "\n"
    };
    let files = backups.iter().map(|backup| {
        let found = backup.description.as_ref().ok();
        record!(backup =>
            file = backup.file.display().to_string(), cluster_id = found.map(|found| &found.cluster_id),
            made_at = found.map(|found| &found.made_at), file_bytes, error = backup.description.as_ref().err(),
        )
    });
    let times = ranges.iter().map(|(cluster_id, range)| {
        record!(
            cluster_id = cluster_id,
            from = range.from.rfc3339(),
            until = range.until.rfc3339(),
            standalone = range.is_standalone
        )
    });
    let text = backups
        .iter()
        .map(line)
        .chain(ranges.iter().map(range_line));
    Ok(printer.report(
        Value::List(files.chain(times).collect()),
        &text.collect::<String>(),
    )?)
}

fn range_line((cluster_id, range): &(String, TimeRange)) -> String {
    let (from, until) = (range.from.rfc3339(), range.until.rfc3339());
    match (range.is_standalone, from == until) {
        (true, _) => format!(
            "cluster {cluster_id}  only {from}: a full backup that no log continues, as with data groups\n"
        ),
        (false, true) => format!("cluster {cluster_id}  only {from}\n"),
        (false, false) => format!("cluster {cluster_id}  from {from} until {until}\n"),
    }
}

fn show_verified(
    loaded: &BackupSummary,
    is_replay_checked: bool,
    printer: &Printer,
) -> Result<(), Failure> {
    let (mut value, mut text) = (value(loaded), summary(loaded));
    if let Value::Map(fields) = &mut value {
        fields.push(("replay_checked".to_owned(), Value::Bool(is_replay_checked)));
    }
    if is_replay_checked {
        text += "the previous base and the log give the same state as the last base\n";
    }
    Ok(printer.report(value, &text)?)
}

fn show_restored(restored: &RestoredBackup, data: &Path, printer: &Printer) -> Result<(), Failure> {
    let mut value = value(&restored.loaded);
    if let Value::Map(fields) = &mut value {
        let id = restored.cluster_id.as_str();
        fields.insert(0, ("new_cluster_id".to_owned(), id.into()));
    }
    let text = format!(
        "{}restored to {} as the first node of cluster {}\n\n\
         Next: start this node. In a cluster, then start the others with empty data directories. They join, and get all data.\n",
        summary(&restored.loaded),
        data.display(),
        restored.cluster_id
    );
    Ok(printer.report(value, &text)?)
}

/// On standard error, so that it is seen in every output format.
fn note_paused(restored: &RestoredBackup) {
    if restored.active_integrations.is_empty() {
        return;
    }
    let mut text = String::from(
        "note: these integrations are paused until you run `mainstay integration resume --all`:",
    );
    for integration in &restored.active_integrations {
        let name = escape::text(&integration.settings.name);
        text += &format!("\n  {}  {name}", integration.id);
    }
    logging::plain_line(&text);
}

fn summary(loaded: &BackupSummary) -> String {
    let description = &loaded.description;
    format!(
        "cluster {} as of {}: {} registries, devices, brokers and users, {} persistent sessions with {} \
         queued messages, {} retained messages, {} shared subscription groups, {} spooled \
         messages of groups and integrations{}\n",
        description.cluster_id,
        description.made_at,
        loaded.resources,
        loaded.sessions,
        loaded.queued_messages,
        loaded.retained_messages,
        loaded.groups,
        loaded.spooled_messages,
        of_streams(loaded.stream_messages)
    )
}

/// The end of a summary; empty without history, as before there were streams.
pub(super) fn of_streams(messages: u64) -> String {
    match messages {
        0 => String::new(),
        _ => format!(", {messages} messages of streams"),
    }
}

fn value(loaded: &BackupSummary) -> Value {
    let description = &loaded.description;
    record!(loaded =>
        cluster_id = description.cluster_id, made_at = description.made_at, index = description.index,
        resources, sessions, queued_messages, retained_messages, groups, spooled_messages, stream_messages,
    )
}
