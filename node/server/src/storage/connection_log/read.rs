//! Finding the lines of one resource on this node.

use std::{collections::BinaryHeap, fs, io, path::Path};

use mainstay_core::{ids::ResourceId, time::WallTime};

use super::{Level, Levels, record::Record, scan::Scan};
use crate::storage::connection_log::record::LineId;

/// Bytes of messages in one answer; the rest is for the next page. An API client takes 4 MiB unless told otherwise.
const ANSWER_BYTES: usize = 1024 * 1024;
const BUFFER: usize = 64 * 1024;

/// Which lines come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Order {
    #[default]
    OldestFirst,
    NewestFirst,
}

/// What is looked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    pub resource: ResourceId,
    /// From this time on.
    pub since: Option<WallTime>,
    pub until: Option<WallTime>,
    /// Behind this spot, in the order asked for.
    pub beyond: Option<LineId>,
    /// Which come first.
    pub order: Order,
    /// At most so many.
    pub limit: usize,
    pub levels: Levels,
    /// Only lines that contain this text, as it is written; empty: all.
    pub contains: String,
}

/// A line that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// Its place on its node.
    pub spot: LineId,
    pub level: Level,
    pub message: String,
}

/// What was found, in the order asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPage {
    pub lines: Vec<LogLine>,
    /// Whether there are more behind the last.
    pub more: bool,
    /// Lines that could not be read.
    pub damaged: u64,
}

/// The log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// A file of it cannot be read.
    #[error("cannot read connection log {file}")]
    File {
        file: String,
        #[source]
        source: io::Error,
    },
    /// The reading thread ended early.
    #[error("reading the connection log was cancelled")]
    GivenUp,
}

impl Query {
    fn admits(&self, record: &Record<'_>) -> bool {
        record.resource == self.resource
            && self.since.is_none_or(|since| record.spot.wall >= since)
            && self.until.is_none_or(|until| record.spot.wall < until)
            && self
                .beyond
                .is_none_or(|beyond| self.rank(record.spot) > self.rank(beyond))
            && self.levels.contains(record.level)
            && record.message.contains(&self.contains)
    }

    /// Ascends in the order asked for.
    fn rank(&self, spot: LineId) -> Rank {
        match self.order {
            Order::OldestFirst => (spot.wall.0, spot.seq),
            Order::NewestFirst => (!spot.wall.0, !spot.seq),
        }
    }
}

type Rank = (i64, u64);

/// A line on the heap; the one that comes last in the order is its greatest.
struct Candidate(Rank, LogLine);

impl PartialEq for Candidate {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}
impl Eq for Candidate {}
impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Candidate {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.cmp(&other.0)
    }
}

/// Reads the file that holds the resource's lines; no file, no lines.
pub(super) fn read(file: &Path, query: &Query) -> Result<LogPage, ReadError> {
    let failed = |source| ReadError::File {
        file: file.display().to_string(),
        source,
    };
    let input = match fs::File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(LogPage::default()),
        opened => opened.map_err(failed)?,
    };
    let mut scan = Scan::new(io::BufReader::with_capacity(BUFFER, input));
    let mut found = LogPage::default();
    let mut best = BinaryHeap::new();
    let mut bytes = Vec::new();
    while let Some(piece) = scan.next(&mut bytes).map_err(failed)? {
        let record = Record::parse(&bytes).filter(|_| !piece.overlong);
        let Some(record) = record else {
            found.damaged += 1;
            continue;
        };
        if !query.admits(&record) {
            continue;
        }
        let line = LogLine {
            spot: record.spot,
            level: record.level,
            message: record.message.to_owned(),
        };
        best.push(Candidate(query.rank(record.spot), line));
        if best.len() > query.limit {
            best.pop();
            found.more = true;
        }
    }
    let mut size = 0;
    for Candidate(_, line) in best.into_sorted_vec() {
        size += line.message.len();
        if size > ANSWER_BYTES && !found.lines.is_empty() {
            found.more = true;
            break;
        }
        found.lines.push(line);
    }
    Ok(found)
}
