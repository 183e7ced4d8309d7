//! Atomic file writes: a temporary file beside the target, then a rename.
//!
//! A reader sees the old contents or the new ones, also after a kill. A failed write leaves no temporary file, and one that
//! a killed process left is replaced by the next write. The caller ensures that a temporary name has one writer at a time.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;
/// The mode of an ordinary file, before the umask.
pub const PUBLIC: u32 = 0o666;

/// Whether a write survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file and its directory are synced before the write returns.
    Synced,
    /// Nothing is synced: after a power failure the file may be old, empty or incomplete.
    Unsynced,
}

/// Creates or replaces the file at `path`, by way of `PATH.part`. A symbolic link at `path` is replaced, not followed.
///
/// # Errors
/// Those of the file system. The file is unchanged, unless only the final sync of the directory failed.
pub fn write(
    path: &Path,
    contents: impl AsRef<[u8]>,
    mode: u32,
    durability: Durability,
) -> io::Result<()> {
    let file = AtomicFile::create(path, mode)?;
    file.as_file().write_all(contents.as_ref())?;
    file.commit(durability).map(drop)
}

/// A file that is written in pieces and gets its name on [`commit`](Self::commit). Dropping it discards what was written.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    path: PathBuf,
    temporary: Temporary,
}

impl AtomicFile {
    /// Starts a file with the temporary name `PATH.part`.
    ///
    /// # Errors
    /// If the temporary file cannot be created.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        Self::create_via(path, &path.with_added_extension("part"), mode)
    }

    /// Starts a file with a temporary name of the caller's choice, which must be in the same directory.
    ///
    /// # Errors
    /// If the temporary file cannot be created.
    pub fn create_via(path: &Path, temporary: &Path, mode: u32) -> io::Result<Self> {
        // A leftover would keep its own mode. If it cannot be removed, creating the file fails.
        let _ = fs::remove_file(temporary);
        let mut options = OpenOptions::new();
        options.write(true).create_new(true).mode(mode);
        Ok(Self {
            file: options.open(temporary)?,
            path: path.to_owned(),
            temporary: Temporary(Some(temporary.to_owned())),
        })
    }

    /// The temporary file, for writing through a shared reference.
    pub fn as_file(&self) -> &File {
        &self.file
    }

    /// Renames the file to its target and returns it, still open for writing.
    ///
    /// # Errors
    /// As [`write()`].
    pub fn commit(mut self, durability: Durability) -> io::Result<File> {
        if durability == Durability::Unsynced {
            self.temporary.rename(&self.path)?;
            return Ok(self.file);
        }
        self.file.sync_all()?;
        self.temporary.rename(&self.path)?;
        let directory = self.path.parent().filter(|parent| *parent != Path::new(""));
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
        Ok(self.file)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// The name of a file that is removed unless it was renamed.
#[derive(Debug)]
struct Temporary(Option<PathBuf>);

impl Temporary {
    fn rename(&mut self, to: &Path) -> io::Result<()> {
        if let Some(from) = &self.0 {
            fs::rename(from, to)?;
        }
        self.0 = None;
        Ok(())
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // The caller reports the failure that led here.
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use tempfile::TempDir;

    use super::*;

    fn names(directory: &TempDir) -> Vec<String> {
        let entries = fs::read_dir(directory.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.collect()
    }

    #[test]
    fn a_file_is_created_and_replaced() {
        for durability in [Durability::Synced, Durability::Unsynced] {
            let directory = TempDir::new().unwrap();
            let path = directory.path().join("a.txt");
            for contents in ["the first", "second"] {
                write(&path, contents, PUBLIC, durability).unwrap();
                assert_eq!(fs::read_to_string(&path).unwrap(), contents);
                assert_eq!(names(&directory), ["a.txt"]);
            }
        }
    }

    #[test]
    fn the_old_contents_stay_until_the_commit() {
        let directory = TempDir::new().unwrap();
        let path = directory.path().join("a");
        fs::write(&path, "old").unwrap();
        let start = || {
            let mut file = AtomicFile::create(&path, PUBLIC).unwrap();
            file.write_all(b"new").unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"old");
            file
        };
        drop(start());
        assert_eq!(names(&directory), ["a"]);
        let mut open = start().commit(Durability::Unsynced).unwrap();
        open.write_all(b"er").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"newer");
    }

    #[test]
    fn a_failed_rename_leaves_no_temporary_file() {
        let directory = TempDir::new().unwrap();
        let path = directory.path().join("a");
        fs::create_dir(&path).unwrap();
        assert!(write(&path, "new", PUBLIC, Durability::Synced).is_err());
        assert_eq!(names(&directory), ["a"]);
    }

    #[test]
    fn a_leftover_passes_on_neither_its_mode_nor_its_link() {
        let directory = TempDir::new().unwrap();
        let [path, part, other] = ["a.key", "a.key.part", "b"].map(|n| directory.path().join(n));
        fs::write(&other, "other").unwrap();
        fs::set_permissions(&other, fs::Permissions::from_mode(0o644)).unwrap();
        symlink(&other, &part).unwrap();
        write(&path, "secret", PRIVATE, Durability::Synced).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, PRIVATE);
        assert_eq!(fs::read(&other).unwrap(), b"other");
        assert!(!part.exists());
    }
}
