//! A message expires on time: its delivery does not begin later, and it is not dropped earlier.
//!
//! A delivery must meet two deadlines: that of the cluster clock, with all the time that this clock has lost, and that of true time,
//! with the lag of a wall clock. So only a wall clock that is behind extends an interval, and by at most the outage.
//!
//! The other invariants follow what must come. Here a message is excused from them once it may have expired, or by
//! [`super::withheld_messages`]. The interval that a subscriber is told shows whether its deadline is right.

use std::collections::BTreeSet;

use mainstay_core::{
    forwarding::Message,
    protocol::{
        body::Remaining,
        codec::{PropertyId, Publish, QoS},
    },
    time::MessageTime,
};

use crate::{
    client::{ClientNo, LONG},
    conn::{Conn, ConnNo, PubNo, pub_of},
    invariant::{Promise, clock_error::STEADY_TOLERANCE},
    node::NodeNo,
    simulation::Simulation,
};

/// What is left is rounded to the nearest second when it is sent…
pub(super) const ROUNDING: u64 = 500;
/// …and up to a whole one when a shard takes the message from the log or delays it.
const HANDOVER: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageSource {
    Subscription,
    Group,
}

impl Simulation {
    /// The log has queued or delivered a message.
    pub(super) fn note_logged(&mut self, message: PubNo) {
        if self.pubs[message].logged.is_none() {
            self.pubs[message].logged = Some((self.awake(), self.order()));
        }
    }

    /// The log has a message that expired while its publisher was held. It reaches no subscriber, and removes a retained value.
    pub(super) fn follow_history(&mut self, payload: &[u8], version: u64) {
        let Some(message) = pub_of(payload).filter(|no| self.may_have_expired(*no)) else {
            let text = format!("p{:?} is only history, and has time left", pub_of(payload));
            return self.violate(Promise::MessageExpiry, &text);
        };
        self.counts
            .add("message expired while its publisher was held");
        self.delivered_by_log(message, version);
    }

    /// A PUBLISH leaves a node.
    pub(crate) fn check_expiry(
        &mut self,
        conn: ConnNo,
        message: PubNo,
        publish: &Publish<'_>,
        source: MessageSource,
    ) {
        let told = publish.properties.number(PropertyId::MessageExpiry);
        let seconds = self.pubs[message].metadata.expiry;
        let is_altered = told.is_some() != seconds.is_some() || told > seconds;
        let problem = if self.conns[conn].is_mqtt5() && is_altered {
            Some(format!("had {seconds:?} s, and comes with {told:?}"))
        } else {
            self.find_wrong_deadline(conn, message, publish, source)
        };
        if let Some(problem) = problem {
            let text = format!("conn {conn}: p{message} {problem}");
            return self.violate(Promise::MessageExpiry, &text);
        }
        if source == MessageSource::Subscription {
            self.note_sent_to_session(self.conns[conn].client, message, publish);
        }
        if seconds.is_some() {
            self.counts.add(if told.is_some() && told < seconds {
                "message sent with less time left"
            } else {
                "message with an expiry sent"
            });
        }
    }

    fn find_wrong_deadline(
        &self,
        conn: ConnNo,
        message: PubNo,
        publish: &Publish<'_>,
        source: MessageSource,
    ) -> Option<String> {
        let (record, receiver) = (&self.pubs[message], &self.conns[conn]);
        let lifetime = record.lifetime()?;
        let is_of_group = source == MessageSource::Group;
        let is_stored = is_of_group
            || self.clients[receiver.client].kept.is_some() && publish.qos != QoS::AtMostOnce;
        let handover = if is_stored { 0 } else { HANDOVER };
        // The consumer of a group may be on any node.
        let is_judge = |n: NodeNo| is_of_group || n == receiver.node;
        // A batch between shards has only the remaining interval, so its time in transit need not count.
        let driver = &self.nodes[receiver.node].shards[receiver.shard];
        let seen = driver.seen.get(&message).copied().filter(|_| !is_stored);

        let logged = record.logged.map(|(at, _)| at);
        let stored = logged.max(record.appended_at.filter(|_| is_of_group));
        let start = stored.max(seen).unwrap_or(record.sent_at);
        let awake = receiver.output_since.unwrap_or(self.awake());
        let written = self.earliest_true_time(awake);
        let lost = written - awake + self.late_tolerance(record.sent_at);
        let by_cluster = start + lifetime + record.undated + lost;
        let by_true_time = self.true_deadline(message, seen, is_judge);
        let latest = by_true_time.map_or(by_cluster, |at| at.min(by_cluster)) + handover;

        let told = publish.properties.number(PropertyId::MessageExpiry);
        let left = told.filter(|_| record.metadata.expiry > Some(0));
        let left = left.map(|told| u64::from(told) * 1_000);
        let is_too_short = |left: u64| {
            let sent = self.earliest_true_time(record.sent_at);
            let age = self.now - sent + self.early_tolerance(record.sent_at);
            let falls_short = |age: u64| age + left + ROUNDING + handover < lifetime;
            falls_short(age) && self.wall_age(message, 0, is_judge).is_none_or(falls_short)
        };
        let problem = if written > latest && !(publish.dup && self.may_have_begun(conn, message)) {
            "after its expiry"
        } else if left.is_some_and(|left| left > 1_000 && written + left > latest + ROUNDING) {
            "with too much time"
        } else if left.is_some_and(is_too_short) {
            "with too little time"
        } else {
            return None;
        };
        Some(format!(
            "is sent {problem}: by n{} for a {source:?} at {written} or later, with {told:?} of {:?} s, DUP {}, will {}. It expires by \
             {by_true_time:?} in true time, with a wall clock {} ms behind, and by {by_cluster} on the cluster clock; {:?}",
            receiver.node,
            record.metadata.expiry,
            publish.dup,
            record.is_will,
            self.wall_lag(message, is_judge),
            driver.clock,
        ))
    }

