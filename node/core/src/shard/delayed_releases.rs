//! Keeps a client's last messages ahead of those of its next connection.
//!
//! That one may be on another shard or node, whose links could overtake these. It is not read before the old connection's
//! release is in the log ([`super::handover`]), so the release waits until the receivers have confirmed a marker.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{
    cluster::shard_messages::ControlRequest,
    protocol::reason::CloseReason,
    shard::{Shard, cluster_view::RemoteReceivers, connection::ConnectionRef},
    time::Moment,
};

/// The longest wait, for a receiver that hangs. Far shorter than a handover, whose timeout would publish the will.
pub(super) const RELEASE_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct DelayedReleases {
    releases: BTreeMap<ConnectionRef, ControlRequest>,
    deadlines: VecDeque<(Moment, ConnectionRef)>,
}

impl DelayedReleases {
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.deadlines.front().map(|(at, _)| *at)
    }
}

impl Shard {
    /// Sends a connection's `Release` now, or behind its last messages if its client is likely to be back at once.
    pub(super) fn send_release(
        &mut self,
        now: Moment,
        slot: u32,
        why: CloseReason,
        release: ControlRequest,
    ) {
        let receivers = self.unconfirmed_receivers(slot);
        let may_return = matches!(why, CloseReason::ClientDisconnect | CloseReason::Takeover);
        // Without a handover, a late release would only let the next claim publish the will.
        let may_wait = self.cluster.has_level_8() && !self.cluster.is_draining();
        if receivers.is_empty() || !may_return || !may_wait {
            return self.release_after_appends(now, self.connections.reference(slot), release);
        }
        self.send_marker(slot, receivers);
        let (of, delayed) = (
            self.connections.reference(slot),
            &mut self.schedule.delayed_releases,
        );
        delayed.releases.insert(of, release);
        delayed.deadlines.push_back((now + RELEASE_DELAY, of));
    }

    /// Sends the release of this connection, if it waits.
    pub(super) fn send_delayed_release(&mut self, now: Moment, of: ConnectionRef) {
        let delayed = &mut self.schedule.delayed_releases;
        let Some(mut release) = delayed.releases.remove(&of) else {
            return;
        };
        let is_sent = |(_, of): &mut (Moment, ConnectionRef)| !delayed.releases.contains_key(of);
        while delayed.deadlines.pop_front_if(is_sent).is_some() {}
        if let ControlRequest::Release {
            terms: Some(terms), ..
        } = &mut release
        {
            terms.at = self.cluster.clock.read(now);
        }
        self.release_after_appends(now, of, release);
    }

    /// Sends the releases whose deadline is no later than `due`.
    pub(super) fn send_due_releases(&mut self, now: Moment, due: Moment) {
        let is_due = |(at, _): &mut (Moment, ConnectionRef)| *at <= due;
        while let Some((_, of)) = self
            .schedule
            .delayed_releases
            .deadlines
            .pop_front_if(is_due)
        {
            self.send_delayed_release(now, of);
        }
    }

    /// The shards and nodes that may not have all messages of a connection yet.
    fn unconfirmed_receivers(&self, slot: u32) -> RemoteReceivers {
        let mut receivers = RemoteReceivers::default();
        let Some(connection) = self.connections.get(slot) else {
            return receivers;
        };
        if let Some(paths) = &connection.paths {
            receivers = paths.linked_to();
        }
        // A registry records the receivers of QoS 0 messages only.
        if !connection.unanswered.is_empty() {
            (receivers.shards, receivers.nodes) =
                (self.cluster.siblings, self.cluster.other_nodes());
        }
        receivers.nodes.0 &= self.cluster.other_nodes().0;
        receivers
    }
}
