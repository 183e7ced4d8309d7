//! When this node may fetch the JWKS URL of one issuer.

use std::time::Duration;

use mainstay_core::{ids::LogPosition, time::Moment};
use tokio_util::sync::CancellationToken;

const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// After a failure, and between two fetches that logins cause: anyone can send a token with an unknown key.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    Timer,
    /// A token that none of the stored keys has signed.
    Login,
}

#[derive(Default)]
pub(super) struct Schedule {
    /// Of the issuer's settings at the last fetch.
    version: Option<LogPosition>,
    due: Moment,
    next_for_login: Moment,
    /// Cancelled when the last fetch has ended.
    done: Option<CancellationToken>,
}

impl Schedule {
    pub(super) fn running(&self) -> Option<CancellationToken> {
        self.done.clone().filter(|done| !done.is_cancelled())
    }

    /// If a fetch may start now, the token to cancel at its end. A fetch that was due anyway does not count against logins.
    pub(super) fn start(
        &mut self,
        version: LogPosition,
        trigger: Trigger,
        now: Moment,
    ) -> Option<CancellationToken> {
        if self.version.replace(version) != Some(version) {
            self.next_for_login = now;
        } else if now < self.due {
            if trigger == Trigger::Timer || now < self.next_for_login {
                return None;
            }
            self.next_for_login = now + RETRY_INTERVAL;
        }
        self.due = now + RETRY_INTERVAL;
        Some(self.done.insert(CancellationToken::new()).clone())
    }

    pub(super) fn succeeded(&mut self, now: Moment) {
        self.due = now + REFRESH_INTERVAL;
    }
}
