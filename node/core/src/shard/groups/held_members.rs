//! Members of groups whose own publishes a full spool holds.
//!
//! A worker publishes its result and then acknowledges its job. If the acknowledgement passed the held result, the end of the connection
//! would lose both. So it counts only once the packets before it are handled, and the group sends no further job in its stead.
//!
//! The exception is a member that may be part of a cycle: the spool that holds it may in turn wait for space in the member's group. Its
//! acknowledgements count at once, since nothing else could make that space.

use crate::{
    shard::{
        Shard,
        connection::{Connection, Flag, ReadPause},
    },
    state::spools::SpoolId,
    time::Moment,
};

impl Shard {
    /// Whether a full spool that takes this topic holds a client.
    ///
    /// A group waits for the acknowledgements behind its own member's publish. So it takes that publish up to twice its limit.
    /// Beyond that the member is read without its publishes, as in `publisher_deadlock`.
    #[cold]
    pub(in crate::shard) fn holds_client(&mut self, now: Moment, slot: u32, topic: &str) -> bool {
        let (Some(table), Some(connection), Some(membership)) = (
            &self.cluster.table,
            self.connections.get(slot),
            self.groups.memberships.get_mut(&slot),
        ) else {
            return true;
        };
        let (space, mut is_own, mut is_overfull) = (connection.space_id(), false, false);
        let mut consumer_may_publish = false;
        let mut note = |spool: SpoolId, may_publish: bool| {
            is_overfull |= table.overfull_partitions.contains(&spool.partition());
            consumer_may_publish |= may_publish;
        };
        table
            .groups
            .find(&space, topic, &table.catalog, |spool, group, _| {
                if table.holds(&space, spool) {
                    let member = group.members.get(&connection.key);
                    is_own |= member.is_some_and(|member| member.connection.is_some());
                    // A member that connects later and closes a cycle finds this one connected.
                    note(spool, group.connected > 0);
                }
            });
        let integrations = table.integrations.find(&space, topic, None);
        integrations
            .filter(|one| table.holds_for(one))
            .for_each(|one| note(one.spool, one.settings.target.republishes()));
        let own = table.groups.memberships(&connection.key);
        membership.may_be_in_cycle =
            consumer_may_publish && own.into_iter().any(|spool| table.holds(&space, spool));
        if is_own && is_overfull {
            match membership.deadline() {
                Some(_) => {
                    (membership.oldest_since, membership.passed_over_since) = (now, Some(now))
                }
                None => membership.awaits_own_group = true,
            }
        }
        !is_own || is_overfull
    }

    /// The number of the buffered packet before which a member's next acknowledgement counts; `None` if it counts at once.
    #[inline]
    pub(super) fn ack_position(&self, slot: u32) -> Option<u64> {
        let position = match has_skipped_results(self.connections.get(slot)?) {
            true => u64::MAX,
            false => self.read_ahead.next_number(slot)?,
        };
        (!self.lets_acks_pass(slot)).then_some(position)
    }

    /// The buffered packets below this number are handled.
    pub(in crate::shard) fn confirm_acks(&mut self, slot: u32, handled: u64) {
        if let Some(membership) = self.groups.memberships.get_mut(&slot)
            && !self.connections.get(slot).is_some_and(has_skipped_results)
        {
            membership.confirm_acks(handled, &mut self.groups.receipts);
        }
    }

    /// A pause that begins may close a cycle, which only the waiting acknowledgements can open.
    pub(in crate::shard) fn confirm_acks_in_cycle(&mut self, slot: u32) {
        if self.lets_acks_pass(slot) {
            self.confirm_acks(slot, u64::MAX);
        }
    }

    fn lets_acks_pass(&self, slot: u32) -> bool {
        let member = self.groups.memberships.get(&slot);
        let Some((membership, connection)) = member.zip(self.connections.get(slot)) else {
            return false;
        };
        match connection.pause {
            _ if membership.passed_over_since.is_some() => true,
            ReadPause::Link => connection.is_held_by_spool() && membership.may_be_in_cycle,
            // The client of a full queue may publish to any group.
            _ => self.may_wait_for_room(slot),
        }
    }

    /// Whether a member's acknowledgement timeout is suspended. A worker may wait for the PUBACK of its held result, and each
    /// redelivery of its job would add a copy of that result.
    pub(super) fn suspends_ack_timeout(&self, slot: u32) -> bool {
        let is_held = |one: &Connection| one.is_held_by_spool() && !one.has(Flag::PeerClosed);
        self.connections.get(slot).is_some_and(is_held) && !self.lets_acks_pass(slot)
    }

    /// A held member gets a whole timeout again when its pause ends.
    pub(in crate::shard) fn restart_ack_timeout(&mut self, now: Moment, slot: u32) {
        if self.suspends_ack_timeout(slot)
            && let Some(membership) = self.groups.memberships.get_mut(&slot)
        {
            membership.oldest_since = now;
        }
    }
}

/// Whether a member's publishes are skipped for another reason than a cycle of spools. That lasts until its connection ends.
fn has_skipped_results(connection: &Connection) -> bool {
    connection.has(Flag::SkipsPublishes) || Shard::is_passed_over(connection)
}
