//! What a shard counts: plain integers, which the driver adds to the metrics once a round.

use crate::{
    ids::Principal,
    protocol::{
        codec::Kind,
        reason::{CloseReason, DropReason},
    },
    session::SkippedCounts,
    shard::Scope,
    state::discards::{Discard, Discards},
};

/// Types of packets; the index is the number of section 2.2.1, 0 and 15 stay zero.
pub(crate) const KINDS: usize = 16;

/// Counts since the driver last added them to its metrics, and gauges, which stay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Packets read, by type.
    pub packets_in: [u64; KINDS],
    /// Packets written into buffers, by type.
    pub packets_out: [u64; KINDS],
    /// Messages accepted from clients and the API, by QoS.
    pub received: [u64; 3],
    /// Messages handed to subscribers' connections, by QoS.
    pub delivered: [u64; 3],
    /// Messages or copies dropped, in the order of [`DropReason::ALL`].
    pub dropped: [u64; DropReason::ALL.len()],
    /// The stored ones among the dropped messages.
    pub discards: Discards,
    /// Connections closed, in the order of [`CloseReason::ALL`].
    pub closed: [u64; CloseReason::ALL.len()],
    /// Publishes and wills that were refused: without the right to the topic, and wills that are too large.
    pub denied_publish: u64,
    /// Filters without the right to them.
    pub denied_subscribe: u64,
    /// Filters refused to clients with as many subscriptions as they may have.
    pub beyond_subscriptions: u64,
    /// Messages of sites whose time was too far ahead, and was replaced by their arrival.
    pub future_origins: u64,
    /// Messages of groups that a departed member left unacknowledged.
    pub redelivered: u64,
    /// Messages that had to wait for a quota, in the order of [`Scope::ALL`].
    pub rate_limited: [u64; Scope::ALL.len()],
    /// How many there are now, those that wait for their session included; read by tests. The metric is counted by `Meter` in
    /// `node/server/src/mqtt/shards/metrics.rs`.
    pub connections: u64,
    /// How many there are now; read by tests.
    pub subscriptions: u64,
    /// Gauge: publishes of clients without an answer.
    pub inflight_in: u64,
    /// Gauge: messages that clients have not acknowledged.
    pub inflight_out: u64,
    /// Gauge: bytes that wait for clients which do not read, see [`crate::limits::Limits::unread_bytes`].
    pub unread_bytes: u64,
    /// Gauge: subscriptions to streams.
    pub stream_readers: u64,
}

/// What one shard has counted for a space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceCounts {
    pub subscriptions: u64,
    pub persistent_connections: u64,
    /// Since the node started.
    pub sent_messages: u64,
}

impl Counters {
    /// How many connections were closed for a reason.
    #[cfg(test)]
    pub(crate) fn closed_for(&self, why: CloseReason) -> u64 {
        CloseReason::ALL
            .iter()
            .position(|all| *all == why)
            .map_or(0, |at| self.closed[at])
    }

    /// How many copies were dropped for a reason.
    pub fn dropped_for(&self, why: DropReason) -> u64 {
        DropReason::ALL
            .iter()
            .position(|all| *all == why)
            .map_or(0, |at| self.dropped[at])
    }

    #[inline]
    pub(super) fn sent_messages(&self) -> u64 {
        self.packets_out[Kind::Publish as usize]
    }

    pub(super) fn packet_in(&mut self, first_byte: u8) {
        self.packets_in[usize::from(first_byte >> 4)] += 1;
    }

    pub(super) fn packet_out(&mut self, kind: Kind) {
        self.packets_out[kind as usize] += 1;
    }

    #[inline]
    pub(super) fn delivered(&mut self, qos: usize, messages: u64) {
        self.delivered[qos] += messages;
        self.packets_out[Kind::Publish as usize] += messages;
        if qos > 0 {
            self.inflight_out += messages;
        }
    }

    #[inline]
    pub(super) fn skipped(&mut self, skipped: SkippedCounts) {
        if skipped != SkippedCounts::default() {
            self.dropped(DropReason::Expired, skipped.expired);
            self.dropped(DropReason::TooLarge, skipped.too_large);
            self.dropped(DropReason::NotAuthorized, skipped.unreadable);
        }
    }

    /// Counts skipped messages of a queue or group, which are discards unless they have expired.
    #[inline]
    pub(super) fn skipped_stored(&mut self, skipped: SkippedCounts, login: &Principal) {
        if skipped != SkippedCounts::default() {
            self.skipped(skipped);
            for (reason, messages) in [
                (DropReason::TooLarge, skipped.too_large),
                (DropReason::NotAuthorized, skipped.unreadable),
            ] {
                self.discards
                    .add(Discard::of_login(reason, *login), messages);
            }
        }
    }

    pub(super) fn closed(&mut self, why: CloseReason) {
        self.closed[why as usize] += 1;
    }

    #[inline]
    pub(super) fn dropped(&mut self, why: DropReason, messages: u64) {
        self.dropped[why as usize] += messages;
    }
}
