//! The file that says which release a data folder needs: `release.toml`.
//!
//! What is written at a higher feature level cannot be read by an earlier program. This file is opened before all of that, so
//! that such a program can name the version that is wanted. It decides nothing else: a folder without it is one of 0.1.0.

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
};

use mainstay_core::state::replica::FeatureLevel;
use serde::{Deserialize, Serialize};

use crate::storage::raft_log::Folder;

const NAME: &str = "release.toml";
/// The version of this program.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What a cluster writes, and that this program does not read it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what} uses feature level {level}, which {} know; this is version {}, which knows levels up to {}",
    since(.version),
    VERSION,
    FeatureLevel::NEWEST
)]
pub struct TooOld {
    /// `this cluster`, or the like.
    pub(super) what: &'static str,
    pub(super) level: u32,
    /// The first version that knows the level; empty if nobody said it.
    pub(super) version: String,
}

/// The versions that know a level, by the first of them.
pub(super) fn since(version: &str) -> String {
    match version {
        "" => "later versions".to_owned(),
        version => format!("version {version} and later"),
    }
}

// Later releases may add keys, and this one must still read those that it knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Content {
    /// The newest feature level that something in the folder may be written at.
    feature_level: u32,
    /// The first version that knows it.
    version: String,
    /// The newest level that the release knew which founded the cluster; 0 as long as the node does not know that.
    first_level: u32,
}

#[derive(Debug)]
pub(crate) struct ReleaseFile {
    folder: Arc<dyn Folder>,
    /// What the file says, as the next.
    first_level: AtomicU32,
    level: AtomicU32,
    /// Held while it is written.
    writing: Mutex<()>,
}

impl ReleaseFile {
    /// Reads the file of a data folder, or makes it. `is_new`: the folder belongs to no cluster yet. Blocks on the disk.
    ///
    /// # Errors
    /// [`TooOld`]: a newer release has written the folder.
    pub(crate) fn open(folder: Arc<dyn Folder>, is_new: bool) -> Result<Self, TooOld> {
        let read = folder.read(NAME).ok();
        let known = read.and_then(|bytes| toml::from_slice::<Content>(&bytes).ok());
        if let Some(content) = known {
            if content.feature_level > FeatureLevel::NEWEST.0 {
                return Err(TooOld {
                    what: "the data directory",
                    level: content.feature_level,
                    version: content.version,
                });
            }
            return Ok(Self {
                folder,
                first_level: AtomicU32::new(content.first_level),
                level: AtomicU32::new(content.feature_level),
                writing: Mutex::default(),
            });
        }
        let first_level = match is_new {
            true => 0,
            false => FeatureLevel::FIRST.0,
        };
        let file = Self {
            folder,
            first_level: AtomicU32::new(first_level),
            level: AtomicU32::new(0),
            writing: Mutex::default(),
        };
        file.raise(FeatureLevel::FIRST);
        Ok(file)
    }

    /// The newest level that the release knew which founded the cluster, and the first if that was 0.1.0. `None` until
    /// [`Self::set_first_level`] in a folder that was empty.
    pub(super) fn first_level(&self) -> Option<FeatureLevel> {
        let level = self.first_level.load(Ordering::Relaxed);
        (level > 0).then_some(FeatureLevel(level))
    }

    /// Notes it for good, unless the file says it already. Blocks on the disk.
    pub(super) fn set_first_level(&self, level: FeatureLevel) {
        let set =
            self.first_level
                .compare_exchange(0, level.0, Ordering::Relaxed, Ordering::Relaxed);
        if set.is_ok() {
            self.save();
        }
    }

    /// Notes what the cluster uses from now on; cheap if the file says it already, else it blocks on the disk. A node goes on
    /// without the file: only the words of an earlier program would be missing.
    pub(super) fn raise(&self, level: FeatureLevel) {
        if self.level.fetch_max(level.0, Ordering::Relaxed) >= level.0 {
            return;
        }
        self.save();
    }

    fn save(&self) {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let level = FeatureLevel(self.level.load(Ordering::Relaxed));
        let content = Content {
            feature_level: level.0,
            version: level.since().unwrap_or(VERSION).to_owned(),
            first_level: self.first_level.load(Ordering::Relaxed),
        };
        let text = toml::to_string(&content).map_err(io::Error::other);
        if let Err(error) = text.and_then(|text| self.folder.replace(NAME, text.as_bytes())) {
            tracing::warn!(file = self.folder.path(NAME), %error, "cannot record the release in the data directory");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tempfile::TempDir;

    use super::*;
    use crate::storage::raft_log::DiskFolder;

    fn on_disk(folder: &TempDir) -> Arc<dyn Folder> {
        Arc::new(DiskFolder::open(folder.path()).unwrap())
    }

    #[test]
    fn a_folder_knows_the_release_that_made_it_and_the_one_that_it_needs() {
        let folder = TempDir::new().unwrap();
        let new = ReleaseFile::open(on_disk(&folder), true).unwrap();
        assert_eq!(new.first_level(), None, "it may join an older cluster");
        new.set_first_level(FeatureLevel::CLOCK);
        new.set_first_level(FeatureLevel::NEWEST);
        new.raise(FeatureLevel::CLOCK);
        let text = fs::read_to_string(folder.path().join(NAME)).unwrap();
        assert!(
            text.contains("feature_level = 2\nversion = \"0.2.0\""),
            "{text}"
        );
        let again = ReleaseFile::open(on_disk(&folder), false).unwrap();
        assert_eq!(again.first_level(), Some(FeatureLevel::CLOCK));

        let older = TempDir::new().unwrap();
        for damaged in [None, Some("feature_level = \"x\"")] {
            if let Some(text) = damaged {
                fs::write(older.path().join(NAME), text).unwrap();
            }
            let file = ReleaseFile::open(on_disk(&older), false).unwrap();
            assert_eq!(file.first_level(), Some(FeatureLevel::FIRST));
        }
    }

    #[test]
    fn data_of_a_newer_release_names_the_version_that_reads_it() {
        let folder = TempDir::new().unwrap();
        let text = "feature_level = 900\nversion = \"9.1.0\"\nfirst_level = 1\nlater = true\n";
        fs::write(folder.path().join(NAME), text).unwrap();
        let error = ReleaseFile::open(on_disk(&folder), false).unwrap_err();
        let words = format!(
            "the data directory uses feature level 900, which version 9.1.0 and later know; this is version {VERSION}"
        );
        assert!(error.to_string().starts_with(&words), "{error}");
        let kept = fs::read_to_string(folder.path().join(NAME)).unwrap();
        assert_eq!(kept, text, "the data stays as it is");
    }
}
