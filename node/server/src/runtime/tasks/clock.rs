//! The monotonic clock, which also counts the time that the machine was suspended.
//!
//! A lease that is measured on a clock that stands still during a suspend would outlive its end. Drivers read it
//! once a round and pass it on as an argument.

use mainstay_core::time::{Moment, WallTime};
use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const MONOTONIC: ClockId = ClockId::Boottime;
/// On macOS, CLOCK_MONOTONIC keeps running during sleep.
#[cfg(not(target_os = "linux"))]
const MONOTONIC: ClockId = ClockId::Monotonic;

/// The present moment, in milliseconds since boot.
pub fn now() -> Moment {
    moment(nanos())
}

/// The moment of a reading of [`nanos`].
pub(crate) fn moment(nanos: u64) -> Moment {
    Moment(nanos / 1_000_000)
}

/// The same clock in nanoseconds since boot; only differences mean anything.
pub(crate) fn nanos() -> u64 {
    #[cfg(test)]
    if let Some(nanos) = crate::runtime::simulated::nanos() {
        return nanos;
    }
    let time = clock_gettime(MONOTONIC);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let rest = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(rest)
}

/// The wall clock; for people, the API and the order of CONNECTs only.
pub fn wall() -> WallTime {
    #[cfg(test)]
    if let Some(nanos) = crate::runtime::simulated::nanos() {
        return WallTime(nanos.cast_signed());
    }
    let time = clock_gettime(ClockId::Realtime);
    let nanos = time
        .tv_sec
        .saturating_mul(1_000_000_000)
        .saturating_add(time.tv_nsec);
    wall_at(nanos)
}

/// A reading of the system's wall clock, in nanoseconds.
pub(crate) fn wall_at(nanos: i64) -> WallTime {
    WallTime(nanos.saturating_add(super::clock_offset::nanos(self::nanos)))
}

/// The time of day as it is stored and shown: see [`WallTime::cut_to_millis`].
pub fn wall_millis() -> WallTime {
    wall().cut_to_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_forward_and_both_readings_agree() {
        let before = nanos();
        let moment = now();
        let after = nanos();
        assert!(before <= after);
        assert!((before / 1_000_000..=after / 1_000_000).contains(&moment.0));
    }
}
