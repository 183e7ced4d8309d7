//! A message expires on time: its delivery does not begin later, and it is not dropped earlier.
//!
//! The other invariants follow what must come. Here a message is excused from them once it may have expired, and the
//! interval that a subscriber is told shows whether its deadline is right.

use std::collections::BTreeSet;

use mainstay_core::protocol::codec::{PropertyId, Publish, QoS};

use crate::{
    client::{ClientNo, LONG},
    conn::{ConnNo, PubNo},
    invariant::Promise,
    simulation::Simulation,
};

/// What is left is rounded to the nearest second when it is sent…
const ROUNDING: u64 = 500;
/// …and up to a whole one when a shard takes the message from the log or delays it.
const HANDOVER: u64 = 1_000;

impl Simulation {
    /// The log has queued or delivered a message.
    pub(super) fn note_logged(&mut self, message: PubNo) {
        if self.pubs[message].logged.is_none() {
            self.pubs[message].logged = Some((self.awake(), self.order()));
        }
    }

    /// A PUBLISH leaves a node. `appended`: when the log put it into the spool that it comes from, if any.
    pub(crate) fn check_expiry(
        &mut self,
        conn: ConnNo,
        message: PubNo,
        publish: &Publish<'_>,
        appended: Option<u64>,
    ) {
        let (record, receiver) = (&self.pubs[message], &self.conns[conn]);
        let told = publish.properties.number(PropertyId::MessageExpiry);
        if receiver.is_mqtt5()
            && (told.is_some() != record.metadata.expiry.is_some() || told > record.metadata.expiry)
        {
            let text = format!(
                "conn {conn}: p{message} had {:?} s, and comes with {told:?}",
                record.metadata.expiry
            );
            return self.violate(Promise::MessageExpiry, &text);
        }
        let Some(seconds) = record.metadata.expiry else {
            return;
        };
        let lifetime = u64::from(seconds.max(1)) * 1_000;

        // Time on a link and before the commit need not count.
        let is_queued = appended.is_some()
            || self.clients[receiver.client].kept.is_some() && publish.qos != QoS::AtMostOnce;
        let seen = self.nodes[receiver.node].shards[receiver.shard]
            .seen
            .get(&message);
        let logged = appended.or(record.logged.map(|(at, _)| at));
        let start = logged
            .max(seen.copied().filter(|_| !is_queued))
            .unwrap_or(record.sent_at);
        let handover = if is_queued { 0 } else { HANDOVER };
        let latest =
            start + lifetime + handover + record.undated + self.late_tolerance(record.sent_at);
        let written = receiver.output_since.unwrap_or(self.awake());
        let earliest = (record.sent_at + lifetime)
            .saturating_sub(handover + self.early_tolerance(record.sent_at));
        let left = told
            .filter(|_| seconds > 0)
            .map(|told| u64::from(told) * 1_000);

        let problem = if written > latest && !publish.dup {
            format!("is sent at {written} or later, and expired by {latest}")
        } else if left.is_some_and(|left| left > 1_000 && written + left > latest + ROUNDING) {
            format!("is sent at {written} or later with {told:?} s, and expires by {latest}")
        } else if left.is_some_and(|left| self.awake() + left + ROUNDING < earliest) {
            format!("is sent with {told:?} s, and lasts until {earliest} at least")
        } else {
            let has_aged = told.is_some_and(|told| told < seconds);
            return self.counts.add(if has_aged {
                "message sent with less time left"
            } else {
                "message with an expiry sent"
            });
        };
        self.violate(
            Promise::MessageExpiry,
            &format!("conn {conn}: p{message} {problem}"),
        );
    }

    pub(super) fn may_have_expired(&self, message: PubNo) -> bool {
        let record = &self.pubs[message];
        let seconds = record.metadata.expiry.filter(|seconds| *seconds < LONG);
        seconds.is_some_and(|seconds| {
            self.may_have_passed(record.sent_at.saturating_sub(ROUNDING), seconds.max(1))
        })
    }

    fn without_expired(&mut self, mut owed: BTreeSet<PubNo>) -> BTreeSet<PubNo> {
        let before = owed.len();
        owed.retain(|message| !self.may_have_expired(*message));
        self.counts.add_many(
            "message excused by its expiry",
            (before - owed.len()) as u64,
        );
        owed
    }

    /// A connection is no longer owed what may have expired.
    pub(crate) fn excuse_expired(&mut self, conn: ConnNo) {
        let owed = std::mem::take(&mut self.conns[conn].owed);
        self.conns[conn].owed = self.without_expired(owed);
    }

    /// Nor is a persistent session.
    pub(crate) fn excuse_expired_of_session(&mut self, c: ClientNo) {
        let Some(mut kept) = self.clients[c].kept.take() else {
            return;
        };
        kept.owed = self.without_expired(std::mem::take(&mut kept.owed));
        self.clients[c].kept = Some(kept);
    }

    /// The same for all that is owed, retained messages included.
    pub(crate) fn excuse_all_expired(&mut self) {
        (0..self.clients.len()).for_each(|c| self.excuse_expired_of_session(c));
        for conn in self.open_conns().collect::<Vec<_>>() {
            self.excuse_expired(conn);
            let through = std::mem::take(&mut self.conns[conn].through);
            self.conns[conn].through = self.without_expired(through);
            let space = self.clients[self.conns[conn].client].key.principal.space;
            let mut expects = std::mem::take(&mut self.conns[conn].expects);
            expects.retain(|topic, floor| {
                !self.pubs.iter().enumerate().any(|(no, record)| {
                    record.stores
                        && record.version >= Some(*floor)
                        && (record.space, &record.topic) == (space, topic)
                        && self.may_have_expired(no)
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
