//! When a bridge gives a silent connection up, and when it tries the next login.
//!
//! A link that is down costs the remote nothing, so a bridge that has logged in before tries often. A refused login would only be
//! refused again.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use mainstay_outbound::mqtt::RESPONSE_TIMEOUT;
use tokio::time::{Instant, sleep};

const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Between two logins, and until a ping is overdue. Forwarding then resumes within about 5 s of the link's return.
const LINK_INTERVAL: Duration = Duration::from_secs(4);
/// A connection that lasts so long resets the backoff, as a PUBACK does. A login alone does not: the remote may close
/// each connection at once.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// 16 kbit/s. A faster link is not given up during a long message.
const SLOW_LINK_BYTES_PER_MS: usize = 2;

pub(super) struct Reconnect {
    backoff: Duration,
    /// When the newest login began.
    last_start: Instant,
    /// How long the last successful login took.
    login_time: Duration,
    /// A login without a response runs alone for so long.
    spacing: Duration,
    /// The part of [`Self::ping_timeout`] that does not depend on the link's speed.
    patience: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    /// The bridge has logged in before, and nothing says that its settings are wrong.
    LinkDown,
    Misconfigured,
}

impl Reconnect {
    pub(super) fn new() -> Self {
        Self {
            backoff: FIRST_BACKOFF,
            last_start: Instant::now(),
            login_time: Duration::ZERO,
            spacing: LINK_INTERVAL,
            patience: LINK_INTERVAL,
        }
    }

    /// Returns the first result. A link that drops packets gives none for long, and a slow one needs that time, so further logins
    /// run beside the first.
    pub(super) async fn log_in<T, E, F: Future<Output = Result<T, E>>>(
        &mut self,
        urgency: Urgency,
        login: impl Fn() -> F,
    ) -> Result<T, E> {
        let mut attempts = FuturesUnordered::new();
        loop {
            let (started, is_first, attempt) = (Instant::now(), attempts.is_empty(), login());
            self.last_start = started;
            attempts.push(async move { (started, is_first, attempt.await) });
            tokio::select! {
                Some((started, is_first, result)) = attempts.next() => {
                    self.login_time = started.elapsed();
                    if result.is_err() || !is_first {
                        // The link was down, and not merely slow.
                        self.patience = LINK_INTERVAL;
                    }
                    return result;
                }
                () = sleep(jitter(self.spacing)), if urgency == Urgency::LinkDown => {}
            }
        }
    }

    /// When the next login is due.
    pub(super) fn back_off(&mut self, urgency: Urgency) -> Instant {
        let (now, backoff) = (Instant::now(), self.backoff);
        self.backoff = (backoff * 2).min(MAX_BACKOFF);
        match urgency {
            Urgency::LinkDown => (self.last_start + jitter(backoff.min(LINK_INTERVAL)))
                .max(now + jitter(FIRST_BACKOFF)),
            Urgency::Misconfigured => now + jitter(backoff),
        }
    }

    pub(super) fn handle_puback(&mut self) {
        (self.backoff, self.patience) = (FIRST_BACKOFF, LINK_INTERVAL);
    }

    /// A connection has ended after this time.
    pub(super) fn handle_end(&mut self, lasted: Duration) {
        if lasted >= STABLE_AFTER {
            (self.backoff, self.spacing) = (FIRST_BACKOFF, LINK_INTERVAL);
        } else {
            // A login that ran beside a slow one may have taken its session over.
            self.spacing = (2 * self.login_time).clamp(LINK_INTERVAL, MAX_BACKOFF);
        }
    }

    /// How long the remote may be silent after a ping that follows a message of this size.
    pub(super) fn ping_timeout(&self, bytes: usize) -> Duration {
        let transfer = Duration::from_millis((bytes / SLOW_LINK_BYTES_PER_MS) as u64);
        (self.patience + self.login_time + transfer).min(RESPONSE_TIMEOUT)
    }

    /// A ping has timed out. The link may be slower than assumed, so the next one gets more time, until a PUBACK arrives.
    pub(super) fn handle_silence(&mut self) {
        self.patience = (2 * self.patience).min(RESPONSE_TIMEOUT);
    }
}

/// Up to a quarter less, so that the sites of one center do not return together.
fn jitter(pause: Duration) -> Duration {
    let random = RandomState::new().hash_one(()) % 256;
    pause - pause / 1_024 * random as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_bridge_waits_long() {
        let mut reconnect = Reconnect::new();
        for _ in 0..10 {
            assert!(reconnect.back_off(Urgency::LinkDown) <= Instant::now() + LINK_INTERVAL);
        }
        assert!(reconnect.back_off(Urgency::Misconfigured) > Instant::now() + MAX_BACKOFF / 2);
    }

    #[test]
    fn a_long_message_gets_more_time_and_a_puback_ends_the_doubling() {
        let mut reconnect = Reconnect::new();
        let timeouts =
            [100, 20_000, 1_000_000].map(|bytes| reconnect.ping_timeout(bytes).as_secs());
        assert_eq!(timeouts, [4, 14, 30]);
        reconnect.handle_silence();
        assert_eq!(reconnect.ping_timeout(0).as_secs(), 8);
        reconnect.handle_puback();
        assert_eq!(reconnect.ping_timeout(0).as_secs(), 4);
    }

    #[tokio::test]
    async fn a_login_without_a_response_does_not_delay_the_next() {
        let (mut reconnect, count) = (Reconnect::new(), std::cell::Cell::new(0));
        reconnect.spacing = Duration::from_millis(1);
        let login = || {
            let number = count.replace(count.get() + 1);
            async move {
                if number < 2 {
                    std::future::pending::<()>().await;
                }
                Ok::<_, ()>(number)
            }
        };
        assert!(reconnect.log_in(Urgency::LinkDown, login).await.unwrap() >= 2);
    }
}
