//! When persistent sessions without a connection end, by the cluster's clock.
//!
//! The end is stored in the field that had the time of day before there was a clock, in nanoseconds too. So snapshots
//! have the same format at every feature level.

use std::{sync::Arc, time::Duration};

use crate::{
    ids::LogPosition,
    state::persistent_sessions::{
        PersistentSessions, SessionNumber, persistent_session::NOT_BEGUN, sessions::move_end,
    },
    time::{ClusterTime, WallTime},
};

const NANOS_PER_MILLI: u64 = 1_000_000;

impl PersistentSessions {
    /// Sets the end of up to `max` sessions that have lost their connection.
    pub(crate) fn start_expiry(&mut self, now: ClusterTime, max: usize) {
        let lost = (NOT_BEGUN, SessionNumber::default())
            ..=(NOT_BEGUN, SessionNumber(LogPosition(u64::MAX)));
        let lost: Vec<_> = self.offline.range(lost).take(max).copied().collect();
        for (_, number) in lost {
            self.start_expiry_of(number, now);
        }
    }

    /// Gives sessions without a connection their whole time again. Goes through up to `max` sessions from `from` on,
    /// and returns the next one, if there is one.
    pub(crate) fn restart_expiry(
        &mut self,
        from: SessionNumber,
        now: ClusterTime,
        max: usize,
    ) -> Option<SessionNumber> {
        let some = self.sessions.range(from..).take(max.saturating_add(1));
        let some: Vec<_> = some
            .map(|(number, session)| (*number, session.expires_at.is_some()))
            .collect();
        for (number, _) in some.iter().take(max).filter(|(_, is_away)| *is_away) {
            self.start_expiry_of(*number, now);
        }
        some.get(max).map(|(number, _)| *number)
    }

    /// Whether [`PersistentSessions::start_expiry`] has anything to do.
    pub(crate) fn has_sessions_without_end(&self) -> bool {
        self.offline
            .get_min()
            .is_some_and(|(until, _)| *until == NOT_BEGUN)
    }

    /// When the next session ends whose time has begun.
    pub(crate) fn next_end(&self) -> Option<ClusterTime> {
        let mut begun = self
            .offline
            .range((WallTime(1), SessionNumber::default())..);
        let (until, _) = begun.next()?;
        Some(ClusterTime(
            until.0.unsigned_abs().div_ceil(NANOS_PER_MILLI),
        ))
    }

    /// The sessions whose time is over, `max` at most.
    pub fn expired(&self, now: ClusterTime, max: usize) -> Vec<SessionNumber> {
        let begun = self
            .offline
            .range((WallTime(1), SessionNumber::default())..);
        let over = begun.take_while(|(until, _)| *until <= end(now));
        over.take(max).map(|(_, number)| *number).collect()
    }

    /// The time after which a session ends was changed: one without a connection ends earlier or later, if its time has
    /// begun.
    pub(super) fn move_expiry(&mut self, number: SessionNumber, before: u32, after: u32) {
        let Some(session) = self.get(number) else {
            return;
        };
        let (before, after) = (session.expiry_within(before), session.expiry_within(after));
        if let Some(until) = session
            .expires_at
            .filter(|until| *until != NOT_BEGUN && before != after)
        {
            let nanos = |seconds: u32| i64::from(seconds) * 1_000_000_000;
            let moved = until.0.saturating_add(nanos(after) - nanos(before));
            self.set_expiry(number, Some(WallTime(moved.max(1))));
        }
    }

    /// Lets the time of a session without a connection begin at `now`.
    pub(crate) fn start_expiry_of(&mut self, number: SessionNumber, now: ClusterTime) {
        let until = now + Duration::from_secs(self.expiry_secs(number).into());
        self.set_expiry(number, Some(end(until)));
    }

    /// Seconds without a connection after which a session ends.
    pub(crate) fn expiry_secs(&self, number: SessionNumber) -> u32 {
        let both = self.get(number).zip(self.queue(number));
        both.map_or(0, |(session, queue)| {
            session.expiry_within(queue.limits.expiry_secs)
        })
    }

    /// The time until a session expires; `None` while it has a connection.
    pub fn time_left(&self, number: SessionNumber, now: ClusterTime) -> Option<Duration> {
        let whole = Duration::from_secs(self.expiry_secs(number).into());
        Some(match self.get(number)?.expires_at? {
            NOT_BEGUN => whole,
            until => until.since(end(now)).min(whole),
        })
    }

    /// Sets [`super::PersistentSession::expiry_secs`].
    pub(crate) fn set_expiry_secs(&mut self, number: SessionNumber, seconds: Option<u32>) {
        if self
            .get(number)
            .is_some_and(|session| session.expiry_secs != seconds)
        {
            self.update(number, |session| session.expiry_secs = seconds);
        }
    }

    /// The sessions that have had no connection for as long as they may, `max` at most; those whose time had not begun
    /// begin it. To be called again while it gives any. By time of day, which is used before there is a cluster's
    /// clock.
    pub(crate) fn expired_by_time_of_day(
        &mut self,
        now: WallTime,
        max: usize,
    ) -> Vec<SessionNumber> {
        if now <= NOT_BEGUN {
            return Vec::new();
        }
        let unknown = (NOT_BEGUN, SessionNumber::default())
            ..=(NOT_BEGUN, SessionNumber(LogPosition(u64::MAX)));
        let begun: Vec<_> = self.offline.range(unknown).take(max).copied().collect();
        for (_, number) in &begun {
            let expiry = self
                .queue(*number)
                .map_or(0, |queue| i64::from(queue.limits.expiry_secs));
            let end = now.0.saturating_add(expiry.saturating_mul(1_000_000_000));
            self.set_expiry(*number, Some(WallTime(end.max(1))));
        }
        let due = self.offline.iter().take_while(|(until, _)| *until <= now);
        let due = due.filter(|(until, _)| *until != NOT_BEGUN);
        due.take(max).map(|(_, number)| *number).collect()
    }

    /// Whether [`PersistentSessions::expired_by_time_of_day`] has anything to do at this time.
    pub(crate) fn has_expired_by_time_of_day(&self, now: WallTime) -> bool {
        self.offline
            .get_min()
            .is_some_and(|(until, _)| *until <= now)
    }

    pub(super) fn set_expiry(&mut self, number: SessionNumber, until: Option<WallTime>) {
        let Some(session) = self.sessions.get_mut(&number) else {
            return;
        };
        let before = session.expires_at;
        if before != until {
            move_end(&mut self.offline, (number, Arc::make_mut(session)), until);
        }
        if before.is_some() != until.is_some()
            && let Some(queue) = self.queues.get_mut(&number)
        {
            queue.own().is_away = until.is_some();
        }
    }
}

fn end(time: ClusterTime) -> WallTime {
    WallTime(i64::try_from(time.0.saturating_mul(NANOS_PER_MILLI)).unwrap_or(i64::MAX))
}
