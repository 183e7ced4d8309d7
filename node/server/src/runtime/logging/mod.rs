//! Logs. Set up once, before anything else runs; metrics are each module's own.
//!
//! Nobody waits for a log line but the thread of [`queue`], and the end of the process, for a moment.

mod filter;
mod lines;
mod queue;
mod targets;
mod throttle;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::{self, IsTerminal, Write},
    panic::PanicHookInfo,
    sync::OnceLock,
    time::{Duration, SystemTime},
};

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use tracing_subscriber::{fmt, layer::SubscriberExt, util::SubscriberInitExt};

pub(crate) use filter::{Filter, filters, set_filter};
pub use lines::{api_line, client_line, unauthenticated_line};
pub(crate) use lines::{close_line, login_line};
pub(crate) use throttle::ThrottleDecision;
pub use throttle::{Throttle, ThrottlePolicy};

use crate::config::{self, Log, LogFormat};
use queue::Queue;

const DROPPED: &str = "mainstay_log_lines_dropped_total";
/// How long the end of the process waits for a reader of its log that takes nothing.
const LAST_LINES: Duration = Duration::from_millis(500);
/// How long a thread that panics waits: it may be one that others wait for.
const PANIC_LINES: Duration = Duration::from_millis(100);

/// Where lines go once logging is set up.
static QUEUE: OnceLock<Queue> = OnceLock::new();

/// A log level or filter that cannot be parsed, or a second start of logging.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `log.level` is no filter.
    #[error(transparent)]
    Level(#[from] config::Error),
    /// The log's library refuses the filter.
    #[error("configuration key log.level: {found:?} cannot be used")]
    Filter {
        found: String,
        #[source]
        source: tracing_subscriber::filter::ParseError,
    },
    /// The thread that writes cannot be started.
    #[error("cannot start the logging thread")]
    Thread(#[source] io::Error),
    /// Logging was set up before.
    #[error("logging is already initialized")]
    Twice(#[source] tracing_subscriber::util::TryInitError),
}

/// Starts logging to standard error: text on a terminal, JSON otherwise, unless the configuration says.
///
/// # Errors
/// If the level cannot be parsed, or logging runs already.
pub fn start(log: &Log) -> Result<(), Error> {
    let level = log.filter()?;
    let filter = filter::layer(&level).map_err(|source| Error::Filter {
        found: level,
        source,
    })?;
    let json = match log.format {
        LogFormat::Auto => !std::io::stderr().is_terminal(),
        LogFormat::Text => false,
        LogFormat::Json => true,
    };
    let queue = Queue::start(queue::write_to_stderr, |lines| {
        tracing::warn!(
            lines,
            "log lines were dropped: the log consumer is too slow"
        );
    })
    .map_err(Error::Thread)?;
    let lines = Lines(queue.clone());
    let registry = tracing_subscriber::registry().with(filter);
    // What cannot be logged is counted; a line about it would be written by whoever logs.
    if json {
        let layer = fmt::layer().json().flatten_event(true).with_writer(lines);
        let layer = layer.log_internal_errors(false);
        registry.with(layer).try_init().map_err(Error::Twice)?;
    } else {
        let mut layer = fmt::layer().with_writer(lines).log_internal_errors(false);
        // On a terminal the library's default stays, which honors NO_COLOR.
        if !io::stderr().is_terminal() {
            layer = layer.with_ansi(false);
        }
        registry.with(layer).try_init().map_err(Error::Twice)?;
    }
    // Set up once, as the line before has found.
    let _ = QUEUE.set(queue);
    std::panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Writes a line for people, such as why the process ends: behind the log if there is one, else to standard error. Waits
/// for the reader, but not for long.
pub fn plain_line(text: &str) {
    let line = format!("{text}\n");
    match QUEUE.get() {
        Some(queue) => queue.push_last(line.as_bytes(), LAST_LINES),
        // Where nobody reads, nobody can be told.
        None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Waits until what was logged is written, but not for long. Whoever ends the process calls it.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(LAST_LINES);
    }
}

/// Takes one line; `tracing` writes each at once.
struct Line<'a> {
    queue: &'a Queue,
    is_audit: bool,
}

struct Lines(Queue);

impl<'a> fmt::MakeWriter<'a> for Lines {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line {
            queue: &self.0,
            is_audit: false,
        }
    }

    fn make_writer_for(&'a self, metadata: &tracing::Metadata<'_>) -> Line<'a> {
        Line {
            queue: &self.0,
            is_audit: metadata.target() == "audit",
        }
    }
}

