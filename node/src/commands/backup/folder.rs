//! What restore and recovery do with a data folder that no node uses.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown},
    path::Path,
    time::Duration,
};

use mainstay_server::{
    runtime::tasks::Tasks,
    storage::queued_messages::{self, ContentCache, FOLDER_OF_COMMANDS},
};
use tokio::runtime;

use super::Error;

/// In every new file system.
pub(super) const LOST_AND_FOUND: &str = "lost+found";
/// Bytes of queued messages that are in memory at once; the others go to disk.
const CONTENTS_IN_MEMORY: usize = 64 << 20;
/// What is left of them is removed within milliseconds.
const CONTENTS_ENDED_WITHIN: Duration = Duration::from_secs(30);

/// A place for the queued messages of a state that is read, and the tasks that look after it. What an earlier command left there
/// is removed.
pub(super) fn contents(
    folder: &Path,
    runtime: &runtime::Handle,
) -> Result<(ContentCache, Tasks), Error> {
    let tasks = Tasks::new(runtime.clone());
    let contents =
        queued_messages::open(&tasks, &folder.join(FOLDER_OF_COMMANDS), CONTENTS_IN_MEMORY)?;
    Ok((contents, tasks))
}

/// Removes that place, once nothing has a message of it any more.
pub(super) fn remove_contents(
    folder: &Path,
    tasks: &Tasks,
    runtime: &runtime::Handle,
) -> Result<(), Error> {
    // The thread that writes there uses it until it ends.
    if !runtime.block_on(tasks.ended(CONTENTS_ENDED_WITHIN)) {
        return Err(Error::ContentsInUse);
    }
    remove_left_contents(folder)
}

/// Removes that place if an interrupted command left it.
pub(super) fn remove_left_contents(folder: &Path) -> Result<(), Error> {
    let folder = folder.join(FOLDER_OF_COMMANDS);
    match fs::remove_dir_all(&folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::file("remove", &folder)(error))
        }
        _ => Ok(()),
    }
}

/// Who runs a node, and has to read and write all that is in its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    user: u32,
    group: u32,
}

impl Owner {
    /// That of a file or folder.
    pub(super) fn of(path: &Path) -> Result<Self, Error> {
        let found = fs::symlink_metadata(path).map_err(Error::file("look at", path))?;
        Ok(Self {
            user: found.uid(),
            group: found.gid(),
        })
    }

    /// Gives them all that root has made in a folder. What others make there is theirs, with the group that the folder or the
    /// volume prescribes, and they could not give it away.
    pub(super) fn take_all_in(self, folder: &Path) -> Result<(), Error> {
        match rustix::process::geteuid().is_root() {
            true => self.take(folder),
            false => Ok(()),
        }
    }

    fn take(self, folder: &Path) -> Result<(), Error> {
        for entry in fs::read_dir(folder).map_err(Error::file("list", folder))? {
            let entry = entry.map_err(Error::file("list", folder))?;
            let name = entry.file_name();
            // The second is in use, and no node's.
            if name == LOST_AND_FOUND || name == FOLDER_OF_COMMANDS {
                continue;
            }
            let path = entry.path();
            if Self::of(&path)? != self {
                // Not what a link leads to, which may be anywhere.
                lchown(&path, Some(self.user), Some(self.group))
                    .map_err(Error::file("change the owner of", &path))?;
            }
            let kind = entry.file_type().map_err(Error::file("look at", &path))?;
            if kind.is_dir() {
                self.take(&path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_root_gives_files_away_and_never_those_that_a_link_leads_to() {
        let (folder, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let inner = folder.path().join("log");
        fs::create_dir(&inner).unwrap();
        let (file, link, target) = (
            inner.join("1"),
            folder.path().join("link"),
            elsewhere.path().join("file"),
        );
        fs::write(&file, "").unwrap();
        fs::write(&target, "").unwrap();
        symlink(&target, &link).unwrap();
        let (before, node) = (
            Owner::of(&file).unwrap(),
            Owner {
                user: 54_321,
                group: 54_321,
            },
        );
        node.take_all_in(folder.path()).unwrap();
        let after = match rustix::process::geteuid().is_root() {
            true => node,
            false => before,
        };
        for path in [&inner, &file, &link] {
            assert_eq!(Owner::of(path).unwrap(), after, "{}", path.display());
        }
        assert_eq!(Owner::of(&target).unwrap(), before);
    }
}
