//! The shard's side of its connections with shared subscriptions.

use std::time::Duration;

use crate::{
    cluster::shard_messages::ControlRequest,
    protocol::codec::PacketId,
    session::PendingFilter,
    shard::{
        Shard,
        connection::{Phase, ReadPause},
        groups::{envelope::Channel, membership::Output},
    },
    state::{
        groups::GroupSubscription,
        replica::{Command, FeatureLevel, GroupJoin},
    },
    time::Moment,
};

impl Shard {
    /// The commands by which a connection joins the groups among these filters. Records that come before the SUBACK
    /// wait for it.
    pub(in crate::shard) fn join_groups(
        &mut self,
        slot: u32,
        asks: &[PendingFilter],
    ) -> Vec<Command> {
        let conn = self.connections.reference(slot).in_shard(self.settings.id);
        let Some(connection) = self.connections.get_mut(slot) else {
            return Vec::new();
        };
        let options = connection.outbound.writer.options();
        let max_packet = options.map(|options| options.maximum_packet_size);
        let max_packet = max_packet.filter(|max| *max < u32::MAX && self.cluster.has_level_8());
        let join = |ask: &PendingFilter| {
            let name = ask.group.clone()?;
            let unacked = connection.outbound.unacked();
            // Only a clean session may jump while identifiers are in use, since it has all of them to choose from.
            if connection.persistent.is_none() && !unacked.is_empty() {
                unacked.vary_ids(connection.epoch);
            }
            unacked.share_with_groups(connection.epoch);
            let membership = self.groups.memberships.entry(slot).or_default();
            (membership.interrupted_until).get_or_insert(self.cluster.clock.interrupted_until);
            let (space, catalog) = (connection.key.principal.space, self.cluster.catalog());
            membership.ack_timeout = catalog.and_then(|catalog| catalog.group_ack_timeout(&space));
            let join = Box::new(GroupJoin {
                epoch: connection.epoch,
                conn,
                subscription: GroupSubscription {
                    name,
                    qos: ask.qos,
                    options: ask.options,
                },
                number: membership.subscribe(&ask.asked),
                window: connection.outbound.unacked().window(),
            });
            Some(match max_packet {
                Some(max) => Command::JoinGroupWithMaxPacket(join, max),
                None => Command::JoinGroup(join),
            })
        };
        asks.iter().filter_map(join).collect()
    }

    /// Every node knows of a join. Returns `false` if the log did not take it, since the space has too many groups.
    pub(in crate::shard) fn finish_join(&mut self, slot: u32, ask: &PendingFilter) -> bool {
        let (table, connection) = (self.cluster.table.as_ref(), self.connections.get(slot));
        let is_joined = table.zip(connection).is_some_and(|(table, connection)| {
            let spool = table.groups.membership(&connection.key, &ask.asked);
            spool.is_some()
        });
        let membership = self.groups.memberships.get_mut(&slot);
        is_joined && membership.is_some_and(|own| own.grant(&ask.asked, ask.qos, ask.options))
    }

    /// Ends the shared subscription with this filter, if there is one.
    pub(in crate::shard) fn leave_group(&mut self, slot: u32, asked: &str) {
        let membership = self.groups.memberships.get_mut(&slot);
        let ended = membership.and_then(|own| own.unsubscribe(asked, &mut self.groups.receipts));
        if let Some((asked, connection)) = ended.zip(self.connections.get(slot)) {
            let epoch = connection.epoch;
            self.request(ControlRequest::LeaveGroup { epoch, asked });
        }
    }

    /// A connection has ended: other members get its records. The log ends or keeps its memberships with its session.
    pub(in crate::shard) fn end_membership(&mut self, slot: u32) {
        if let Some(membership) = self.groups.memberships.remove(&slot) {
            membership.return_all(&mut self.groups.receipts);
        }
    }

    pub(super) fn handle_records(&mut self, now: Moment, channel: Channel, items: &[u8]) {
        let (slot, member) = (channel.member.conn.slot, channel.member);
        let is_there = Some(member.incarnation) == self.incarnation()
            && self.connections.find(member.conn.into()).is_some();
        let mut membership = self.groups.memberships.get_mut(&slot).filter(|_| is_there);
        let may_decline = self
            .cluster
            .table
            .as_ref()
            .is_some_and(|table| table.level >= FeatureLevel::RELEASE_0_5);
        if may_decline
            && let Some((own, connection)) = membership.as_mut().zip(self.connections.get_mut(slot))
            && own.decline(
                now,
                (channel, items),
                connection.outbound.unacked().window(),
                &mut self.groups.receipts,
            )
        {
            return;
        }
        let pushed = membership.and_then(|own| own.push(now, channel, items).then_some(own));
        let Some(membership) = pushed else {
            return self.groups.receipts.return_records(channel, items);
        };
        if std::mem::take(&mut membership.awaits_own_group) {
            self.resume(now, slot, ReadPause::Link);
        }
        if let Some(deadline) = self.member_deadline(slot) {
            self.schedule.timers.arm(now, slot, deadline);
        }
        self.fill_output_from_groups(now, slot);
    }

