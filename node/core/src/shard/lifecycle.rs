//! Ends connections, and releases their sessions.
//!
//! Who owns a session is decided by the log: a connection claims it there ([`super::login`]), and releases it when it ends.
//! Whatever ends a connection goes through [`Shard::end_connection`].

use crate::{
    cluster::shard_messages::{ControlRequest, RequestId},
    ids::{ConnId, Epoch},
    protocol::reason::{CloseReason, DropReason},
    session::PublishWait,
    shard::{
        Quota, Shard,
        connection::{Connection, ConnectionQuota, Flag, Phase, ReadPause},
        pending_requests::PendingRequest,
    },
    state::replica::{ReleaseTerms, SessionUpdate},
    time::Moment,
};

impl Shard {
    /// To be called right after [`Self::handle_login`].
    pub fn set_quota(&mut self, slot: u32, quota: Option<Quota>) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.quota = quota.map(|quota| Box::new(ConnectionQuota::new(quota)));
        }
    }

    /// Handles that the client has closed its side while it is not read: one that waits for its quota or for credit is read
    /// to the end, where it may have sent DISCONNECT.
    pub fn handle_peer_closed(&mut self, now: Moment, slot: u32) {
        self.handle_publisher_closed(now, slot);
        if self.is_claiming(slot) {
            let conn = self.connections.reference(slot).in_shard(self.settings.id);
            self.request(ControlRequest::ClaimantClosed(conn));
        }
    }

    /// The same for a client with a PUBLISH behind its CONNECT, which has not given its login up. Also used by a drain,
    /// which must not abandon a pending claim.
    pub fn handle_publisher_closed(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.set(Flag::PeerClosed, true);
        }
        if let Some(connection) = self.connections.get_mut(slot)
            && connection.pause == ReadPause::Rate
            && let Some(quota) = &mut connection.quota
        {
            quota.waive();
            self.resume(now, slot, ReadPause::Rate);
        }
        self.allow_overdraft(now, slot);
        // The client has given up waiting. It may resend under another client ID, and this connection must not store a second copy.
        let is_held = (self.connections.get(slot)).is_some_and(Connection::is_held_by_spool);
        if is_held || self.has_read_ahead(slot) && self.may_wait_for_room(slot) {
            self.hurry_closed_client(now, slot);
        }
    }

    /// Handles that the socket ended or failed. The slot is in use until [`Self::forget`].
    pub fn handle_lost(&mut self, now: Moment, slot: u32, why: CloseReason) {
        self.close(now, slot, why);
        self.close_slow_consumers(now);
    }

    /// Why the driver is to close a connection, if it is: as soon as the write buffer is empty.
    pub fn closing(&self, slot: u32) -> Option<CloseReason> {
        match self.connections.get(slot)?.phase {
            Phase::Leaving => Some(CloseReason::ClientDisconnect),
            Phase::Closing(why) => Some(why),
            _ => None,
        }
    }

    /// Whether the socket of a closing connection has to stay open for now, even if the client has closed its side. A
    /// client that sees the socket close may reconnect to another node at once, and must not overtake its DISCONNECT in
    /// the log [MQTT-3.14.4-3].
    pub fn is_leaving(&self, slot: u32) -> bool {
        self.connections
            .get(slot)
            .is_some_and(|connection| connection.phase == Phase::Leaving)
    }

    /// Frees the slot of a connection whose socket the driver has closed.
    pub fn forget(&mut self, now: Moment, slot: u32) {
        // A connection that was not closing still has filters and a session to release.
        self.close(now, slot, CloseReason::IoError);
        self.close_slow_consumers(now);
        if let Some(mut connection) = self.connections.remove(slot) {
            connection.outbound.writer.discard(&mut self.buffers);
            self.subscriptions.remove_connection(connection.space);
            self.access.remove(slot);
            self.report_if_empty();
        }
    }

    pub(super) fn handle_session_lost(
        &mut self,
        now: Moment,
        conn: ConnId,
        epoch: Epoch,
        why: CloseReason,
    ) {
        let Some(connection) = self.connections.find(conn.into()) else {
            return;
        };
        if connection.epoch != epoch {
            return;
        }
        match connection.phase {
            Phase::Restoring | Phase::Live | Phase::Draining | Phase::Rebalancing => {
                self.close_lost(now, conn.slot, why)
            }
            // The session has another owner, and no two may serve the client. So what is still to be written is
            // dropped.
            Phase::Leaving | Phase::Closing(_) => self.close_without_output(conn.slot),
            Phase::Claiming => {}
        }
    }

    /// Closes a connection that no longer owns its session, and so has none to release.
    pub(super) fn close_lost(&mut self, now: Moment, slot: u32, why: CloseReason) {
        self.discard_output(slot);
        self.end_connection(now, slot, why);
    }

    /// Closes a connection and releases its session. What was to be written is dropped, unless an MQTT 5 client may still
    /// read it and the DISCONNECT behind it.
    pub(super) fn close(&mut self, now: Moment, slot: u32, why: CloseReason) {
        let Some(connection) = self
            .connections
            .get(slot)
            .filter(|connection| !connection.is_closing())
        else {
            return;
        };
        let may_read = !matches!(
            why,
            CloseReason::ClientDisconnect
                | CloseReason::IoError
                | CloseReason::AuthRevoked
                | CloseReason::SlowConsumer
        );
        if !(may_read && connection.outbound.writer.is_mqtt5()) {
            self.discard_output(slot);
        }
        self.release_and_end(now, slot, why);
    }

    /// As [`Self::close`], but what is in the write buffer is still to be written.
    pub(super) fn release_and_end(&mut self, now: Moment, slot: u32, why: CloseReason) {
        self.release(now, slot, why, why.publishes_will());
    }

    pub(super) fn release(
        &mut self,
        now: Moment,
        slot: u32,
        why: CloseReason,
        publishes_will: bool,
    ) {
        let (of, publishes_will) = (
            self.connections.reference(slot),
            publishes_will || self.is_site(slot),
        );
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        let (key, epoch) = (connection.key.clone(), connection.epoch);
        let terms = connection
            .outbound
            .writer
            .mqtt5()
            .map(|mqtt5| ReleaseTerms {
                at: self.cluster.clock.read(now),
                expiry_secs: mqtt5.last_session_expiry,
            });
        let mut sent = 0;
        if let Some(persistent) = &mut connection.persistent {
            sent = persistent.reported_position();
            // The client's last bytes may have had acknowledgements.
            while let Some(update) = persistent.poll_last_update() {
                self.outbox.push_session_update(epoch, update);
            }
            let behind = persistent.acked_behind_unacked();
            if !behind.is_empty() {
                let update = SessionUpdate::Forget(behind);
                self.outbox.push_session_update(epoch, update);
            }
        }
        if connection.phase == Phase::Claiming {
            let conn = of.in_shard(self.settings.id);
            self.requests.abandon_claim(conn, key, publishes_will, why);
            return self.end_connection(now, slot, why);
        }
        let id = (why == CloseReason::ClientDisconnect)
            .then(|| self.requests.add(PendingRequest::Disconnect(of)));
        // Its last messages must reach their spools before its will.
        self.flush_appends();
        let release = ControlRequest::Release {
            id,
            key,
            epoch,
            publishes_will,
            sent,
            terms,
            why,
        };
        self.send_release(now, slot, release);
        self.end_connection(now, slot, why);
        if id.is_some()
            && let Some(connection) = self.connections.get_mut(slot)
        {
            connection.phase = Phase::Leaving;
            connection.last_input = now;
            self.arm_timer(now, slot);
        }
    }

    /// Ends a connection whose session is released or was lost: publishers no longer wait for it, and nothing is left
    /// of what it waited for itself.
    pub(super) fn end_connection(&mut self, now: Moment, slot: u32, why: CloseReason) {
        self.report_last_activity(slot);
        if self.is_taken_over(slot) {
            // The responses to its last packets must not leave, since the session has another owner.
            self.discard_output(slot);
        }
        self.send_disconnect(now, slot, why);
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        connection.phase = Phase::Closing(why);
        if connection.pause == ReadPause::Link {
            self.schedule
                .waiting_for_link
                .retain(|waiting| *waiting != slot);
        }
        connection.pause = ReadPause::None;
        connection.paths = None;
        let delayed = connection
            .delayed_messages
            .take()
            .map_or(0, |delayed| delayed.len());
        let parked = std::iter::from_fn(|| self.schedule.parked_messages.pop(slot)).count();
        let waiting = (delayed + parked) as u64;
        let lost = connection.outbound.clear_queue() + waiting;
        self.counters.inflight_out -= connection.outbound.unacked().len() as u64;
        if let Some(persistent) = connection.persistent.take() {
            self.counters.inflight_out -= persistent.unacked() as u64;
            self.subscriptions.count(connection.space, |counts| {
                counts.persistent_connections -= 1
            });
        }
        self.counters.inflight_in -= connection.unanswered.len() as u64;
        let unanswered = connection.unanswered.clear(&mut self.fingerprints);
        self.outbox.mark_dirty(slot, connection);
        for state in unanswered {
            match state {
                PublishWait::EarlierAnswers => {}
                // The log may never answer a request that got lost.
                PublishWait::Receivers(key) => {
                    if let (_, Some(request)) = self.confirmations.cancel(key) {
                        self.requests.take(request);
                    }
                }
                PublishWait::Log(key) => drop(self.requests.take(RequestId(key))),
            }
        }
        self.discard_read_ahead(slot);
        self.unsubscribe_all(slot);
        self.end_membership(slot);
        self.counters.dropped(DropReason::SessionEnded, lost);
        self.counters.closed(why);
        self.counters.connections -= 1;
        self.schedule.timers.disarm(slot);
        self.forget_slow(now, slot);
        // A refusal or a drain leaves bytes to be written; a client that does not read them must not keep its slot.
        self.arm_timer(now, slot);
    }

    pub(super) fn discard_output(&mut self, slot: u32) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.outbound.writer.discard(&mut self.buffers);
        }
    }
}
