//! What has recently overloaded this process, for its metrics and `mainstay status`.
//!
//! The parts that shed or pace work note their cause here. Nothing decides by it.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use mainstay_core::{cluster::control::FenceCause, time::Moment};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

use super::tasks::clock;

const OVERLOADED: &str = "mainstay_overloaded";
const APPLY_LAG: &str = "mainstay_apply_lag_seconds";
const FENCES: &str = "mainstay_fences_total";
const PAUSES: &str = "mainstay_lease_pauses_total";

/// How long a cause counts: longer than the usual interval between two scrapes.
const OVERLOAD_AGE: Duration = Duration::from_secs(60);
const FENCE_AGE: Duration = Duration::from_secs(15 * 60);

static NOTED: Mutex<[Option<Moment>; Cause::ALL.len()]> = Mutex::new([None; Cause::ALL.len()]);
/// The time spent applying the metadata log since the last [`take_apply_time`].
static APPLY_NANOS: AtomicU64 = AtomicU64::new(0);
static FENCED: Mutex<Option<(Moment, FenceCause)>> = Mutex::new(None);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Apply,
    Logins,
    LoginService,
    Log,
}

impl Cause {
    mainstay_core::reason_labels! {
        pub
        Apply => "apply",
        Logins => "logins",
        LoginService => "login_service",
        Log => "log",
    }

    pub fn description(self) -> &'static str {
        match self {
            Self::Apply => {
                "the cluster applies its log too slowly, so connects, wills and stored messages wait"
            }
            Self::Logins => {
                "clients connect faster than it can log them in, so it tells some to retry"
            }
            Self::LoginService => {
                "more logins wait for a login service than that service can check in time"
            }
            Self::Log => "clients publish faster than the log stores their messages, so they wait",
        }
    }

    pub fn advice(self) -> &'static str {
        match self {
            Self::Apply => {
                "give each node more CPU, or queue fewer live and retained messages for persistent sessions; adding nodes does not help, since every node applies the whole log"
            }
            Self::Logins => {
                "wait if a fleet is reconnecting; if it lasts, add nodes or CPU, and let clients back off between attempts"
            }
            Self::LoginService => {
                "make the service faster, raise the issuer's --cache, or add nodes"
            }
            Self::Log => {
                "use faster disks and links, keep fewer topics in streams, or spread backlogs over data groups"
            }
        }
    }
}

/// Logs the cause when it begins to count.
pub(crate) fn note(cause: Cause) {
    let now = clock::now();
    let previous =
        NOTED.lock().unwrap_or_else(PoisonError::into_inner)[cause as usize].replace(now);
    if previous.is_none_or(|at| now.since(at) >= OVERLOAD_AGE) {
        gauge!(OVERLOADED, "cause" => cause.label()).set(1.0);
        tracing::warn!(
            cause = cause.label(),
            remedy = cause.advice(),
            "the node is overloaded: {}",
            cause.description()
        );
    }
}

pub(crate) fn add_apply_time(nanos: u64) {
    APPLY_NANOS.fetch_add(nanos, Ordering::Relaxed);
}

pub(crate) fn take_apply_time() -> Duration {
    Duration::from_nanos(APPLY_NANOS.swap(0, Ordering::Relaxed))
}

pub fn causes() -> Vec<Cause> {
    let (noted, now) = (
        *NOTED.lock().unwrap_or_else(PoisonError::into_inner),
        clock::now(),
    );
    let is_recent =
        |cause: &Cause| noted[*cause as usize].is_some_and(|at| now.since(at) < OVERLOAD_AGE);
    Cause::ALL.into_iter().filter(is_recent).collect()
}

pub(crate) fn note_fence(cause: FenceCause) {
    *FENCED.lock().unwrap_or_else(PoisonError::into_inner) = Some((clock::now(), cause));
    counter!(FENCES, "cause" => cause.label()).increment(1);
    tracing::warn!(
        cause = cause.label(),
        "the node closes all its clients: {}",
        cause.description()
    );
}

pub(crate) fn note_pause() {
    counter!(PAUSES).increment(1);
    tracing::warn!(
        "the node pauses its clients until its lease is renewed; check the CPU, disks and network of the voters"
    );
}

pub fn recent_fence() -> Option<FenceCause> {
    let (at, cause) = (*FENCED.lock().unwrap_or_else(PoisonError::into_inner))?;
    (clock::now().since(at) < FENCE_AGE).then_some(cause)
}

/// To be called about once a second.
pub(crate) fn record_metrics(apply_lag: Duration) {
    gauge!(APPLY_LAG).set(apply_lag);
    let current = causes();
    for cause in Cause::ALL {
        gauge!(OVERLOADED, "cause" => cause.label()).set(u8::from(current.contains(&cause)));
    }
}

pub fn describe_metrics() {
    describe_gauge!(
        OVERLOADED,
        Unit::Count,
        "1 if this node has slowed down or refused work for this cause in the last minute, otherwise 0"
    );
    describe_gauge!(
        APPLY_LAG,
        Unit::Seconds,
        "How long the oldest committed log entry has waited for this node to apply it; 0 unless the node serves"
    );
    describe_counter!(
        FENCES,
        Unit::Count,
        "Times that this node closed all its clients, by cause"
    );
    describe_counter!(
        PAUSES,
        Unit::Count,
        "Times that this node's lease expired and it paused its clients, whether or not it had to close them later"
    );
    counter!(PAUSES).absolute(0);
    for cause in FenceCause::ALL {
        counter!(FENCES, "cause" => cause.label()).absolute(0);
    }
    record_metrics(Duration::ZERO);
}
