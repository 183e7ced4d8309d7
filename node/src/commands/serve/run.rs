//! Runs the node of a configuration in this process.

use std::{
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_server::{
    config::Config,
    runtime::tasks::lower_priority,
    storage::{queued_messages, raft_log},
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};

use super::{Options, lock, service_manager::ServiceManager};
use crate::commands::serve::{
    DataLock, Error, FileProblems,
    signals::Signals,
    start::{Runtimes, start},
};

/// Threads of the runtime for other nodes (consensus, control, calls and opening links). A second one would be woken for every
/// log entry, several times. Long work uses `block_in_place`, so that heartbeats go on.
const RAFT_THREADS: usize = 1;
/// Each has a runtime of its own: the tasks of a Kafka client wake each other for every record, which costs more across threads.
const INTEGRATION_THREADS: usize = 4;

/// Runs the node of a configuration until it is told to end, and drains it.
///
/// # Errors
/// If the node cannot start, or a part of it failed that it cannot go on without.
#[expect(
    clippy::needless_pass_by_value,
    reason = "the caller has no use for it afterwards"
)]
pub(crate) fn run(config: Config, options: Options, signals: Signals) -> Result<(), Error> {
    if let Some(key) = config.missing_to_serve().first() {
        return Err(Error::Missing { key });
    }
    let files = FileProblems::of(&config);
    let refused = [files.unreadable, files.unusable].concat();
    if !refused.is_empty() {
        return Err(Error::Files(refused));
    }
    for doubt in files.doubtful {
        tracing::warn!("{doubt}");
    }
    if !config.node.core_dumps {
        disable_core_dumps();
    }
    let data = prepare_data(&config.node.data)?;
    let manager = ServiceManager::from_environment();
    let _lock = DataLock::acquire(&data, lock::PATIENCE, |holder| {
        tracing::warn!(data = %data.display(), "waiting for {holder} to release the data directory");
        manager.status(&format!(
            "waiting for {holder} to release the data directory"
        ));
    })?;
    manager.status("loading data");
    let folder = |name| data.join(name);
    remove_contents_of_commands(&folder(queued_messages::FOLDER_OF_COMMANDS));
    raft_log::wait_for_room(&folder("log"), &folder("snapshots"), &[&folder("contents")]).map_err(
        |source| Error::Data {
            path: data.clone(),
            source,
        },
    )?;
    if config.kubernetes.stateful_set.is_some() {
        // A pod that is one too many has to leave the cluster, also if it is told to end while it starts.
        signals.hold_end();
    }
    let general = build_runtime("general", |builder| builder)?;
    let raft_runtime = build_runtime("raft", |builder| builder.worker_threads(RAFT_THREADS))?;
    // At an equal priority, the handshakes of a reconnect storm delay lease renewals until nodes close their connected clients too.
    let logins = build_runtime("login", |builder| builder.on_thread_start(lower_priority))?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let integrations = (0..cores.min(INTEGRATION_THREADS))
        .map(|_| build_runtime("integrations", |builder| builder.worker_threads(1)));
    let integrations = integrations.collect::<Result<Vec<_>, _>>()?;
    let runtimes = Runtimes {
        raft: raft_runtime.handle().clone(),
        logins: logins.handle().clone(),
        integrations: integrations.iter().map(Runtime::handle).cloned().collect(),
    };
    let outcome = general.block_on(async {
        let mut node = start(&config, &data, runtimes, &signals).await?;
        node.run(options, signals, &manager).await
    });
    // What still waits on a socket or the disk is not waited for: everything that was promised is synced.
    for runtime in integrations.into_iter().chain([logins]) {
        runtime.shutdown_background();
    }
    general.shutdown_timeout(Duration::from_millis(100));
    raft_runtime.shutdown_timeout(Duration::from_millis(500));
    outcome
}

/// A limit of one byte, because Linux ignores 0 when it pipes dumps to a program such as apport.
fn disable_core_dumps() {
    let maximum = getrlimit(Resource::Core).maximum;
    let current = Some(maximum.map_or(1, |bytes| bytes.min(1)));
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current, maximum }) {
        tracing::warn!(%error, "cannot disable core dumps");
    }
}

/// An interrupted recovery leaves them, and they can be large.
fn remove_contents_of_commands(folder: &Path) {
    if let Err(error) = std::fs::remove_dir_all(folder)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(folder = %folder.display(), %error, "cannot remove the files left by an interrupted command; remove them manually");
    }
}

fn prepare_data(path: &Path) -> Result<PathBuf, Error> {
    let data_error = |source| Error::Data {
        path: path.to_owned(),
        source,
    };
    // What is made here is the owner's alone: it holds hashes, keys and the local socket.
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(data_error)?;
    path.canonicalize().map_err(data_error)
}

/// By default it has a thread per core.
fn build_runtime(
    what: &'static str,
    configure: impl FnOnce(&mut Builder) -> &mut Builder,
) -> Result<Runtime, Error> {
    configure(Builder::new_multi_thread().thread_name(what).enable_all())
        .build()
        .map_err(|source| Error::Start { what, source })
}
