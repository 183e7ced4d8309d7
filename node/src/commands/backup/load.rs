//! `mainstay backup verify` and `restore`: both load the state, and compare it with what was saved.

use std::{
    fs::{self, File},
    io::{self, Read},
    iter,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mainstay_core::{
    ids::Index,
    state::{
        integrations::Integration,
        replica::{self, Replica},
    },
};
use mainstay_server::{
    cluster::raft::{Replay, Restore},
    runtime::random,
    storage::{
        backup_file::{self, BackupReader, Description, StateDigest, StateHasher},
        queued_messages::ContentCache,
    },
};
use tokio::{
    runtime,
    signal::unix::{SignalKind, signal},
};

use super::{
    Error,
    encryption::Keys,
    folder::{self, LOST_AND_FOUND, Owner},
    progress::Progress,
};
use crate::commands::serve::DataLock;

/// What a backup holds.
#[derive(Debug)]
pub(crate) struct BackupSummary {
    pub description: Description,
    pub resources: usize,
    pub sessions: usize,
    /// In the queues of these sessions; one that waits for several counts for each.
    pub queued_messages: u64,
    pub retained_messages: usize,
    pub groups: u64,
    /// The backlog of these groups.
    pub spooled_messages: u64,
    pub stream_messages: u64,
}

impl BackupSummary {
    fn new(description: Description, state: &Replica) -> Self {
        Self {
            description,
            resources: state.catalog().iter().count(),
            sessions: state.persistent_sessions().len(),
            queued_messages: state.persistent_sessions().counts().present(),
            retained_messages: state.retained_count(),
            groups: state.groups().counts().groups,
            spooled_messages: state.spools().backlog().messages,
            stream_messages: state.stream_messages(),
        }
    }
}

/// What was made of a backup.
#[derive(Debug)]
pub(crate) struct RestoredBackup {
    pub loaded: BackupSummary,
    /// The ID of the new cluster.
    pub cluster_id: String,
    /// The integrations that are not paused in the backup.
    pub active_integrations: Vec<Arc<Integration>>,
}

/// Loads a backup and throws it away again. Spool chunks and most queued messages go to a temporary directory meanwhile.
///
/// # Errors
/// If it is not whole, or not what was saved.
pub(crate) fn verify(
    file: &Path,
    keys: &Keys,
    runtime: &runtime::Handle,
) -> Result<BackupSummary, Error> {
    verify_with(&mut Backup::open(file, keys)?, runtime, &|_| Ok(()))
}

fn verify_prefix() -> String {
    format!("mainstay-verify-{}-", std::process::id())
}

/// Makes SIGINT and SIGTERM remove this process's temporary directories, which hold decrypted messages, before they end it.
pub(crate) fn clean_up_on_signal(runtime: &runtime::Handle) -> io::Result<()> {
    let _entered = runtime.enter();
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let mut signal = signal(kind)?;
        runtime.spawn(async move {
            signal.recv().await;
            for entry in fs::read_dir(std::env::temp_dir())
                .into_iter()
                .flatten()
                .flatten()
            {
                if entry
                    .file_name()
                    .to_string_lossy()
                    .starts_with(&verify_prefix())
                {
                    // Renamed first, so that no further file is created in it.
                    let removed = entry.path().with_extension("removed");
                    let _ = fs::rename(entry.path(), &removed)
                        .and_then(|()| fs::remove_dir_all(removed));
                }
            }
            std::process::exit(128 + kind.as_raw_value());
        });
    }
    Ok(())
}

/// What is done with the state of a backup once it is loaded, such as applying later entries.
pub(super) type Advance<'a> = &'a dyn Fn(&mut Replay<'_>) -> Result<(), Error>;

pub(super) fn verify_with(
    backup: &mut Backup<'_>,
    runtime: &runtime::Handle,
    advance: Advance<'_>,
) -> Result<BackupSummary, Error> {
    let name = random::text(12).map_err(Error::file("choose a directory name in", "/tmp"))?;
    let folder = RemovedAtEnd(std::env::temp_dir().join(verify_prefix() + &name));
    create_directory(&folder.0)?;
    let (mut contents, _tasks) = folder::contents(&folder.0, runtime)?;
    let mut replay = backup.load(&folder.0, &mut contents)?;
    advance(&mut replay)?;
    Ok(BackupSummary::new(
        backup.description().clone(),
        replay.state(),
    ))
}

/// Restores a backup into an empty data directory, as the first node of a new cluster. With `pauses`, all integrations are paused,
/// so that a copy of a cluster does not reach its targets.
///
/// # Errors
/// If the directory is not empty or is in use, or the backup is incomplete.
pub(crate) fn restore(
    file: &Path,
    keys: &Keys,
    data: &Path,
    pauses: bool,
    runtime: &runtime::Handle,
) -> Result<RestoredBackup, Error> {
    restore_with(
        &mut Backup::open(file, keys)?,
        data,
        runtime,
        pauses,
        &|_| Ok(()),
    )
}

/// Marks an empty data directory, so that no node starts in it until a restore has finished.
pub(super) fn begin_restore(data: &Path) -> Result<(Restore, DataLock), Error> {
    create_directory(data)?;
    if !Restore::is_unfinished(data) && !is_empty(data)? {
        let path = data.to_owned();
        return Err(Error::NotEmpty { path });
    }
    let lock = DataLock::acquire(data, Duration::ZERO, |_| {})?;
    Ok((Restore::begin(data)?, lock))
}

pub(super) fn restore_with(
    backup: &mut Backup<'_>,
    data: &Path,
    runtime: &runtime::Handle,
    pauses_integrations: bool,
    advance: Advance<'_>,
) -> Result<RestoredBackup, Error> {
    let (mut restore, lock) = begin_restore(data)?;
    if pauses_integrations {
        restore.pause_integrations();
    }
    let (mut contents, tasks) = folder::contents(data, runtime)?;
    let stored = backup.load(data, &mut contents).and_then(|mut replay| {
        advance(&mut replay)?;
        restore.store(&replay)?;
        let integrations = replay.state().integrations().iter().map(|(one, _)| one);
        let active = integrations.filter(|one| !one.is_paused).cloned().collect();
        Ok((
            BackupSummary::new(backup.description().clone(), replay.state()),
            active,
        ))
    });
    drop(contents);
    // Also after a failure, since another attempt may follow.
    let removed = folder::remove_contents(data, &tasks, runtime);
    let (loaded, active_integrations) = stored?;
    removed?;
    let cluster = restore.found()?;
    Owner::of(&data.join("."))?.take_all_in(data)?;
    restore.finish()?;
    drop(lock);
    Ok(RestoredBackup {
        loaded,
        cluster_id: cluster.as_str().to_owned(),
        active_integrations,
    })
}

pub(super) struct Backup<'a> {
    path: PathBuf,
    reader: BackupReader<Box<dyn Read + 'a>>,
}

