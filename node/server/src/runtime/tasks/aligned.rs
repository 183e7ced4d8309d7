//! Timers for periodic work that expire together.
//!
//! An idle node spends most of its CPU on waking up. Tasks that sleep here share one wake-up per runtime and period.

use std::time::Duration;

use tokio::time::{Sleep, sleep};

use super::clock;

/// Sleeps until the next multiple of `period` on the node's clock: at most `period`, counted from this call.
pub fn sleep_aligned(period: Duration) -> Sleep {
    let elapsed = u128::from(clock::nanos()) % period.as_nanos().max(1);
    sleep(period.saturating_sub(Duration::from_nanos(elapsed as u64)))
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_that_start_apart_expire_together() {
        crate::runtime::simulated::enter(0);
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let first = sleep_aligned(second);
        sleep(second / 4).await;
        assert_eq!(first.deadline(), start + second);
        assert_eq!(sleep_aligned(second).deadline(), start + second);
        first.await;
        assert_eq!(sleep_aligned(second).deadline(), start + second * 2);
    }
}
