//! How a test is told: one at a time, on a runtime of its own, with an end in any case.

use std::{
    future::Future,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Tests of one test binary do not run beside each other: each one loads both cores.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Whether the long forms were asked for (`MAINSTAY_LONG=1`).
pub fn long() -> bool {
    std::env::var_os("MAINSTAY_LONG").is_some_and(|value| value != "0")
}

/// A limit that holds on an idle machine. Only the long form asserts it; the short form allows for load.
pub fn time_limit(limit: Duration) -> Duration {
    const LOAD_ALLOWANCE: Duration = Duration::from_secs(20);
    if long() {
        limit
    } else {
        limit + LOAD_ALLOWANCE
    }
}

/// `timing.scale` for a test that is not about leases or failover. In the short form the lease is then 15 s instead of 3 s, so
/// that a busy machine does not cause a failover.
pub fn timing_scale() -> u32 {
    if long() { 1 } else { 5 }
}

/// The lines of configuration `more`, and [`timing_scale`] unless it is the default, since the oldest releases refuse the key.
pub fn with_long_timeouts(more: &str) -> String {
    match timing_scale() {
        1 => more.to_owned(),
        scale => format!("{more}\n[timing]\nscale = {scale}\n"),
    }
}

/// Runs a test to its end.
///
/// # Panics
/// If the test does, or if it takes longer than `most`.
pub fn run_test(most: Duration, test: impl Future<Output = ()>) {
    // A test that failed poisons the lock; the next one may still be told.
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be had");
    runtime.block_on(async {
        let mut test = std::pin::pin!(test);
        let ended = tokio::time::timeout(most, &mut test).await;
        // The test is still there as this panics, so that its folders are kept.
        assert!(ended.is_ok(), "the test took longer than {most:?}");
    });
    runtime.shutdown_background();
}

/// Waits until a condition holds; gives how long that took.
///
/// # Panics
/// If it does not hold within `most`.
pub async fn until<F, T>(
    what: &str,
    most: Duration,
    mut condition: impl FnMut() -> F,
) -> (T, Duration)
where
    F: Future<Output = Option<T>>,
{
    let start = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(value) = condition().await {
            return (value, start.elapsed());
        }
        assert!(start.elapsed() < most, "not within {most:?}: {what}");
        // A condition that starts a process would otherwise keep a core busy.
        let pause =
            (asked.elapsed() * 4).clamp(Duration::from_millis(10), Duration::from_millis(100));
        tokio::time::sleep(pause).await;
    }
}
