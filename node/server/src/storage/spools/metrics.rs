//! The metrics of the chunk files.

use metrics::{Gauge, Unit};

/// Described by `queued_messages`.
const STORAGE_SIZE: &str = "mainstay_storage_size_bytes";
const DAMAGED: &str = "mainstay_spool_chunks_damaged_total";
const MISSING: &str = "mainstay_spool_chunks_missing";
const FETCHED: &str = "mainstay_spool_chunks_fetched_total";

/// Describes every metric of this module.
pub fn describe_metrics() {
    metrics::describe_counter!(
        DAMAGED,
        Unit::Count,
        "Spool files that this node found missing or damaged"
    );
    metrics::describe_gauge!(
        MISSING,
        Unit::Count,
        "Missing or damaged spool files that are still needed and that no peer has supplied yet"
    );
    metrics::describe_counter!(
        FETCHED,
        Unit::Count,
        "Spool files fetched from peers, with a snapshot or as a repair"
    );
    metrics::counter!(DAMAGED).increment(0);
    metrics::counter!(FETCHED).increment(0);
    missing_gauge().increment(0.0);
    stored().increment(0.0);
}

pub(super) fn damaged() {
    metrics::counter!(DAMAGED).increment(1);
}

pub(super) fn fetched() {
    metrics::counter!(FETCHED).increment(1);
}

pub(super) fn missing_gauge() -> Gauge {
    metrics::gauge!(MISSING)
}

pub(super) fn stored() -> Gauge {
    metrics::gauge!(STORAGE_SIZE, "store" => "spools")
}
