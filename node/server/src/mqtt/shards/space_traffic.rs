//! What the clients of each registry and broker do on this node: counted by the shards, and added up over the last minute
//! for `mainstay cluster usage` and for the metrics of the busiest.

use std::{
    collections::{HashMap, VecDeque},
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use mainstay_core::{
    cluster::routing_table::RoutingTable,
    ids::SpaceId,
    state::catalog::{Catalog, RevokedAccess, Status},
    time::{Moment, WallTime},
};

use super::{
    mailbox::{Mailbox, query_all},
    placement::Placement,
    query::ShardView,
    space_counters::{Counts, SpaceCounters},
    traffic_history::TrafficHistory,
};
use crate::{
    cluster::monitoring::{BrokerTotals, RecentRefusals, SpaceTraffic, TrafficSource},
    runtime::tasks::clock,
};

/// How often the counters of the shards are read.
const INTERVAL: Duration = Duration::from_secs(10);
/// Samples of the last minute.
const SAMPLES: usize = 6;

/// The counters of a space on a shard, and what the last sample has read of them.
#[derive(Debug, Default)]
struct Sampled {
    counters: Arc<SpaceCounters>,
    before: Counts,
}

/// What was counted between two samples; spaces without a count are not in it.
#[derive(Debug)]
struct Sample {
    took: Duration,
    spaces: HashMap<SpaceId, Counts>,
}

/// What was counted in the last minute.
#[derive(Debug)]
struct Samples {
    /// The oldest first.
    taken: VecDeque<Sample>,
    last: Moment,
    /// All samples of each broker since the node started.
    totals: HashMap<SpaceId, Counts>,
}

/// The traffic of a node by space. A clone shares it.
#[derive(Clone, Debug)]
pub struct TrafficTable {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// One for each shard, and a last one for threads that are no shard.
    parts: Vec<Mutex<HashMap<SpaceId, Sampled>>>,
    samples: Mutex<Samples>,
    history: TrafficHistory,
    placement: Arc<Placement>,
    mailboxes: Vec<Arc<Mailbox>>,
}

impl TrafficTable {
    pub(super) fn new(
        shards: usize,
        placement: Arc<Placement>,
        mailboxes: Vec<Arc<Mailbox>>,
    ) -> Self {
        let inner = Inner {
            parts: (0..=shards).map(|_| Mutex::default()).collect(),
            samples: Mutex::new(Samples {
                taken: VecDeque::new(),
                last: clock::now(),
                totals: HashMap::new(),
            }),
            history: TrafficHistory::new(shards),
            placement,
            mailboxes,
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The counters of a space on a shard. Called at login and for messages of the API.
    pub(super) fn of_shard(&self, shard: usize, space: SpaceId) -> Arc<SpaceCounters> {
        let part = self.inner.parts[shard].lock();
        let mut part = part.unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&part.entry(space).or_default().counters)
    }

    /// Counts for a thread that is no shard. Returns whether the logs may say so.
    pub(super) fn add_limit_reached(&self, space: SpaceId) -> bool {
        let counters = self.of_shard(self.inner.parts.len() - 1, space);
        counters.add_limit_reached();
        counters.may_write_line(clock::now())
    }

    pub(super) fn history(&self) -> &TrafficHistory {
        &self.inner.history
    }

    /// Takes samples as long as the node runs.
    pub(super) async fn take_samples(self, refusals: RecentRefusals) -> Result<(), Infallible> {
        loop {
            let connections = self.inner.placement.connections().into_iter();
            let connections = connections.map(|(_, count)| u64::from(count)).sum();
            self.inner
                .history
                .take_sample(connections, refusals.logins());
            tokio::time::sleep(INTERVAL).await;
            self.take_sample(clock::now());
        }
    }

    /// Drops the counts of the registries and brokers that were deleted between two routing tables. An import can give their
    /// IDs to another tenant, whose usage begins at zero.
    pub(super) fn forget_deleted(&self, before: &RoutingTable, after: &RoutingTable) {
        let mut spaces = Vec::new();
        for revoked in &after.revoked {
            if let RevokedAccess::Space(space) = revoked {
                spaces.push(*space);
            }
        }
        // No table reports what was revoked while the node did not serve.
        if before.incarnation != after.incarnation {
            spaces.extend(self.traffic().into_keys());
            spaces.extend(self.samples().totals.keys());
        }
        for space in spaces {
            if creation(&before.catalog, space) != creation(&after.catalog, space) {
                self.forget(space);
            }
        }
    }

    /// Connections that are still open keep their counters, which nobody reads any more.
    fn forget(&self, space: SpaceId) {
        let mut samples = self.samples();
        samples.totals.remove(&space);
        for sample in &mut samples.taken {
            sample.spaces.remove(&space);
        }
        for part in &self.inner.parts {
            let mut part = part.lock().unwrap_or_else(PoisonError::into_inner);
            part.remove(&space);
        }
    }

    pub(super) fn take_sample(&self, now: Moment) {
        // Held from the start, so that `forget` cannot miss counts on their way into a sample.
        let mut samples = self.samples();
        let mut spaces: HashMap<SpaceId, Counts> = HashMap::new();
        for part in &self.inner.parts {
            let mut part = part.lock().unwrap_or_else(PoisonError::into_inner);
            part.retain(|space, sampled| {
                // Before the counters are read: whoever held them until now may have added to them.
                let is_used = Arc::get_mut(&mut sampled.counters).is_none();
                let counts = sampled.counters.read();
                let new = counts.since(&sampled.before);
                sampled.before = counts;
                if new != Counts::default() {
                    spaces.entry(*space).or_default().add(&new);
                }
                is_used || sampled.counters.has_recent_line(now)
            });
        }
        for (space, counts) in spaces
            .iter()
            .filter(|(space, _)| matches!(space, SpaceId::Broker(_)))
        {
            samples.totals.entry(*space).or_default().add(counts);
        }
        if samples.taken.len() == SAMPLES {
            samples.taken.pop_front();
        }
        let took = now.since(samples.last);
        samples.taken.push_back(Sample { took, spaces });
        samples.last = now;
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        let samples = self.inner.samples.lock();
        samples.unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds what was counted since the last sample.
    fn add_newest(&self, spaces: &mut HashMap<SpaceId, Counts>) {
        for part in &self.inner.parts {
            let part = part.lock().unwrap_or_else(PoisonError::into_inner);
            for (space, sampled) in &*part {
                let new = sampled.counters.read().since(&sampled.before);
                if new != Counts::default() {
                    spaces.entry(*space).or_default().add(&new);
                }
            }
        }
    }
}

/// Tells apart the resources that have had one ID. `None` if it is deleted.
fn creation(catalog: &Catalog, space: SpaceId) -> Option<WallTime> {
    let (SpaceId::Registry(id) | SpaceId::Broker(id)) = space;
    let resource = catalog.get(&id)?;
    let made_at = catalog.made_at(&id).unwrap_or(resource.created_at);
    (resource.status != Status::Deleting).then_some(made_at)
}

#[tonic::async_trait]
impl TrafficSource for TrafficTable {
    async fn broker_totals(&self, brokers: &[SpaceId]) -> Vec<BrokerTotals> {
        let connections: HashMap<_, _> = self.inner.placement.connections().into_iter().collect();
        let mut totals: Vec<BrokerTotals> = {
            let (samples, mut newest) = (self.samples(), HashMap::new());
            self.add_newest(&mut newest);
            let total = |broker| {
                let mut counts = samples.totals.get(broker).copied().unwrap_or_default();
                counts.add(&newest.remove(broker).unwrap_or_default());
                BrokerTotals {
                    connections: connections.get(broker).copied().unwrap_or(0).into(),
                    received_messages: counts.messages,
                    received_bytes: counts.received_bytes,
                    sent_bytes: counts.sent_bytes,
                    ..BrokerTotals::default()
                }
            };
            brokers.iter().map(total).collect()
        };
        let brokers = brokers.to_vec();
        let count = move |view: &ShardView<'_>| {
            let counts = brokers.iter().map(|space| view.core.space_counts(space));
            counts.collect::<Vec<_>>()
        };
        for counts in query_all(&self.inner.mailboxes, count).await {
            for (total, counts) in totals.iter_mut().zip(counts) {
                total.subscriptions += counts.subscriptions;
                total.persistent_connections += counts.persistent_connections;
                total.sent_messages += counts.sent_messages;
            }
        }
        totals
    }

    fn traffic(&self) -> HashMap<SpaceId, SpaceTraffic> {
        let connections = self.inner.placement.connections();
        let mut traffic: HashMap<SpaceId, SpaceTraffic> = HashMap::new();
        for (space, connections) in connections {
            traffic.entry(space).or_default().connections = connections.into();
        }
        let samples = self.samples();
        let taken = samples.taken.iter();
        let took: Duration = taken.map(|sample| sample.took).sum();
        let took = took + clock::now().since(samples.last);
        let mut spaces: HashMap<SpaceId, Counts> = HashMap::new();
        for (space, counts) in samples.taken.iter().flat_map(|sample| &sample.spaces) {
            spaces.entry(*space).or_default().add(counts);
        }
        drop(samples);
        self.add_newest(&mut spaces);
        let a_second = |count: u64| count as f64 / took.as_secs_f64().max(1.0);
        for (space, counts) in spaces {
            let of_space = traffic.entry(space).or_default();
            of_space.messages_per_second = a_second(counts.messages);
            of_space.received_bytes_per_second = a_second(counts.received_bytes);
            of_space.sent_bytes_per_second = a_second(counts.sent_bytes);
            of_space.limits_reached = counts.limits_reached;
        }
        traffic
    }
}

#[cfg(test)]
mod tests {
    use mainstay_core::ids::ResourceId;

    use super::*;

    fn space(number: u8) -> SpaceId {
        SpaceId::Registry(ResourceId::from_random([number; 17]))
    }

    #[test]
    fn what_was_counted_within_the_last_minute_is_shown_by_space() {
        let table = TrafficTable::new(2, Arc::new(Placement::new(2)), Vec::new());
        let (one, other) = (table.of_shard(0, space(1)), table.of_shard(1, space(1)));
        one.add_received(30, 3_000);
        other.add_received(30, 3_000);
        other.add_sent(600);
        table.add_limit_reached(space(1));
        table.add_limit_reached(space(2));
        let start = table.samples().last;
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        assert_eq!(table.traffic()[&space(1)].limits_reached, 1, "at once");
        table.take_sample(at(10));
        let traffic = table.traffic();
        let of_one = traffic[&space(1)];
        assert_eq!(of_one.limits_reached, 1);
        let near = |rate: f64, expected: f64| (rate - expected).abs() < expected / 20.0;
        assert!(near(of_one.messages_per_second, 6.0), "{of_one:?}");
        assert!(near(of_one.received_bytes_per_second, 600.0), "{of_one:?}");
        assert!(near(of_one.sent_bytes_per_second, 60.0), "{of_one:?}");
        assert_eq!(traffic[&space(2)].limits_reached, 1);

        // A connection that ended between two samples is counted, and its counters are given back.
        one.add_received(60, 0);
        drop((one, other));
        table.take_sample(at(20));
        let rate = table.traffic()[&space(1)].messages_per_second;
        assert!(near(rate, 6.0), "{rate}");
        for sample in 3..10 {
            table.take_sample(at(10 * sample));
        }
        assert!(table.traffic().is_empty());
        let parts = &table.inner.parts;
        assert!(parts.iter().all(|part| part.lock().unwrap().is_empty()));
    }
}
