//! The metrics of the connection log.

use metrics::{Counter, Gauge, Unit, counter, describe_counter, describe_gauge, gauge};

const EVENTS: &str = "mainstay_connection_log_events_total";
const DROPPED: &str = "mainstay_connection_log_dropped_total";
const BYTES: &str = "mainstay_connection_log_bytes";

/// Why an event is not in the log although it should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeftOutCause {
    /// The writer was behind.
    QueueFull,
    /// Its resource wrote too much in one second.
    Pace,
    /// The disk did not take it.
    Disk,
}

impl LeftOutCause {
    const ALL: [Self; 3] = [Self::QueueFull, Self::Pace, Self::Disk];

    fn label(self) -> &'static str {
        match self {
            Self::QueueFull => "queue_full",
            Self::Pace => "pace",
            Self::Disk => "disk",
        }
    }
}

/// Names, units and zeros.
pub fn describe() {
    describe_counter!(
        EVENTS,
        Unit::Count,
        "Events written to the node's connection log"
    );
    describe_counter!(
        DROPPED,
        Unit::Count,
        "Events not written to the connection log, by reason"
    );
    describe_gauge!(
        BYTES,
        Unit::Bytes,
        "Size of the node's connection log on disk"
    );
    events().absolute(0);
    for reason in LeftOutCause::ALL {
        dropped(reason).absolute(0);
    }
}

pub(super) fn events() -> Counter {
    counter!(EVENTS)
}

pub(super) fn dropped(reason: LeftOutCause) -> Counter {
    counter!(DROPPED, "reason" => reason.label())
}

pub(super) fn bytes() -> Gauge {
    gauge!(BYTES)
}

/// Records each once, for the page of all metrics.
#[cfg(any(test, feature = "testing"))]
pub fn record_each() {
    bytes().set(0.0);
}
