//! The two connections of a takeover.
//!
//! The old one is sent nothing more, is read until its socket is empty, and then releases the session like any other. The
//! packets and the queue of the new one wait for that release, so they follow the old one's last messages, acknowledgements,
//! subscriptions and will. Its CONNACK waits only if the old one could make it untrue ([`Shard::restore_session`]). The shard extends
//! the handover while the old connection advances, and control ends it otherwise; see `state/replica/apply/handover.rs`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::shard_messages::{ControlRequest, ResumedSession},
    ids::{ConnId, Epoch},
    protocol::reason::CloseReason,
    session::PublishWait,
    shard::{
        Shard,
        client_activity::is_device,
        connection::{Connection, Flag, Phase, ReadPause},
    },
    time::Moment,
};

/// How long a rate limit or a full spool may hold the old connection.
pub(super) const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// How long it may wait for one answer that a full queue or a data group could withhold. The shard cannot tell that from a slow
/// commit. Shorter than the time after which a further CONNECT is refused.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A quarter of the time after which control ends a handover that was not extended.
pub(super) const EXTENSION_INTERVAL: Duration = Duration::from_millis(250);
/// How long anything else may hold it. A receiver's node that hangs is declared down within this time.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Ends the handover of a client that never stops sending, such as a second device with the same client ID.
pub(super) const MAX_HANDOVER: Duration = Duration::from_secs(5 * 60);

impl Connection {
    /// Whether the connection was taken over and has no persistent session. Its subscriptions then have no effect, and a wait for one could
    /// outlast the handover.
    pub(super) fn has_lost_clean_session(&self) -> bool {
        self.has(Flag::TakenOver) && self.persistent.is_none()
    }
}

impl Shard {
    /// Whether the driver has to read the socket until it is empty, without waiting for an event, and then call
    /// [`Self::handle_input_drained`].
    #[inline]
    pub fn is_taken_over(&self, slot: u32) -> bool {
        self.connections
            .get(slot)
            .is_some_and(|connection| connection.has(Flag::TakenOver))
    }

    /// Handles that a read found nothing, and no complete packet is left.
    pub fn handle_input_drained(&mut self, now: Moment, slot: u32) {
        if self.is_taken_over(slot) && self.wants_input(slot) {
            self.close_taken_over(now, slot);
        }
    }

    /// Whether a connection is not read because its predecessor has not finished.
    pub fn awaits_handover(&self, slot: u32) -> bool {
        self.connections
            .get(slot)
            .is_some_and(|connection| connection.pause == ReadPause::Handover)
    }

    pub(super) fn handle_taken_over(&mut self, now: Moment, conn: ConnId, epoch: Epoch) {
        let connection = self.connections.find(conn.into());
        let Some(connection) = connection.filter(|connection| connection.epoch == epoch) else {
            return;
        };
        match connection.phase {
            // It may have published behind its CONNECT. A drain has stopped reading it, and a DISCONNECT may be unread.
            Phase::Restoring | Phase::Live | Phase::Draining | Phase::Rebalancing => {
                if connection.phase == Phase::Restoring {
                    connection.outbound.writer.forbid_disconnect();
                }
                connection.phase = Phase::Live;
                connection.set(Flag::TakenOver, true);
                self.outbox.resume.push(conn.slot);
                let due = (now + READ_TIMEOUT, conn.into());
                self.schedule.handovers.push_back(due);
                let check = (now + EXTENSION_INTERVAL, now, conn.into());
                self.schedule.handover_checks.push_back(check);
                if connection.has_lost_clean_session() {
                    self.resume(now, conn.slot, ReadPause::Subscribe);
                }
            }
            Phase::Leaving | Phase::Closing(_) => self.close_without_output(conn.slot),
            Phase::Claiming => {}
        }
    }

    pub(super) fn handle_overdue_handovers(&mut self, now: Moment) {
        while let Some((_, of)) = self.schedule.handovers.pop_front_if(|(due, _)| *due <= now) {
            if let Some(connection) = self.connections.find(of) {
                connection.set(Flag::Overdue, true);
                self.skip_overdue_publishes(now, of.slot);
            }
        }
    }

