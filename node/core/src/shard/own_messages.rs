//! Keeps a SUBSCRIBE or UNSUBSCRIBE behind the earlier packets of its connection.
//!
//! A message that takes the log has no effect until it is applied, so a later SUBSCRIBE could get the retained message that it
//! replaces, and a later UNSUBSCRIBE could suppress it. The connection pauses only if a filter of the packet matches such a message,
//! and one pause covers all of them. A PUBLISH waits for earlier SUBSCRIBEs in [`super::publish`].

use crate::{
    access,
    cluster::shard_messages::RequestId,
    protocol::{
        codec::{Subscribe, Unsubscribe},
        topic::TopicFilter,
    },
    session::PublishWait,
    shard::{Shard, connection::ReadPause, input::PacketOutcome, pending_requests::PendingRequest},
    time::Moment,
};

/// A packet with more filters is assumed to match, and so is one that would need more comparisons.
const COMPARED_FILTERS: usize = 1024;
const COMPARISONS: usize = 16 * 1024;

fn is_assumed_to_match(filters: &[&str], others: usize) -> bool {
    others > 0 && (filters.len() > COMPARED_FILTERS || filters.len() * others > COMPARISONS)
}

impl Shard {
    /// # Errors
    /// The SUBSCRIBE has to wait.
    pub(super) fn order_subscribe(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Subscribe<'_>,
    ) -> Result<(), PacketOutcome> {
        let filters = packet.filters().map(|(text, _)| text);
        let filters = Vec::from_iter(filters.take(COMPARED_FILTERS + 1));
        self.await_own_messages(now, slot, &filters)?;
        // The commands of a SUBSCRIBE must follow the connection's messages to streams; see `open_positions`.
        self.flush_appends();
        Ok(())
    }

    /// # Errors
    /// The UNSUBSCRIBE has to wait, also for a SUBSCRIBE of its filters, whose retained messages come first [MQTT-3.3.1-6].
    pub(super) fn order_unsubscribe(
        &mut self,
        now: Moment,
        slot: u32,
        packet: &Unsubscribe<'_>,
    ) -> Result<(), PacketOutcome> {
        let filters = Vec::from_iter(packet.filters().take(COMPARED_FILTERS + 1));
        let is_subscribing = self.connections.get(slot).is_some_and(|connection| {
            let pending = connection.subscribing.iter().map(|one| one.asks.len());
            let mut asks = connection.subscribing.iter().flat_map(|one| &one.asks);
            is_assumed_to_match(&filters, pending.sum())
                || asks.any(|ask| filters.contains(&ask.asked.as_str()))
        });
        if is_subscribing {
            self.pause(now, slot, ReadPause::Subscribe);
            return Err(PacketOutcome::Stop);
        }
        self.await_own_messages(now, slot, &filters)
    }

    /// Later packets need not wait for a message that is applied, although its acknowledgement is delayed.
    pub(super) fn handle_publish_applied(&mut self, now: Moment, id: RequestId) {
        if let Some(PendingRequest::Publish(of, _)) = self.requests.get(id)
            && self.requests.take_topic(id).is_some()
            && self.connections.find(of).is_some()
        {
            self.resume(now, of.slot, ReadPause::LogAnswer);
        }
    }

    fn await_own_messages(
        &mut self,
        now: Moment,
        slot: u32,
        filters: &[&str],
    ) -> Result<(), PacketOutcome> {
        if self.matches_own_message(slot, filters) {
            self.pause(now, slot, ReadPause::LogAnswer);
            return Err(PacketOutcome::Stop);
        }
        Ok(())
    }

    /// Whether a filter may match a message of the connection that takes the log and has no outcome yet.
    fn matches_own_message(&self, slot: u32, filters: &[&str]) -> bool {
        let (Some(connection), Some(catalog)) =
            (self.connections.get(slot), self.cluster.catalog())
        else {
            return false;
        };
        // A connection that is read without its publishes has stalled, and its messages may never get an outcome.
        if Self::skips_publishes(connection, &self.groups, slot) {
            return false;
        }
        let topics = Vec::from_iter(connection.unanswered.waits().filter_map(|wait| match wait {
            PublishWait::Log(key) => self.requests.topic(RequestId(key)),
            PublishWait::EarlierAnswers | PublishWait::Receivers(_) => None,
        }));
        let matches = |asked: TopicFilter| {
            self.names_stream(slot, &asked)
                || access::subscribe(&connection.key.principal, &asked, catalog).is_ok_and(
                    |granted| {
                        (granted.filters())
                            .any(|filter| topics.iter().any(|topic| filter.matches(topic.as_str())))
                    },
                )
        };
        !topics.is_empty()
            && (is_assumed_to_match(filters, topics.len())
                || (filters.iter()).any(|text| TopicFilter::new(text).is_ok_and(&matches)))
    }
}

#[cfg(test)]
mod tests {
    use crate::{protocol::codec::QoS, shard::test_rig::*, state::replica::Outcome};

    /// Applies the messages that the shard has proposed.
    fn apply(rig: &mut Rig) {
        for request in rig.requests() {
            if let ControlRequest::Publish { id, .. } = request {
                let outcome = Outcome::Unchanged;
                rig.event(ShardEvent::PublishResult { id, outcome });
            }
        }
    }

    #[test]
    fn only_a_filter_that_matches_an_own_logged_message_waits_for_it() {
        let packets = |filter| {
            [
                subscribe(1, &[(filter, QoS::AtMostOnce)]),
                unsubscribe(1, &[filter]),
            ]
        };
        for (waiting, passing) in packets("a/+").into_iter().zip(packets("a/c")) {
            let mut rig = Rig::alone();
            let conn = rig.client(broker(), "c");
            rig.send(conn, &publish("a/b", b"", 0, true).repeat(3));
            rig.send(conn, &passing);
            assert_eq!(rig.feed(conn, &waiting), 0);
            apply(&mut rig);
            assert_eq!(rig.resumed(), [conn.slot]);
            rig.send(conn, &waiting);
        }
    }

    #[test]
    fn many_filters_that_do_not_match_pass_an_own_logged_message() {
        let mut rig = Rig::alone();
        let conn = rig.client(broker(), "c");
        rig.send(conn, &publish("a/b", b"", 0, true));
        let texts = Vec::from_iter((0..17).map(|number| format!("c/{number}")));
        let filters = Vec::from_iter(texts.iter().map(|text| (text.as_str(), QoS::AtMostOnce)));
        rig.send(conn, &subscribe(1, &filters));
    }

    #[test]
    fn a_subscribe_does_not_wait_for_the_delayed_puback_of_an_applied_message() {
        let mut rig = Rig::alone();
        let conn = rig.client(broker(), "c");
        rig.send(conn, &publish("a/b", b"on", 1, true));
        let waiting = subscribe(2, &[("a/+", QoS::AtMostOnce)]);
        assert_eq!(rig.feed(conn, &waiting), 0);
        for request in rig.requests() {
            if let ControlRequest::Publish { id, .. } = request {
                rig.event(ShardEvent::PublishApplied { id });
            }
        }
        assert_eq!(rig.resumed(), [conn.slot]);
        rig.send(conn, &waiting);
    }
}
