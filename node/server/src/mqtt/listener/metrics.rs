//! The metrics of connections before login.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use super::Bounds;
use crate::mqtt::{listener::reject::Reject, shards::ListenerKind};

const REJECTED: &str = "mainstay_connection_rejected_total";
const LIMIT: &str = "mainstay_connections_limit";

/// Names, units and zeros.
pub fn describe() {
    describe_counter!(
        REJECTED,
        Unit::Count,
        "Connections refused before or at CONNECT, by reason"
    );
    describe_gauge!(LIMIT, Unit::Count, "Configured connection limit");
    for listener in ListenerKind::ALL {
        for why in Reject::ALL {
            let labels = [("listener", listener.label()), ("reason", why.label())];
            counter!(REJECTED, &labels).absolute(0);
        }
    }
}

pub(super) fn limit(listener: ListenerKind, bounds: &Bounds) {
    gauge!(LIMIT, "listener" => listener.label()).set(bounds.max_connections as f64);
}

pub(super) fn rejected(listener: ListenerKind, why: Reject) {
    counter!(REJECTED, "listener" => listener.label(), "reason" => why.label()).increment(1);
}

/// Records each once, for the page of all metrics.
#[cfg(any(test, feature = "testing"))]
pub fn record_each() {
    limit(ListenerKind::Plain, &Bounds::default());
}
