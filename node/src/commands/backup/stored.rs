//! `mainstay backup list` and `fetch`: the image has no `ls`, `cat` or `tar` to get at the backups on a volume.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use mainstay_server::{
    runtime::causes::WithCauses,
    storage::backup_file::{BackupReader, Description},
};

use super::{Error, destination::SUFFIX, encryption::read_header};

/// A file that is named like a backup. Only its beginning was read.
#[derive(Debug)]
pub(crate) struct StoredBackup {
    pub file: PathBuf,
    pub file_bytes: u64,
    /// Or why it cannot be read.
    pub description: Result<Description, String>,
}

/// The backups in a directory: those that cannot be read, then the others from the oldest to the newest.
///
/// # Errors
/// If the directory cannot be listed.
pub(crate) fn list(directory: &Path) -> Result<Vec<StoredBackup>, Error> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(directory).map_err(Error::file("list", directory))? {
        let file = entry.map_err(Error::file("list", directory))?.path();
        if file.to_string_lossy().ends_with(SUFFIX) && file.is_file() {
            backups.push(StoredBackup {
                file_bytes: file.metadata().map(|found| found.len()).unwrap_or_default(),
                description: describe(&file),
                file,
            });
        }
    }
    backups.sort_by_cached_key(|backup| {
        let made_at = backup
            .description
            .as_ref()
            .map(|found| found.made_at.clone());
        (made_at.ok(), backup.file.clone())
    });
    Ok(backups)
}

fn describe(file: &Path) -> Result<Description, String> {
    let file = File::open(file).map_err(|error| error.to_string())?;
    let (header, file) = read_header(file).map_err(|error| error.to_string())?;
    if let Some(description) = header.and_then(|(fields, _)| fields.description) {
        return Ok(description);
    }
    let reader = BackupReader::open(file).map_err(|error| WithCauses(&error).to_string())?;
    Ok(reader.description().clone())
}

/// Copies a backup, or the newest one in a directory, to `out`. Returns the file.
///
/// # Errors
/// If there is none, or it cannot be copied.
pub(crate) fn fetch(path: &Path, out: &mut impl Write) -> Result<PathBuf, Error> {
    let mut file = path.to_owned();
    if path.is_dir() {
        let newest = list(path)?
            .pop()
            .filter(|newest| newest.description.is_ok());
        file = newest.ok_or(Error::NoBackup { path: file })?.file;
    }
    let mut source = File::open(&file).map_err(Error::file("open", &file))?;
    let copied = io::copy(&mut source, out).and_then(|_| out.flush());
    copied.map_err(Error::file("copy", &file))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;
    use mainstay_server::storage::backup_file::BackupWriter;

    fn backup(day: u32) -> Vec<u8> {
        let made_at = format!("2026-12-0{day}T03:00:00.120Z");
        let description = Description::new("c".into(), "n0".into(), "0.3.0".into(), made_at, 1, 1);
        let writer = BackupWriter::new(Vec::new(), &description).unwrap();
        writer.finish().unwrap().0
    }

    #[test]
    fn backups_are_ordered_by_their_time_and_the_newest_is_fetched() {
        let directory = TempDir::new().unwrap();
        let write =
            |name: &str, bytes: &[u8]| fs::write(directory.path().join(name), bytes).unwrap();
        write("z.backup", b"something else");
        let mut out = Vec::new();
        assert!(matches!(
            fetch(directory.path(), &mut out),
            Err(Error::NoBackup { .. })
        ));
        write("a.backup", &backup(2));
        write("b.backup", &backup(1));
        write("c.backup.part", &backup(3));
        let listed = list(directory.path()).unwrap();
        let names: Vec<_> = listed
            .iter()
            .map(|one| one.file.file_name().unwrap())
            .collect();
        assert_eq!(names, ["z.backup", "b.backup", "a.backup"]);
        assert!(
            listed[0]
                .description
                .as_ref()
                .unwrap_err()
                .contains("not a backup")
        );
        assert_eq!(fetch(directory.path(), &mut out).unwrap(), listed[2].file);
        assert_eq!(out, backup(2));
        out.clear();
        fetch(&listed[1].file, &mut out).unwrap();
        assert_eq!(out, backup(1));
    }
}
