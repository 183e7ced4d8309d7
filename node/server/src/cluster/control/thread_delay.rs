//! Measures how long tasks wait for the Raft thread, so that TLS handshakes leave it enough CPU time to renew the lease.
//!
//! A slow peer, link or disk does not add to the delay.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mainstay_core::time::Timing;
use tokio::{task::yield_now, time::Instant};

/// About as many turns as a request and its response need on this thread.
const TURNS: u32 = 4;
/// Even a starved node begins about ten handshakes a second.
const MAX_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct ThreadDelay {
    tolerated: Duration,
    recent_peak_ms: AtomicU64,
}

impl ThreadDelay {
    pub(super) fn new(timing: &Timing) -> Self {
        Self {
            tolerated: timing.fence_after / 15,
            recent_peak_ms: AtomicU64::new(0),
        }
    }

    /// Must run on the Raft thread, once for each renewal.
    pub(super) async fn measure(&self, spawned: Instant) {
        for _ in 0..TURNS {
            yield_now().await;
        }
        self.note(spawned.elapsed());
    }

    /// The least time between two handshakes; zero unless the thread is starved.
    pub(super) fn handshake_pause(&self) -> Duration {
        let peak = Duration::from_millis(self.recent_peak_ms.load(Ordering::Relaxed));
        peak.saturating_sub(self.tolerated) / TURNS
    }

    /// The peak decays slowly, because many samples of a starved thread fall within one time slice and show no delay.
    fn note(&self, delay: Duration) {
        let delay = delay.min(self.tolerated + MAX_PAUSE * TURNS).as_millis() as u64;
        let decayed = self.recent_peak_ms.load(Ordering::Relaxed) * 9 / 10;
        self.recent_peak_ms
            .store(delay.max(decayed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_with_the_delay_up_to_a_limit_and_ends_after_it() {
        let delay = ThreadDelay::new(&Timing::default());
        for (millis, pause) in [(200, 0), (300, 25), (60_000, 100), (0, 85)] {
            delay.note(Duration::from_millis(millis));
            assert_eq!(delay.handshake_pause().as_millis(), pause, "{millis}");
        }
        (0..10).for_each(|_| delay.note(Duration::ZERO));
        assert_eq!(delay.handshake_pause(), Duration::ZERO);
    }
}
