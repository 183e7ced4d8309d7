//! Metrics of the consistency checks.

const DIVERGED: &str = "mainstay_consistency_diverged";
const CONFLICT: &str = "mainstay_consistency_conflict";
const ENTRY_MISMATCHES: &str = "mainstay_consistency_entry_mismatches_total";

pub(super) fn diverged() {
    metrics::gauge!(DIVERGED).set(1.0);
}

pub(super) fn conflict(has_conflict: bool) {
    metrics::gauge!(CONFLICT).set(f64::from(has_conflict));
}

pub(super) fn entry_mismatch() {
    metrics::counter!(ENTRY_MISMATCHES).increment(1);
}

/// Describes each metric and sets it to 0.
pub fn describe() {
    metrics::describe_gauge!(
        DIVERGED,
        "1 while this node is out of service because its state differs from that of the majority"
    );
    metrics::describe_gauge!(
        CONFLICT,
        "1 while the states of members differ and no majority of the voters agrees"
    );
    metrics::describe_counter!(
        ENTRY_MISMATCHES,
        "Ranges of log entries in which a follower differed from this node as the leader; each starts a state check"
    );
    metrics::gauge!(DIVERGED).set(0.0);
    conflict(false);
    metrics::counter!(ENTRY_MISMATCHES).increment(0);
}
