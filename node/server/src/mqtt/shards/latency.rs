//! Samples the latency of acknowledgements and deliveries.
//!
//! A shard takes at most one sample of each per [`INTERVAL`], by comparing the core's counters around a read. Nothing is done
//! per message, and no message carries a timestamp.

use std::time::Duration;

use mainstay_core::shard::{PublishMark, Shard};
use metrics::{Histogram, Unit, describe_histogram, histogram};

use crate::runtime::tasks::clock;

const ACK: &str = "mainstay_publish_ack_duration_seconds";
const DELIVERY: &str = "mainstay_delivery_duration_seconds";

/// In nanoseconds, as all times here.
const INTERVAL: u64 = 20_000_000;
/// Sampled publishes that wait at the same time; each round checks them all.
const PENDING: usize = 16;
/// Above the largest bucket. A publisher can be held for days, and must show in the histogram before that.
const LONGEST: u64 = 11_000_000_000;

pub(super) fn describe() {
    describe_histogram!(
        ACK,
        Unit::Seconds,
        "Latency from reading a PUBLISH to sending its PUBACK or PUBREC; sampled"
    );
    describe_histogram!(
        DELIVERY,
        Unit::Seconds,
        "Latency from a message's arrival on this node (from its publisher, a peer or the log) to sending it to subscribers; sampled"
    );
    LatencySampler::new();
}

/// The core's counters before some work.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageCounts {
    /// Received at QoS 1 or 2.
    acknowledged: u64,
    delivered: u64,
}

impl MessageCounts {
    fn of(core: &mut Shard) -> Self {
        let counters = core.counters();
        Self {
            acknowledged: counters.received[1] + counters.received[2],
            delivered: counters.delivered.iter().sum(),
        }
    }
}

pub(super) struct LatencySampler {
    ack: Histogram,
    delivery: Histogram,
    /// When the current round began.
    round: u64,
    next_ack: u64,
    next_delivery: u64,
    /// Sampled publishes, and when each was read.
    pending: Vec<(PublishMark, u64)>,
    /// When the message arrived whose delivery this round samples.
    arrival: Option<u64>,
}

impl LatencySampler {
    pub(super) fn new() -> Self {
        Self {
            ack: histogram!(ACK),
            delivery: histogram!(DELIVERY),
            round: 0,
            next_ack: 0,
            next_delivery: 0,
            pending: Vec::new(),
            arrival: None,
        }
    }

    pub(super) fn start_round(&mut self, nanos: u64) {
        self.round = nanos;
    }

    pub(super) fn round_start(&self) -> u64 {
        self.round
    }

    /// `None` while no sample is due.
    #[inline]
    pub(super) fn before(&self, core: &mut Shard) -> Option<MessageCounts> {
        (self.round >= self.next_ack.min(self.next_delivery)).then(|| MessageCounts::of(core))
    }

    /// A read of a client's socket has accepted messages.
    pub(super) fn after_publish(&mut self, core: &mut Shard, slot: u32, before: MessageCounts) {
        let after = MessageCounts::of(core);
        self.after_arrival(core, self.round, before);
        if after.acknowledged == before.acknowledged || self.round < self.next_ack {
            return;
        }
        // One for each client, so that a held publisher does not take all places.
        let is_sampled = self.pending.iter().any(|(mark, _)| mark.slot() == slot);
        if !is_sampled && self.pending.len() < PENDING {
            self.pending
                .extend(core.mark_publishes(slot).map(|mark| (mark, self.round)));
            self.next_ack = self.round + INTERVAL;
        }
    }

    /// The core has handled what arrived at `arrival`.
    pub(super) fn after_arrival(&mut self, core: &mut Shard, arrival: u64, before: MessageCounts) {
        if self.round >= self.next_delivery && MessageCounts::of(core).delivered > before.delivered
        {
            self.arrival = Some(arrival);
            self.next_delivery = self.round + INTERVAL;
        }
    }

    /// The round's output was written.
    #[inline]
    pub(super) fn finish_round(&mut self, core: &Shard) {
        let seconds = |since: u64| Duration::from_nanos(clock::nanos().saturating_sub(since));
        if let Some(arrival) = self.arrival.take() {
            self.delivery.record(seconds(arrival));
        }
        self.pending
            .retain(|(mark, read)| match core.is_acknowledged(*mark) {
                Some(false) if self.round - read < LONGEST => true,
                Some(_) => {
                    self.ack.record(seconds(*read));
                    false
                }
                None => false,
            });
    }
}
