//! Proposes every publish that goes through the log. One that finds a full session queue, relay or disk waits here first.
//!
//! Part of a running incarnation. A message waits for a queue only if its space has the label
//! `mainstay-full-queue=hold`. It is not proposed before there is room. So it is in no queue yet, and if its publisher
//! connects again and repeats it, no queue gets it twice.
//!
//! All that a connection publishes by the log waits behind its first blocked message, so that the order stays. Other
//! connections go on. Beyond [`MAX_BYTES`], the shards stop reading the connections that have blocked messages.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use crate::{
    cluster::{
        control::{Context, append_lanes::data_groups_of},
        shard_messages::{RequestId, ShardEvent},
    },
    ids::{Epoch, Incarnation, LogPosition, ShardId},
    protocol::codec::QoS,
    state::{
        data_groups::DataGroup,
        persistent_sessions::SessionNumber,
        replica::{LoggedPublish, Outcome, Publisher, Refusal, Replica},
        retained::RetainedMessage,
    },
    time::Moment,
};

/// All of them are checked this often, since nothing tells when a session ends or a space changes its label.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Bytes that may wait on a node, as many as in the proposer. Messages that the shards have read already are kept beyond it.
const MAX_BYTES: usize = crate::limits::PROPOSER_BYTES;
/// A publisher whose message finds no room on the disks or in a data group is refused after this time, and then closed.
const REFUSE_AFTER: Duration = Duration::from_secs(10);

/// What a message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum BlockedBy {
    Queue(SessionNumber),
    /// A data group that is to store it is full, or far behind its relay.
    DataGroup,
    Disks,
}

/// The blocked messages, by the connection that published them. There are no more of a connection than it may have
/// unanswered.
#[derive(Debug, Default)]
pub(super) struct BlockedPublishes {
    connections: BTreeMap<Epoch, BlockedConnection>,
    /// What the first message of each connection waits for. Connections without a message are not in it.
    blocked_by: BTreeSet<(BlockedBy, Epoch)>,
    changed_queues: BTreeSet<SessionNumber>,
    bytes: usize,
    next_check: Moment,
}

#[derive(Debug, Default)]
struct BlockedConnection {
    messages: VecDeque<(ShardId, RequestId, LoggedPublish)>,
    /// Its key in [`BlockedPublishes::blocked_by`].
    blocked_by: Option<BlockedBy>,
    /// When the first message is refused, if it waits for the disks or a data group.
    storage_deadline: Option<Moment>,
}

impl BlockedPublishes {
    /// Proposes a message, or keeps it until there is room for it. `own` is the running incarnation.
    pub(super) fn propose_or_block(
        &mut self,
        context: &mut Context<'_>,
        own: Incarnation,
        (shard, id, message): (ShardId, RequestId, LoggedPublish),
    ) {
        let blocked_by = match message.publisher {
            Publisher::Session(epoch) if self.connections.contains_key(&epoch) => {
                return self.push(context, epoch, (shard, id, message));
            }
            _ => blocked_by(context, &message),
        };
        match (blocked_by, message.publisher) {
            (None, _) => context.propose_publish(shard, id, message),
            // The connection has lost its session, and does not know it yet. The log refuses the message. If it were
            // kept here, nobody would remove it: the session is given up already.
            (_, Publisher::Session(epoch)) if !context.state.owns(own, epoch) => {
                context.propose_publish(shard, id, message);
            }
            (Some(blocked_by), Publisher::Session(epoch)) => {
                if self.connections.is_empty() {
                    self.next_check = context.now + CHECK_INTERVAL;
                }
                self.set_blocked_by(context.now, blocked_by, epoch);
                self.push(context, epoch, (shard, id, message));
            }
            // A call of the API does not wait.
            (Some(_), Publisher::Api(_)) => {
                context.refuse_publish(shard, id, refusal(context, &message));
            }
        }
    }

    fn set_blocked_by(&mut self, now: Moment, blocked_by: BlockedBy, epoch: Epoch) {
        self.blocked_by.insert((blocked_by, epoch));
        let connection = self.connections.entry(epoch).or_default();
        connection.blocked_by = Some(blocked_by);
        connection.storage_deadline = match blocked_by {
            BlockedBy::Disks | BlockedBy::DataGroup => {
                connection.storage_deadline.or(Some(now + REFUSE_AFTER))
            }
            BlockedBy::Queue(_) => None,
        };
    }

