//! Which connections a shard has to look at again: at a time, or when something else has happened.
//!
//! It stands beside the table of connections, so that a connection can be borrowed while its timer is set. A slot that
//! is listed here is a hint: who takes it off the list looks whether its connection still has the reason. So a
//! connection may end while it is listed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use crate::{
    ids::SpaceId,
    protocol::body::Expiry,
    shard::{
        connection::ConnectionRef, deferred_acks::DeferredAcks, delayed_releases::DelayedReleases,
        parked_messages::ParkedMessages, revocation::Rechecks, slot_queue::SlotQueue,
        subscribe_packet::SubscribeSteps, timers::Timers,
    },
    time::Moment,
};

/// While a shard has connections it ticks at least so often.
const TICK: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Schedule {
    pub(super) timers: Timers,
    pub(super) last_tick: Moment,
    /// Valid while the shard drains.
    pub(super) drain_began: Moment,
    /// Whether a tick was left out since then, because the node had no lease.
    pub(super) was_paused: bool,
    /// Until then, queues may have a retained message that was not delivered because it had expired.
    pub(super) expired_until: Moment,
    pub(super) deferred_acks: DeferredAcks,
    pub(super) delayed_releases: DelayedReleases,
    /// When a device's activity is to be reported, in order; at most one entry of each connection.
    pub(super) activity: VecDeque<(Moment, ConnectionRef)>,
    /// When connections that were taken over become overdue, in order.
    pub(super) handovers: VecDeque<(Moment, ConnectionRef)>,
    /// When each of those connections is next checked for progress, in order, and when it was taken over.
    pub(super) handover_checks: VecDeque<(Moment, Moment, ConnectionRef)>,
    /// Connections that are to get more retained or parked messages.
    pub(super) reading_retained: SlotQueue,
    /// Connections whose queue has stopped at a withheld message, with its expiry.
    pub(super) withheld: BTreeMap<u32, Expiry>,
    pub(super) rechecks: Rechecks,
    pub(super) subscribe_steps: SubscribeSteps,
    /// Connections whose next publish needs a link that takes no more, or the next round of appends.
    pub(super) waiting_for_link: Vec<u32>,
    /// Connections whose next publish a full spool holds; see [`super::held_publishers`].
    pub(super) held_publishers: BTreeMap<SpaceId, SlotQueue>,
    /// Connections with messages that wait until this node knows more of the log, or their queue has sent what it can.
    pub(super) delayed_messages: BTreeSet<u32>,
    pub(super) parked_messages: ParkedMessages,
    /// Connections that may have reached their hard bound in this call. They are closed at its end, so that one closing
    /// does not run inside another.
    pub(super) overfull: Vec<u32>,
}

impl Schedule {
    pub(super) fn new() -> Self {
        Self {
            timers: Timers::new(),
            last_tick: Moment::default(),
            drain_began: Moment::default(),
            was_paused: false,
            deferred_acks: DeferredAcks::default(),
            delayed_releases: DelayedReleases::default(),
            activity: VecDeque::new(),
            handovers: VecDeque::new(),
            handover_checks: VecDeque::new(),
            reading_retained: SlotQueue::default(),
            withheld: BTreeMap::new(),
            rechecks: Rechecks::default(),
            subscribe_steps: SubscribeSteps::default(),
            waiting_for_link: Vec::new(),
            held_publishers: BTreeMap::new(),
            delayed_messages: BTreeSet::new(),
            parked_messages: ParkedMessages::default(),
            expired_until: Moment::default(),
            overfull: Vec::new(),
        }
    }

    /// When something is to be done; a moment that has passed if that is now.
    pub(super) fn next_deadline(&self, has_connections: bool) -> Option<Moment> {
        if !self.reading_retained.is_empty()
            || self.rechecks.has_work()
            || self.subscribe_steps.has_work()
        {
            return Some(Moment(0));
        }
        let tick = has_connections.then(|| self.last_tick + TICK);
        let activity = self.activity.front().map(|(due, ..)| *due);
        self.timers
            .next()
            .into_iter()
            .chain(activity)
            .chain(self.handovers.front().map(|(due, _)| *due))
            .chain(self.handover_checks.front().map(|(due, ..)| *due))
            .chain(self.deferred_acks.next_deadline())
            .chain(self.delayed_releases.next_deadline())
            .chain(tick)
            .min()
    }

    /// Nobody waits for a link or the log any more: this incarnation of the node ended. Timers go on, for what is still to be
    /// closed.
    pub(super) fn clear_lists(&mut self) {
        self.reading_retained.clear();
        self.withheld.clear();
        self.waiting_for_link.clear();
        self.held_publishers.clear();
        self.delayed_messages.clear();
        self.overfull.clear();
        self.delayed_releases = DelayedReleases::default();
    }
}
