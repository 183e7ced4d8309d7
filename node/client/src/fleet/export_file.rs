//! One file of an export: a JSON array that has its name only when it is whole, readable by its owner alone.

use std::{
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use mainstay_files::atomic::{self, AtomicFile, Durability};

use super::Error;
use crate::output::{self, Value};

/// A file that is being written.
#[derive(Debug)]
pub(super) struct ExportFile {
    path: PathBuf,
    out: BufWriter<AtomicFile>,
    items: u64,
}

impl ExportFile {
    pub(super) fn create(path: &Path) -> Result<Self, Error> {
        // A name that import leaves alone.
        let mut name = std::ffi::OsString::from(".");
        name.push(path.file_name().unwrap_or_default());
        let unfinished = path.with_file_name(name);
        let opened = AtomicFile::create_via(path, &unfinished, atomic::PRIVATE);
        let file = opened.map_err(|source| failed(&unfinished, source))?;
        Ok(Self {
            path: path.to_owned(),
            out: BufWriter::new(file),
            items: 0,
        })
    }

    /// Adds an item, written as JSON without an indentation of its own.
    pub(super) fn push(&mut self, item: &str) -> Result<(), Error> {
        let before = if self.items == 0 { "[\n  " } else { ",\n  " };
        self.items += 1;
        let mut write = || {
            self.out.write_all(before.as_bytes())?;
            self.out.write_all(item.as_bytes())
        };
        write().map_err(|source| failed(&self.path, source))
    }

    /// Gives the file its name. How many items it has.
    pub(super) fn finish(mut self) -> Result<u64, Error> {
        let end: &[u8] = if self.items == 0 { b"[]\n" } else { b"\n]\n" };
        let written = self.out.write_all(end);
        written
            .and_then(|()| self.out.into_inner()?.commit(Durability::Unsynced))
            .map_err(|source| failed(&self.path, source))?;
        Ok(self.items)
    }
}

/// An item as text, its lines indented as those of an array.
pub(super) fn json(item: &Value) -> Result<String, Error> {
    let text = serde_json::to_string_pretty(item).map_err(output::Error::from)?;
    Ok(text.replace('\n', "\n  "))
}

/// What a file or folder of an export could not do.
pub(super) fn failed(path: &Path, source: io::Error) -> Error {
    Error::File {
        path: path.to_owned(),
        source,
    }
}