    fn push(
        &mut self,
        context: &mut Context<'_>,
        epoch: Epoch,
        message: (ShardId, RequestId, LoggedPublish),
    ) {
        self.bytes += bytes(&message.2);
        if self.bytes > MAX_BYTES {
            context.send_to_shard(message.0, ShardEvent::PublishBlocked { id: message.1 });
        }
        let connection = self.connections.entry(epoch).or_default();
        connection.messages.push_back(message);
    }

    /// The queue of a session has changed: it may have room now.
    pub(super) fn handle_queue_changed(&mut self, session: SessionNumber) {
        if !self.blocked_by.is_empty() {
            self.changed_queues.insert(session);
        }
    }

    /// A connection gives its session up. Its client will repeat what was not acknowledged, except messages at QoS 0:
    /// those are proposed now.
    pub(super) fn remove_connection(&mut self, context: &mut Context<'_>, epoch: Epoch) {
        let Some(connection) = self.connections.remove(&epoch) else {
            return;
        };
        if let Some(by) = connection.blocked_by {
            self.blocked_by.remove(&(by, epoch));
        }
        for (shard, id, message) in connection.messages {
            self.bytes -= bytes(&message);
            if message.qos == QoS::AtMostOnce && !(context.disks_full && message.grows()) {
                context.propose_publish(shard, id, message);
            }
        }
    }

    /// Proposes the messages for which there is room now.
    pub(super) fn propose_unblocked(&mut self, context: &mut Context<'_>) {
        let changed = std::mem::take(&mut self.changed_queues).into_iter();
        let changed = changed.filter(|session| room(context.state, *session) > 0);
        let mut unblocked: BTreeSet<BlockedBy> = changed.map(BlockedBy::Queue).collect();
        if !self.connections.is_empty() && context.now >= self.next_check {
            self.next_check = context.now + CHECK_INTERVAL;
            unblocked.extend(self.blocked_by.iter().map(|(blocked_by, _)| *blocked_by));
            self.refuse_late(context);
        }
        // `Disks` sorts behind every queue.
        let waits_for_disks = || self.blocked_by.last().map(|(blocked_by, _)| *blocked_by);
        if !context.disks_full && waits_for_disks() == Some(BlockedBy::Disks) {
            unblocked.insert(BlockedBy::Disks);
        }
        let first = self
            .blocked_by
            .range((BlockedBy::DataGroup, Epoch(LogPosition(0)))..)
            .next();
        if first.is_some_and(|(by, _)| *by == BlockedBy::DataGroup)
            && !has_full_data_group(context.state)
        {
            unblocked.insert(BlockedBy::DataGroup);
        }
        for blocked_by in unblocked {
            self.propose_blocked_by(context, blocked_by);
        }
    }

    /// Proposes one message of each connection in turn, and no more than the queue has room for. Where it has none, a
    /// connection goes on all the same if its first message goes to other queues.
    fn propose_blocked_by(&mut self, context: &mut Context<'_>, by: BlockedBy) {
        // What is proposed here is not in the queue yet, so the room is counted down.
        let mut room = match by {
            BlockedBy::Queue(session) => room(context.state, session),
            BlockedBy::Disks | BlockedBy::DataGroup => u32::MAX,
        };
        let is_full = room == 0;
        let all = (by, Epoch(LogPosition(0)))..=(by, Epoch(LogPosition(u64::MAX)));
        let blocked = self.blocked_by.range(all);
        let mut turns: VecDeque<Epoch> = blocked.map(|(_, epoch)| *epoch).collect();
        while (is_full || room > 0)
            && !context.proposer.is_half_full()
            && let Some(epoch) = turns.pop_front()
        {
            self.blocked_by.remove(&(by, epoch));
            let Some(connection) = self.connections.get_mut(&epoch) else {
                continue;
            };
            let first = connection.messages.front();
            if let Some(still) = first.and_then(|(_, _, message)| blocked_by(context, message)) {
                self.set_blocked_by(context.now, still, epoch);
                continue;
            }
            connection.storage_deadline = None;
            if let Some((shard, id, message)) = connection.messages.pop_front() {
                self.bytes -= bytes(&message);
                context.propose_publish(shard, id, message);
                room = room.saturating_sub(1);
            }
            if !connection.messages.is_empty() {
                self.blocked_by.insert((by, epoch));
                turns.push_back(epoch);
            } else {
                self.connections.remove(&epoch);
            }
        }
    }

