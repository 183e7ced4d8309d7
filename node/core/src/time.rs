//! Time as an argument: core never reads a clock.
//!
//! The node passes moments of a clock that counts suspend (CLOCK_BOOTTIME); the simulation passes its own. What lasts
//! for days is measured by the cluster's own clock ([`ClusterTime`]). Time of day comes inside commands and is for
//! people and the API. It also orders a client's CONNECTs, where a wrong clock has only a bounded effect.

use std::{ops::Add, ops::Sub, time::Duration};

use serde::{Deserialize, Serialize};

/// A time of day: nanoseconds since 1970-01-01 UTC, leap seconds not counted; the years 1678 to 2261.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct WallTime(pub i64);

impl WallTime {
    /// The time since `earlier`; zero if that is later.
    pub fn since(self, earlier: Self) -> Duration {
        let nanos = i128::from(self.0) - i128::from(earlier.0);
        Duration::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
    }

    /// Cut to milliseconds, and the first of a second if that is a whole one: RFC 3339 then always has three digits behind
    /// the second, which scripts read with one format. Keeps the order of times, though some become equal.
    #[must_use]
    pub fn cut_to_millis(self) -> Self {
        const MILLI: i64 = 1_000_000;
        let cut = self.0 - self.0.rem_euclid(MILLI);
        let is_whole_second = cut.rem_euclid(1_000 * MILLI) == 0;
        Self(if is_whole_second { cut + MILLI } else { cut })
    }
}

impl Add<Duration> for WallTime {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add_unsigned(nanos))
    }
}

impl WallTime {
    /// As RFC 3339 writes it, in UTC, to the millisecond.
    pub fn rfc3339(self) -> String {
        let millis = self.0.div_euclid(1_000_000);
        let (days, rest) = (millis.div_euclid(86_400_000), millis.rem_euclid(86_400_000));
        let (year, month, day) = civil(days);
        let (hour, minute) = (rest / 3_600_000, rest / 60_000 % 60);
        let (second, milli) = (rest / 1_000 % 60, rest % 1_000);
        format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
    }
}

/// The inverse of [`civil`]; `None` for a date that does not exist.
pub(crate) fn days_since_epoch(year: i64, month: i64, day: i64) -> Option<i64> {
    let from_march = year - i64::from(month <= 2);
    let leap_days = from_march / 4 - from_march / 100 + from_march / 400;
    let days = 365 * from_march + leap_days + (153 * ((month + 9) % 12) + 2) / 5 + day - 719_469;
    (civil(days) == (year, month, day)).then_some(days)
}

/// Year, month and day of a number of days since 1970-01-01, in the Gregorian calendar.
fn civil(days: i64) -> (i64, i64, i64) {
    // Years are counted from March, so that a leap day is a year's last, in eras of 400 years.
    let shifted = days + 719_468;
    let (era, of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    (year + era * 400 + i64::from(month <= 2), month, day)
}

/// A moment in milliseconds since the clock's own start; only differences mean anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub u64);

impl Moment {
    /// The time since `earlier`; zero if that is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)),
        )
    }
}

/// The wall clock of a node, as an offset from its [`Moment`]s. It dates CONNECTs, presence changes and messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WallClock {
    offset_ms: i64,
}

impl WallClock {
    pub fn new(now: Moment, wall: WallTime) -> Self {
        Self {
            offset_ms: (wall.0 / 1_000_000).saturating_sub_unsigned(now.0),
        }
    }

    pub fn read(self, now: Moment) -> WallTime {
        WallTime(
            self.offset_ms
                .saturating_add_unsigned(now.0)
                .saturating_mul(1_000_000),
        )
    }

    /// Whether the two differ by more than their rounding.
    pub(crate) fn differs_from(self, other: Self) -> bool {
        self.offset_ms.abs_diff(other.offset_ms) > 2
    }
}

/// A reading of the cluster's clock: milliseconds that passed while the cluster served, as its leaders counted them on
/// their monotonic clocks. It is part of the replicated state, starts at 0, never jumps, and may be slow but never
/// fast.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// The next multiple of `resolution`, or this time if it is one.
    #[must_use]
    pub(crate) fn round_up(self, resolution: Duration) -> Self {
        let millis = u64::try_from(resolution.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.checked_next_multiple_of(millis).unwrap_or(self.0))
    }

    /// The time that was counted since `earlier`; zero if that is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for ClusterTime {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(millis))
    }
}

