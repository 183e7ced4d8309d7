//! Tells a slow link from a client that has stopped taking its messages, and decides how long either may take.
//!
//! A write shows progress only at long intervals, since the kernel buffers megabytes and reports space only when much of that is
//! free. So the shard looks at the socket of a stalled client twice in each `no_progress_timeout`.

use std::time::Duration;

use crate::{
    limits::Limits,
    session::PUMP_BYTES,
    shard::{
        Shard,
        connection::{ANY_SILENCE, Connection, Flag, Phase, ReadPause, SlowSession},
    },
    time::Moment,
};

/// Less between two checks is no progress: it may be the response to a ping.
const MIN_PROGRESS_BYTES: usize = 128;

/// A small backlog of a client without a keep-alive waits for so many times `no_progress_timeout`. TCP gives up as soon.
const TIMEOUTS_WITHOUT_KEEP_ALIVE: u32 = 3;

/// By slot: the bytes that the driver has taken from a connection's buffer and the client's TCP has not acknowledged, if known.
pub(super) type UnsentBytes<'a> = &'a dyn Fn(u32) -> Option<usize>;

pub(super) fn check_interval(limits: &Limits) -> Duration {
    limits.no_progress_timeout / 2
}

impl Connection {
    /// The client may have sent acknowledgements that the shard does not read now.
    pub(super) fn must_take(&self) -> bool {
        !self.outbound.is_flushed() || (!self.outbound.is_idle() && self.pause == ReadPause::None)
    }

    pub(super) fn is_stalled(&self, now: Moment, limits: &Limits) -> bool {
        self.must_take() && now.since(self.last_progress) >= check_interval(limits)
    }

    pub(super) fn next_stall_check(&self, now: Moment, limits: &Limits) -> Option<Moment> {
        let since = if self.is_stalled(now, limits) {
            now
        } else {
            self.last_progress
        };
        self.must_take().then(|| since + check_interval(limits))
    }

    /// How long the client may take nothing. A small backlog waits as long as its keep-alive allows it to be silent.
    pub(super) fn stall_timeout(&self, limits: &Limits) -> Duration {
        let timeout = limits.no_progress_timeout;
        match self.max_silence_ms {
            _ if self.phase != Phase::Live || self.outbound.is_above_soft_bound(limits) => timeout,
            ANY_SILENCE => timeout * TIMEOUTS_WITHOUT_KEEP_ALIVE,
            millis => timeout.max(Duration::from_millis(millis.into())),
        }
    }
}

impl Shard {
    /// Counts what has left the socket of a stalled client as progress, and its backlog towards the limit of the node.
    pub(super) fn check_stall(&mut self, now: Moment, slot: u32, unsent: UnsentBytes<'_>) {
        let limits = &self.settings.limits;
        let connection = self.connections.get_mut(slot);
        let Some(connection) =
            connection.filter(|one| one.is_stalled(now, limits) && !one.is_closing())
        else {
            return;
        };
        // A reader sets its own pace, and no publisher waits for what it has not taken.
        let outbound = &connection.outbound;
        if connection.has(Flag::ReadsStream)
            && outbound.waiting() == 0
            && outbound.bytes() <= PUMP_BYTES
        {
            connection.last_progress = now;
            return;
        }
        let slow = connection.slow.get_or_insert_with(|| {
            Box::new(SlowSession {
                since: connection.last_progress,
                ..SlowSession::default()
            })
        });
        let unsent = unsent(slot);
        let before = std::mem::replace(&mut slow.unsent, unsent);
        if before
            .zip(unsent)
            .is_some_and(|(before, unsent)| unsent + MIN_PROGRESS_BYTES <= before)
        {
            connection.last_progress = now;
        }
        if slow.held.is_empty() {
            slow.must_take = slow.must_take.max(1);
        }
        self.count_unread(slot);
    }

    /// Handles that bytes of an incomplete packet have arrived. Its client cannot send a PINGREQ inside it.
    pub fn handle_partial_input(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self
            .connections
            .get_mut(slot)
            .filter(|one| one.phase == Phase::Live)
        {
            connection.last_input = now;
        }
    }
}