    /// A bridge or a republishing integration is about to pass messages on, each with the interval that the core gives it.
    pub(crate) fn check_forwarded_expiry(
        &mut self,
        n: NodeNo,
        messages: &[Message],
        time: MessageTime,
    ) {
        for message in messages {
            let record = message.record();
            let (Some(no), Remaining::Seconds(told)) = (
                pub_of(record.body.payload),
                message.remaining(&record, time),
            ) else {
                continue;
            };
            let Some(latest) = self.true_deadline(no, None, |judge| judge == n) else {
                continue;
            };
            // Any rest of the last second counts as a whole one.
            let least = if told > 1 {
                u64::from(told) * 1_000 - ROUNDING
            } else {
                0
            };
            if self.now + least > latest {
                let text = format!(
                    "n{n} forwards p{no} with {told} s, and it expires by {latest}; {time:?}"
                );
                return self.violate(Promise::MessageExpiry, &text);
            }
            self.counts.add("message with an expiry forwarded");
        }
    }

    /// The true time after which none of these nodes may begin a delivery. The interval starts when a shard reads the message, or
    /// the log publishes a will; `seen` starts it later. `None` without an expiry, or if the run began below feature level 11.
    fn true_deadline(
        &self,
        message: PubNo,
        seen: Option<u64>,
        is_judge: impl Fn(NodeNo) -> bool,
    ) -> Option<u64> {
        let record = &self.pubs[message];
        let lifetime = record.lifetime().filter(|_| self.p.is_finalized)?;
        let published = record.read_at.or(record.logged.map(|(at, _)| at));
        let start = self.latest_true_time(published.max(seen)?);
        let allowance = STEADY_TOLERANCE + record.undated + self.wall_lag(message, is_judge);
        Some(start + lifetime + allowance)
    }

    /// Whether an earlier connection of a persistent session has sent the message, or may have had it in its write buffer: it was
    /// open while the message was queued and had time left, and its Receive Maximum allowed one more.
    fn may_have_begun(&self, conn: ConnNo, message: PubNo) -> bool {
        let c = self.conns[conn].client;
        let logged = self.pubs[message].logged.map(|(at, _)| at);
        let may_have_written = |earlier: &Conn| {
            let deadline = self.true_deadline(message, None, |n| n == earlier.node);
            let receive_maximum = usize::from(earlier.terms.options.receive_maximum);
            deadline.is_none_or(|at| self.earliest_true_time(earlier.opened) <= at)
                && earlier.closed_by_node.is_none_or(|at| Some(at) >= logged)
                && earlier.in_flight.len() < receive_maximum
        };
        let (kept, epoch) = (self.clients[c].kept.as_ref(), self.conns[conn].epoch);
        let is_earlier = |one: &&Conn| one.client == c && one.epoch.is_some() && one.epoch < epoch;
        let mut earlier = self.conns.iter().filter(is_earlier);
        // Below feature level 11, a takeover counts the whole send window as sent.
        !self.p.is_finalized
            || kept.is_some_and(|kept| kept.sent_with_expiry.contains(&message))
            || earlier.any(may_have_written)
    }