/// The present by both clocks, as the expiry of messages needs it.
///
/// The cluster clock is never fast, but stands still during an outage. The wall clock counts an outage, but can be wrong. So the wall
/// clock judges only messages that may have waited through an outage, and deletes none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageTime {
    pub cluster: ClusterTime,
    /// The default if it is unknown, or must not be stored yet.
    pub wall: WallTime,
    /// Messages that were published up to this time may have waited while this node's estimate of the cluster clock stood still.
    pub interrupted_until: ClusterTime,
}

impl MessageTime {
    /// The value of [`Self::interrupted_until`] while the estimate stands still.
    pub const STILL_INTERRUPTED: ClusterTime = ClusterTime(u64::MAX);
}

impl From<ClusterTime> for MessageTime {
    fn from(cluster: ClusterTime) -> Self {
        Self {
            cluster,
            ..Self::default()
        }
    }
}

/// A node's estimate of the cluster clock between its steps, which can be a minute apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockEstimate {
    pub time: ClusterTime,
    /// When the estimate was `time`.
    pub at: Moment,
    /// The estimate stands still from here on: a suspended machine must not count the time that it slept.
    pub until: Moment,
    /// See [`MessageTime::interrupted_until`].
    pub interrupted_until: ClusterTime,
}

impl ClockEstimate {
    #[inline]
    pub fn read(self, now: Moment) -> ClusterTime {
        let passed = now.min(self.until).0.saturating_sub(self.at.0);
        ClusterTime(self.time.0.saturating_add(passed))
    }

    #[inline]
    pub fn message_time(self, now: Moment, wall: WallTime) -> MessageTime {
        MessageTime {
            cluster: self.read(now),
            wall,
            // After a pause, a shard can run before control has told it of the interruption.
            interrupted_until: match now > self.until {
                true => MessageTime::STILL_INTERRUPTED,
                false => self.interrupted_until,
            },
        }
    }
}

/// The times after which nodes ask again, stop serving, or are ended. `node/docs/develop/architecture.md` shows them in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Between two renewals of a node's lease.
    pub renew: Duration,
    /// A node gets no lease if it has not applied what was committed this long ago.
    pub stall_after: Duration,
    /// How long a lease lasts, from the sending of its request.
    pub fence_after: Duration,
    /// The leader ends a node that got no lease for this time. At least 1.5 times `fence_after`.
    pub down_after: Duration,
    /// Proposals, read indexes and renewals without an answer are sent again after this.
    pub retry_after: Duration,
}

impl Timing {
    /// How long a node of a cluster keeps its clients after its lease has expired; 12 s by default.
    pub fn max_pause(&self) -> Duration {
        4 * self.fence_after
    }

    /// Renewals that reach the leader within this time share one confirmation; 20 ms by default.
    pub(crate) fn renewal_spread(&self) -> Duration {
        (self.renew / 15).min(self.retry_after / 10)
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            renew: Duration::from_millis(300),
            stall_after: Duration::from_secs(2),
            fence_after: Duration::from_secs(3),
            down_after: Duration::from_millis(4_500),
            retry_after: Duration::from_millis(500),
        }
    }
}

/// Each unit of a duration with its milliseconds, largest first.
pub const DURATION_UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Reads `500ms`, `90s`, `2h`, `1h30m` or `3d`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let (mut millis, mut rest) = (0_u64, text);
    while !rest.is_empty() {
        let (count, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        let next = after.find(|c: char| c.is_ascii_digit());
        let (unit, after) = after.split_at(next.unwrap_or(after.len()));
        let (_, unit) = DURATION_UNITS.iter().find(|(name, _)| *name == unit)?;
        millis = millis.checked_add(count.parse::<u64>().ok()?.checked_mul(*unit)?)?;
        rest = after;
    }
    (!text.is_empty()).then(|| Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_time_has_three_digits_and_keeps_its_place() {
        let second = 1_700_000_000_000_000_000;
        for (nanos, cut) in [
            (0, 1_000_000),
            (999_999, 1_000_000),
            (1_000_000, 1_000_000),
            (2_345_678, 2_000_000),
            (999_999_999, 999_000_000),
            (-1, -1_000_000),
        ] {
            assert_eq!(
                WallTime(second + nanos).cut_to_millis(),
                WallTime(second + cut)
            );
        }
    }

    #[test]
    fn times_of_day_are_written_as_rfc_3339_does() {
        for (millis, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_827_696_789, "2000-02-29T12:34:56.789Z"),
            (1_764_547_199_999, "2025-11-30T23:59:59.999Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(WallTime(millis * 1_000_000).rfc3339(), text);
        }
    }
}
