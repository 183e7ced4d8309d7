//! The deadlines of connections: when a client was silent for too long, or does not take what it is sent.

use std::time::Duration;

use crate::{
    limits::STEP_WORK,
    protocol::reason::CloseReason,
    shard::{
        Shard,
        connection::{ANY_SILENCE, Connection, Flag, Phase, ReadPause},
        stalled_clients::UnsentBytes,
    },
    time::Moment,
};

/// How long the log may take to learn of a DISCONNECT. Without a quorum the node pauses or closes its clients sooner.
const LEAVING: Duration = Duration::from_secs(5);
/// How long a client that is being closed may wait for its answers: a publisher can be held for days by a full queue.
const LAST_ANSWERS: Duration = Duration::from_secs(2);
/// How many connections continue their search of retained messages in one tick.
const SEARCHES_PER_TICK: usize = 32;

impl Shard {
    /// Closes the connections whose deadline has passed, and does all else that is due. `unsent` reports how many bytes are still
    /// on their way to a client, if the driver can tell.
    pub fn handle_tick(&mut self, now: Moment, unsent: UnsentBytes<'_>) {
        // The first tick after the pause treats it as a suspension.
        if self.is_paused(now) {
            self.schedule.was_paused = true;
            // The lease waits for the adoption of the tables, and no client is served meanwhile.
            self.continue_rechecks(now, usize::MAX);
            return;
        }
        self.allow_for_suspension(now);
        let mut due = std::mem::take(&mut self.schedule.timers.due);
        due.clear();
        self.schedule.timers.fire(now, &mut due);
        for slot in &due {
            self.check_stall(now, *slot, unsent);
            self.handle_due(now, *slot);
        }
        self.schedule.timers.due = due;
        self.report_due_activity(now);
        self.handle_overdue_handovers(now);
        self.extend_handovers(now);
        self.send_due_releases(now);
        self.continue_rechecks(now, STEP_WORK);
        self.continue_subscribes(now);
        for _ in 0..self.schedule.reading_retained.len().min(SEARCHES_PER_TICK) {
            if let Some(slot) = self.schedule.reading_retained.pop() {
                self.fill_output(now, slot);
            }
        }
        self.close_slow_consumers(now);
        self.finish_round(now);
    }

    /// Arms the slot's timer for the nearest of its deadlines.
    pub(super) fn arm_timer(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self.connections.get(slot)
            && let Some((deadline, _)) = self.deadline(slot, connection)
        {
            let check = connection.next_stall_check(now, &self.settings.limits);
            self.schedule.timers.arm(
                now,
                slot,
                check.map_or(deadline, |check| check.min(deadline)),
            );
        }
    }

    fn handle_due(&mut self, now: Moment, slot: u32) {
        // First, since a throttled client is resumed below without a look at its deadlines.
        let token = self
            .connections
            .get(slot)
            .and_then(|connection| self.token_deadline(slot, connection));
        if let Some((_, why)) = token.filter(|(deadline, _)| *deadline <= now) {
            return self.close(now, slot, why);
        }
        self.end_long_pause(now, slot);
        let is_read = self.read_ahead_if_held(now, slot);
        if let Some(connection) = self.connections.get_mut(slot)
            && connection.pause != ReadPause::None
        {
            // Its packets are there and not read: it is not silent. Taken-over and closed clients keep the true time, so
            // that a stall is detected.
            if !is_read && !connection.has(Flag::TakenOver) && !connection.is_hurried() {
                connection.last_input = now;
            }
            let pause = connection.pause;
            if !is_read {
                self.handle_paused_member(now, slot, pause);
            }
            if pause == ReadPause::Rate {
                // If it is still too early, the next message pauses it again.
                return self.resume(now, slot, ReadPause::Rate);
            }
            self.break_deadlock(now, slot);
        }
        self.release_publishers(now, slot);
        let Some(connection) = self.connections.get(slot) else {
            return;
        };
        match self.deadline(slot, connection) {
            Some((deadline, why)) if deadline <= now => {
                if connection.is_closing() {
                    self.close_without_output(slot);
                } else {
                    self.close(now, slot, why);
                }
            }
            _ => self.arm_timer(now, slot),
        }
    }

    /// The nearest deadline of a connection, and why it is closed then. One that waits for its session has none:
    /// control answers in any case.
    fn deadline(&self, slot: u32, connection: &Connection) -> Option<(Moment, CloseReason)> {
        if connection.is_hurried() {
            // Never closes the connection: `end_long_pause` advances `last_input` first.
            let pause = (self.pause_deadline(slot, connection), CloseReason::IoError);
            let token = self.token_deadline(slot, connection);
            return Some(token.filter(|(at, _)| *at < pause.0).unwrap_or(pause));
        }
        let silent = match connection.phase {
            Phase::Live if connection.max_silence_ms == ANY_SILENCE => None,
            Phase::Live if connection.has(Flag::TakenOver) => None,
            Phase::Live => {
                let silence = Duration::from_millis(u64::from(connection.max_silence_ms));
                Some((
                    connection.last_input + silence,
                    CloseReason::KeepAliveTimeout,
                ))
            }
            Phase::Leaving => Some((
                connection.last_input + LEAVING,
                CloseReason::ClientDisconnect,
            )),
            phase => {
                let why = phase.closes_answered();
                why.map(|why| (connection.last_input + LAST_ANSWERS, why))
            }
        };
        let slow = connection.must_take().then(|| {
            let timeout = connection.stall_timeout(&self.settings.limits);
            let timeout = timeout.max(self.member_read_timeout(slot).unwrap_or_default());
            let deadline = connection.last_progress + timeout;
            (deadline, CloseReason::SlowConsumer)
        });
        let persistent = connection.persistent.as_ref();
        let since = persistent.and_then(|persistent| persistent.passed_over_since);
        let passed_over = since.or(self.groups.passed_over_since(slot)).map(|since| {
            let deadline = since + self.settings.limits.no_progress_timeout;
            (deadline, CloseReason::Overload)
        });
        let stalled = self
            .member_deadline(slot)
            .map(|deadline| (deadline, CloseReason::SlowConsumer));
        silent
            .into_iter()
            .chain(slow)
            .chain(stalled)
            .chain(passed_over)
            .chain(self.token_deadline(slot, connection))
            .min_by_key(|(deadline, _)| *deadline)
    }

    fn token_deadline(&self, slot: u32, connection: &Connection) -> Option<(Moment, CloseReason)> {
        let deadline = self
            .access
            .expires_at(slot)
            .filter(|_| connection.phase == Phase::Live);
        Some((deadline?, CloseReason::TokenExpired))
    }

    /// Lets the driver close a closing connection now: its client gets nothing more.
    pub(super) fn close_without_output(&mut self, slot: u32) {
        if let Some(connection) = self.connections.get_mut(slot) {
            if connection.phase == Phase::Leaving {
                connection.phase = Phase::Closing(CloseReason::ClientDisconnect);
            }
            connection.outbound.writer.discard(&mut self.buffers);
            self.outbox.mark_dirty(slot, connection);
        }
    }
}
