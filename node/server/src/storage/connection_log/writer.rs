//! The thread that turns events into lines and writes them.
//!
//! Takes whatever has come, a file's lines in one write. A disk that fails costs lines, which are counted, and a
//! warning now and then; nothing else.

use std::{
    io,
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use mainstay_core::time::{Moment, WallTime};
use metrics::{Counter, Gauge};
use tokio::sync::{mpsc, oneshot};

use super::{
    ConnectionEvent, Level, LineId, LoggingPolicy, Rule,
    bucket::{self, Bucket},
    line::line_of,
    metrics::{LeftOutCause, bytes, dropped, events},
    pace::{LINES_A_SECOND, Pace, PaceDecision},
    record::Record,
    sink::Item,
};
use crate::runtime::tasks::clock;

/// Between two batches: each wakes the thread once, and an event is on its way for no longer than this.
const PAUSE: Duration = Duration::from_millis(20);
/// Between two warnings about the disk.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// A file that could not be written is tried again after this; what comes meanwhile is dropped.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) struct Writer {
    queue: mpsc::Receiver<Item>,
    rule: Arc<OnceLock<Rule>>,
    files: Vec<Output>,
    pace: Pace,
    seq: u64,
    warned: Option<Moment>,
    counters: Counters,
}

/// A file and what waits to be written to it.
struct Output {
    bucket: Bucket,
    waiting: Vec<u8>,
    lines: u64,
    retry_at: Option<Moment>,
}

struct Counters {
    events: Counter,
    pace: Counter,
    disk: Counter,
    bytes: Gauge,
}

impl Writer {
    pub(super) fn new(
        queue: mpsc::Receiver<Item>,
        rule: Arc<OnceLock<Rule>>,
        buckets: Vec<Bucket>,
    ) -> Self {
        let files = buckets.into_iter().map(|bucket| Output {
            bucket,
            waiting: Vec::new(),
            lines: 0,
            retry_at: None,
        });
        Self {
            queue,
            rule,
            files: files.collect(),
            pace: Pace::default(),
            // Above every number that an earlier life gave to the same time.
            seq: u64::try_from(clock::wall().0).unwrap_or(0),
            warned: None,
            counters: Counters {
                events: events(),
                pace: dropped(LeftOutCause::Pace),
                disk: dropped(LeftOutCause::Disk),
                bytes: bytes(),
            },
        }
    }

    /// Writes until the node stops, and then what is left.
    pub(super) fn run(mut self) {
        self.shrink();
        while let Some(first) = self.queue.blocking_recv() {
            thread::sleep(PAUSE);
            let mut batch = Batch::default();
            self.take(first, &mut batch);
            // Not more than are there now, or a steady stream would keep the batch open.
            for _ in 0..self.queue.len() {
                let Ok(item) = self.queue.try_recv() else {
                    break;
                };
                self.take(item, &mut batch);
            }
            self.write_all();
            for done in batch.flushes {
                // Whoever asked may have given up.
                let _ = done.send(());
            }
            if batch.stop {
                return;
            }
        }
    }

    fn shrink(&mut self) {
        let rule = Arc::clone(&self.rule);
        for nth in 0..self.files.len() {
            let shrunk = self.files[nth].bucket.shrink(&|id| is_gone(&rule, id));
            if let Err(error) = shrunk {
                self.warn(&error, clock::now());
            }
        }
        self.show_size();
    }

    fn take(&mut self, item: Item, batch: &mut Batch) {
        match item {
            Item::Event(event) => self.take_event(&event),
            Item::Flush(done) => batch.flushes.push(done),
            Item::Stop => batch.stop = true,
        }
    }

    fn take_event(&mut self, event: &ConnectionEvent) {
        let resource = event.resource();
        let (mut level, mut message) = line_of(event);
        let verdict = self
            .rule
            .get()
            .map_or(LoggingPolicy::From(0), |rule| rule(&resource));
        if !verdict.admits(level) {
            return;
        }
        match self.pace.admit(resource, clock::now()) {
            PaceDecision::Write => {}
            admission => {
                self.counters.pace.increment(1);
                if admission == PaceDecision::LeaveOut {
                    return;
                }
                level = Level::Warn;
                message = format!("lines left out: more than {LINES_A_SECOND} in one second");
            }
        }
        self.seq = self.seq.wrapping_add(1);
        let record = Record {
            spot: LineId {
                wall: WallTime(event.wall.0),
                seq: self.seq,
            },
            resource,
            level,
            message: &message,
        };
        let nth = bucket::number_of(&resource);
        let file = &mut self.files[nth];
        let before = file.waiting.len();
        record.write(&mut file.waiting);
        if file.waiting.len() > file.bucket.chunk() {
            let last = file.waiting.split_off(before);
            self.write(nth);
            self.files[nth].waiting = last;
        }
        self.files[nth].lines += 1;
    }

    fn write_all(&mut self) {
        for nth in 0..self.files.len() {
            self.write(nth);
        }
        self.show_size();
    }

    /// Writes what waits for a file, or drops it.
    fn write(&mut self, nth: usize) {
        let file = &mut self.files[nth];
        if file.waiting.is_empty() {
            return;
        }
        let now = clock::now();
        let lines = std::mem::take(&mut file.lines);
        let waiting = std::mem::take(&mut file.waiting);
        if file.retry_at.is_some_and(|at| now < at) {
            self.counters.disk.increment(lines);
            return;
        }
        let rule = &self.rule;
        match file.bucket.append(&waiting, &|id| is_gone(rule, id)) {
            Ok(()) => {
                file.retry_at = None;
                self.counters.events.increment(lines);
            }
            Err(error) => {
                file.retry_at = Some(now + RETRY_AFTER);
                self.counters.disk.increment(lines);
                self.warn(&error, now);
            }
        }
    }

    fn warn(&mut self, error: &io::Error, now: Moment) {
        if self.warned.is_none_or(|at| now.since(at) >= WARN_EVERY) {
            self.warned = Some(now);
            tracing::warn!(
                error = %crate::runtime::causes::WithCauses(error),
                "connection log: lines could not be written"
            );
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "a gauge of some GiB at most")]
    fn show_size(&self) {
        let size: u64 = self.files.iter().map(|file| file.bucket.size()).sum();
        self.counters.bytes.set(size as f64);
    }
}

/// What a batch asks for beside its lines.
#[derive(Default)]
struct Batch {
    flushes: Vec<oneshot::Sender<()>>,
    stop: bool,
}

fn is_gone(rule: &OnceLock<Rule>, id: &mainstay_core::ids::ResourceId) -> bool {
    rule.get()
        .is_some_and(|rule| rule(id) == LoggingPolicy::Gone)
}
