//! Slows down work that can wait while the node's lease renewals are late, so that the Raft thread gets the CPU.
//!
//! A low priority is not enough: it has little effect under a CPU quota, and it also slows the work down when renewals are on time.

use std::{
    io::{self, Write},
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use mainstay_core::{
    cluster::lease::LeaseEnd,
    time::{Moment, Timing},
};

use super::clock;

/// A throttled writer pauses this many times as long as it has worked.
const PAUSE_FACTOR: u32 = 9;
/// Caps a pause, because the measured work can include waiting for I/O.
const MAX_PAUSE: Duration = Duration::from_millis(100);

static LEASE: OnceLock<Lease> = OnceLock::new();

#[derive(Debug)]
struct Lease {
    end: LeaseEnd,
    /// Renewals are late when less than this is left.
    low_mark: Duration,
}

impl Lease {
    fn new(end: LeaseEnd, timing: Timing) -> Self {
        // A renewal may take 450 ms by default, which is two of the longest supported round trips.
        let latency = timing.fence_after * 3 / 20;
        // An idle single node renews only after a fifth of its lease.
        let max_age = (timing.renew + latency).max(timing.fence_after / 4);
        let low_mark = timing.fence_after.saturating_sub(max_age);
        Self { end, low_mark }
    }

    /// Not without a lease: the node must then refuse its clients promptly, and may stay in that state for long.
    fn is_renewal_late(&self, now: Moment) -> bool {
        self.end.is_open(now) && self.end.until() < now + self.low_mark
    }
}

/// Registers the lease of this process. Without one, as in an offline command, nothing is throttled.
pub fn throttle_for_lease(end: LeaseEnd, timing: Timing) {
    LEASE.get_or_init(|| Lease::new(end, timing));
}

/// By default, whether the last granted renewal was sent more than 750 ms ago.
pub(crate) fn is_renewal_late() -> bool {
    let lease = LEASE.get();
    lease.is_some_and(|lease| lease.is_renewal_late(clock::now()))
}

/// Blocks the thread that writes to it for most of the time while renewals are late.
#[derive(Debug)]
pub struct ThrottledWriter<W> {
    inner: W,
    is_late: fn() -> bool,
    resumed: Instant,
    paused: Duration,
}

impl<W> ThrottledWriter<W> {
    pub fn new(inner: W) -> Self {
        Self {
            inner,
            is_late: is_renewal_late,
            resumed: Instant::now(),
            paused: Duration::ZERO,
        }
    }

    /// The sum of all pauses so far.
    pub(crate) fn paused(&self) -> Duration {
        self.paused
    }
}

impl<W: Write> Write for ThrottledWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.is_late)() {
            let pause = (self.resumed.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE);
            thread::sleep(pause);
            self.paused += pause;
        }
        self.resumed = Instant::now();
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_are_late_from_after_their_interval_until_the_lease_ends() {
        for (renew_ms, late_ms) in [(50, 751..3_000), (300, 751..3_000), (1_000, 1_451..3_000)] {
            let timing = Timing {
                renew: Duration::from_millis(renew_ms),
                ..Timing::default()
            };
            let lease = Lease::new(LeaseEnd::default(), timing);
            assert!(!lease.is_renewal_late(Moment(0)));
            lease.end.set(Moment(0) + timing.fence_after);
            for age in 0..4_000 {
                let is_late = lease.is_renewal_late(Moment(age));
                assert_eq!(is_late, late_ms.contains(&age), "{renew_ms} {age}");
            }
        }
    }

    #[test]
    fn a_throttled_writer_pauses_for_longer_than_it_has_worked() {
        let work = Duration::from_millis(2);
        let mut writer = ThrottledWriter {
            is_late: || true,
            ..ThrottledWriter::new(Vec::new())
        };
        thread::sleep(work);
        let start = Instant::now();
        writer.write_all(b"state").unwrap();
        assert!((work * 9..=start.elapsed()).contains(&writer.paused()));
        assert_eq!(writer.inner, b"state");
    }
}
