//! Lines on standard error: the progress of long transfers, and warnings.

use std::{
    fmt::Display,
    io::{self, Read},
    time::{Duration, Instant},
};

use mainstay_client::{output::escape, size};
use mainstay_server::runtime::logging;

const INTERVAL: Duration = Duration::from_secs(5);

/// Prints nothing for a transfer that ends within the interval.
#[derive(Debug)]
pub(super) struct Progress {
    action: String,
    total: Option<u64>,
    done: u64,
    printed: Instant,
}

impl Progress {
    pub(super) fn new(action: impl Into<String>, total: Option<u64>) -> Self {
        Self {
            action: action.into(),
            total,
            done: 0,
            printed: Instant::now(),
        }
    }

    /// Counts what is read from a source.
    pub(super) fn watch(self, source: impl Read) -> impl Read {
        Watched(source, self)
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.done += bytes;
        if self.printed.elapsed() >= INTERVAL {
            self.printed = Instant::now();
            let total = self
                .total
                .map(|total| format!(" of {}", size::text(total as f64)));
            let done = size::text(self.done as f64);
            say(format_args!(
                "{}: {done}{}",
                self.action,
                total.unwrap_or_default()
            ));
        }
    }
}

struct Watched<R>(R, Progress);

impl<R: Read> Read for Watched<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0
            .read(buffer)
            .inspect(|bytes| self.1.add(*bytes as u64))
    }
}

/// Names and errors come from the bucket, so they are escaped.
pub(super) fn say(line: impl Display) {
    logging::plain_line(&escape::text(&line.to_string()));
}

pub(super) fn warn(line: impl Display) {
    say(format_args!("warning: {line}"));
}

/// Repeats the same warning once a minute.
#[derive(Debug, Default)]
pub(super) struct RepeatedWarning(Option<(String, Instant)>);

impl RepeatedWarning {
    pub(super) fn warn(&mut self, line: String) {
        let is_recent =
            |(last, at): &(String, Instant)| *last == line && at.elapsed().as_secs() < 60;
        if !self.0.as_ref().is_some_and(is_recent) {
            warn(&line);
            self.0 = Some((line, Instant::now()));
        }
    }

    /// Prints the line if there was a warning.
    pub(super) fn resolve(&mut self, line: &str) {
        if self.0.take().is_some() {
            say(line);
        }
    }
}
