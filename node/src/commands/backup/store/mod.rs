//! Where an archive's objects are: a prefix in a bucket, or a directory. All methods block.

mod credentials;
mod failure;
mod http;
mod s3;

use std::{
    fmt,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use mainstay_files::atomic::{self, AtomicFile, Durability};
use mainstay_server::runtime::random;
use tokio::runtime::Handle;

use super::{
    Error,
    destination::{ABANDONED_AFTER, PART},
};

/// An object, by its name below the prefix or directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) name: String,
    pub(super) bytes: u64,
}

/// What is directly below a name.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) objects: Vec<Object>,
    pub(super) directories: Vec<String>,
}

pub(super) enum Store {
    Directory(PathBuf),
    Bucket(Box<s3::Bucket>),
}

/// Whether an argument is a URL such as `s3://BUCKET/PREFIX`, rather than a path.
pub(crate) fn is_url(location: &Path) -> bool {
    let text = location.to_string_lossy();
    let scheme = text.split_once("://").map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| {
        !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric())
    })
}

impl Store {
    pub(super) fn open(location: &Path, runtime: &Handle) -> Result<Self, Error> {
        if !is_url(location) {
            // After a typing error, or without its mount, the backup would land on the local disk.
            let parent = location.parent().unwrap_or(location).join(".");
            fs::metadata(&parent)
                .map_err(Error::file("cannot find the parent directory of", location))?;
            return Ok(Self::Directory(location.to_owned()));
        }
        let bucket = s3::Bucket::open(&location.to_string_lossy(), runtime);
        Ok(Self::Bucket(Box::new(bucket.map_err(Error::Archive)?)))
    }

    /// For messages.
    pub(super) fn path_of(&self, name: &str) -> PathBuf {
        Path::new(&self.to_string()).join(name)
    }

    /// `directory` is empty, or ends with a slash. One that does not exist is empty.
    pub(super) fn list(&self, directory: &str) -> io::Result<Listing> {
        let root = match self {
            Self::Bucket(bucket) => return bucket.list(directory),
            Self::Directory(root) => root,
        };
        let mut listing = Listing::default();
        let entries = match fs::read_dir(root.join(directory)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(listing),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let name = format!("{directory}{}", entry.file_name().to_string_lossy());
            match fs::metadata(entry.path()) {
                Ok(found) if found.is_dir() => listing.directories.push(name),
                Ok(found) if !name.ends_with(PART) => listing.objects.push(Object {
                    name,
                    bytes: found.len(),
                }),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                // A link that leads nowhere.
                Err(_) if entry.path().is_symlink() => {
                    listing.objects.push(Object { name, bytes: 0 })
                }
                _ => {}
            }
        }
        Ok(listing)
    }

    pub(super) fn read(&self, object: &Object) -> io::Result<Box<dyn Read + '_>> {
        Ok(match self {
            Self::Directory(root) => Box::new(File::open(root.join(&object.name))?),
            Self::Bucket(bucket) => Box::new(bucket.download(object)),
        })
    }

    /// The object appears only when it is complete.
    pub(super) fn create(&self, name: &str) -> io::Result<Upload<'_>> {
        let path = match self {
            Self::Bucket(bucket) => return Ok(Upload::Bucket(bucket.upload(name))),
            Self::Directory(root) => root.join(name),
        };
        path.parent().map_or(Ok(()), create_directory)?;
        let part = path.with_added_extension(format!("{}{PART}", random::text(8)?));
        AtomicFile::create_via(&path, &part, atomic::PRIVATE).map(Upload::File)
    }

    pub(super) fn delete(&self, name: &str) -> io::Result<()> {
        let deleted = match self {
            Self::Directory(root) => fs::remove_file(root.join(name)),
            Self::Bucket(bucket) => bucket.delete(name),
        };
        // Another follower may have been first.
        deleted.or_else(|error| match error.kind() {
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        })
    }

    /// Removes the temporary files of processes that were killed. In a bucket, a lifecycle rule does that.
    pub(super) fn remove_abandoned(&self, directory: &str, is_own: impl Fn(&str) -> bool) {
        let Self::Directory(root) = self else { return };
        for entry in fs::read_dir(root.join(directory))
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            let object = name
                .strip_suffix(PART)
                .and_then(|rest| rest.rsplit_once('.'));
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if object.is_some_and(|(object, _)| is_own(object)) && age() > Some(ABANDONED_AFTER) {
                // It only takes space.
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

/// Syncs the parent of each directory that it creates, so that the objects in it survive a power failure.
fn create_directory(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().unwrap_or(Path::new(""));
    create_directory(parent)?;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)?;
    File::open(parent.join("."))?.sync_all()
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(root) => root.display().fmt(f),
            Self::Bucket(bucket) => bucket.fmt(f),
        }
    }
}

pub(super) enum Upload<'a> {
    File(AtomicFile),
    Bucket(s3::Upload<'a>),
}

impl Upload<'_> {
    /// Returns the object's size.
    pub(super) fn finish(self) -> io::Result<u64> {
        match self {
            Self::File(file) => Ok(file.commit(Durability::Synced)?.metadata()?.len()),
            Self::Bucket(upload) => upload.finish(),
        }
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::File(file) => file.as_file().write(bytes),
            Self::Bucket(upload) => upload.append(bytes).map(|()| bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
