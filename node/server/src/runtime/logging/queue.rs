//! Log lines on their way to standard error: a bounded queue, and one thread that writes.
//!
//! Whoever reads the log may stand still (a stopped terminal, a log collector that hangs), and then a write waits for
//! ever. Only the thread here waits. Lines that find the queue full are dropped and counted.

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use metrics::Counter;

/// Lines that wait for the writer.
const LINES: usize = 8 * 1024;
/// Their bytes.
const BYTES: usize = 2 * 1024 * 1024;
/// Beyond those limits, for audit lines only, so that a verbose log level cannot displace them.
const AUDIT_LINES: usize = LINES / 4;
const AUDIT_BYTES: usize = BYTES / 4;
/// Written at once, unless a single line is longer.
const BATCH: usize = 64 * 1024;
/// Between two looks at what cannot wake anybody: the end of the queue, or a terminal that takes nothing just now.
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// The way in. A clone leads into the same queue.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    lines: SyncSender<Vec<u8>>,
    counts: Arc<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// Lines that are in the queue or being written.
    waiting: AtomicUsize,
    /// Their bytes.
    bytes: AtomicUsize,
    /// Since the start of the process.
    dropped: AtomicU64,
    /// The same as a metric, once there are metrics.
    metric: OnceLock<Counter>,
}

impl Queue {
    /// Starts the thread that writes with `write`. It calls `tell` with the number of lines that were dropped once
    /// there is room again.
    ///
    /// # Errors
    /// The operating system's, if it has no thread left.
    pub(super) fn start(
        write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
        tell: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let (lines, incoming) = sync_channel(LINES + AUDIT_LINES);
        let counts = Arc::new(Counts::default());
        let writer = Writer {
            incoming,
            counts: Arc::clone(&counts),
            write,
            tell,
            told: 0,
        };
        thread::Builder::new()
            .name("log".into())
            .spawn(|| writer.run())?;
        Ok(Self { lines, counts })
    }

    /// Takes a line, or drops and counts it. Never waits.
    pub(super) fn push(&self, line: &[u8]) {
        if !self.try_push(line, LINES, BYTES) {
            self.counts.drop_lines(1);
        }
    }

    /// As [`Self::push`], and may use the reserve.
    pub(super) fn push_audit(&self, line: &[u8]) {
        if !self.try_push(line, LINES + AUDIT_LINES, BYTES + AUDIT_BYTES) {
            self.counts.drop_lines(1);
        }
    }

    fn try_push(&self, line: &[u8], max_lines: usize, max_bytes: usize) -> bool {
        let counts = &self.counts;
        let bytes = counts.bytes.fetch_add(line.len(), Ordering::Relaxed) + line.len();
        let ahead = counts.waiting.fetch_add(1, Ordering::SeqCst);
        let fits = bytes <= max_bytes && ahead <= max_lines;
        if fits && self.lines.try_send(line.to_vec()).is_ok() {
            return true;
        }
        counts.remove(1, line.len());
        false
    }

    /// Takes a line that should not be lost: waits for room, at most for `max`.
    pub(super) fn push_last(&self, line: &[u8], max: Duration) {
        let start = Instant::now();
        while !self.try_push(line, LINES, BYTES) {
            if start.elapsed() >= max {
                return self.counts.drop_lines(1);
            }
            thread::sleep(LOOK_AGAIN);
        }
    }

    /// Waits until everything is written, at most for `max`.
    pub(super) fn flush(&self, max: Duration) {
        let start = Instant::now();
        while self.counts.waiting.load(Ordering::SeqCst) > 0 && start.elapsed() < max {
            thread::sleep(LOOK_AGAIN);
        }
    }

    /// Counts what is dropped in a metric too, what was dropped before included.
    pub(super) fn count_in(&self, metric: Counter) {
        metric.absolute(self.counts.dropped.load(Ordering::Relaxed));
        // A second metric would be a mistake of `commands::serve`; the first stands.
        let _ = self.counts.metric.set(metric);
    }
}

impl Counts {
    fn remove(&self, lines: usize, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.waiting.fetch_sub(lines, Ordering::SeqCst);
    }

    fn drop_lines(&self, lines: u64) {
        self.dropped.fetch_add(lines, Ordering::Relaxed);
        if let Some(metric) = self.metric.get() {
            metric.increment(lines);
        }
    }
}

struct Writer<W, T> {
    incoming: Receiver<Vec<u8>>,
    counts: Arc<Counts>,
    write: W,
    tell: T,
    /// Dropped lines that the log speaks of.
    told: u64,
}

