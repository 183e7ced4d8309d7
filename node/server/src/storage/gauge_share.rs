//! One store's part of a gauge that is the sum over all stores of the node: each Raft group has a log and spool files of its own.

use std::sync::atomic::{AtomicU64, Ordering};

use metrics::Gauge;

/// Dropping it takes its part out of the sum.
#[derive(Debug)]
pub(super) struct GaugeShare {
    gauge: fn() -> Gauge,
    value: AtomicU64,
}

impl GaugeShare {
    pub(super) fn new(gauge: fn() -> Gauge) -> Self {
        Self {
            gauge,
            value: AtomicU64::new(0),
        }
    }

    pub(super) fn set(&self, value: u64) {
        let before = self.value.swap(value, Ordering::Relaxed);
        (self.gauge)().increment(value as f64 - before as f64);
    }

    pub(super) fn add(&self, amount: u64) {
        self.value.fetch_add(amount, Ordering::Relaxed);
        (self.gauge)().increment(amount as f64);
    }

    pub(super) fn subtract(&self, amount: u64) {
        self.value.fetch_sub(amount, Ordering::Relaxed);
        (self.gauge)().decrement(amount as f64);
    }
}

impl Drop for GaugeShare {
    fn drop(&mut self) {
        self.set(0);
    }
}
