//! Names of the metrics that `raft_log` records, and their descriptions.
//!
//! Called once by `logging`; the writer records the values. No metric here has a label.

use metrics::Unit;

/// Histogram, seconds: one fsync of the log.
pub(crate) const WAL_FSYNC_DURATION: &str = "mainstay_wal_fsync_duration_seconds";

/// Gauge, bytes: the files of the log, with those prepared for later.
pub(crate) const WAL_BYTES: &str = "mainstay_wal_bytes";

/// Describes every metric of this module.
pub fn describe_metrics() {
    metrics::describe_histogram!(
        WAL_FSYNC_DURATION,
        Unit::Seconds,
        "Latency of one fsync of the write-ahead log"
    );
    metrics::describe_gauge!(
        WAL_BYTES,
        Unit::Bytes,
        "Size of the write-ahead log on disk, including preallocated files"
    );
}

/// Records each once, for the page of all metrics.
#[cfg(any(test, feature = "testing"))]
pub fn record_each() {
    metrics::gauge!(WAL_BYTES).set(0.0);
    metrics::histogram!(WAL_FSYNC_DURATION).record(0.0);
}
