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
use tokio::runtime;

use super::{
    Error,
    folder::{self, LOST_AND_FOUND, Owner},
};
use crate::{
    cluster::raft::Restore,
    commands::serve::DataLock,
    runtime::random,
    storage::{
        backup_file::{self, BackupReader, Description, StateHasher},
        spools::{self, ChunkStore},
    },
};

/// What a backup holds.
#[derive(Debug)]
pub struct BackupSummary {
    pub description: Description,
    pub resources: usize,
    pub sessions: usize,
    /// In the queues of these sessions; one that waits for several counts for each.
    pub queued_messages: u64,
    pub retained_messages: usize,
    pub groups: u64,
    /// The backlog of these groups.
    pub spooled_messages: u64,
    #[doc(hidden)]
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
pub struct RestoredBackup {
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
pub fn verify(file: &Path, runtime: &runtime::Handle) -> Result<BackupSummary, Error> {
    let mut backup = Backup::open(file)?;
    let name = random::text(12).map_err(Error::file("choose a directory name in", "/tmp"))?;
    let folder = RemovedAtEnd(std::env::temp_dir().join(format!("mainstay-verify-{name}")));
    create(&folder.0)?;
    let (mut contents, _tasks) = folder::contents(&folder.0, runtime)?;
    let path = folder.0.join(spools::DIRECTORY);
    let failed = |error| Error::file("store spool files in", &path)(io::Error::from(error));
    let chunks = ChunkStore::on_disk(&path).map_err(failed)?;
    let state = Replica::read_backup_from(
        || backup.next(),
        |message| {
            contents.add(message);
            Ok(contents.relieve_blocking()?)
        },
        |chunk| chunks.keep(chunk).map(drop).map_err(failed),
    );
    let state = state.map_err(|error| backup.diagnose(error))?;
    backup.compare(&state)?;
    Ok(BackupSummary::new(
        backup.reader.description().clone(),
        &state,
    ))
}

/// Makes an empty data folder that of the first node of a new cluster with the state of a backup.
///
/// # Errors
/// If the folder holds something or is in use, or the backup is not whole.
pub fn restore(
    file: &Path,
    data: &Path,
    runtime: &runtime::Handle,
) -> Result<RestoredBackup, Error> {
    restore_with(file, data, runtime, |_| {})
}

/// As [`restore`], and pauses all integrations, so that a copy of a cluster does not reach its targets.
///
/// # Errors
/// As [`restore`].
pub fn restore_paused(
    file: &Path,
    data: &Path,
    runtime: &runtime::Handle,
) -> Result<RestoredBackup, Error> {
    restore_with(file, data, runtime, Restore::pause_integrations)
}

fn restore_with(
    file: &Path,
    data: &Path,
    runtime: &runtime::Handle,
    prepare: fn(&mut Restore),
) -> Result<RestoredBackup, Error> {
    let mut backup = Backup::open(file)?;
    create(data)?;
    if !Restore::is_unfinished(data) && !is_empty(data)? {
        let path = data.to_owned();
        return Err(Error::NotEmpty { path });
    }
    let lock = DataLock::acquire(data, Duration::ZERO, |_| {})?;
    let mut restore = Restore::begin(data)?;
    prepare(&mut restore);
    let (mut contents, tasks) = folder::contents(data, runtime)?;
    let index = Index(backup.reader.description().index);
    let state = restore.write(index, || backup.next(), &mut contents);
    let state = state.map_err(|error| backup.diagnose(error))?;
    backup.compare(&state)?;
    let loaded = BackupSummary::new(backup.reader.description().clone(), &state);
    let integrations = state.integrations().iter().map(|(one, _)| one);
    let active_integrations = integrations.filter(|one| !one.is_paused).cloned().collect();
    drop((state, contents));
    folder::remove_contents(data, &tasks, runtime)?;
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

struct Backup {
    path: PathBuf,
    reader: BackupReader<Box<dyn Read>>,
}

impl Backup {
    fn open(path: &Path) -> Result<Self, Error> {
        let (path, file): (PathBuf, Box<dyn Read>) = if path == Path::new("-") {
            ("standard input".into(), Box::new(io::stdin()))
        } else {
            let file = File::open(path).map_err(Error::file("open", path))?;
            (path.to_owned(), Box::new(file))
        };
        let reader = BackupReader::open(file).map_err(|source| Error::Backup {
            path: path.clone(),
            source,
        })?;
        Ok(Self { path, reader })
    }

    fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        self.reader.next_chunk().map_err(|source| Error::Backup {
            path: self.path.clone(),
            source,
        })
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

    /// Whether writing the state gives the bytes that were read.
    fn compare(&mut self, state: &Replica) -> Result<(), Error> {
        let mut digest = StateHasher::default();
        state
            .write_backup_to(&mut digest)
            .map_err(Error::file("read the state of", &self.path))?;
        if self.reader.digest().is_some_and(|saved| digest.is(saved)) {
            return Ok(());
        }
        let path = self.path.clone();
        Err(Error::OtherState { path })
    }
}

/// Makes a folder that only its owner can read, unless it is there.
fn create(folder: &Path) -> Result<(), Error> {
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
