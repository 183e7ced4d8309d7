//! What the operator API shows of a connection. Nothing here changes the shard.

use std::time::Duration;

use crate::{
    ids::Epoch,
    protocol::{codec::QoS, topic::TopicFilter},
    shard::{Shard, connection::ANY_SILENCE},
    time::Moment,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionStatus {
    /// Unique in the cluster, unlike the slot.
    pub epoch: Epoch,
    /// As negotiated; 0 if disabled.
    pub keep_alive_seconds: u32,
    /// Sent and not acknowledged.
    pub inflight_messages: usize,
    /// Waiting for the socket or the send window, without the queue of a persistent session.
    pub pending_messages: usize,
}

impl Shard {
    pub fn connection_status(&self, slot: u32) -> Option<ConnectionStatus> {
        let connection = self.connections.get(slot)?;
        let queue = connection.persistent.as_ref();
        Some(ConnectionStatus {
            epoch: connection.epoch,
            keep_alive_seconds: match connection.max_silence_ms {
                ANY_SILENCE => 0,
                millis => millis / 1_500,
            },
            inflight_messages: connection.outbound.inflight()
                + queue.map_or(0, |queue| queue.unacked()),
            pending_messages: connection.outbound.waiting(),
        })
    }

    /// How long the client has acknowledged nothing, read nothing, or been above its soft bound. The queue of a persistent
    /// session does not count.
    pub fn connection_stall(&self, now: Moment, slot: u32) -> Duration {
        let Some(connection) = self.connections.get(slot) else {
            return Duration::ZERO;
        };
        let unread = (!connection.outbound.is_idle()).then_some(connection.last_progress);
        let above_bound = connection.slow.as_ref().map(|slow| slow.since);
        let waits = unread
            .into_iter()
            .chain(above_bound)
            .map(|since| now.since(since));
        waits.fold(connection.outbound.waited_for_ack(now), Duration::max)
    }

    /// The filters as the client wrote them, including shared subscriptions.
    pub fn connection_subscriptions(&self, slot: u32) -> impl Iterator<Item = (&TopicFilter, QoS)> {
        let connection = self.connections.get(slot).into_iter();
        connection
            .flat_map(|connection| connection.subscriptions.iter())
            .map(|subscription| (&subscription.asked, subscription.qos))
    }
}
