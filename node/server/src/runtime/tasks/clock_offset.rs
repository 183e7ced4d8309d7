//! Shifts this process's wall clock, so that tests of clock skew need not set the machine's.
//!
//! Only a binary whose `main` is compiled with debug assertions calls [`enable`]; a released binary never does.

use std::{
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

/// Names the file that holds the offset in seconds. A process without it has none.
const VARIABLE: &str = "TIME_OF_DAY_OFFSET_FILE";
/// The file is read so often at most.
const READ_EVERY_NANOS: u64 = 20_000_000;

static FILE: OnceLock<PathBuf> = OnceLock::new();
static READ_AT: AtomicU64 = AtomicU64::new(0);
static NANOS: AtomicI64 = AtomicI64::new(0);

/// Follows the offset file from now on, if the environment names one.
pub fn enable() {
    if let Some(file) = std::env::var_os(VARIABLE) {
        FILE.get_or_init(|| file.into());
    }
}

/// The offset in nanoseconds; `now` reads the monotonic clock.
pub(super) fn nanos(now: fn() -> u64) -> i64 {
    let Some(file) = FILE.get() else { return 0 };
    let now = now();
    if now.saturating_sub(READ_AT.load(Ordering::Relaxed)) >= READ_EVERY_NANOS {
        READ_AT.store(now, Ordering::Relaxed);
        let text = std::fs::read_to_string(file).unwrap_or_default();
        // One that is being written keeps the last offset.
        if let Ok(seconds) = text.trim().parse::<i64>() {
            NANOS.store(seconds.saturating_mul(1_000_000_000), Ordering::Relaxed);
        }
    }
    NANOS.load(Ordering::Relaxed)
}
