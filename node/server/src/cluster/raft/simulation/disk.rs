//! The disk of a simulated machine: four [`FakeDisk`] directories, as one process at a time sees them.

use std::{
    io,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use super::{
    checker::Promises,
    pick,
    process::{Directory, Process},
    random,
};
use crate::{
    cluster::raft::data_directory::DataDirectory,
    storage::raft_log::{
        ByteCount, DiskSpace, Folder, LogFile, Options,
        fake_disk::{FakeDisk, RandomNumbers, TornWrite},
    },
};

/// The time of one sync in milliseconds; a fault changes it while a process runs.
pub(super) type SyncTime = Arc<Mutex<Range<u64>>>;

#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) root: FakeDisk,
    pub(super) log: FakeDisk,
    pub(super) snapshots: FakeDisk,
    pub(super) spools: FakeDisk,
    pub(super) promises: Arc<Mutex<Promises>>,
}

impl Disk {
    /// An atomic copy, as a snapshot of the volume gives.
    pub(super) fn copy(&self) -> Self {
        Self {
            root: self.root.copy(),
            log: self.log.copy(),
            snapshots: self.snapshots.copy(),
            spools: self.spools.copy(),
            promises: Arc::new(Mutex::new(*self.promises.lock().unwrap())),
        }
    }

    /// Loses or tears what was not synced.
    pub(super) fn cut_power(&mut self) {
        let tear = pick(&[TornWrite::Sectors, TornWrite::Prefix, TornWrite::LoseAll]).unwrap();
        let mut dice = RandomNumbers(random(0..u64::MAX));
        for directory in [
            &mut self.root,
            &mut self.log,
            &mut self.snapshots,
            &mut self.spools,
        ] {
            *directory = FakeDisk::power_cut(&directory.events(), tear, &mut dice);
        }
    }

    pub(super) fn mount(&self, process: &Arc<Process>, sync_time: &SyncTime) -> DataDirectory {
        let mount = |files: &FakeDisk, directory| -> Arc<dyn Folder> {
            Arc::new(Mounted {
                inner: files.clone(),
                directory,
                process: Arc::clone(process),
                sync_time: Arc::clone(sync_time),
            })
        };
        DataDirectory {
            root: mount(&self.root, Directory::Root),
            log: mount(&self.log, Directory::Log),
            snapshots: mount(&self.snapshots, Directory::Snapshots),
            spools: mount(&self.spools, Directory::Spools),
            // Small, so that a run rolls and recycles segments and reads entries from files.
            options: Options {
                segment_size: ByteCount::kib(8),
                tail: ByteCount::kib(1),
                ..Options::default()
            },
        }
    }
}

/// A directory or a file, as one process sees it.
#[derive(Debug)]
struct Mounted<T> {
    inner: T,
    directory: Directory,
    process: Arc<Process>,
    sync_time: SyncTime,
}

impl<T> Mounted<T> {
    fn to_read(&self) -> io::Result<&T> {
        self.process.before_read().map(|()| &self.inner)
    }

    fn to_change(&self) -> io::Result<&T> {
        self.process
            .before_change(self.directory)
            .map(|()| &self.inner)
    }

    fn file(&self, inner: Arc<dyn LogFile>) -> Arc<dyn LogFile> {
        Arc::new(Mounted {
            inner,
            directory: self.directory,
            process: Arc::clone(&self.process),
            sync_time: Arc::clone(&self.sync_time),
        })
    }
}

impl Folder for Mounted<FakeDisk> {
    fn path(&self, name: &str) -> String {
        format!("n{}/{:?}/{name}", self.process.host, self.directory)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.to_read()?.names()
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        Ok(self.file(self.to_change()?.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        Ok(self.file(self.to_read()?.open(name)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.to_change()?.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.to_change()?.remove(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.to_change()?.sync()
    }

    fn room(&self) -> io::Result<DiskSpace> {
        self.to_read()?.room()
    }

    fn simulated_sync_time(&self) -> Duration {
        Duration::from_millis(random(self.sync_time.lock().unwrap().clone()))
    }
}

impl LogFile for Mounted<Arc<dyn LogFile>> {
    fn size(&self) -> io::Result<u64> {
        self.to_read()?.size()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.to_read()?.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.to_change()?.write_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.to_change()?.sync()
    }
}
