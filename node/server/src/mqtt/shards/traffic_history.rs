//! The traffic of this node since its start and over the last 15 minutes, for the API's statistics.
//!
//! The metrics have the same sums, but can be read only by rendering all of them, which is too slow to poll. Reading these
//! wakes no shard, and `space_traffic` takes the samples on its own tick.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::UNIX_EPOCH,
};

use mainstay_core::{
    ids::ShardId,
    protocol::reason::DropReason,
    state::discards::Discards,
    time::{Moment, WallTime},
};
use mainstay_proto::mainstay::v1::{DiscardedMessages, TrafficSample};

use crate::runtime::tasks::clock;

/// The ends of 90 intervals of 10 seconds.
const SAMPLES: usize = 91;

/// Sums since the start of the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub received_messages: u64,
    pub sent_messages: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub dropped_messages: u64,
}

/// Only its shard adds to them. Aligned, so that no two shards write to one cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct ShardTotals {
    pub(super) received_messages: AtomicU64,
    pub(super) sent_messages: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) dropped: [AtomicU64; DropReason::ALL.len()],
    /// The discards since the last sample. The shard locks them only in a round that has a discard.
    discards: Mutex<Discards>,
}

impl ShardTotals {
    pub(super) fn discards(&self) -> MutexGuard<'_, Discards> {
        self.discards.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(super) struct TrafficHistory {
    shards: Vec<Arc<ShardTotals>>,
    /// The oldest first.
    samples: Mutex<VecDeque<Sample>>,
}

#[derive(Debug, Default)]
struct Sample {
    at: Moment,
    wall: WallTime,
    connections: u64,
    refused_logins: u64,
    totals: Totals,
    dropped: [u64; DropReason::ALL.len()],
    /// The discards since the sample before.
    discards: Discards,
}

impl TrafficHistory {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            shards: (0..shards).map(|_| Arc::default()).collect(),
            samples: Mutex::default(),
        }
    }

    pub(super) fn of_shard(&self, shard: ShardId) -> Arc<ShardTotals> {
        Arc::clone(&self.shards[usize::from(shard.0)])
    }

    pub(super) fn take_sample(&self, connections: u64, refused_logins: u64) {
        let mut sample = Sample {
            at: clock::now(),
            wall: clock::wall_millis(),
            connections,
            refused_logins,
            ..self.read()
        };
        let mut samples = self.samples();
        for shard in &self.shards {
            let discards = std::mem::take(&mut *shard.discards());
            sample.discards.merge(&discards);
        }
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    pub(super) fn totals(&self) -> Totals {
        self.read().totals
    }

    pub(super) fn rates(&self) -> Vec<TrafficSample> {
        let samples = self.samples();
        let pairs = samples.iter().zip(samples.iter().skip(1));
        pairs
            .map(|(before, after)| after.rates_since(before))
            .collect()
    }

    pub(super) fn recent_drops(&self) -> BTreeMap<String, u64> {
        let before = self
            .samples()
            .front()
            .map(|oldest| oldest.dropped)
            .unwrap_or_default();
        let counts = self
            .read()
            .dropped
            .into_iter()
            .zip(before)
            .map(|(now, before)| now - before);
        let reasons = DropReason::ALL
            .into_iter()
            .zip(counts)
            .filter(|(_, count)| *count > 0);
        reasons
            .map(|(reason, count)| (reason.label().to_owned(), count))
            .collect()
    }

    pub(super) fn recent_discards(&self) -> Vec<DiscardedMessages> {
        // The newest first, since only the first receivers are named. The lock keeps a sample from moving any meanwhile.
        let (samples, mut all) = (self.samples(), Discards::default());
        for shard in &self.shards {
            all.merge(&shard.discards());
        }
        for sample in samples.iter().rev() {
            all.merge(&sample.discards);
        }
        let messages = all.iter().map(|(discard, messages)| DiscardedMessages {
            reason: discard.reason.label().to_owned(),
            principal_id: discard
                .login
                .map_or_else(String::new, |login| login.resource_id().to_string()),
            spool: discard.spool.map(|spool| spool.0.0),
            messages,
        });
        messages.collect()
    }

    /// Only the sums of the shards.
    fn read(&self) -> Sample {
        let (mut sum, read) = (Sample::default(), |counter: &AtomicU64| {
            counter.load(Ordering::Relaxed)
        });
        for shard in &self.shards {
            sum.totals.received_messages += read(&shard.received_messages);
            sum.totals.sent_messages += read(&shard.sent_messages);
            sum.totals.received_bytes += read(&shard.received_bytes);
            sum.totals.sent_bytes += read(&shard.sent_bytes);
            for (sum, counter) in sum.dropped.iter_mut().zip(&shard.dropped) {
                *sum += read(counter);
            }
        }
        sum.totals.dropped_messages = sum.dropped.iter().sum();
        sum
    }

    fn samples(&self) -> MutexGuard<'_, VecDeque<Sample>> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sample {
    fn faulty_drops(&self) -> u64 {
        let faults = DropReason::ALL
            .into_iter()
            .filter(|reason| reason.is_fault());
        faults.map(|reason| self.dropped[reason as usize]).sum()
    }

    fn rates_since(&self, before: &Self) -> TrafficSample {
        let seconds = self.at.since(before.at).as_secs_f64().max(1.0);
        let rate = |count: fn(&Self) -> u64| (count(self) - count(before)) as f64 / seconds;
        let time = UNIX_EPOCH + self.wall.since(WallTime(0));
        TrafficSample {
            time: Some(time.into()),
            connections: self.connections,
            received_messages_per_second: rate(|one| one.totals.received_messages),
            sent_messages_per_second: rate(|one| one.totals.sent_messages),
            received_bytes_per_second: rate(|one| one.totals.received_bytes),
            sent_bytes_per_second: rate(|one| one.totals.sent_bytes),
            dropped_messages_per_second: rate(Self::faulty_drops),
            refused_logins_per_second: rate(|one| one.refused_logins),
        }
    }
}

/// Adds without the cost of an atomic addition, which the only writer does not need.
#[inline]
pub(super) fn increase(counter: &AtomicU64, count: u64) {
    if count > 0 {
        counter.store(counter.load(Ordering::Relaxed) + count, Ordering::Relaxed);
    }
}