    /// Asks control for more time for each old connection that is not read to its end yet. One that has had all its time is read
    /// without its publishes, which counts those at QoS 0 and finds its DISCONNECT.
    pub(super) fn extend_handovers(&mut self, now: Moment) {
        let is_due = |(due, ..): &mut (Moment, Moment, _)| *due <= now;
        while let Some((_, began, of)) = self.schedule.handover_checks.pop_front_if(is_due) {
            let may_get_no_answer =
                self.holds_publishers(of.slot) || self.groups.has_unanswered_appends(of);
            let connection = self.connections.find(of);
            let Some(connection) = connection.filter(|found| !found.is_closing()) else {
                continue;
            };
            let (epoch, pause) = (connection.epoch, connection.pause);
            let waits_for_subscribers = matches!(
                connection.unanswered.oldest_wait(),
                Some(PublishWait::Receivers(key)) if self.confirmations.is_stored(key)
            );
            let stall_timeout = match pause {
                ReadPause::Inflight if waits_for_subscribers => STALL_TIMEOUT,
                ReadPause::Inflight | ReadPause::LogAnswer if may_get_no_answer => ANSWER_TIMEOUT,
                _ => STALL_TIMEOUT,
            };
            // Its turn comes, however slow the log is.
            let has_stalled = pause != ReadPause::Credit
                && now.since(connection.last_input.max(began)) >= stall_timeout;
            if has_stalled || now.since(began) >= MAX_HANDOVER {
                connection.set(Flag::SkipsPublishes, true);
                self.resume(now, of.slot, pause);
            } else {
                let check = (now + EXTENSION_INTERVAL, began, of);
                self.schedule.handover_checks.push_back(check);
            }
            self.request(ControlRequest::ExtendHandover(epoch));
        }
    }

    /// A rate limit or a full spool can outlast the handover, and hide a DISCONNECT. The publishes before it are not
    /// acknowledged, and would be lost with the connection anyway.
    pub(super) fn skip_overdue_publishes(&mut self, now: Moment, slot: u32) {
        let connection = self.connections.get_mut(slot);
        let Some(connection) = connection.filter(|found| found.has(Flag::Overdue)) else {
            return;
        };
        let pause = connection.pause;
        if pause == ReadPause::Rate || connection.is_held_by_spool() {
            connection.set(Flag::SkipsPublishes, true);
            self.resume(now, slot, pause);
        }
    }

    pub(super) fn handle_handover_begun(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.find(conn.into())
            && connection.phase == Phase::Claiming
        {
            connection.pause = ReadPause::Handover;
        }
    }

    pub(super) fn handle_handover_ended(
        &mut self,
        now: Moment,
        conn: ConnId,
        session: Option<Box<ResumedSession>>,
    ) {
        let connection = self.connections.find(conn.into());
        let Some(connection) = connection.filter(|found| found.pause == ReadPause::Handover) else {
            return;
        };
        if connection.phase == Phase::Restoring && connection.persistent.is_none() {
            connection.pause = ReadPause::None;
            return match session {
                Some(session) => self.restore_session(now, conn, *session),
                None => self.start_serving_client(now, conn.slot, false),
            };
        }
        // Its first monitoring message has waited for the last one of its predecessor.
        let is_announced = connection.is_accepted() && is_device(connection);
        if let Some((session, persistent)) = session.zip(connection.persistent.as_mut()) {
            persistent.handle_handover_ended(&session.backlog);
            self.inherit_subscriptions(now, conn.slot, *session);
        }
        if is_announced {
            self.report_activity(conn.slot, [false; 2]);
        }
        self.resume(now, conn.slot, ReadPause::Handover);
        self.fill_output(now, conn.slot);
    }

    /// Applies what the former owner has changed since this connection restored its subscriptions.
    fn inherit_subscriptions(&mut self, now: Moment, slot: u32, mut session: ResumedSession) {
        let Some(connection) = self.connections.get(slot) else {
            return;
        };
        let live = connection.subscriptions.iter();
        let live = live.map(|one| (&one.asked, (one.qos, one.options)));
        let asks = connection.subscribing.iter().flat_map(|one| &one.asks);
        let pending = asks.map(|ask| (&ask.asked, (ask.qos, ask.options)));
        let restored = BTreeMap::from_iter(live.chain(pending.clone()));
        let kept = BTreeSet::from_iter(session.subscriptions.iter().map(|one| &one.asked));
        let ended = restored
            .keys()
            .copied()
            .filter(|asked| !kept.contains(asked));
        let mut ended = Vec::from_iter(ended.cloned());
        (session.subscriptions)
            .retain(|one| restored.get(&one.asked) != Some(&(one.qos, one.options)));
        // Control can answer requests in any order, so a pending one must not replace the changed subscription.
        let changed = BTreeSet::from_iter(session.subscriptions.iter().map(|one| &one.asked));
        let outdated = pending.filter(|(asked, _)| changed.contains(asked));
        ended.extend(outdated.map(|(asked, _)| asked.clone()));

        let mut released = Vec::new();
        for filter in &ended {
            self.unsubscribe_one(slot, filter.as_str(), &mut released);
        }
        self.release_filters(slot, released);
        // The session had no groups, or this connection would have waited with its restore.
        if !session.subscriptions.is_empty() || !session.groups.is_empty() {
            self.restore_subscriptions(now, slot, session.subscriptions, session.groups);
        }
    }

    pub(super) fn handle_session_withheld(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.find(conn.into()) {
            connection.set(Flag::SkipsQos2, true);
        }
    }

    fn close_taken_over(&mut self, now: Moment, slot: u32) {
        self.discard_output(slot);
        self.release_and_end(now, slot, CloseReason::Takeover);
    }
}