    /// Refuses messages whose time is over. The shard then closes the connection, which removes it here.
    fn refuse_late(&mut self, context: &mut Context<'_>) {
        let never = Moment(u64::MAX);
        for connection in self.connections.values_mut() {
            if let Some(deadline) = &mut connection.storage_deadline
                && *deadline <= context.now
                && let Some((shard, id, message)) = connection.messages.front()
            {
                *deadline = never;
                context.refuse_publish(*shard, *id, refusal(context, message));
            }
        }
    }

    /// The node shuts down: nobody can wait here any longer.
    pub(super) fn refuse_all(&mut self, context: &mut Context<'_>) {
        for connection in std::mem::take(self).connections.into_values() {
            if let Some((shard, id, _)) = connection.messages.front() {
                context.refuse_publish(*shard, *id, Refusal::Overloaded);
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (!self.connections.is_empty()).then_some(self.next_check)
    }
}

/// Answers [`crate::cluster::shard_messages::ControlRequest::Admit`].
pub(super) fn admit(
    context: &Context<'_>,
    message: &LoggedPublish,
    has_spools: bool,
    must_retain: bool,
) -> Outcome {
    let state = context.state;
    let can_retain = || {
        let retained = RetainedMessage {
            body: message.body.clone(),
            qos: message.qos,
        };
        let limits = state.space_limits().retained;
        let space = state.retained(message.space);
        space.has_room(&message.topic, retained.bytes(), &limits)
    };
    if context.memory_full && has_spools || context.disks_full && message.grows() {
        Outcome::Refused(Refusal::DiskFull)
    // The other half of the proposer takes what is admitted.
    } else if context.proposer.is_half_full() || state.full_queue(message).is_some() {
        Outcome::Refused(Refusal::Overloaded)
    } else if must_retain && !can_retain() {
        Outcome::Refused(Refusal::RetainedFull)
    } else {
        Outcome::Unchanged
    }
}

/// What a message has to wait for, if anything.
fn blocked_by(context: &Context<'_>, message: &LoggedPublish) -> Option<BlockedBy> {
    if context.disks_full && message.grows() {
        return Some(BlockedBy::Disks);
    }
    if message.spooled_at.is_some()
        && has_full_data_group(context.state)
        && data_groups_of(context, message, None, None)
            .flatten()
            .any(|group| is_full(context.state, group))
    {
        return Some(BlockedBy::DataGroup);
    }
    context.state.full_queue(message).map(BlockedBy::Queue)
}

/// Why a message that cannot wait any longer is refused.
fn refusal(context: &Context<'_>, message: &LoggedPublish) -> Refusal {
    let mut groups = data_groups_of(context, message, None, None).flatten();
    match context.disks_full && message.grows()
        || message.spooled_at.is_some() && groups.any(|group| group.is_disk_full)
    {
        true => Refusal::DiskFull,
        false => Refusal::Overloaded,
    }
}

fn has_full_data_group(state: &Replica) -> bool {
    state
        .data_groups()
        .iter()
        .any(|group| is_full(state, group))
}

/// The rest of the relay is for wills and events, which cannot wait.
fn is_full(state: &Replica, group: &DataGroup) -> bool {
    group.is_disk_full || group.relay.bytes() > state.data_groups().relay_limit() / 4
}

/// How many messages fit into a queue; any number if its space does not hold publishers.
fn room(state: &Replica, session: SessionNumber) -> u32 {
    let queue = state.persistent_sessions().get(session);
    let space = queue.map(|queue| queue.key.principal.space);
    match space.filter(|space| state.catalog().holds_publishers(space)) {
        Some(_) => state.persistent_sessions().free_messages(session),
        None => u32::MAX,
    }
}

/// About how much memory a message takes here.
fn bytes(message: &LoggedPublish) -> usize {
    size_of::<LoggedPublish>() + message.topic.as_str().len() + message.body.bytes()
}
