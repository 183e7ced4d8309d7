//! The metrics of TLS: handshakes of clients, and the certificates of listeners and between nodes.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use metrics::{
    Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};

const HANDSHAKES: &str = "mainstay_tls_handshakes_total";
const HANDSHAKE_DURATION: &str = "mainstay_tls_handshake_duration_seconds";
const RELOADS: &str = "mainstay_tls_certificate_reloads_total";
const NOT_AFTER: &str = "mainstay_tls_certificate_not_after_timestamp_seconds";
/// Handshakes happen on these listeners alone.
const LISTENERS: [&str; 2] = ["tls", "wss"];

/// What the gauge [`NOT_AFTER`] has, which cannot be read back.
static EXPIRIES: Mutex<BTreeMap<&str, i64>> = Mutex::new(BTreeMap::new());

/// Names, units and zeros.
pub fn describe() {
    describe_counter!(HANDSHAKES, Unit::Count, "TLS handshakes, by result");
    describe_histogram!(
        HANDSHAKE_DURATION,
        Unit::Seconds,
        "Server-side duration of a TLS handshake"
    );
    describe_counter!(RELOADS, Unit::Count, "Certificate reloads, by result");
    describe_gauge!(
        NOT_AFTER,
        Unit::Seconds,
        "Earliest certificate expiry per listener, in Unix time; cluster and cluster_ca are the peer certificate and its CA"
    );
    for listener in LISTENERS {
        for result in ["ok", "failed"] {
            counter!(HANDSHAKES, "listener" => listener, "result" => result).absolute(0);
        }
    }
}

/// Counts a handshake that was done after `took`.
pub fn handshake_done(listener: &'static str, took: Duration) {
    counter!(HANDSHAKES, "listener" => listener, "result" => "ok").increment(1);
    histogram!(HANDSHAKE_DURATION, "listener" => listener).record(took.as_secs_f64());
}

/// Counts a handshake that failed.
pub(crate) fn handshake_failed(listener: &'static str) {
    counter!(HANDSHAKES, "listener" => listener, "result" => "failed").increment(1);
}

/// Server certificates are in use, the first of which ends then.
pub(super) fn certificates_read(listener: &'static str, not_after: Option<i64>) {
    for result in ["ok", "failed"] {
        counter!(RELOADS, "listener" => listener, "result" => result).increment(0);
    }
    certificate_ends(listener, not_after);
}

/// The first certificate of a listener, or between nodes, ends then.
pub fn certificate_ends(listener: &'static str, not_after: Option<i64>) {
    if let Some(end) = not_after {
        gauge!(NOT_AFTER, "listener" => listener).set(end as f64);
        EXPIRIES
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(listener, end);
    }
}

/// When the certificates in use expire, in Unix time, by the label of their listener.
pub fn certificate_expiries() -> BTreeMap<&'static str, i64> {
    EXPIRIES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clone()
}

/// Changed certificates were read, or could not be.
pub fn certificates_reloaded(listener: &'static str, ok: bool) {
    let result = if ok { "ok" } else { "failed" };
    counter!(RELOADS, "listener" => listener, "result" => result).increment(1);
}
