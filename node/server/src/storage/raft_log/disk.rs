//! Access to one folder and its files: two small traits, and the real disk behind them.
//!
//! Everything in `raft_log` reaches the disk through these, so that a test can lose or tear what was
//! not synced. A method does one system call's work and promises nothing about durability before
//! the matching `sync`: a file's sync covers its bytes, a folder's sync covers its names.

use std::fmt::Debug;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{error::Error, units::ByteCount};

/// Bytes of a disk that everything but the log leaves free: the log needs some to get smaller.
pub(crate) const LEAVE_FREE: ByteCount = ByteCount::mib(4);

/// One folder. Names are plain file names, without a separator.
pub trait Folder: Debug + Send + Sync + 'static {
    /// Returns how messages call the file of this name.
    fn path(&self, name: &str) -> String;
    /// Lists the names in the folder, in no order.
    fn names(&self) -> io::Result<Vec<String>>;
    /// Makes an empty file, or empties the one that has the name.
    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>>;
    /// Gives a file another name, replacing the file that had it.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes the names durable.
    fn sync(&self) -> io::Result<()>;
    /// Returns how much room the file system has.
    fn room(&self) -> io::Result<DiskSpace>;

    /// Reads a small file as a whole.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = self.open(name)?;
        let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Replaces a small file atomically; the new content is durable at the return.
    ///
    /// Not `mainstay_files::atomic`: the crash tests and the Raft simulation must be able to interrupt each step.
    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let part = format!("{name}.part");
        let file = self.create(&part)?;
        file.write_at(bytes, 0)?;
        file.sync()?;
        self.rename(&part, name)?;
        self.sync()
    }

    /// How long the next sync of the log takes in the simulation.
    #[cfg(test)]
    fn simulated_sync_time(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }
}

/// How much room a file system has for this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that can still be written.
    pub free: ByteCount,
    /// Bytes of the whole file system.
    pub total: ByteCount,
}

impl DiskSpace {
    /// Asks the file system of a folder.
    ///
    /// # Errors
    /// What the operating system said.
    pub fn of(folder: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(folder)?;
        let bytes = |blocks: u64| ByteCount(blocks.saturating_mul(found.f_frsize));
        Ok(Self {
            free: bytes(found.f_bavail),
            total: bytes(found.f_blocks),
        })
    }
}

pub trait LogFile: Debug + Send + Sync + 'static {
    /// Returns the size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Reads at an offset until the buffer is full or the file ends; returns the bytes read.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all bytes at an offset; a file grows if it must.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes the bytes written so far durable, and the size with them.
    fn sync(&self) -> io::Result<()>;
}

/// A folder of the real file system.
#[derive(Debug)]
pub(crate) struct DiskFolder {
    path: PathBuf,
    /// Held open for the syncs: they must not fail because the process has too many files open.
    folder: fs::File,
}

impl DiskFolder {
    /// Opens a folder, made with mode 0700 if it is not there.
    ///
    /// Every folder that had to be made is made durable by a sync of its parent: without it a
    /// power cut takes the whole log along with the folder's name.
    ///
    /// # Errors
    /// `Error::Io` when a folder cannot be made or opened, or its parent cannot be synced.
    pub(crate) fn open(path: &Path) -> Result<Self, Error> {
        make_durable(path)?;
        let folder = fs::File::open(path);
        Ok(Self {
            path: path.to_path_buf(),
            folder: folder.map_err(Error::io("open directory", &path.to_string_lossy()))?,
        })
    }
}

fn make_durable(path: &Path) -> Result<(), Error> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    make_durable(parent)?;
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        made => made.map_err(Error::io("create directory", &path.to_string_lossy()))?,
    }
    sync_folder(parent).map_err(Error::io("sync directory", &parent.to_string_lossy()))
}

fn sync_folder(path: &Path) -> io::Result<()> {
    fs::File::open(path)?.sync_all()
}

impl Folder for DiskFolder {
    fn path(&self, name: &str) -> String {
        self.path.join(name).to_string_lossy().into_owned()
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            // A name that is not UTF-8 is none of ours.
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.path.join(name))?;
        Ok(Arc::new(DiskFile { file }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn LogFile>> {
        let file = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .open(self.path.join(name))?;
        Ok(Arc::new(DiskFile { file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync(&self) -> io::Result<()> {
        self.folder.sync_all()
    }

    fn room(&self) -> io::Result<DiskSpace> {
        DiskSpace::of(&self.path)
    }

    // Needs no permission to write.
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path.join(name))
    }
}

#[derive(Debug)]
struct DiskFile {
    file: fs::File,
}

impl LogFile for DiskFile {
    fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buffer.len() {
            match self.file.read_at(&mut buffer[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
