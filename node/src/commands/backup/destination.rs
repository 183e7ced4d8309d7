//! Where a backup is written: a file that has its name only once it is whole, a file in a folder, a pipe or standard output.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, IsTerminal, Write},
    num::NonZeroUsize,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_files::atomic::{self, AtomicFile, Durability};
use mainstay_server::runtime::random;

use super::Error;

/// How many backups of a cluster stay in a folder.
pub(crate) type Keep = Option<NonZeroUsize>;

pub(super) const SUFFIX: &str = ".backup";
/// At the end of the name of a file that is being written.
pub(super) const PART: &str = ".part";
/// No backup takes so long.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// As many symbolic links as Linux follows in one path.
const MAX_LINKS: usize = 40;

pub(super) enum Destination {
    StandardOutput,
    /// A pipe or a character device, which is written to directly: a rename would replace it.
    Stream {
        path: PathBuf,
        file: File,
    },
    File {
        path: PathBuf,
        part: PathBuf,
        file: AtomicFile,
    },
}

impl Destination {
    /// `target` is a file, a pipe, `-`, or a folder, in which the file is named after cluster and time. Links are followed.
    pub(super) fn open(target: &Path, cluster_id: &str, made_at: &str) -> Result<Self, Error> {
        if target == Path::new("-") {
            if io::stdout().is_terminal() {
                return Err(Error::Terminal);
            }
            return Ok(Self::StandardOutput);
        }
        let kind = match fs::metadata(target) {
            Ok(found) => found.file_type(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Self::file(follow_links(target));
            }
            Err(error) => return Err(Error::file("access", target)(error)),
        };
        if kind.is_dir() {
            // Without what some file systems do not take, and with a fixed length, so that names sort by time.
            let digits = made_at.chars().filter(char::is_ascii_digit);
            let time: String = digits.take(14).collect();
            Self::file(target.join(format!("{}{time}{SUFFIX}", prefix(cluster_id))))
        } else if kind.is_file() {
            Self::file(follow_links(target))
        } else if kind.is_fifo() || kind.is_char_device() {
            Self::stream(target.to_owned())
        } else {
            let path = target.to_owned();
            Err(Error::UnsupportedTarget { path })
        }
    }

    fn stream(path: PathBuf) -> Result<Self, Error> {
        let file = OpenOptions::new().write(true).open(&path);
        let file = file.map_err(Error::file("open", &path))?;
        if file.is_terminal() {
            return Err(Error::Terminal);
        }
        Ok(Self::Stream { path, file })
    }

    fn file(path: PathBuf) -> Result<Self, Error> {
        remove_abandoned(&path);
        // Two that write one backup at the same time must not write one file.
        let random = random::text(8).map_err(Error::file("choose a file name beside", &path))?;
        let mut part = path.clone().into_os_string();
        part.push(format!(".{random}{PART}"));
        let part = PathBuf::from(part);
        // Hashes of passwords and tokens are in it, and the contents of messages.
        let file = AtomicFile::create_via(&path, &part, atomic::PRIVATE)
            .map_err(Error::file("create", &part))?;
        Ok(Self::File { path, part, file })
    }

    /// Makes the file durable and gives it its name; `None` for standard output and streams.
    pub(super) fn finish(self) -> Result<Option<PathBuf>, Error> {
        let Self::File { path, file, .. } = self else {
            return Ok(None);
        };
        file.commit(Durability::Synced)
            .map_err(Error::file("write", &path))?;
        Ok(Some(path))
    }

    pub(super) fn name(&self) -> PathBuf {
        match self {
            Self::StandardOutput => "standard output".into(),
            Self::Stream { path, .. } | Self::File { part: path, .. } => path.clone(),
        }
    }
}

impl Write for &Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Destination::StandardOutput => io::stdout().write(bytes),
            Destination::Stream { file, .. } => (&*file).write(bytes),
            Destination::File { file, .. } => file.as_file().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Destination::StandardOutput => io::stdout().flush(),
            Destination::Stream { .. } | Destination::File { .. } => Ok(()),
        }
    }
}

