//! Estimates when each spool that holds publishers will be full, if nothing of it is consumed.
//!
//! A backlog's rate is its size over its age. That needs no history, so every node gives the same estimate, also after a restart.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    ids::SpaceId,
    state::{
        replica::Replica,
        spools::{SpoolId, SpoolLimits},
    },
    time::ClusterTime,
};

/// A younger backlog is that of a consumer that keeps up, and says little about the rate.
const MIN_AGE: Duration = Duration::from_secs(5);
/// This age exceeds the longest batch cutoff and a failover.
const BEHIND_AFTER: Duration = Duration::from_secs(300);
/// A day lets an operator act during working hours.
const URGENT: Duration = Duration::from_secs(24 * 3_600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forecast {
    pub space: SpaceId,
    /// The time is zero only while the spool is full; `None` if its consumer keeps up.
    pub time_left: Option<Duration>,
    /// The backlog is old, or has used a quarter of its time. Otherwise it may be the usual one of a slow target.
    pub is_behind: bool,
}

/// The backlogs that one limit counts.
#[derive(Clone, Copy, Debug, Default)]
struct Growth {
    bytes: u64,
    per_second: f64,
    /// The bytes of the backlogs that drop, and their number.
    dropping: (u64, u64),
}

impl Forecast {
    pub fn is_full(&self) -> bool {
        self.time_left == Some(Duration::ZERO)
    }

    pub fn is_urgent(&self) -> bool {
        self.is_behind && self.time_left.is_some_and(|left| left < URGENT)
    }
}

impl Growth {
    fn seconds_until(self, limit: u64) -> f64 {
        limit.saturating_sub(self.bytes) as f64 / self.per_second
    }

    /// The spools that still take messages beyond a shared limit have a further quarter of it. Backlogs that drop give up their
    /// space only while they are the largest.
    fn seconds_until_shared(self, limit: u64) -> f64 {
        let (bytes, count) = self.dropping;
        let left = limit.saturating_sub(bytes).max(limit / (count + 1));
        match self.bytes > left {
            true => self.seconds_until(left.saturating_add(limit / 4)),
            false => self.seconds_until(left),
        }
    }
}

impl Replica {
    /// The forecasts of groups, backlogs and dead letters. Streams do not count towards the shared limits
    /// here, since they give up their space. Looks at every spool.
    pub fn forecasts(&self, now: ClusterTime) -> BTreeMap<SpoolId, Forecast> {
        let groups = self
            .groups
            .iter()
            .map(|(spool, one)| (spool, one.space, None));
        let integrations = self.integrations.iter().flat_map(|(one, _)| {
            let spools = [one.spool, one.spool.dead_letters()];
            spools.map(|spool| (spool, one.space, one.settings.backlog_bytes))
        });
        let (mut forecasts, mut growing) = (BTreeMap::new(), Vec::new());
        // The sums are by data group, and by space or for all spaces.
        let mut shared: BTreeMap<_, Growth> = BTreeMap::new();
        for (spool, space, own_limit) in groups.chain(integrations) {
            let (holds, is_full) = (self.holds_when_full(spool), self.is_held(spool));
            let forecast = Forecast {
                space,
                time_left: is_full.then_some(Duration::ZERO),
                is_behind: is_full,
            };
            forecasts.extend(holds.then_some((spool, forecast)));
            for id in self.partitions_of(spool) {
                let backlog = self.partition_backlog(id).unwrap_or_default();
                let age = backlog.oldest.map(|oldest| now.since(oldest));
                let age = age.filter(|age| *age >= MIN_AGE && holds && !is_full);
                let (bytes, log) = (
                    backlog.bytes,
                    self.data_groups.partition(id).map(|_| id.number),
                );
                let per_second = age.map_or(0.0, |age| bytes as f64 / age.as_secs_f64());
                for scope in [Some(space), None] {
                    let sum = shared.entry((log, scope)).or_default();
                    match holds {
                        true => sum.bytes += bytes,
                        false => {
                            sum.dropping.0 += bytes;
                            sum.dropping.1 += u64::from(bytes > 0);
                        }
                    }
                    sum.per_second += per_second;
                }
                let own = Growth {
                    bytes,
                    per_second,
                    dropping: (0, 0),
                };
                growing.extend(age.map(|age| (spool, log, own_limit, own, age)));
            }
        }
        for (spool, log, own_limit, own, age) in growing {
            let Some(forecast) = forecasts.get_mut(&spool) else {
                continue;
            };
            let limits = match log {
                Some(_) => self.spools.limits(),
                None => self.spools.enforced_limits(),
            };
            let until_shared = |scope, limit: u64| {
                let seconds = shared[&(log, scope)].seconds_until_shared(limit);
                match spool.is_of_dead_letters() {
                    true => {
                        seconds.max(own.seconds_until(limit / SpoolLimits::SPARED_DEAD_LETTERS))
                    }
                    false => seconds,
                }
            };
            let seconds = own
                .seconds_until(limits.spool_bytes.min(own_limit.unwrap_or(u64::MAX)))
                .min(until_shared(Some(forecast.space), limits.space_bytes))
                .min(until_shared(None, limits.cluster_bytes));
            let left = Duration::from_secs((seconds as u64).max(1));
            forecast.time_left = forecast.time_left.into_iter().chain([left]).min();
            forecast.is_behind |= age >= BEHIND_AFTER || age >= left / 3;
        }
        forecasts
    }
}
