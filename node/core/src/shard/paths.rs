//! Keeps the messages of a client in order where a topic changes between log and links.
//!
//! In a broker space the RETAIN flag of a message says whether it goes by the log or by the links. The later one must
//! not overtake the earlier, so the client is not read until the earlier messages have arrived. Topics are remembered
//! in a Bloom filter: one may wait for others without need, never the reverse.
//!
//! In every space, a connection also waits for the will and the logged messages of its predecessor.
//!
//! An append to a spool could overtake a logged message, since it can take the log of a data group, or pass a message that a full
//! queue blocks. While such a message is unacknowledged, later ones therefore reach their spools as it does: through apply.

use crate::{
    cluster::{
        link::{ConfirmationToken, Message},
        shard_messages::{ControlRequest, RequestId},
    },
    ids::{ConnId, Index, NodeSet, SpaceId},
    protocol::codec::QoS,
    shard::{
        Shard,
        cluster_view::{GroupMatch, RemoteReceivers},
        confirmations::Requester,
        connection::{Connection, LoggedTail, PathDecision, ReadPause},
        input::PacketOutcome,
        pending_requests::PendingRequest,
    },
    time::Moment,
};

/// After so many messages in a row have followed a logged one, the connection waits for the log once. Otherwise a publisher that
/// always has a message in flight would never return to appends, which cost less.
const MAX_FOLLOWERS: u16 = 1024;

/// The path that a message is about to take.
#[derive(Clone, Copy)]
pub(super) enum PublishPath {
    Log,
    Links,
}

impl Shard {
    /// Stops reading a client whose message is on a topic that changes its path, while earlier ones are under way.
    ///
    /// # Errors
    /// The message has to wait.
    #[inline]
    pub(super) fn await_path_change(
        &mut self,
        now: Moment,
        slot: u32,
        topic: &str,
        path: PublishPath,
    ) -> Result<(), PacketOutcome> {
        let connection = self.connections.get_mut(slot);
        let Some(paths) = connection.and_then(|connection| connection.paths.as_deref_mut()) else {
            return Ok(());
        };
        let decision = match path {
            PublishPath::Links if paths.logged == 0 => PathDecision::Go,
            PublishPath::Links => paths.decide_links(self.settings.topic_bits(topic)),
            PublishPath::Log => paths.decide_log(self.settings.topic_bits(topic)),
        };
        match decision {
            PathDecision::Go => return Ok(()),
            PathDecision::AwaitStored => self.pause(now, slot, ReadPause::LogAnswer),
            PathDecision::AwaitApplied(index) => {
                let of = self.connections.reference(slot);
                let id = self.requests.add(PendingRequest::Barrier(of));
                self.request(ControlRequest::WaitForAllNodes { id, index });
                self.pause(now, slot, ReadPause::Path);
            }
            PathDecision::AwaitTaken(mut receivers) => {
                receivers.nodes.0 &= self.cluster.other_nodes().0;
                if receivers.is_empty() {
                    return Ok(());
                }
                let space = self.connections.get(slot).map(Connection::space_id);
                if let Some(space) = space {
                    let requester = Requester::PathChange(self.connections.reference(slot));
                    self.send_marker(requester, space, receivers);
                }
                self.pause(now, slot, ReadPause::Path);
            }
        }
        Err(PacketOutcome::Stop)
    }

    pub(super) fn handle_predecessor_logged(&mut self, conn: ConnId, index: Index) {
        if let Some(connection) = self
            .connections
            .find(conn.into())
            .filter(|one| !one.is_closing())
        {
            connection.paths.get_or_insert_default().predecessor = (index, NodeSet(u64::MAX));
        }
    }

    /// Stops reading a client whose message by the links could overtake the will of its predecessor, at a node that has not applied it.
    ///
    /// # Errors
    /// The message has to wait.
    #[inline]
    pub(super) fn await_predecessor(
        &mut self,
        now: Moment,
        slot: u32,
        receivers: RemoteReceivers,
    ) -> Result<(), PacketOutcome> {
        let connection = self.connections.get_mut(slot);
        let paths = connection.and_then(|connection| connection.paths.as_deref_mut());
        let Some((paths, table)) = paths.zip(self.cluster.table.as_ref()) else {
            return Ok(());
        };
        let (index, unknown) = &mut paths.predecessor;
        let nodes = NodeSet(unknown.0 & receivers.nodes.with(table.me).0);
        if nodes.is_empty() {
            return Ok(());
        }
        unknown.0 &= !nodes.0;
        let (index, of) = (*index, self.connections.reference(slot));
        let id = self.requests.add(PendingRequest::Predecessor(of));
        self.request(ControlRequest::WaitForNodes { id, index, nodes });
        self.pause(now, slot, ReadPause::Path);
        Err(PacketOutcome::Stop)
    }

    /// Orders a message by the links that is also stored. Returns the connection's new tail, if the message becomes that; apply then
    /// gives it to its spools. One command thus stores a message that a full queue can block in all places or in none, and
    /// the publisher's reconnects add no copies.
    ///
    /// # Errors
    /// The message has to wait.
    pub(super) fn order_stored_copies(
        &mut self,
        now: Moment,
        slot: u32,
        receivers: RemoteReceivers,
        qos: QoS,
    ) -> Result<Option<LoggedTail>, PacketOutcome> {
        let is_queued = receivers.is_queued && qos != QoS::AtMostOnce;
        let has_spools = receivers.groups != GroupMatch::None;
        let followers = match self.logged_tail(slot) {
            _ if is_queued && self.can_be_blocked(slot) => Some(0),
            // A message at QoS 0 is never resent, so it follows only to keep the order of its spools.
            Some(tail) if has_spools && (tail.is_spooled || qos != QoS::AtMostOnce) => {
                Some(tail.followers + 1)
            }
            _ => None,
        };
        let is_for_apply = has_spools && followers.is_some();
        if is_for_apply && (!self.cluster.has_level_11() || followers > Some(MAX_FOLLOWERS)) {
            // The message is appended, once it cannot overtake the tail.
            let must_wait = self.logged_tail(slot).is_some();
            return self.await_log_if(now, slot, must_wait).map(|()| None);
        }
        self.await_log(now, slot, is_for_apply)?;
        Ok(followers.and_then(|followers| self.next_tail(slot, followers, is_for_apply)))
    }

