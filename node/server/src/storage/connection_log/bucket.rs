//! One file of the log: appended to, and written anew with fair shares when it is full.
//!
//! A resource's lines are all in one file, so reading them is reading it. Owned by the writer's thread; readers open
//! the file themselves, and one that is replaced stays whole for them.

use std::{
    collections::HashMap,
    fs::{self, File, OpenOptions},
    io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use mainstay_core::ids::ResourceId;
use mainstay_files::atomic::{self, AtomicFile, Durability};

use super::{
    record::Record,
    scan::Scan,
    share::{self, Entry},
};

/// Files of the log. More would hold fewer resources each, but a single busy one could use less of the whole.
pub(super) const BUCKETS: usize = 16;
/// A full file is written anew with so much of its bound, one of ...: each byte is then written about twice.
const KEPT_PART: u64 = 2;
/// The file that a full one is written into; one at a time.
const REWRITE: &str = "rewrite.tmp";
const BUFFER: usize = 64 * 1024;

/// The number of the file that holds a resource's lines.
pub(super) fn number_of(resource: &ResourceId) -> usize {
    // The hash is part of the format: another one would look for lines where they are not.
    let hash = crc32c::crc32c(resource.as_str().as_bytes());
    usize::try_from(hash).unwrap_or(0) % BUCKETS
}

/// The file of a number.
pub(super) fn file_of(folder: &Path, number: usize) -> PathBuf {
    folder.join(format!("{number:02}.log"))
}

/// The bound of one file: all of them and the one that is being written anew are within `max_bytes`.
pub(super) fn bound_of(max_bytes: u64) -> u64 {
    max_bytes / (u64::try_from(BUCKETS).unwrap_or(u64::MAX) + 1)
}

/// Removes what a rewrite left that was cut short.
pub(super) fn clear(folder: &Path) {
    // Nothing is the usual case; what cannot be removed is replaced by the next rewrite.
    let _ = fs::remove_file(folder.join(REWRITE));
}

/// A file of the log.
///
/// - It never has more than `bound` bytes, nor a record in part before its end.
#[derive(Debug)]
pub(super) struct Bucket {
    folder: PathBuf,
    path: PathBuf,
    bound: u64,
    /// `None` after a failure, and before the first use.
    open: Option<File>,
    size: u64,
}

impl Bucket {
    /// Looks at the file and opens nothing yet.
    pub(super) fn new(folder: &Path, number: usize, bound: u64) -> Self {
        let path = file_of(folder, number);
        let size = fs::metadata(&path).map_or(0, |found| found.len());
        Self {
            folder: folder.to_owned(),
            path,
            bound,
            open: None,
            size,
        }
    }

    /// Bytes of the file.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Bytes of records that may be appended at once: they find room behind what a rewrite keeps.
    pub(super) fn chunk(&self) -> usize {
        usize::try_from(self.bound / 4).unwrap_or(usize::MAX)
    }

    /// Makes the file fit a bound that was lowered since it was written.
    pub(super) fn shrink(&mut self, is_gone: IsGone<'_>) -> io::Result<()> {
        if self.size > self.bound {
            self.rewrite(is_gone)?;
        }
        Ok(())
    }

    /// Appends whole records, at most [`Self::chunk`] bytes; a failure leaves none of them behind.
    pub(super) fn append(&mut self, records: &[u8], is_gone: IsGone<'_>) -> io::Result<()> {
        let len = u64::try_from(records.len()).unwrap_or(u64::MAX);
        self.open()?;
        if self.size.saturating_add(len) > self.bound {
            self.rewrite(is_gone)?;
            self.open()?;
        }
        let Some(file) = self.open.as_mut() else {
            return Err(io::Error::other("the file is not open"));
        };
        if self.size.saturating_add(len) > self.bound {
            return Err(io::Error::other("the records are larger than the log"));
        }
        let written = file.write_all(records);
        if written.is_err() {
            // If this fails as well, the next open cuts the torn record off.
            let _ = file.set_len(self.size);
            self.open = None;
        } else {
            self.size += len;
        }
        written
    }

    fn open(&mut self) -> io::Result<()> {
        if self.open.is_some() {
            return Ok(());
        }
        let mut folder = fs::DirBuilder::new();
        folder.recursive(true).mode(0o700).create(&self.folder)?;
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&self.path)?;
        let size = file.metadata()?.len();
        let whole = end_of_last_line(&mut file, size)?;
        if whole < size {
            tracing::warn!(file = %self.path.display(), bytes = size - whole, "connection log: truncated a torn line");
            file.set_len(whole)?;
        }
        self.size = whole;
        self.open = Some(file);
        Ok(())
    }

    /// Writes the file anew with what the shares leave in it, and without what is damaged or of resources that are
    /// gone.
    fn rewrite(&mut self, is_gone: IsGone<'_>) -> io::Result<()> {
        self.open = None;
        let (entries, resources) = self.entries(is_gone)?;
        let kept = share::kept(&entries, resources, self.bound / KEPT_PART);
        let target = self.folder.join(REWRITE);
        let mut file = AtomicFile::create_via(&self.path, &target, atomic::PRIVATE)?;
        let size = self.copy(&kept, &mut file)?;
        file.commit(Durability::Unsynced)?;
        self.size = size;
        Ok(())
    }

    fn entries(&self, is_gone: IsGone<'_>) -> io::Result<(Vec<Entry>, usize)> {
        let input = BufReader::with_capacity(BUFFER, File::open(&self.path)?);
        let mut scan = Scan::new(input);
        let mut numbers: HashMap<ResourceId, Option<usize>> = HashMap::new();
        let (mut entries, mut resources, mut damaged) = (Vec::new(), 0, 0_u64);
        let mut bytes = Vec::new();
        while let Some(piece) = scan.next(&mut bytes)? {
            let record = Record::parse(&bytes).filter(|_| !piece.overlong);
            let Some(record) = record else {
                damaged += 1;
                continue;
            };
            let number = numbers.entry(record.resource).or_insert_with(|| {
                let number = (!is_gone(&record.resource)).then_some(resources);
                resources += usize::from(number.is_some());
                number
            });
            if let Some(resource) = *number {
                entries.push(Entry {
                    offset: piece.offset,
                    len: piece.len,
                    resource,
                });
            }
        }
        if damaged > 0 {
            tracing::warn!(file = %self.path.display(), lines = damaged, "connection log: damaged lines dropped");
        }
        Ok((entries, resources))
    }

    fn copy(&self, kept: &[Entry], to: &mut AtomicFile) -> io::Result<u64> {
        let mut from = BufReader::with_capacity(BUFFER, File::open(&self.path)?);
        let mut to = BufWriter::with_capacity(BUFFER, to);
        let (mut at, mut size) = (0, 0);
        for entry in kept {
            from.seek_relative(i64::try_from(entry.offset - at).unwrap_or(i64::MAX))?;
            let copied = io::copy(&mut from.by_ref().take(entry.len), &mut to)?;
            at = entry.offset + copied;
            size += copied;
        }
        to.flush()?;
        Ok(size)
    }
}

/// Whether a resource is gone, so that its lines need not be kept.
pub(super) type IsGone<'a> = &'a dyn Fn(&ResourceId) -> bool;

/// Where the last whole line ends; looks back no further than a buffer, as records are shorter.
fn end_of_last_line(file: &mut File, size: u64) -> io::Result<u64> {
    let back = size.min(u64::try_from(BUFFER).unwrap_or(u64::MAX));
    let start = size - back;
    file.seek(SeekFrom::Start(start))?;
    let mut tail = Vec::new();
    file.take(back).read_to_end(&mut tail)?;
    let end = tail.iter().rposition(|byte| *byte == b'\n');
    Ok(start + end.map_or(0, |at| u64::try_from(at).unwrap_or(u64::MAX) + 1))
}
