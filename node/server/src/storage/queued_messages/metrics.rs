//! The metrics that `queued_messages` records.

use metrics::Unit;

const STORAGE_SIZE: &str = "mainstay_storage_size_bytes";
const PUT_AWAY: &str = "mainstay_queued_messages_put_away_total";

/// Describes every metric of this module.
pub fn describe_metrics() {
    metrics::describe_gauge!(
        STORAGE_SIZE,
        Unit::Bytes,
        "Disk usage by store; the messages store holds queued messages spilled from memory"
    );
    metrics::describe_counter!(
        PUT_AWAY,
        "Queued messages spilled from memory to disk; a message that is moved on disk is counted again"
    );
    stored(0);
    put_away(0);
}

pub(super) fn put_away(messages: usize) {
    metrics::counter!(PUT_AWAY).increment(messages as u64);
}

#[expect(
    clippy::cast_precision_loss,
    reason = "a gauge is a float, and no disk has 2^53 bytes"
)]
pub(super) fn stored(bytes: u64) {
    metrics::gauge!(STORAGE_SIZE, "store" => "messages").set(bytes as f64);
}
