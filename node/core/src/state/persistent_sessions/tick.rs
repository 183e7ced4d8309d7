//! When a queued message expires.

use crate::{limits::DEADLINE_RESOLUTION, protocol::body::Expiry, time::ClusterTime};

const TICK_MILLIS: u64 = DEADLINE_RESOLUTION.as_millis() as u64;

/// A time of the cluster clock in four bytes, which a message has to spare. They last for 34 years. Nothing expires at the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tick(u32);

impl Tick {
    pub(super) const NEVER: Self = Self(u32::MAX);

    pub(super) fn of_expiry(expiry: Option<Expiry>) -> Self {
        let ticks = expiry.map(|expiry| expiry.at.0.div_ceil(TICK_MILLIS).max(1));
        ticks
            .and_then(|ticks| ticks.try_into().ok())
            .map_or(Self::NEVER, Self)
    }

    pub(super) fn of_time(now: ClusterTime) -> Self {
        Self((now.0 / TICK_MILLIS).min(u64::from(u32::MAX - 1)) as u32)
    }

    /// The ticks since `earlier`; 0 if that is later.
    pub(super) fn since(self, earlier: Self) -> u32 {
        self.0.saturating_sub(earlier.0)
    }

    pub(super) fn minus(self, ticks: u32) -> Self {
        Self(self.0.saturating_sub(ticks))
    }

    pub(super) fn time(self) -> ClusterTime {
        ClusterTime(u64::from(self.0) * TICK_MILLIS)
    }
}
