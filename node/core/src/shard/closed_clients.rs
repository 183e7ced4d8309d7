//! Limits the pauses of a client that has closed, so that it neither blocks a drain nor keeps a dead connection open.
//!
//! At the limit it is read without its remaining publishes and PUBACKs. Those publishes are not acknowledged, and a DISCONNECT
//! behind them still discards its will.

use std::time::Duration;

use crate::{
    protocol::reason::CloseReason,
    shard::{
        Shard,
        connection::{Connection, Flag, Phase},
    },
    time::Moment,
};

/// It outlasts a failover, which the shard cannot tell from a full queue.
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// Half of the least time that a shutdown waits for its shards. The releases and the node's own end need the rest.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(1);

impl Shard {
    /// Limits each further pause of a client that has closed.
    pub fn hurry_closed_client(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self.connections.get_mut(slot)
            && !connection.has(Flag::Hurried)
        {
            connection.set(Flag::Hurried, true);
            // In other phases that would extend a deadline.
            if connection.phase == Phase::Live {
                connection.last_input = now;
            }
        }
        self.arm_timer(now, slot);
    }

    /// When a shutdown no longer lets such a client pause.
    fn shutdown_deadline(&self) -> Option<Moment> {
        (self.cluster.is_draining()).then(|| self.schedule.drain_began + SHUTDOWN_WAIT)
    }

    /// A member of a group keeps its messages from the others, so its progress does not extend its acknowledgement timeout.
    pub(super) fn pause_deadline(&self, slot: u32, connection: &Connection) -> Moment {
        [self.shutdown_deadline(), self.member_deadline(slot)]
            .into_iter()
            .flatten()
            .filter(|deadline| *deadline > connection.last_input)
            .fold(connection.last_input + LONGEST_PAUSE, Moment::min)
    }

    /// Called by the connection's timer, and when a pause begins.
    pub(super) fn end_long_pause(&mut self, now: Moment, slot: u32) {
        let is_late = self.shutdown_deadline().is_some_and(|at| at <= now);
        let is_overdue = self.member_deadline(slot).is_some_and(|at| at <= now);
        let Some(connection) = self.connections.get_mut(slot) else {
            return;
        };
        // Closing an overdue member as a slow consumer would hide its DISCONNECT. A spool can stay full for days.
        if connection.has(Flag::PeerClosed) && (is_overdue || connection.is_held_by_spool()) {
            connection.set(Flag::Hurried, true);
        }
        let is_due = is_late || is_overdue || connection.last_input + LONGEST_PAUSE <= now;
        if !(connection.is_hurried() && is_due) {
            return;
        }
        connection.last_input = now;
        if !connection.pause.may_stall() {
            return;
        }
        if !connection.has(Flag::SkipsPublishes) {
            self.skip_remaining_publishes(now, slot);
        } else if is_late {
            // Its SUBSCRIBEs and UNSUBSCRIBEs cannot be skipped, so it is closed like any other client.
            connection.set(Flag::PeerClosed, false);
            self.close_in_order(now, slot, CloseReason::Drain);
        }
    }

    pub(super) fn skip_remaining_publishes(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.set(Flag::SkipsPublishes, true);
            let pause = connection.pause;
            self.resume(now, slot, pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{
            routing_table::Routes,
            shard_messages::{ControlRequest, ShardEvent},
        },
        ids::ConnId,
        limits::Limits,
        protocol::codec::QoS,
        shard::{connection::ReadPause, test_rig::*},
        state::replica::{Outcome, Refusal},
    };

    fn message() -> Vec<u8> {
        publish("t", b"x", 1, true)
    }

    /// It waits for the log after each message.
    fn closed_publisher() -> (Rig, ConnId) {
        let limits = Limits {
            max_inbound_inflight: 1,
            ..Limits::default()
        };
        let mut rig = Rig::new(1, limits, table(1, Vec::new(), Routes::default()));
        let client = rig.client(broker(), "c");
        rig.send(client, &message());
        rig.shard.handle_peer_closed(rig.now, client.slot);
        (rig, client)
    }

    fn wait(rig: &mut Rig, millis: u64) {
        for _ in 0..millis / 100 {
            rig.now = rig.now + Duration::from_millis(100);
            rig.shard.handle_tick(rig.now, &|_| None);
        }
    }

    /// The log answers after this time, and the next message is read.
    fn advance(rig: &mut Rig, client: ConnId, millis: u64) {
        let Some(ControlRequest::Publish { id, .. }) = rig.requests().pop() else {
            panic!("the message was not published")
        };
        wait(rig, millis);
        assert!(!rig.shard.wants_input(client.slot));
        let outcome = Outcome::Unchanged;
        rig.event(ShardEvent::PublishResult { id, outcome });
        rig.send(client, &message());
    }

    fn assert_only_its_disconnect_counts(rig: &mut Rig, client: ConnId) {
        rig.requests();
        rig.feed(client, &[&message()[..], &[0xe0, 0]].concat());
        assert!(matches!(
            rig.requests()[..],
            [ControlRequest::Release {
                publishes_will: false,
                why: CloseReason::ClientDisconnect,
                ..
            }]
        ));
    }

    #[test]
    fn it_is_read_while_it_advances_and_a_futile_retry_is_no_advance() {
        let (mut rig, client) = closed_publisher();
        rig.shard.hurry_closed_client(rig.now, client.slot);
        advance(&mut rig, client, 9_000);
        advance(&mut rig, client, 9_000);
        wait(&mut rig, 9_000);
        rig.shard.resume(rig.now, client.slot, ReadPause::Inflight);
        rig.shard.pause(rig.now, client.slot, ReadPause::Inflight);
        wait(&mut rig, 2_000);
        assert_only_its_disconnect_counts(&mut rig, client);
    }

    #[test]
    fn a_stalled_client_does_not_delay_a_shutdown() {
        let (mut rig, client) = closed_publisher();
        rig.event(ShardEvent::Drain);
        wait(&mut rig, 1_300);
        assert_only_its_disconnect_counts(&mut rig, client);
    }

    #[test]
    fn a_client_that_advances_does_not_either() {
        let (mut rig, client) = closed_publisher();
        rig.event(ShardEvent::Drain);
        for _ in 0..10 {
            advance(&mut rig, client, 100);
        }
        assert_only_its_disconnect_counts(&mut rig, client);
    }

    #[test]
    fn subscribes_that_wait_for_each_other_do_not_delay_a_shutdown() {
        let (mut rig, client) = closed_publisher();
        rig.event(ShardEvent::Drain);
        wait(&mut rig, 1_300);
        let packet = subscribe(1, &[("t", QoS::AtLeastOnce)]);
        assert_eq!(rig.feed(client, &packet.repeat(2)), packet.len());
        assert!(!rig.shard.will_read(client.slot));
    }

    #[test]
    fn a_message_that_a_shutdown_refuses_is_not_acknowledged_and_hides_no_disconnect() {
        let (mut rig, client) = closed_publisher();
        let Some(ControlRequest::Publish { id, .. }) = rig.requests().pop() else {
            panic!("the message was not published")
        };
        rig.event(ShardEvent::Drain);
        let outcome = Outcome::Refused(Refusal::Overloaded);
        rig.event(ShardEvent::PublishResult { id, outcome });
        assert_eq!(rig.read(client), []);
        assert_only_its_disconnect_counts(&mut rig, client);
    }
}