    fn note_sent_to_session(&mut self, c: ClientNo, message: PubNo, publish: &Publish<'_>) {
        let (now, record) = (self.order(), &self.pubs[message]);
        let Some(kept) = &mut self.clients[c].kept else {
            return;
        };
        // A retained copy is queued later than its original, and a message at QoS 0 may not be queued at all.
        let is_in_log_order = !publish.retain && publish.qos != QoS::AtMostOnce;
        let logged = record.logged.filter(|_| is_in_log_order);
        kept.newest_sent = kept.newest_sent.max(logged.map_or(now, |(_, order)| order));
        if record.metadata.expiry.is_some() {
            kept.sent_with_expiry.insert(message);
        }
    }

    /// In true time, or by the cluster clock.
    pub(super) fn may_have_expired(&self, message: PubNo) -> bool {
        let record = &self.pubs[message];
        let Some((seconds, lifetime)) = record.metadata.expiry.zip(record.lifetime()) else {
            return false;
        };
        let sent = record.sent_at.saturating_sub(ROUNDING);
        self.now >= self.earliest_true_time(sent) + lifetime
            || seconds < LONG && self.may_have_passed(sent, seconds.max(1))
    }

    /// For a receiver whose place in the order of messages is not followed.
    pub(super) fn may_be_skipped(&self, message: PubNo) -> bool {
        self.may_have_expired(message) || self.was_withheld(message, |_| true)
    }

    /// `is_withheld` excuses a message that has time left.
    fn without_expired(
        &mut self,
        mut owed: BTreeSet<PubNo>,
        is_withheld: impl Fn(&Self, PubNo) -> bool,
    ) -> BTreeSet<PubNo> {
        let before = owed.len();
        owed.retain(|message| !self.may_have_expired(*message));
        let unexpired = owed.len();
        owed.retain(|message| !is_withheld(self, *message));
        let (expired, withheld) = (before - unexpired, unexpired - owed.len());
        let counts = &mut self.counts;
        counts.add_many("message excused by its expiry", expired as u64);
        counts.add_many("message excused by a wall clock", withheld as u64);
        owed
    }

    /// A connection is no longer owed what may have expired. It stores nothing, so it drops what a queue would withhold.
    pub(crate) fn excuse_expired(&mut self, conn: ConnNo) {
        let owed = std::mem::take(&mut self.conns[conn].owed);
        self.conns[conn].owed = self.without_expired_at(conn, owed);
    }

    fn without_expired_at(&mut self, conn: ConnNo, owed: BTreeSet<PubNo>) -> BTreeSet<PubNo> {
        let node = self.conns[conn].node;
        self.without_expired(owed, |sim, no| sim.was_withheld(no, |n| n == node))
    }

    /// Nor is a persistent session. `waiting` are the withheld messages that are still in its queue.
    pub(crate) fn excuse_expired_of_session(&mut self, c: ClientNo, waiting: &[PubNo]) {
        let Some(kept) = &mut self.clients[c].kept else {
            return;
        };
        let owed = std::mem::take(&mut kept.owed);
        let owed = self.without_expired(owed, |sim, no| {
            waiting.contains(&no) || sim.was_overtaken(c, no)
        });
        if let Some(kept) = &mut self.clients[c].kept {
            kept.owed = owed;
        }
    }

    /// The same for all that is owed, retained messages included.
    pub(crate) fn excuse_all_expired(&mut self) {
        for c in 0..self.clients.len() {
            let waiting = self.withheld_for(c);
            self.excuse_expired_of_session(c, &waiting);
        }
        for conn in self.open_conns().collect::<Vec<_>>() {
            self.excuse_expired(conn);
            let through = std::mem::take(&mut self.conns[conn].through);
            self.conns[conn].through = self.without_expired_at(conn, through);
            let space = self.clients[self.conns[conn].client].key.principal.space;
            let mut expects = std::mem::take(&mut self.conns[conn].expects);
            expects.retain(|topic, floor| {
                !self.pubs.iter().enumerate().any(|(no, record)| {
                    record.stores
                        && record.version >= Some(*floor)
                        && (record.space, &record.topic) == (space, topic)
                        && self.may_be_skipped(no)
                })
            });
            self.conns[conn].expects = expects;
        }
    }

    /// A message comes from a queue: none before it was skipped that has time left.
    pub(super) fn check_not_skipped(&mut self, c: ClientNo, message: PubNo) {
        let Some(kept) = &self.clients[c].kept else {
            return;
        };
        let order = |no: PubNo| self.pubs[no].logged.map(|(_, order)| order);
        let is_skipped =
            |no: &&PubNo| self.pubs[**no].metadata.expiry.is_some() && order(**no) < order(message);
        if let Some(skipped) = kept.owed.iter().find(is_skipped) {
            let text = format!(
                "client {c}: p{message} comes, and p{skipped} before it was dropped with time left"
            );
            self.violate(Promise::MessageExpiry, &text);
        }
    }
}
