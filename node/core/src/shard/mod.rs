//! One shard: a part of a node's connections with their sessions and subscriptions, and the delivery of every message
//! that they publish or get.
//!
//! One thread of the node, or the simulation, drives it: it hands in bytes, batches and events, and carries out what is
//! in the [`Outbox`]. The shard never waits, reads no clock, and sends nothing itself: the driver asks
//! [`Shard::may_flush`] right before anything leaves.
//!
//! A message comes in by `input` and `publish`, or from another shard or node by `incoming_batch`. It goes to the sessions here
//! by `delivery`, and to all others by `send_to_receivers`.

mod api_publish;
mod appends;
mod client_access;
mod client_acks;
mod client_activity;
mod close_reasons;
mod closed_clients;
mod cluster_view;
mod confirmations;
mod connection;
mod connection_status;
mod counters;
mod deadlines;
mod deferred_acks;
mod delay;
mod delayed_releases;
mod delivery;
mod groups;
mod handover;
mod held_publishers;
mod inbound;
mod incoming_batch;
mod input;
mod lifecycle;
mod log_credit;
mod login;
mod message_encoder;
mod monitoring_message;
mod node_suspension;
mod outbox;
mod output;
mod own_messages;
mod parked_messages;
mod paths;
mod pending_requests;
mod persistent;
mod protocol_violation;
mod publish;
mod publish_quota;
mod publisher_acks;
mod publisher_deadlock;
mod publisher_waits;
mod read_ahead;
mod revocation;
mod schedule;
mod send_to_receivers;
mod serving;
mod settings;
mod sites;
mod slab;
mod slot_queue;
mod stalled_clients;
mod streams;
mod submission;
mod subscribe;
mod subscribe_packet;
mod subscription_index;
mod subscription_lookup;
mod system_topics;
mod tap;
mod timers;
mod topic_subscribers;
mod unread_output;
mod withheld;

#[cfg(test)]
mod alias_test;
#[cfg(test)]
mod api_publish_test;
#[cfg(test)]
mod backpressure_test;
#[cfg(test)]
mod client_activity_test;
#[cfg(test)]
mod connect_test;
#[cfg(test)]
mod delivery_path_test;
#[cfg(test)]
mod exactly_once_test;
#[cfg(test)]
mod full_queue_test;
#[cfg(test)]
mod handover_test;
#[cfg(test)]
mod integrations_test;
#[cfg(test)]
mod long_work_test;
#[cfg(test)]
mod missing_contents_test;
#[cfg(test)]
mod node_suspension_test;
#[cfg(test)]
mod packet_ids_test;
#[cfg(test)]
mod path_change_test;
#[cfg(test)]
mod persistent_test;
#[cfg(test)]
mod property_test;
#[cfg(test)]
mod publish_test;
#[cfg(test)]
mod publisher_deadlock_test;
#[cfg(test)]
mod publisher_waits_test;
#[cfg(test)]
mod queue_order_test;
#[cfg(test)]
mod read_ahead_test;
#[cfg(test)]
mod revoke_test;
#[cfg(test)]
mod rights_model;
#[cfg(test)]
mod rights_property_test;
#[cfg(test)]
mod send_window_test;
#[cfg(test)]
mod serving_test;
#[cfg(test)]
mod session_changes_test;
#[cfg(test)]
mod sites_test;
#[cfg(test)]
mod stalled_clients_test;
#[cfg(test)]
mod subscribe_test;
#[cfg(test)]
mod test_packets;
#[cfg(test)]
mod test_rig;
#[cfg(test)]
mod withheld_test;