    /// Orders a message that takes only the log. Returns the connection's new tail, if the message becomes that.
    ///
    /// # Errors
    /// The message has to wait.
    pub(super) fn order_logged_message(
        &mut self,
        now: Moment,
        slot: u32,
        groups: GroupMatch,
    ) -> Result<Option<LoggedTail>, PacketOutcome> {
        let is_for_apply = groups != GroupMatch::None && self.cluster.has_level_10();
        self.await_log(now, slot, is_for_apply)?;
        let can_be_passed =
            is_for_apply && self.groups.tracks_appends() || self.can_be_blocked(slot);
        let tail = can_be_passed.then(|| self.next_tail(slot, 0, is_for_apply));
        Ok(tail.flatten())
    }

    /// Control has more blocked messages than it may keep. The publisher of this one stores no more until all of its own are answered.
    pub(super) fn handle_publish_blocked(&mut self, id: RequestId) {
        let requester = match self.requests.get(id) {
            Some(PendingRequest::Publish(of, number)) => Some(Requester::Publish(of, number)),
            Some(PendingRequest::Enqueue(key)) => self.confirmations.requester(key),
            _ => None,
        };
        if let Some(Requester::Publish(of, _)) = requester
            && let Some(connection) = self.connections.find(of)
        {
            connection.paths.get_or_insert_default().tail = Some(LoggedTail {
                number: connection.unanswered.next_number().wrapping_sub(1),
                followers: 0,
                is_spooled: true,
                is_blocked: true,
            });
        }
    }

    /// Whether a full queue can block a message of this connection while appends to spools go on.
    fn can_be_blocked(&self, slot: u32) -> bool {
        self.cluster.has_spools() && self.cluster.has_level_10() && self.holds_publishers(slot)
    }

    fn logged_tail(&self, slot: u32) -> Option<LoggedTail> {
        self.connections.get(slot)?.paths.as_ref()?.tail
    }

    fn next_tail(&self, slot: u32, followers: u16, is_spooled: bool) -> Option<LoggedTail> {
        Some(LoggedTail {
            number: self.connections.get(slot)?.unanswered.next_number(),
            followers,
            is_spooled: is_spooled || self.logged_tail(slot).is_some_and(|tail| tail.is_spooled),
            is_blocked: false,
        })
    }

    /// A message that apply gives to spools could overtake the connection's appends to data groups.
    fn await_log(
        &mut self,
        now: Moment,
        slot: u32,
        is_for_apply: bool,
    ) -> Result<(), PacketOutcome> {
        let must_wait = self.logged_tail(slot).is_some_and(|tail| tail.is_blocked)
            || is_for_apply
                && (self.groups).has_unanswered_appends(self.connections.reference(slot));
        self.await_log_if(now, slot, must_wait)
    }

    fn await_log_if(
        &mut self,
        now: Moment,
        slot: u32,
        must_wait: bool,
    ) -> Result<(), PacketOutcome> {
        if !must_wait {
            return Ok(());
        }
        self.pause(now, slot, ReadPause::LogAnswer);
        Err(PacketOutcome::Stop)
    }

    /// Sends a marker behind the messages of a client: who confirms it has all of them.
    pub(super) fn send_marker(
        &mut self,
        requester: Requester,
        space: SpaceId,
        receivers: RemoteReceivers,
    ) {
        let key = self.confirmations.expect(None, requester, receivers);
        let marker = Message::marker(space, ConfirmationToken::new(self.settings.id, key));
        self.outbox.send(&self.cluster, receivers, &marker);
    }

    /// Remembers where a message goes by the links.
    #[inline]
    pub(super) fn note_links(&mut self, slot: u32, topic: &str, receivers: RemoteReceivers) {
        if receivers.is_empty() {
            return;
        }
        if let Some(connection) = self.connections.get_mut(slot) {
            let paths = connection.paths.get_or_insert_default();
            let topic = if paths.stores {
                self.settings.topic_bits(topic)
            } else {
                u64::MAX
            };
            paths.add_linked(topic, receivers);
        }
    }

    /// All nodes have applied the index that a connection waited for.
    pub(super) fn handle_barrier_reached(&mut self, now: Moment, id: RequestId) {
        let of = match self.requests.take(id) {
            Some(PendingRequest::Barrier(of)) => of,
            Some(PendingRequest::Predecessor(of)) if self.connections.find(of).is_some() => {
                return self.resume(now, of.slot, ReadPause::Path);
            }
            Some(PendingRequest::ApiPublish(number)) => {
                return self.outbox.published.push((number, Ok(())));
            }
            Some(PendingRequest::Unsubscribe(of, id)) => {
                return self.acknowledge_unsubscribe(now, of, id);
            }
            _ => return,
        };
        let Some(connection) = self.connections.find(of) else {
            return;
        };
        if let Some(paths) = &mut connection.paths {
            paths.mark_applied();
        }
        self.resume(now, of.slot, ReadPause::Path);
    }
}
