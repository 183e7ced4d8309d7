//! The traffic counters of one space on one shard. `space_traffic` samples them.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mainstay_core::time::Moment;

use super::traffic_history::increase;

/// Between two lines of the logs that say that a space has reached a limit.
const LINE_INTERVAL: Duration = Duration::from_secs(60);

/// Counts of one space on one shard. Only that shard adds to them, so no processor waits for another's.
#[derive(Debug, Default)]
pub(super) struct SpaceCounters {
    messages: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    limits_reached: AtomicU64,
    /// When a line of the logs said that a limit was reached, in nanoseconds of a [`Moment`]; 0: never.
    line_at: AtomicU64,
}

impl SpaceCounters {
    #[inline]
    pub(super) fn add_received(&self, messages: u64, bytes: usize) {
        increase(&self.messages, messages);
        increase(&self.received_bytes, bytes as u64);
    }

    #[inline]
    pub(super) fn add_sent(&self, bytes: usize) {
        increase(&self.sent_bytes, bytes as u64);
    }

    /// Other threads may count too.
    pub(super) fn add_limit_reached(&self) {
        self.limits_reached.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the logs may say now that a limit was reached: once a minute for a space on a shard, so that a client that tries
    /// again and again does not fill them.
    pub(super) fn may_write_line(&self, now: Moment) -> bool {
        let before = self.line_at.load(Ordering::Relaxed);
        if before != 0 && now < Moment(before) + LINE_INTERVAL {
            return false;
        }
        let new = now.0.max(1);
        let relaxed = Ordering::Relaxed;
        self.line_at
            .compare_exchange(before, new, relaxed, relaxed)
            .is_ok()
    }

    /// Whether [`Self::may_write_line`] still has to remember its last line.
    pub(super) fn has_recent_line(&self, now: Moment) -> bool {
        let line_at = self.line_at.load(Ordering::Relaxed);
        line_at != 0 && now < Moment(line_at) + LINE_INTERVAL
    }

    pub(super) fn read(&self) -> Counts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counts {
            messages: read(&self.messages),
            received_bytes: read(&self.received_bytes),
            sent_bytes: read(&self.sent_bytes),
            limits_reached: read(&self.limits_reached),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) messages: u64,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
    pub(super) limits_reached: u64,
}

impl Counts {
    pub(super) fn add(&mut self, other: &Self) {
        self.messages += other.messages;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.limits_reached += other.limits_reached;
    }

    pub(super) fn since(&self, before: &Self) -> Self {
        Self {
            messages: self.messages - before.messages,
            received_bytes: self.received_bytes - before.received_bytes,
            sent_bytes: self.sent_bytes - before.sent_bytes,
            limits_reached: self.limits_reached - before.limits_reached,
        }
    }
}