use crate::{
    cluster::{
        lease,
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::{Incarnation, ShardId},
    limits::Limits,
    protocol::{reason::CloseReason, topic::HashKey},
    session::{Fingerprints, Pool},
    time::Moment,
};

pub use api_publish::ApiPublishError;
pub use appends::Original;
pub use client_activity::ClientActivity;
pub use close_reasons::connect_refusal;
pub use cluster_view::Origin;
pub use connection_status::ConnectionStatus;
pub use counters::{Counters, SpaceCounts};
pub use inbound::InboundAction;
pub use login::{Login, LoginWill};
pub use outbox::{Fetch, Outbox, OutgoingBatch};
pub use protocol_violation::ProtocolViolation;
pub use publish_quota::{Buckets, Quota, Rates, Scope};

pub use publisher_acks::PublishMark;
pub use streams::NodeReaders;
pub use submission::{Bridged, Submission};
pub use tap::MessageTap;
pub use topic_subscribers::TopicSubscriber;
pub use unread_output::NodeUnreadBytes;

pub use crate::session::{
    ConnectOptions, Contents, ControlPacket, MissingContents, OutBuf, PublishRefusal,
};

use client_access::ClientAccessTable;
use cluster_view::ClusterView;
use confirmations::Confirmations;
use connection::Connections;
use groups::ShardGroups;
use log_credit::LogCredit;
use message_encoder::MessageEncoder;
use pending_requests::PendingRequests;
use publish::LastPublish;
use read_ahead::ReadAhead;
use schedule::Schedule;
use settings::ShardSettings;
use streams::ShardStreams;
use subscription_index::SubscriptionIndex;
use subscription_lookup::SubscriptionLookup;
use system_topics::NewSystemSubscriptions;
use tap::InstalledTap;
use unread_output::ShardUnreadBytes;

/// One shard of a node.
///
/// In each round the driver calls `handle_event` and `handle_batch` for what came, `handle_input` for each readable
/// socket, and `handle_tick`; then [`Shard::finish_round`] and [`Shard::may_flush`]; then it empties the outbox and the
/// write buffers of the dirty slots.
///
/// Each field has its own invariants, in the file of its type. Between any two calls it also holds that
/// - each token of a batch that was handled is confirmed, or will be by `confirmations`;
/// - control has counted each filter of a live or waiting subscription once, and no other.
#[derive(Debug)]
pub struct Shard {
    settings: ShardSettings,
    cluster: ClusterView,
    connections: Connections,
    access: ClientAccessTable,
    schedule: Schedule,
    subscriptions: SubscriptionIndex,
    subscription_lookup: SubscriptionLookup,
    new_system_subscriptions: NewSystemSubscriptions,
    confirmations: Confirmations,
    requests: PendingRequests,
    fingerprints: Fingerprints,
    read_ahead: ReadAhead,
    log_credit: LogCredit,
    groups: ShardGroups,
    streams: ShardStreams,
    unread: ShardUnreadBytes,
    buffers: Pool,
    encoder: MessageEncoder,
    last_publish: LastPublish,
    tap: Option<InstalledTap>,
    outbox: Outbox,
    counters: Counters,
}

impl Shard {
    /// `shards`: how many the node has. `hash_key`: random, so that clients cannot choose topics that collide.
    pub fn new(
        id: ShardId,
        shards: u8,
        limits: Limits,
        lease_end: lease::LeaseEnd,
        hash_key: [u64; 2],
    ) -> Self {
        let hash = HashKey::new(hash_key[0], hash_key[1]);
        let mut outbox = Outbox::default();
        outbox
            .siblings
            .resize_with(usize::from(shards), Default::default);
        Self {
            read_ahead: ReadAhead::new(shards, &limits),
            settings: ShardSettings::new(id, limits, hash),
            cluster: ClusterView::new(id, shards, lease_end),
            connections: Connections::default(),
            access: ClientAccessTable::default(),
            subscriptions: SubscriptionIndex::new(hash),
            subscription_lookup: SubscriptionLookup::default(),
            schedule: Schedule::new(),
            new_system_subscriptions: NewSystemSubscriptions::default(),
            confirmations: Confirmations::default(),
            fingerprints: Fingerprints::new(hash),
            log_credit: LogCredit::new(shards),
            requests: PendingRequests::new(hash),
            groups: ShardGroups::default(),
            streams: ShardStreams::default(),
            unread: ShardUnreadBytes::new(id, NodeUnreadBytes::default()),
            buffers: Pool::default(),
            encoder: MessageEncoder::default(),
            last_publish: LastPublish::default(),
            tap: None,
            outbox,
            counters: Counters::default(),
        }
    }

    /// Shares [`Limits::unread_bytes`] with the other shards of the node. To be called before the first connection, or
    /// the shard has all of them for itself.
    pub fn share_unread(&mut self, unread: NodeUnreadBytes) {
        self.unread = ShardUnreadBytes::new(self.settings.id, unread);
    }

    /// The address that a drain sends MQTT 5 clients to, as their Server Reference.
    pub fn set_server_reference(&mut self, address: Option<std::sync::Arc<str>>) {
        self.settings.server_reference = address;
    }

    /// Switches a bug on, for tests that have to find it.
    #[cfg(any(test, feature = "plant"))]
    pub fn plant(&mut self, plant: crate::session::SessionBug) {
        self.settings.injected_bug = crate::state::injected_bug::InjectedBug::new(plant);
        self.cluster.bug = self.settings.injected_bug;
    }

    /// What is to be carried out.
    pub fn outbox(&mut self) -> &mut Outbox {
        &mut self.outbox
    }

    pub fn counters(&mut self) -> &mut Counters {
        self.counters.unread_bytes = self.unread.bytes() as u64;
        self.counters.stream_readers = self.streams.readers() as u64;
        &mut self.counters
    }

    /// Messages accepted since the driver last took the counters.
    #[inline]
    pub fn received_messages(&self) -> u64 {
        self.counters.received.iter().sum()
    }

    /// Whether the node has a lease now. The driver asks right before each write and each batch.
    pub fn may_flush(&self, now: Moment) -> bool {
        self.cluster.may_send(now)
    }

    /// Whether the shard keeps its clients without a lease. The driver then reads none of them, and their deadlines wait.
    #[inline]
    pub fn is_paused(&self, now: Moment) -> bool {
        self.cluster.is_paused(now)
    }

    /// The incarnation of the node to which the contents of the outbox belong.
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.cluster.table.as_ref().map(|table| table.incarnation)
    }

    /// When [`Self::handle_tick`] has something to do. A moment that has passed if the outbox is not empty: a flush or
    /// a closed socket may have added to it.
    pub fn next_deadline(&self) -> Option<Moment> {
        if !self.outbox.is_empty() {
            return Some(Moment(0));
        }
        let own = self.schedule.next_deadline(!self.connections.is_empty());
        let spools = [self.groups.next_deadline(), self.streams.next_deadline()];
        spools.into_iter().flatten().chain(own).min()
    }

    pub fn handle_event(&mut self, now: Moment, event: ShardEvent) {
        match event {
            ShardEvent::AdoptTable(table) => self.adopt(now, &table),
            ShardEvent::Clock(estimate) => self.handle_clock(now, estimate),
            ShardEvent::WallClock(clock) => self.handle_wall_clock(clock),
            ShardEvent::Serve(_) => {
                self.cluster.serve();
                self.wake_consumers();
            }
            ShardEvent::Fence => self.fence(now),
            ShardEvent::Drain => self.drain(now),
            ShardEvent::Claimed {
                conn,
                epoch,
                session,
            } => self.handle_claimed(now, conn, epoch, session),
            ShardEvent::ClaimFailed { conn, why } => self.handle_claim_failed(now, conn, why),
            ShardEvent::Subscribed { id, views } => self.handle_subscribed(now, id, &views),
            ShardEvent::SubscribeFailed { id, why } => self.handle_subscribe_failed(now, id, why),
            ShardEvent::Deliver(delivery) => self.deliver_logged(now, &delivery),
            ShardEvent::PublishResult { id, outcome } => {
                self.handle_publish_result(now, id, outcome)
            }
            ShardEvent::PublishBlocked { id } => self.handle_publish_blocked(id),
            ShardEvent::PublishApplied { id } => self.handle_publish_applied(now, id),
            ShardEvent::SessionLost { conn, epoch, why } => {
                self.handle_session_lost(now, conn, epoch, why)
            }
            ShardEvent::TakenOver { conn, epoch } => self.handle_taken_over(now, conn, epoch),
            ShardEvent::HandoverBegun { conn } => self.handle_handover_begun(conn),
            ShardEvent::SessionWithheld { conn } => self.handle_session_withheld(conn),
            ShardEvent::PredecessorLogged { conn, index } => {
                self.handle_predecessor_logged(conn, index)
            }
            ShardEvent::HandoverEnded { conn, session } => {
                self.handle_handover_ended(now, conn, session)
            }
            ShardEvent::DeviceOffline(principal) => {
                self.outbox
                    .notes
                    .push(ClientActivity::DeviceOffline(principal));
            }
            ShardEvent::DeviceChanged(principal) => {
                let note = ClientActivity::DeviceChanged(principal);
                self.outbox.notes.push(note);
            }
            ShardEvent::SubscriptionsUnchanged { id } => self.handle_subscriptions_unchanged(id),
            ShardEvent::NoRoomForRetained { id } => self.handle_no_room_for_retained(now, id),
            ShardEvent::SessionUpdateResult { id, outcome } => {
                self.handle_session_updated(now, id, outcome)
            }
            ShardEvent::Backlog { conn, backlog } => self.handle_backlog(now, conn, backlog),
            ShardEvent::AppendResult { id, outcome } => self.handle_append_result(now, id, outcome),
            ShardEvent::AppendPartResult {
                id,
                outcome,
                records,
            } => self.handle_append_part_result(now, id, outcome, &records),
            ShardEvent::Credit(size) => self.handle_credit(now, size),
            ShardEvent::PortionSent => self.request(ControlRequest::PortionTaken),
            ShardEvent::TrackAppends(is_on) => self.set_tracking(is_on),
            ShardEvent::Consume {
                partition,
                state,
                switch,
            } => self.handle_consume(partition, state, switch),
            ShardEvent::GroupLeft { spool, login } => self.report_left_group(spool, login),
            ShardEvent::StreamChanged {
                spool,
                state,
                positions,
            } => self.handle_stream_changed(now, spool, state, positions),
            ShardEvent::AllNodesReached { id } => self.handle_barrier_reached(now, id),
            ShardEvent::MessagesDropped { reason, copies } => self.counters.dropped(reason, copies),
            ShardEvent::MessagesDiscarded(discards) => self.counters.discards.merge(&discards),
        }
        self.close_slow_consumers(now);
    }

    /// Closes the clients whose queues have reached a bound: their own, or that of the node. Ends each call of the
    /// driver.
    #[inline]
    fn close_slow_consumers(&mut self, now: Moment) {
        if !self.schedule.overfull.is_empty() {
            self.close_overfull(now);
        }
        self.close_longest_unread(now);
    }

    #[cold]
    fn close_overfull(&mut self, now: Moment) {
        while let Some(slot) = self.schedule.overfull.pop() {
            let at_hard = self.connections.get(slot).is_some_and(|connection| {
                connection.outbound.is_at_hard_bound(&self.settings.limits)
            });
            if at_hard {
                self.close(now, slot, CloseReason::SlowConsumer);
            }
        }
    }

    fn request(&mut self, request: ControlRequest) {
        self.outbox.requests.push(request);
    }
}
