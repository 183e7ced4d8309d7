//! What a connection may publish now, and how long its next message has to wait for that.

use std::{sync::Arc, time::Duration};

use crate::{
    shard::publish_quota::{Buckets, Quota, Scope},
    time::Moment,
};

/// The longest wait of a client without a keep-alive, or with a long one.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

const BETWEEN_NOTES: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(in crate::shard) struct ConnectionQuota {
    quota: Quota,
    /// Since when the next message waits.
    waits_since: Option<Moment>,
    /// When the client's log last said that it waits.
    noted_at: Option<Moment>,
    /// The client has closed its side: what it sent before is not held back any more.
    is_waived: bool,
}

impl ConnectionQuota {
    pub(in crate::shard) fn new(quota: Quota) -> Self {
        Self {
            quota,
            waits_since: None,
            noted_at: None,
            is_waived: false,
        }
    }

    /// Replaces the buckets of its user. Returns whether anything is still limited.
    pub(in crate::shard) fn set_user(&mut self, buckets: Option<Arc<Buckets>>) -> bool {
        self.quota.user = buckets;
        self.quota.all().next().is_some()
    }

    /// Whether a message may pass now; else when to ask again, and whose limit it is.
    ///
    /// While a message waits, nothing of the client is read, its PINGREQ neither. So the wait ends well before the client
    /// gives up, and what is left of the debt is dropped. `silence`: see [`super::Connection::max_silence_ms`].
    pub(in crate::shard) fn check(
        &mut self,
        now: Moment,
        bytes: usize,
        silence: u32,
    ) -> Result<(), (Moment, Scope)> {
        let Err((until, scope)) = self.quota.check(now, bytes) else {
            self.waits_since = None;
            return Ok(());
        };
        let since = *self.waits_since.get_or_insert(now);
        // A quarter of one and a half keep-alives.
        let max = Duration::from_millis(u64::from(silence / 4)).min(LONGEST_WAIT);
        let last = since + max;
        if self.is_waived || last <= now {
            self.waits_since = None;
            self.quota.drop_debt(now);
            return Ok(());
        }
        Err((until.min(last), scope))
    }

    /// Whether the client's log is to say that it waits: once a minute is enough.
    pub(in crate::shard) fn is_to_be_noted(&mut self, now: Moment) -> bool {
        let is_due = self
            .noted_at
            .is_none_or(|at| now.since(at) >= BETWEEN_NOTES);
        if is_due {
            self.noted_at = Some(now);
        }
        is_due
    }

    pub(in crate::shard) fn charge(&self, now: Moment, bytes: usize) {
        self.quota.charge(now, bytes);
    }

    pub(in crate::shard) fn waive(&mut self) {
        self.is_waived = true;
    }
}