/// The file that a path leads to. Unlike with `fs::canonicalize`, it need not exist.
fn follow_links(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        let Ok(next) = fs::read_link(&path) else {
            break;
        };
        path = folder_of(&path).join(next);
    }
    path
}

fn prefix(cluster_id: &str) -> String {
    let start: String = cluster_id.chars().take(8).collect();
    format!("mainstay-{start}-")
}

/// Removes what a command that was killed has left of a backup with this name, or with that of another time.
fn remove_abandoned(path: &Path) {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let start = name.trim_end_matches(SUFFIX);
    let start = start.trim_end_matches(|c: char| c.is_ascii_digit());
    let Ok(entries) = fs::read_dir(folder_of(path)) else {
        return;
    };
    for entry in entries.flatten() {
        let other = entry.file_name().to_string_lossy().into_owned();
        let changed = entry.metadata().and_then(|found| found.modified());
        let is_old = changed.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED_AFTER));
        if is_old && other.starts_with(start) && other.ends_with(PART) {
            // It only takes room.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn folder_of(path: &Path) -> &Path {
    let folder = path.parent().filter(|folder| *folder != Path::new(""));
    folder.unwrap_or(Path::new("."))
}

/// Removes the oldest backups of a cluster from a folder until `keep` are left; gives what was removed. The one that was just
/// made stays, whatever times the others have.
pub(super) fn remove_older(
    folder: &Path,
    cluster_id: &str,
    keep: NonZeroUsize,
    made: Option<&Path>,
) -> Result<Vec<PathBuf>, Error> {
    let prefix = prefix(cluster_id);
    let entries = fs::read_dir(folder).map_err(Error::file("list", folder))?;
    let mut backups: Vec<PathBuf> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| made != Some(path))
        .filter(|path| {
            let name = path.file_name().and_then(|name| name.to_str());
            let time = name
                .and_then(|name| name.strip_prefix(&prefix))
                .and_then(|rest| rest.strip_suffix(SUFFIX));
            time.is_some_and(|time| time.len() == 14 && time.bytes().all(|b| b.is_ascii_digit()))
        })
        .collect();
    backups.sort();
    let others = keep.get() - usize::from(made.is_some());
    let surplus = backups.len().saturating_sub(others);
    backups.truncate(surplus);
    for path in &backups {
        fs::remove_file(path).map_err(Error::file("remove", path))?;
    }
    Ok(backups)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn the_newest_backups_of_a_cluster_stay_and_nothing_else_is_touched() {
        let folder = TempDir::new().unwrap();
        let mut made = Vec::new();
        for day in 1..=4 {
            let time = format!("2026-12-0{day}T03:00:00.120Z");
            let to = Destination::open(folder.path(), "0123456789abcdef", &time).unwrap();
            (&to).write_all(b"state").unwrap();
            made.push(to.finish().unwrap().unwrap());
        }
        assert!(made[0].ends_with("mainstay-01234567-20261201030000.backup"));
        let others = [
            "mainstay-01234567-manual.backup",
            "mainstay-fedcba98-20261201030000.backup",
            "notes",
        ];
        for other in others {
            fs::write(folder.path().join(other), "x").unwrap();
        }
        let two = NonZeroUsize::new(2).unwrap();
        let remove = |made| remove_older(folder.path(), "0123456789abcdef", two, made).unwrap();
        assert_eq!(remove(None), made[..2]);
        assert!(made[2].exists() && made[3].exists());
        assert!(
            others
                .iter()
                .all(|other| folder.path().join(other).exists())
        );
        assert!(remove(None).is_empty());
        // Its clock was wrong, or that of the others.
        let first = folder
            .path()
            .join("mainstay-01234567-20200101030000.backup");
        fs::write(&first, "state").unwrap();
        assert_eq!(remove(Some(&first)), made[2..3]);
        assert!(first.exists());
    }

    #[test]
    fn a_file_has_its_name_only_once_it_is_whole() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("one");
        fs::write(&path, "before").unwrap();
        let to = Destination::open(&path, "c", "").unwrap();
        (&to).write_all(b"half").unwrap();
        drop(to);
        assert_eq!(fs::read(&path).unwrap(), b"before");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