    /// Returns whether the message was of a group.
    #[inline]
    pub(in crate::shard) fn handle_member_puback(
        &mut self,
        now: Moment,
        slot: u32,
        id: PacketId,
    ) -> bool {
        let position = self.ack_position(slot);
        let membership = self.groups.memberships.get_mut(&slot);
        membership
            .is_some_and(|own| own.handle_puback(now, id, position, &mut self.groups.receipts))
    }

    pub(in crate::shard) fn fill_output_from_groups(&mut self, now: Moment, slot: u32) {
        let connection = self.connections.get_mut(slot);
        let connection = connection.filter(|connection| connection.phase == Phase::Live);
        let Some((connection, membership)) = connection.zip(self.groups.memberships.get_mut(&slot))
        else {
            return;
        };
        let was_idle = connection.outbound.is_idle();
        let mut output = Output {
            reader: &connection.key.principal,
            outbound: &mut connection.outbound,
            queue: connection.persistent.as_deref(),
            pool: &mut self.buffers,
            receipts: &mut self.groups.receipts,
        };
        let pumped = membership.pump(now, self.cluster.message_time(now), &mut output);
        self.counters
            .skipped_stored(pumped.skipped, &connection.key.principal);
        if pumped.published != [0; 3] {
            for (qos, messages) in pumped.published.into_iter().enumerate() {
                self.counters.delivered(qos, messages);
            }
            self.subscriptions
                .count_sent(connection.space, pumped.published.iter().sum());
            self.outbox.mark_dirty(slot, connection);
            self.handle_new_output(now, slot, was_idle);
        }
    }

    /// When a member is closed for not acknowledging.
    pub(in crate::shard) fn member_deadline(&self, slot: u32) -> Option<Moment> {
        let deadline = self.groups.memberships.get(&slot)?.deadline();
        deadline.filter(|_| !self.suspends_ack_timeout(slot))
    }

    /// How long a member may leave its socket unread: a worker may do so while it processes a message.
    pub(in crate::shard) fn member_read_timeout(&self, slot: u32) -> Option<Duration> {
        let membership = self.groups.memberships.get(&slot)?;
        membership.deadline().map(|_| membership.ack_timeout())
    }

    /// The labels of spaces may have changed.
    pub(in crate::shard) fn load_ack_timeouts(&mut self, now: Moment) {
        let mut changed = Vec::new();
        for (slot, membership) in &mut self.groups.memberships {
            let known = self.connections.get(*slot).zip(self.cluster.catalog());
            let timeout = known.and_then(|(connection, catalog)| {
                catalog.group_ack_timeout(&connection.space_id())
            });
            if std::mem::replace(&mut membership.ack_timeout, timeout) != timeout {
                changed.push(*slot);
            }
        }
        for slot in changed {
            self.arm_timer(now, slot);
        }
    }

    /// The timer of a member that is not read has fired. Its acknowledgements may be among what waits in its socket.
    pub(in crate::shard) fn handle_paused_member(
        &mut self,
        now: Moment,
        slot: u32,
        pause: ReadPause,
    ) {
        let may_wait_for_room = self.may_wait_for_room(slot);
        let is_overdue = self.member_deadline(slot).is_some_and(|at| at <= now);
        let Some(membership) = self.groups.memberships.get_mut(&slot) else {
            return;
        };
        match pause {
            ReadPause::Rate | ReadPause::Credit => membership.oldest_since = now,
            // A slow log is not its fault. A data group, however, may have stopped for good.
            ReadPause::Inflight | ReadPause::LogAnswer | ReadPause::Path | ReadPause::Subscribe
                if !may_wait_for_room && !self.groups.tracked.is_on =>
            {
                membership.oldest_since = now
            }
            // The full spool that it publishes to may wait for these very acknowledgements. As in
            // `publisher_deadlock`, it is read without its publishes for a while, and repeats them after it is closed.
            ReadPause::Link if is_overdue => {
                (membership.oldest_since, membership.passed_over_since) = (now, Some(now));
                self.resume(now, slot, pause);
            }
            _ => {}
        }
    }

    pub(in crate::shard) fn allow_members_for_suspension(&mut self, now: Moment, span: Duration) {
        for membership in self.groups.memberships.values_mut() {
            membership.handle_suspension(now, span);
        }
    }
}
