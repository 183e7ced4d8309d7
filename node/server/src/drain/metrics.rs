//! The metrics of a drain.

use metrics::{Unit, describe_gauge, gauge};

const DRAINING: &str = "mainstay_draining";
const REMAINING: &str = "mainstay_drain_remaining_connections";

/// Names, units and zeros.
pub fn describe() {
    describe_gauge!(
        DRAINING,
        Unit::Count,
        "1 while the node is draining and accepts no new clients, otherwise 0"
    );
    describe_gauge!(
        REMAINING,
        Unit::Count,
        "Connections left on a draining node; 0 if it is not draining"
    );
    record(None);
}

/// `remaining`: the connections of a draining node.
pub(super) fn record(remaining: Option<usize>) {
    gauge!(DRAINING).set(f64::from(u8::from(remaining.is_some())));
    gauge!(REMAINING).set(remaining.unwrap_or_default() as f64);
}