impl<W: FnMut(&[u8]) -> io::Result<()>, T: Fn(u64)> Writer<W, T> {
    fn run(mut self) {
        while let Ok(mut batch) = self.incoming.recv() {
            let mut lines = 1;
            while batch.len() < BATCH
                && let Ok(line) = self.incoming.try_recv()
            {
                batch.extend_from_slice(&line);
                lines += 1;
            }
            let written = (self.write)(&batch).is_ok();
            if !written {
                // A full disk, or a reader that is gone.
                self.counts.drop_lines(lines as u64);
            }
            self.counts.remove(lines, batch.len());
            if written {
                self.tell_of_dropped();
            }
        }
    }

    /// The line about it comes behind what waits already, so it is written only while there is room for it.
    fn tell_of_dropped(&mut self) {
        let dropped = self.counts.dropped.load(Ordering::Relaxed);
        let waiting = self.counts.waiting.load(Ordering::SeqCst);
        let bytes = self.counts.bytes.load(Ordering::Relaxed);
        if dropped > self.told && waiting < LINES / 2 && bytes < BYTES / 2 {
            (self.tell)(dropped - self.told);
            self.told = dropped;
        }
    }
}

/// Writes everything to standard error, past the lock that `io::stderr` has for its users.
pub(super) fn write_to_stderr(mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(io::stderr(), bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(rustix::io::Errno::INTR) => {}
            // Another program has made the terminal or pipe non-blocking.
            Err(rustix::io::Errno::AGAIN) => thread::sleep(LOOK_AGAIN * 10),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc::sync_channel};

    use super::*;

    const LONG: Duration = Duration::from_secs(10);

    #[test]
    fn a_reader_that_stands_still_holds_nobody_and_is_told_what_it_missed() {
        let (go_on, stopped) = sync_channel::<()>(0);
        let written = Arc::new(Mutex::new(Vec::new()));
        let (out, told) = (Arc::clone(&written), Arc::new(AtomicU64::new(0)));
        let telling = Arc::clone(&told);
        let (begin, begun) = sync_channel::<()>(1);
        let queue = Queue::start(
            move |bytes| {
                // Says once that it writes, and waits until the test lets go of the other end.
                let _ = begin.try_send(());
                let _ = stopped.recv();
                out.lock().unwrap().extend_from_slice(bytes);
                Ok(())
            },
            move |lines| {
                telling.fetch_add(lines, Ordering::SeqCst);
            },
        )
        .unwrap();
        let line = [b'x'; 100];
        queue.push(&line);
        begun.recv_timeout(LONG).unwrap();
        for _ in 1..2 * LINES {
            queue.push(&line);
        }
        let dropped = queue.counts.dropped.load(Ordering::Relaxed);
        assert_eq!(dropped, LINES as u64 - 1);
        let start = Instant::now();
        queue.flush(Duration::from_millis(50));
        queue.push_last(b"the last", Duration::from_millis(50));
        assert!(start.elapsed() < LONG, "the end waits for a bounded time");
        assert_eq!(told.load(Ordering::SeqCst), 0);

        drop(go_on);
        queue.push_last(b"the last", LONG);
        queue.flush(LONG);
        // The first "the last" is among them.
        let dropped = queue.counts.dropped.load(Ordering::Relaxed);
        while told.load(Ordering::SeqCst) < dropped && start.elapsed() < LONG {
            thread::sleep(LOOK_AGAIN);
        }
        assert_eq!(told.load(Ordering::SeqCst), dropped);
        let kept = 2 * LINES + 1 - dropped as usize;
        let written = written.lock().unwrap();
        assert_eq!(written.len(), kept * line.len() + b"the last".len());
        assert!(written.ends_with(b"the last"));
    }

    #[test]
    fn other_lines_do_not_displace_audit_lines() {
        for line in [&[b'x'; 10][..], &[b'x'; 1_024]] {
            let (_resume, stopped) = sync_channel::<()>(0);
            let write = move |_: &[u8]| stopped.recv().map_err(io::Error::other);
            let queue = Queue::start(write, |_| {}).unwrap();
            (0..2 * LINES).for_each(|_| queue.push(line));
            let dropped = queue.counts.dropped.load(Ordering::Relaxed);
            assert!(dropped > 0);
            (0..100).for_each(|_| queue.push_audit(line));
            assert_eq!(queue.counts.dropped.load(Ordering::Relaxed), dropped);
        }
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted() {
        let queue = Queue::start(|_| Err(io::ErrorKind::BrokenPipe.into()), |_| {}).unwrap();
        for _ in 0..10 {
            queue.push(b"a line");
        }
        queue.flush(LONG);
        assert_eq!(queue.counts.dropped.load(Ordering::Relaxed), 10);
    }
}
