//! Subscribes to the inbound filters without fetching retained messages again.
//!
//! A new sink cannot know which filters the remote's session has, so it subscribes to all. In MQTT 5 that is harmless, and
//! done on each connection. In MQTT 3.1.1 it fetches the retained messages, so it is repeated only if the session is lost.

use std::time::Duration;

use mainstay_core::protocol::{
    codec::{PacketId, QoS, RetainHandling, Suback, SubackCode, SubscriptionOptions, Version},
    topic::TopicFilter,
};
use mainstay_outbound::mqtt::{self, Connection, RESPONSE_TIMEOUT};
use tokio::time::Instant;

/// After a refusal.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// AWS IoT Core closes the connection at a SUBSCRIBE with more.
const FILTERS_PER_PACKET: usize = 8;
const OPTIONS: SubscriptionOptions = SubscriptionOptions {
    no_local: true,
    retain_as_published: true,
    retain_handling: RetainHandling::IfNew,
    id: None,
};

pub(super) struct Subscriptions<'a> {
    filters: &'a [TopicFilter],
    /// Those that the remote is not known to have.
    missing: Vec<&'a TopicFilter>,
    /// How many of the first of them were refused in this round, and the first refusal.
    refused: usize,
    error: Option<String>,
    /// The outcome of a round that has ended.
    result: Option<Result<(), String>>,
    /// The SUBSCRIBE for the next of them.
    in_flight: Option<PacketId>,
    /// When to send it, or when its SUBACK is overdue.
    deadline: Instant,
}

impl<'a> Subscriptions<'a> {
    pub(super) fn new(filters: &'a [TopicFilter]) -> Self {
        Self {
            filters,
            missing: filters.iter().collect(),
            refused: 0,
            error: None,
            result: None,
            in_flight: None,
            deadline: Instant::now(),
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.is_complete()).then_some(self.deadline)
    }

    pub(super) fn handle_connect(&mut self, connection: &Connection) {
        if !connection.has_session() || connection.version() == Version::V5 {
            self.missing = self.filters.iter().collect();
        }
        (self.refused, self.error) = (0, None);
        (self.in_flight, self.deadline) = (None, Instant::now());
    }

    /// Sends a SUBSCRIBE if one is due.
    pub(super) fn send(&mut self, connection: &mut Connection) -> Result<(), mqtt::Error> {
        if self.is_complete() || Instant::now() < self.deadline {
            return Ok(());
        }
        if self.in_flight.is_some() {
            return Err(mqtt::Error::Timeout);
        }
        let filters = self.missing[self.refused..].iter().take(FILTERS_PER_PACKET);
        let filters: Vec<_> = filters
            .map(|filter| (filter.as_str(), QoS::AtLeastOnce))
            .collect();
        self.in_flight = Some(connection.subscribe(&filters, OPTIONS)?);
        self.deadline = Instant::now() + RESPONSE_TIMEOUT;
        Ok(())
    }

    /// Ignores one that was not expected.
    pub(super) fn handle_suback(&mut self, suback: &Suback<'_>) {
        if self
            .in_flight
            .take_if(|id| *id == suback.packet_id)
            .is_none()
        {
            return;
        }
        let mut codes = suback.codes();
        for _ in 0..FILTERS_PER_PACKET.min(self.missing.len() - self.refused) {
            match codes.next().unwrap_or(SubackCode::Failure) {
                SubackCode::Granted(_) => _ = self.missing.remove(self.refused),
                refused => {
                    let (filter, code) =
                        (self.missing[self.refused].as_str(), refused.reason_code());
                    self.error.get_or_insert(format!(
                        "the broker refused the subscription to {filter:?}: {code}"
                    ));
                    self.refused += 1;
                }
            }
        }
        self.deadline = Instant::now();
        if self.refused == self.missing.len() {
            self.refused = 0;
            self.deadline += RETRY_AFTER;
            self.result = Some(self.error.take().map_or(Ok(()), Err));
        }
    }

    /// Whether all filters were granted, once the remote has answered for each.
    pub(super) fn take_result(&mut self) -> Option<Result<(), String>> {
        self.result.take()
    }
}