impl Write for Line<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let released = std::str::from_utf8(line)
            .ok()
            .and_then(targets::released_line);
        let text = released.as_deref().map_or(line, str::as_bytes);
        match self.is_audit {
            true => self.queue.push_audit(text),
            false => self.queue.push(text),
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The process may end right behind it, so it waits until the line is written.
fn log_panic(info: &PanicHookInfo<'_>) {
    let Some(left_out) = lines::panic_line() else {
        return;
    };
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let place = info.location().map(ToString::to_string).unwrap_or_default();
    let what = info.payload_as_str().unwrap_or("no message");
    let trace = Backtrace::capture();
    let trace = (trace.status() == BacktraceStatus::Captured).then(|| trace.to_string());
    if tracing::enabled!(tracing::Level::ERROR) {
        tracing::error!(thread, place, what, trace, left_out, "panicked");
    } else if let Some(queue) = QUEUE.get() {
        // Whatever the level: it is the only witness.
        queue.push(format!("thread {thread} panicked at {place}: {what}\n").as_bytes());
    }
    if let Some(queue) = QUEUE.get() {
        queue.flush(PANIC_LINES);
    }
}

/// Describes the metrics of the process as a whole and sets those that never change.
pub fn describe_process() {
    describe_counter!(
        DROPPED,
        Unit::Count,
        "Log lines dropped because the reader was too slow or the write failed"
    );
    let dropped = counter!(DROPPED);
    dropped.absolute(0);
    if let Some(queue) = QUEUE.get() {
        queue.count_in(dropped);
    }
    describe_gauge!("mainstay_build_info", "Always 1; the label has the version");
    describe_gauge!(
        "mainstay_start_time_seconds",
        Unit::Seconds,
        "Start time of the process, in Unix time"
    );
    gauge!("mainstay_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    let started = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    gauge!("mainstay_start_time_seconds").set(started.map_or(0.0, |since| since.as_secs_f64()));
}

#[cfg(test)]
mod tests {
    use std::{env, process::Command};

    use super::*;

    #[test]
    fn a_panic_is_a_line_of_the_log_though_the_process_ends_right_behind_it() {
        const CHILD: &str = "MAINSTAY_TEST_OF_PANICS";
        if env::var_os(CHILD).is_some() {
            start(&Log::default()).unwrap();
            let thread = std::thread::Builder::new().name("thrower".into());
            let _panicked = thread.spawn(|| panic!("on purpose")).unwrap().join();
            std::process::exit(0);
        }
        let name = "runtime::logging::tests::a_panic_is_a_line_of_the_log_though_the_process_ends_right_behind_it";
        let line = line_of_child(name, CHILD, "on purpose");
        assert_eq!(line["level"], "ERROR");
        assert_eq!(line["thread"], "thrower");
    }
    #[test]
    fn a_json_line_says_why_something_failed() {
        const CHILD: &str = "MAINSTAY_TEST_OF_CAUSES";
        if env::var_os(CHILD).is_some() {
            start(&Log::default()).unwrap();
            let error = Error::Thread(io::Error::other("line 13: no key"));
            tracing::error!(error = %crate::runtime::causes::WithCauses(&error), "it failed");
            flush();
            std::process::exit(0);
        }
        let name = "runtime::logging::tests::a_json_line_says_why_something_failed";
        let line = line_of_child(name, CHILD, "it failed");
        assert_eq!(
            line["error"],
            "cannot start the logging thread: line 13: no key"
        );
    }

    /// Runs a test in a process of its own; gives the line of its log that has `part`.
    fn line_of_child(test: &str, variable: &str, part: &str) -> serde_json::Value {
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", test, "--nocapture"])
            .env(variable, "1")
            .output()
            .unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        let line = log.lines().find(|line| line.contains(part));
        serde_json::from_str(line.expect(&log)).unwrap()
    }
}
