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
    /// The SUBSCRIBE for them.
    in_flight: Option<PacketId>,
    /// When to send it, or when its SUBACK is overdue.
    deadline: Instant,
}

impl<'a> Subscriptions<'a> {
    pub(super) fn new(filters: &'a [TopicFilter]) -> Self {
        Self {
            filters,
            missing: filters.iter().collect(),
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
        let filters = self.missing.iter();
        let filters: Vec<_> = filters
            .map(|filter| (filter.as_str(), QoS::AtLeastOnce))
            .collect();
        self.in_flight = Some(connection.subscribe(&filters, OPTIONS)?);
        self.deadline = Instant::now() + RESPONSE_TIMEOUT;
        Ok(())
    }

    /// Whether all filters were granted; `None` if no such SUBACK was expected.
    pub(super) fn handle_suback(&mut self, suback: &Suback<'_>) -> Option<Result<(), String>> {
        self.in_flight.take_if(|id| *id == suback.packet_id)?;
        self.deadline = Instant::now() + RETRY_AFTER;
        let (mut codes, mut error) = (suback.codes(), None);
        self.missing
            .retain(|filter| match codes.next().unwrap_or(SubackCode::Failure) {
                SubackCode::Granted(_) => false,
                refused => {
                    let (filter, code) = (filter.as_str(), refused.reason_code());
                    error.get_or_insert(format!(
                        "the broker refused the subscription to {filter:?}: {code}"
                    ));
                    true
                }
            });
        Some(error.map_or(Ok(()), Err))
    }
}
