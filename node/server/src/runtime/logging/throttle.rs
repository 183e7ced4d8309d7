//! Limits log lines by key, for events that a lasting fault or a client can repeat without end.
//!
//! Each key gets a number of lines per window. Suppressed lines are counted, so that the next line can report them.
//! Memory is limited by the number of keys.

use std::{
    borrow::Borrow,
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use mainstay_core::time::Moment;

use crate::runtime::tasks::clock;

/// Between two sweeps of a full table. Each visits all keys under the lock.
const FULL_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The limits of a [`Throttle`].
#[derive(Clone, Copy, Debug)]
pub struct ThrottlePolicy {
    /// Lines of one key in a window; at least one.
    pub lines: u64,
    pub window: Duration,
    /// If set, each window of a key is twice as long as the last, up to this. A key that is idle for this long starts over.
    pub max_backoff: Option<Duration>,
    /// Keys that are tracked at one time.
    pub keys: usize,
}

/// What to do with a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThrottleDecision {
    /// `left_out` lines of the key were suppressed before this one.
    Write { left_out: u64 },
    /// `left_out` includes this line.
    Suppress { left_out: u64 },
    /// The key is new and the table is full.
    Untracked,
}

/// Decides which lines are written. Threads may share it.
#[derive(Debug)]
pub struct Throttle<K = String> {
    policy: ThrottlePolicy,
    table: Mutex<Table<K>>,
}

impl Throttle {
    /// One line a minute for each subject, for as many subjects as a full cluster has nodes.
    pub const fn per_minute() -> Self {
        Self::new(ThrottlePolicy {
            lines: 1,
            window: Duration::from_secs(60),
            max_backoff: None,
            keys: 64,
        })
    }
}

impl<K: Ord> Throttle<K> {
    pub const fn new(policy: ThrottlePolicy) -> Self {
        let table = Table {
            windows: BTreeMap::new(),
            swept: Moment(0),
        };
        Self {
            policy,
            table: Mutex::new(table),
        }
    }

    /// If a line may be written now, the number of lines that were suppressed before it. An untracked key gets no line.
    pub fn take<Q>(&self, key: &Q) -> Option<u64>
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned = K> + ?Sized,
    {
        match self.decide(key, clock::now()) {
            ThrottleDecision::Write { left_out } => Some(left_out),
            ThrottleDecision::Suppress { .. } | ThrottleDecision::Untracked => None,
        }
    }

    /// Counts a line of `key` at `now`.
    pub(crate) fn decide<Q>(&self, key: &Q, now: Moment) -> ThrottleDecision
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned = K> + ?Sized,
    {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(window) = table.windows.get_mut(key) {
            return window.count(&self.policy, now);
        }
        table.sweep(&self.policy, now);
        if table.windows.len() >= self.policy.keys {
            return ThrottleDecision::Untracked;
        }
        let window = Window::open(self.policy.window, now);
        table.windows.insert(key.to_owned(), window);
        ThrottleDecision::Write { left_out: 0 }
    }
}

#[derive(Debug)]
struct Table<K> {
    windows: BTreeMap<K, Window>,
    swept: Moment,
}

impl<K: Ord> Table<K> {
    /// Removes idle keys. Those with suppressed lines to report stay unless the table is full.
    fn sweep(&mut self, policy: &ThrottlePolicy, now: Moment) {
        let is_full = self.windows.len() >= policy.keys;
        let interval = if is_full {
            FULL_SWEEP_INTERVAL
        } else {
            policy.window
        };
        if now.since(self.swept) >= interval {
            self.swept = now;
            self.windows.retain(|_, window| {
                !window.is_idle(policy, now) || (!is_full && window.lines > policy.lines)
            });
        }
    }
}

#[derive(Debug)]
struct Window {
    length: Duration,
    end: Moment,
    /// Written and suppressed ones.
    lines: u64,
}

impl Window {
    /// A window begins with its first line.
    fn open(length: Duration, now: Moment) -> Self {
        Self {
            length,
            end: now + length,
            lines: 1,
        }
    }

    fn is_idle(&self, policy: &ThrottlePolicy, now: Moment) -> bool {
        now >= self.end + policy.max_backoff.unwrap_or_default()
    }

    fn count(&mut self, policy: &ThrottlePolicy, now: Moment) -> ThrottleDecision {
        if now < self.end {
            self.lines += 1;
            return match self.lines.saturating_sub(policy.lines) {
                0 => ThrottleDecision::Write { left_out: 0 },
                left_out => ThrottleDecision::Suppress { left_out },
            };
        }
        let left_out = self.lines.saturating_sub(policy.lines);
        let length = match policy.max_backoff {
            Some(longest) if !self.is_idle(policy, now) => (self.length * 2).min(longest),
            _ => policy.window,
        };
        *self = Self::open(length, now);
        ThrottleDecision::Write { left_out }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ThrottleDecision::{Suppress, Untracked, Write},
        *,
    };

    const MINUTE: u64 = 60_000;

    #[test]
    fn a_key_gets_one_line_a_minute_which_counts_the_suppressed_ones() {
        let throttle = Throttle::per_minute();
        let decide = |key: &str, now| throttle.decide(key, Moment(now));
        assert_eq!(decide("a", 0), Write { left_out: 0 });
        assert_eq!(decide("a", MINUTE - 1), Suppress { left_out: 1 });
        assert_eq!(decide("b", MINUTE - 1), Write { left_out: 0 });
        assert_eq!(decide("a", MINUTE), Write { left_out: 1 });
        assert_eq!(decide("a", 2 * MINUTE), Write { left_out: 0 });
        assert_eq!((throttle.take("c"), throttle.take("c")), (Some(0), None));
    }

    #[test]
    fn a_window_may_have_several_lines() {
        let throttle = Throttle::new(ThrottlePolicy {
            lines: 3,
            ..Throttle::per_minute().policy
        });
        let decide = |now| throttle.decide(&1, Moment(now));
        assert_eq!([0, 1, 2].map(decide), [Write { left_out: 0 }; 3]);
        assert_eq!(decide(3), Suppress { left_out: 1 });
        assert_eq!(decide(4), Suppress { left_out: 2 });
        assert_eq!(decide(MINUTE), Write { left_out: 2 });
        assert_eq!(decide(MINUTE), Write { left_out: 0 });
    }

    #[test]
    fn a_full_table_takes_no_key_and_is_swept_once_a_second() {
        let throttle = Throttle::per_minute();
        let decide = |key: &str, now| throttle.decide(key, Moment(now));
        let tracked = (0..1_000).filter(|n| decide(&n.to_string(), 0) != Untracked);
        assert_eq!(tracked.count(), 64);
        assert_eq!(decide("0", 1), Suppress { left_out: 1 });
        assert_eq!(decide("new", MINUTE - 1), Untracked);
        assert_eq!(decide("new", MINUTE + 998), Untracked);
        assert_eq!(decide("new", MINUTE + 999), Write { left_out: 0 });
        assert_eq!(throttle.table.lock().unwrap().windows.len(), 1);
    }

    #[test]
    fn idle_keys_are_removed_unless_they_have_lines_to_report() {
        let throttle = Throttle::per_minute();
        let decide = |key: &str, now| throttle.decide(key, Moment(now));
        for key in ["once", "twice", "twice"] {
            decide(key, 0);
        }
        decide("new", MINUTE);
        assert_eq!(throttle.table.lock().unwrap().windows.len(), 2);
        assert_eq!(decide("twice", 9 * MINUTE), Write { left_out: 1 });
    }
}