impl<'a> Backup<'a> {
    fn open(path: &Path, keys: &Keys) -> Result<Self, Error> {
        if path == Path::new("-") {
            return Self::read("standard input".into(), Box::new(io::stdin()), keys, None);
        }
        let file = File::open(path).map_err(Error::file("open", path))?;
        let bytes = file
            .metadata()
            .ok()
            .filter(fs::Metadata::is_file)
            .map(|found| found.len());
        Self::read(path.to_owned(), Box::new(file), keys, bytes)
    }

    /// Reads the description. `bytes` is the size of the source.
    pub(super) fn read(
        path: PathBuf,
        source: Box<dyn Read + 'a>,
        keys: &Keys,
        bytes: Option<u64>,
    ) -> Result<Self, Error> {
        let source = Progress::new("reading the state", bytes).watch(source);
        let source = keys.decrypt(source).map_err(Error::unreadable(&path))?;
        let reader = BackupReader::open(source).map_err(Error::of_backup(&path))?;
        Ok(Self { path, reader })
    }

    pub(super) fn description(&self) -> &Description {
        self.reader.description()
    }

    /// Of the state, once it is loaded.
    pub(super) fn digest(&self) -> Option<StateDigest> {
        self.reader.digest().copied()
    }

    /// Reads it to its end, where the checksums are.
    pub(super) fn check(mut self) -> Result<(), Error> {
        while self.next()?.is_some() {}
        Ok(())
    }

    /// Loads the state, and checks that writing it gives the bytes that were read.
    fn load<'c>(
        &mut self,
        directory: &Path,
        contents: &'c mut ContentCache,
    ) -> Result<Replay<'c>, Error> {
        let index = Index(self.description().index);
        let replay = Replay::load(directory, index, || self.next(), contents);
        let replay = replay.map_err(|error| self.diagnose(error))?;
        if Some(digest_of(replay.state(), &self.path)?) != self.digest() {
            let path = self.path.clone();
            return Err(Error::OtherState { path });
        }
        Ok(replay)
    }

    fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        self.reader
            .next_chunk()
            .map_err(Error::of_backup(&self.path))
    }

    /// The reason why the state could not be loaded. The checksums come last in the file, so damage often shows first as an error
    /// of the decoder, which would suggest a binary that is too old.
    fn diagnose(&mut self, error: Error) -> Error {
        let Error::State(decoding) = &error else {
            return error;
        };
        if let Some(damage) = iter::from_fn(|| self.next().transpose()).find_map(Result::err) {
            return damage;
        }
        if let replica::Error::UnknownLevel { .. } | replica::Error::SnapshotVersion { .. } =
            decoding
        {
            return error;
        }
        let what = decoding.to_string();
        Error::Backup {
            path: self.path.clone(),
            source: backup_file::Error::Damaged { what },
        }
    }
}

/// `path` is where the state came from.
pub(super) fn digest_of(state: &Replica, path: &Path) -> Result<StateDigest, Error> {
    let mut digest = StateHasher::default();
    let written = state.write_backup_to(&mut digest);
    written.map_err(Error::file("read the state of", path))?;
    Ok(digest.finish())
}

/// Makes a folder that only its owner can read, unless it is there.
fn create_directory(folder: &Path) -> Result<(), Error> {
    let mut builder = fs::DirBuilder::new();
    let made = builder.recursive(true).mode(0o700).create(folder);
    made.map_err(Error::file("create", folder))
}

fn is_empty(folder: &Path) -> Result<bool, Error> {
    let mut entries = fs::read_dir(folder).map_err(Error::file("list", folder))?;
    Ok(entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == LOST_AND_FOUND)))
}

struct RemovedAtEnd(PathBuf);

impl Drop for RemovedAtEnd {
    fn drop(&mut self) {
        // It lies in the folder for temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}
