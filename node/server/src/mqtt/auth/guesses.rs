//! The limit on wrong passwords for one user name from one address.
//!
//! Past the limit every attempt waits for a turn, whether its password is right, cached or wrong. If any password got a faster
//! or a more certain response than the others, each refusal would rule out a guess at no cost.
//!
//! A client that shares its name and address with a guesser (a NAT, or a balancer that sends no PROXY header) competes with it
//! for those turns. But a client retries the same password, which gains a guesser nothing, so retries have turns of their own.
//! Other names and other addresses are not affected.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::time::Moment;

use super::{cache::Cache, tag::Tag};

/// Wrong passwords of one user from one address that are checked without delay in a [`WINDOW`]. A few hundred connections of a
/// back end that all have another wrong one are below; at 10 ms a hash it is 2 s of one core.
pub(super) const FAILURES: u32 = 200;
/// From the first of them.
const WINDOW: Duration = Duration::from_secs(60);
/// Between two checks past the limit.
pub(super) const PACE: Duration = Duration::from_secs(1);
/// The longest wait for a turn. It leaves half of the login's time limit for the hash.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(5);
/// Users and addresses with wrong passwords in the present minute: 1 MiB. Each costs whoever fills the table a hash;
/// when it is full, the counts begin anew, which only lets more through.
const SOURCES: usize = 16 * 1024;
/// Refused attempts that are remembered, at most twice as many: 3 MiB. At a thousand guesses a second, a client has 50 s to retry.
const REFUSED: usize = 50_000;

pub(super) struct FailedLogins {
    sources: Mutex<HashMap<Tag, Count>>,
    refused: Cache,
}

impl Default for FailedLogins {
    fn default() -> Self {
        Self {
            sources: Mutex::default(),
            refused: Cache::new(REFUSED),
        }
    }
}

/// What one source did in its present minute.
struct Count {
    since: Moment,
    /// Checks in progress count as well, or a thousand at once would all be made.
    failures: u32,
    last_turn: Moment,
    last_retry: Moment,
}

impl FailedLogins {
    /// Whether the source is past the limit. Usually nobody has failed, and its tag is not computed.
    pub(super) fn is_limited(&self, source: impl FnOnce() -> Tag, now: Moment) -> bool {
        if self.lock().is_empty() {
            return false;
        }
        let source = source();
        let mut sources = self.lock();
        let Entry::Occupied(count) = sources.entry(source) else {
            return false;
        };
        if now.since(count.get().since) >= WINDOW {
            count.remove();
            return false;
        }
        count.get().failures >= FAILURES
    }

    /// Reserves the next turn of a source that is past the limit, and returns the time until then. `None` if all turns within
    /// [`MAX_DELAY`] are taken.
    pub(super) fn reserve_turn(&self, source: Tag, now: Moment) -> Option<Duration> {
        self.reserve(source, now, |count| &mut count.last_turn)
    }

    /// For an attempt that got no turn. If it was refused before, it can have a turn for retries.
    pub(super) fn reserve_retry(&self, source: Tag, attempt: Tag, now: Moment) -> Option<Duration> {
        if !self.refused.contains(attempt) {
            self.refused.insert(attempt);
            return None;
        }
        self.reserve(source, now, |count| &mut count.last_retry)
    }

    fn reserve(
        &self,
        source: Tag,
        now: Moment,
        last: fn(&mut Count) -> &mut Moment,
    ) -> Option<Duration> {
        let mut sources = self.lock();
        let Some(last) = sources.get_mut(&source).map(last) else {
            return Some(Duration::ZERO);
        };
        let turn = now.max(*last + PACE);
        let delay = turn.since(now);
        (delay <= MAX_DELAY).then(|| {
            *last = turn;
            delay
        })
    }

    /// Counts a check that begins as a failure. One that times out stays counted: its client has learned that the password is
    /// not a cached one.
    pub(super) fn begin(&self, source: Tag, now: Moment) -> PendingCheck<'_> {
        let mut sources = self.lock();
        if sources.len() >= SOURCES && !sources.contains_key(&source) {
            sources.retain(|_, count| now.since(count.since) < WINDOW);
            if sources.len() >= SOURCES {
                sources.clear();
            }
        }
        let count = sources.entry(source).or_insert(Count {
            since: now,
            failures: 0,
            last_turn: now,
            last_retry: now,
        });
        count.failures += 1;
        PendingCheck {
            guesses: self,
            source,
            since: count.since,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Tag, Count>> {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct PendingCheck<'a> {
    guesses: &'a FailedLogins,
    source: Tag,
    /// The minute that it counts in.
    since: Moment,
}

impl PendingCheck<'_> {
    /// The password was right, so the check no longer counts.
    pub(super) fn succeed(self) {
        let mut sources = self.guesses.lock();
        let Entry::Occupied(mut entry) = sources.entry(self.source) else {
            return;
        };
        if entry.get().since != self.since {
            return;
        }
        entry.get_mut().failures -= 1;
        if entry.get().failures == 0 {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: Tag = Tag([1; 16]);
    const START: Moment = Moment(1_000_000);

    fn exhausted() -> FailedLogins {
        let guesses = FailedLogins::default();
        for _ in 0..FAILURES {
            assert!(!guesses.is_limited(|| ME, START));
            guesses.begin(ME, START);
        }
        guesses
    }

    #[test]
    fn the_limit_holds_for_one_source_until_the_minute_is_over() {
        let guesses = exhausted();
        let end = START + WINDOW;
        assert!(guesses.is_limited(|| ME, Moment(end.0 - 1)));
        assert!(!guesses.is_limited(|| Tag([9; 16]), START), "another");
        assert!(!guesses.is_limited(|| ME, end));
    }

    #[test]
    fn turns_are_a_second_apart_and_a_refusal_takes_none() {
        let guesses = exhausted();
        let now = START + 10 * PACE;
        for waiting in 0..=5 {
            assert_eq!(guesses.reserve_turn(ME, now), Some(waiting * PACE));
        }
        assert!((0..100).all(|_| guesses.reserve_turn(ME, now).is_none()));
        assert_eq!(guesses.reserve_turn(ME, now + PACE), Some(MAX_DELAY));
    }

    #[test]
    fn checks_in_progress_count_and_right_ones_are_taken_off() {
        let guesses = FailedLogins::default();
        let checks: Vec<_> = (0..FAILURES).map(|_| guesses.begin(ME, START)).collect();
        assert!(guesses.is_limited(|| ME, START));
        checks.into_iter().for_each(PendingCheck::succeed);
        assert!(!guesses.is_limited(|| ME, START));
        assert!(guesses.lock().is_empty(), "right ones leave nothing");
    }

    #[test]
    fn the_table_is_bounded() {
        let guesses = FailedLogins::default();
        for number in 0..SOURCES as u128 + 10 {
            guesses.begin(Tag(number.to_le_bytes()), START);
        }
        assert!(guesses.lock().len() <= SOURCES);
    }
}
