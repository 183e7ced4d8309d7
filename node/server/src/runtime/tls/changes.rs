//! Sees that files were replaced, or that their rights were changed, without reading them.

use std::{
    error::Error,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// What tells two contents of a file apart: its inode and length, and when its content, and when anything of it, its
/// rights too, was changed. Nothing for a file that is not there.
type Stamp = Option<[i128; 4]>;

/// Some files that are read together, such as a certificate and its key.
#[derive(Debug)]
pub(crate) struct Changes {
    paths: Vec<PathBuf>,
    /// Of the files when they were last read.
    read: Vec<Stamp>,
    /// At the last look.
    last: Vec<Stamp>,
    /// Why they could not be used when they were last read.
    fault: Option<String>,
}

impl Changes {
    /// To be made before the files are read: what changes meanwhile is then seen.
    pub(crate) fn new(paths: Vec<PathBuf>) -> Self {
        let read = stamps(&paths);
        Self {
            last: read.clone(),
            paths,
            read,
            fault: None,
        }
    }

    /// The files are to be read now, whether they changed or not.
    pub(crate) fn begin(&mut self) {
        self.read = stamps(&self.paths);
        self.last.clone_from(&self.read);
        self.fault = None;
    }

    /// Looks at the files. Whether they should be read again: they did not change since the last look, so that several can
    /// be replaced one after the other, and they differ from what was read, or could not be used then. Not every reason
    /// for that is seen at the files themselves: a folder above may have had wrong rights.
    pub(crate) fn have_settled(&mut self) -> bool {
        let now = stamps(&self.paths);
        let has_changed = self.read != now;
        let is_settled = self.last == now && (has_changed || self.fault.is_some());
        if is_settled && has_changed {
            self.read.clone_from(&now);
            self.fault = None;
        }
        self.last = now;
        is_settled
    }

    /// What came of reading them. Whether that is news: the same fault of the same files is told once.
    pub(crate) fn is_news<T, E: Error>(&mut self, read: &Result<T, E>) -> bool {
        let fault = read.as_ref().err().map(|error| {
            let mut text = error.to_string();
            let mut cause = error.source();
            while let Some(error) = cause {
                text = format!("{text}: {error}");
                cause = error.source();
            }
            text
        });
        let is_news = fault.is_none() || fault != self.fault;
        self.fault = fault;
        is_news
    }
}

fn stamps(paths: &[PathBuf]) -> Vec<Stamp> {
    paths.iter().map(|path| stamp(path)).collect()
}

fn stamp(path: &Path) -> Stamp {
    let metadata = fs::metadata(path).ok()?;
    let nanos = |seconds: i64, nanos: i64| i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
    Some([
        metadata.ino().into(),
        metadata.len().into(),
        nanos(metadata.mtime(), metadata.mtime_nsec()),
        nanos(metadata.ctime(), metadata.ctime_nsec()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_told_once_when_it_has_settled() {
        let name = format!("mainstay-changes-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::write(&path, "a").unwrap();
        let mut changes = Changes::new(vec![path.clone()]);
        assert!(!changes.have_settled());
        fs::write(&path, "bb").unwrap();
        assert!(!changes.have_settled(), "it may still change");
        assert!(changes.have_settled());
        assert!(!changes.have_settled());
        fs::remove_file(&path).unwrap();
        assert!(!changes.have_settled());
        assert!(changes.have_settled(), "a file that is gone is a change");
    }

    #[test]
    fn changed_rights_are_a_change_and_a_fault_is_told_once_and_tried_again() {
        use std::{io, os::unix::fs::PermissionsExt};
        let name = format!("mainstay-rights-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::write(&path, "a").unwrap();
        let mut changes = Changes::new(vec![path.clone()]);
        let fault = || Err::<(), _>(io::Error::other("wrong rights"));
        assert!(changes.is_news(&fault()));
        for _ in 0..3 {
            assert!(changes.have_settled(), "it is tried again");
            assert!(!changes.is_news(&fault()));
        }
        assert!(changes.have_settled());
        assert!(changes.is_news(&Ok::<_, io::Error>(())));
        assert!(!changes.have_settled());

        let before = fs::metadata(&path).unwrap().ctime_nsec();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        // The file system's clock may be coarse.
        while fs::metadata(&path).unwrap().ctime_nsec() == before {
            assert!(std::time::Instant::now() < deadline);
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        }
        assert!(!changes.have_settled());
        assert!(changes.have_settled(), "its rights were changed");
        fs::remove_file(&path).unwrap();
    }
}
