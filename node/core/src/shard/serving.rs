//! Handles what control and the links say about the node: a new table, full links, and the end of
//! this incarnation of the node, by a drain in order or by a fence at once.

use std::sync::Arc;

use crate::{
    cluster::{routing_table::RoutingTable, shard_messages::ControlRequest},
    ids::NodeSet,
    limits::STEP_WORK,
    protocol::reason::CloseReason,
    shard::{
        Shard,
        connection::{Flag, Phase, ReadPause},
    },
    time::Moment,
};

impl Shard {
    /// `congested`: the nodes whose links are above [`crate::limits::LINK_QUEUE_BYTES`]. Publishes at QoS 1 and 2 wait
    /// for them.
    pub fn handle_congestion(&mut self, now: Moment, congested: NodeSet) {
        if self.cluster.set_congested(congested) {
            self.resume_link_waiters(now);
        }
    }

    pub(super) fn adopt(&mut self, now: Moment, table: &Arc<RoutingTable>) {
        let previous = self.cluster.table.clone();
        let old = previous.as_deref();
        let has_new_peers = old.is_none_or(|old| old.peers != table.peers);
        let may_have_room = old.is_some_and(|old| {
            let is_same = old.held_partitions.ptr_eq(&table.held_partitions)
                && old.overfull_partitions == table.overfull_partitions
                && old.catalog.is_same(&table.catalog)
                && old.integrations.is_same(&table.integrations);
            !is_same && !old.held_partitions.is_empty()
        });
        let has_new_catalog = old.is_some_and(|old| !old.catalog.is_same(&table.catalog));
        let ended = self.cluster.adopt(table);
        if has_new_catalog {
            self.load_ack_timeouts(now);
        }
        if has_new_peers {
            self.handle_group_nodes();
        }
        let cluster = &self.cluster;
        self.outbox.peers.retain(|(slot, incarnation, batch)| {
            !batch.is_empty() || cluster.is_running(*slot, *incarnation)
        });
        self.revoke(now, old.unwrap_or(table), table);
        self.close_early_readers(now, old.unwrap_or(table), table);
        // An edit of a role changes no resource.
        let may_change_readers = has_new_catalog || !table.revoked.is_empty();
        self.schedule
            .rechecks
            .push_table(table.index, may_change_readers);
        self.continue_rechecks(now, STEP_WORK);
        if !ended.is_empty() {
            for requester in self.confirmations.forget_nodes(ended) {
                self.notify(now, Some(requester));
            }
            self.resume_link_waiters(now);
        }
        if let Some(old) = old.filter(|_| may_have_room) {
            self.resume_held_publishers(now, old, table);
        }
        self.deliver_all_delayed(now);
    }

    /// Begins to shut down: takes no new clients, reads nothing more, and closes each connection once it has its
    /// answers.
    pub(super) fn drain(&mut self, now: Moment) {
        self.cluster.drain();
        self.schedule.drain_began = now;
        self.drain_consumers(now);
        for slot in self.connections.slots() {
            self.close_in_order(now, slot, CloseReason::Drain);
        }
        self.report_if_empty();
    }

    /// Whether neither the client nor the node waits for an answer of the other, and nothing waits to be sent.
    pub fn is_idle(&self, slot: u32) -> bool {
        self.connections.get(slot).is_some_and(|connection| {
            let persistent = connection.persistent.as_ref();
            connection.phase == Phase::Live
                && connection.pause == ReadPause::None
                && connection.is_answered()
                && connection.outbound.is_idle()
                && connection.outbound.is_acknowledged()
                && connection.delayed_messages.is_none()
                && self.schedule.parked_messages.of(slot).is_none()
                && self.member_deadline(slot).is_none()
                && persistent.is_none_or(|persistent| persistent.is_idle())
        })
    }

    /// Reads nothing more of a client, and closes it once it has its answers: for [`CloseReason::Rebalance`], or because the
    /// node drains. Whether it was connected and not being closed already.
    pub fn close_in_order(&mut self, now: Moment, slot: u32, why: CloseReason) -> bool {
        let Some(connection) = self.connections.get_mut(slot) else {
            return false;
        };
        match connection.phase {
            // It ends by itself once it is read to its end, where a DISCONNECT may cancel its will.
            Phase::Live if connection.has(Flag::PeerClosed) => {
                self.hurry_closed_client(now, slot);
                return false;
            }
            Phase::Live => {
                connection.phase = match why {
                    CloseReason::Rebalance => Phase::Rebalancing,
                    _ => Phase::Draining,
                };
                connection.last_input = now;
                self.pause(now, slot, ReadPause::None);
                self.arm_timer(now, slot);
                self.finish_drain(now, slot);
            }
            // Its claim may have changed the session, so it cannot be refused. A drain closes it after its CONNACK.
            Phase::Claiming | Phase::Restoring => return false,
            Phase::Draining | Phase::Rebalancing | Phase::Leaving | Phase::Closing(_) => {
                return false;
            }
        }
        true
    }

    /// Closes a connection that has its last answer, if it is to be closed.
    pub(super) fn finish_drain(&mut self, now: Moment, slot: u32) {
        if let Some(connection) = self.connections.get(slot)
            && let Some(why) = connection.phase.closes_answered()
            && connection.is_answered()
        {
            self.release_and_end(now, slot, why);
        }
    }

    /// Tells control when a shard that shuts down has no connection left.
    pub(super) fn report_if_empty(&mut self) {
        if self.cluster.is_draining()
            && self.connections.is_empty()
            && !self.groups.delays_drain()
            && self.schedule.delayed_releases.is_empty()
        {
            self.cluster.stop();
            self.request(ControlRequest::ConnectionsClosed);
        }
    }

    /// Closes all connections without another byte, and forgets all that waits. Control is not told of sessions and
    /// filters: what it counts for this shard has ended with the incarnation.
    pub(super) fn fence(&mut self, now: Moment) {
        self.cluster.fence();
        self.outbox
            .requests
            .retain(|request| matches!(request, ControlRequest::TableAdopted(_)));
        self.outbox.clear_batches();
        self.fail_api_publishes();
        self.outbox.resume.clear();
        self.schedule.clear_lists();
        self.log_credit.clear();
        for slot in self.connections.slots() {
            if self.closing(slot).is_some() {
                self.close_without_output(slot);
            } else {
                let requests = self.outbox.requests.len();
                self.close_lost(now, slot, CloseReason::Fence);
                self.outbox.requests.truncate(requests);
            }
        }
        self.groups.clear();
        self.streams.clear();
        self.continue_rechecks(now, usize::MAX);
        self.request(ControlRequest::ConnectionsClosed);
    }

    pub(super) fn resume_link_waiters(&mut self, now: Moment) {
        for slot in std::mem::take(&mut self.schedule.waiting_for_link) {
            self.resume(now, slot, ReadPause::Link);
        }
    }
}
