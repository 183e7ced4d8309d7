//! How far the readings of the cluster clock were from real time: the tolerance of every check of a deadline.
//!
//! The clock stands during an outage and each node only estimates it between steps, so under faults the tolerance is
//! what was observed, with a limit on how early anything may end. Without faults it is a constant.

use mainstay_core::time::{ClusterTime, Moment};

use crate::{node::NodeNo, simulation::Simulation};

/// Milliseconds of readings that share an entry.
const BUCKET: u64 = 50;
/// The most that a deadline may be off without faults.
pub(super) const STEADY_TOLERANCE: u64 = 600;
/// Before a shard hears that its machine was suspended, it may count this much of it.
const MAX_FAST: i64 = 3_000;

/// Real time minus the clock's reading: the time of the first reading, the least and the greatest difference.
#[derive(Debug, Default)]
pub(crate) struct ClockError(Vec<(u64, i64, i64)>);

impl Simulation {
    /// Real time, without that in which all machines were suspended.
    pub(crate) fn awake(&self) -> u64 {
        self.now - self.slept
    }

    /// The true time at which [`Self::awake`] first had this value.
    pub(super) fn earliest_true_time(&self, awake: u64) -> u64 {
        let before = self.suspensions.iter().filter(|(at, _)| *at < awake);
        awake + before.map(|(_, span)| span).sum::<u64>()
    }

    pub(super) fn latest_true_time(&self, awake: u64) -> u64 {
        self.earliest_true_time(awake + 1) - 1
    }

    /// A shard may read the clocks now.
    pub(crate) fn note_shard_clock(&mut self, n: NodeNo, shard: usize) {
        self.note_shard_wall(n, shard);
        let driver = &self.nodes[n].shards[shard];
        if let Some(estimate) = driver.clock.filter(|_| !driver.sockets.is_empty()) {
            self.note_clock(estimate.read(Moment(self.now)));
        }
    }

    pub(crate) fn note_clock(&mut self, reading: ClusterTime) {
        let now = self.awake();
        let slow = now.cast_signed() - reading.0.cast_signed();
        if slow < -MAX_FAST {
            self.violate(
                "time",
                &format!("the clock reads {reading:?} after {now} ms"),
            );
        }
        match self.clock_error.0.last_mut() {
            Some((at, least, most)) if now < *at + BUCKET => {
                (*least, *most) = (slow.min(*least), slow.max(*most))
            }
            _ => self.clock_error.0.push((now, slow, slow)),
        }
    }

    /// The least and the greatest difference from real time since a time.
    fn error_range(&self, since: u64) -> Option<(i64, i64)> {
        let buckets = self.clock_error.0.iter().rev();
        buckets
            .take_while(|(at, ..)| at + BUCKET > since)
            .map(|(_, least, most)| (*least, *most))
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    /// No node has read less than this since a time.
    pub(super) fn least_reading(&self, since: u64) -> ClusterTime {
        let slow = self.error_range(since).map_or(0, |(_, most)| most);
        ClusterTime(since.saturating_add_signed(-slow))
    }

    /// By how much a span that began at `since` may have lasted too long.
    pub(super) fn late_tolerance(&self, since: u64) -> u64 {
        let range = self.error_range(since);
        let spread = range.map_or(0, |(least, most)| most.abs_diff(least));
        if self.p.is_steady() {
            spread.min(STEADY_TOLERANCE)
        } else {
            spread
        }
    }

    /// By how much it may end too early: at most by how far a node with a lease can be behind the log.
    pub(super) fn early_tolerance(&self, since: u64) -> u64 {
        let lag = self.p.timing.stall_after + self.p.timing.fence_after;
        self.late_tolerance(since).min(lag.as_millis() as u64)
    }

    /// Whether so many seconds may have passed since a time.
    pub(super) fn may_have_passed(&self, since: u64, seconds: u32) -> bool {
        self.awake() + self.early_tolerance(since) >= since + u64::from(seconds) * 1_000
    }
}
