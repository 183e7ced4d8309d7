//! Runs the consumers of a shard, and carries envelopes between them and the shards of members.

use std::{collections::btree_map::Entry, sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{
    cluster::{link::Message, shard_messages::ControlRequest},
    ids::Principal,
    protocol::reason::DropReason,
    shard::{
        Shard,
        groups::{
            consumer::{self, Consumer, Dispatch},
            envelope::{Header, Kind, ShardAddress},
        },
    },
    state::{
        data_groups::SwitchRole,
        discards::Discard,
        groups::Group,
        spools::{ChunkInfo, Partition, PartitionId, SpoolId},
    },
    time::Moment,
};

/// How long a draining node waits for members to acknowledge, so that the next consumer need not repeat their messages.
const DRAIN_WAIT: Duration = Duration::from_secs(2);

impl Shard {
    /// Does the work that a round has collected, so that many messages share a log entry and an envelope.
    /// The driver calls it before it empties the outbox.
    #[inline]
    pub fn finish_round(&mut self, now: Moment) {
        self.send_markers_after_notes(now);
        if self.groups.next_deadline().is_some_and(|due| due <= now) {
            self.run_groups(now);
        }
        if self.streams.next_deadline().is_some_and(|due| due <= now) {
            self.run_stream_readers(now);
        }
        self.send_deferred_acks(now);
    }

    /// Handles the result of an [`crate::shard::Outbox::chunk_reads`]; `None` if the file is missing or damaged.
    pub fn handle_chunk_read(&mut self, now: Moment, info: &ChunkInfo, data: Option<Bytes>) {
        if info.partition.spool.is_of_stream() {
            return self.handle_stream_piece(now, info, data.as_ref());
        }
        let share = consumer::share(self.groups.consumers.len());
        if let Some(consumer) = self.groups.consumers.get_mut(&info.partition) {
            consumer.reader.handle_chunk(now, info, data, share);
            self.groups.due.insert(info.partition);
        }
    }

    pub(in crate::shard) fn handle_consume(
        &mut self,
        id: PartitionId,
        state: Option<(Arc<Group>, Arc<Partition>)>,
        switch: SwitchRole,
    ) {
        let (Some((group, partition)), Some(address)) = (state, self.address()) else {
            self.groups.consumers.remove(&id);
            return;
        };
        let (consumer, has_new_members) = match self.groups.consumers.entry(id) {
            Entry::Occupied(entry) => {
                let consumer = entry.into_mut();
                let is_changed = consumer.update(group, partition);
                (consumer, is_changed)
            }
            Entry::Vacant(entry) => {
                let (hash, bug) = (self.settings.hash, self.settings.injected_bug);
                let consumer = Consumer::new((id, address), group, partition, hash, bug);
                (entry.insert(consumer), true)
            }
        };
        consumer.set_switch(switch);
        if has_new_members {
            self.counters.redelivered +=
                consumer.check_nodes(|member| self.cluster.runs(member.node, member.incarnation));
        }
        self.groups.due.insert(id);
    }

    pub(in crate::shard) fn report_left_group(&mut self, spool: SpoolId, login: Principal) {
        let later = self.groups.consumers.range(spool.partition()..);
        let own = later.take_while(|(id, _)| id.spool == spool);
        let discard = Discard {
            spool: Some(spool),
            ..Discard::of_login(DropReason::SessionEnded, login)
        };
        let lost = own.map(|(_, consumer)| consumer.unacknowledged()).sum();
        self.counters.discards.add(discard, lost);
    }

    /// A consumer that was assigned before its node served has sent nothing, and no further record may come to wake it.
    pub(in crate::shard) fn wake_consumers(&mut self) {
        self.groups.due.extend(self.groups.consumers.keys());
    }

    pub(in crate::shard) fn wake_withholding_consumers(&mut self) {
        let consumers = self.groups.consumers.iter();
        let withholding = consumers.filter(|(_, consumer)| consumer.has_withheld());
        self.groups.due.extend(withholding.map(|(id, _)| *id));
    }

    /// Nodes have come up or ended.
    pub(in crate::shard) fn handle_group_nodes(&mut self) {
        for (id, consumer) in &mut self.groups.consumers {
            self.counters.redelivered +=
                consumer.check_nodes(|member| self.cluster.runs(member.node, member.incarnation));
            self.groups.due.insert(*id);
        }
        for membership in self.groups.memberships.values_mut() {
            membership.drop_waiting(|from| self.cluster.has_ended(from.node, from.incarnation));
        }
    }

    /// Handles an envelope from another shard or node, or passes it on to the shard that it is for.
    pub(in crate::shard) fn handle_envelope(&mut self, now: Moment, envelope: &[u8]) {
        let Some((header, items)) = Header::decode(envelope) else {
            return;
        };
        if header.destination().shard != self.settings.id {
            return self.send_envelope(&header, envelope);
        }
        let channel = header.channel;
        if header.kind == Kind::Records {
            self.handle_records(now, channel, items);
        } else if Some(channel.consumer) == self.address()
            && let Some(consumer) = self.groups.consumers.get_mut(&channel.partition)
        {
            self.counters.redelivered += consumer.handle_receipts(&header, items);
            self.groups.due.insert(channel.partition);
        }
    }

    /// The consumers send nothing more, and commit what is still acknowledged.
    pub(in crate::shard) fn drain_consumers(&mut self, now: Moment) {
        if !self.groups.consumers.values().all(Consumer::is_settled) {
            self.groups.drain_until = Some(now + DRAIN_WAIT);
        }
    }

    fn run_groups(&mut self, now: Moment) {
        self.send_overdue_releases(now);
        if self.groups.wake_at.take_if(|at| *at <= now).is_some() {
            self.wake_consumers();
        }
        // This ends, since credit returns only through the log.
        while self.groups.has_work() {
            self.finish_appends(now);
            for (header, envelope) in self.groups.receipts.take() {
                self.post_envelope(&header, envelope);
            }
            for envelope in std::mem::take(&mut self.groups.local) {
                self.handle_envelope(now, &envelope);
            }
            while let Some(id) = self.groups.due.pop_first() {
                self.run_consumer(now, id);
            }
        }
        let is_settled = || self.groups.consumers.values().all(Consumer::is_settled);
        if self
            .groups
            .drain_until
            .is_some_and(|until| until <= now || is_settled())
        {
            self.groups.drain_until = None;
            self.report_if_empty();
        }
    }

    fn run_consumer(&mut self, now: Moment, partition: PartitionId) {
        let share = consumer::share(self.groups.consumers.len());
        let Some(consumer) = self.groups.consumers.get_mut(&partition) else {
            return;
        };
        if let Some(catalog) = self.cluster.catalog().filter(|_| self.cluster.takes_work()) {
            consumer.dispatch(&mut Dispatch {
                now,
                time: self.cluster.message_time(now),
                is_ordered: catalog.orders_groups(&consumer.group.space),
                holds_publishers: consumer.has_withheld()
                    && (self.cluster.table.as_ref())
                        .is_some_and(|table| table.holds(&consumer.group.space, partition.spool)),
                share,
                counters: &mut self.counters,
            });
        }
        if let Some(done) = consumer.poll_progress() {
            let request = ControlRequest::Progress { partition, done };
            self.outbox.requests.push(request);
        }
        let remaining = consumer.poll_remaining_keys(now);
        self.outbox
            .requests
            .extend(remaining.map(ControlRequest::RemainingKeys));
        self.outbox.chunk_reads.extend(consumer.reader.poll_chunk());
        let wake_at = self
            .groups
            .wake_at
            .into_iter()
            .chain(consumer.key_reports.next_deadline(now));
        self.groups.wake_at = wake_at.chain(consumer.reader.retry_at(now)).min();
        for (header, envelope) in consumer.take_envelopes() {
            self.post_envelope(&header, envelope);
        }
    }

    fn post_envelope(&mut self, header: &Header, envelope: Vec<u8>) {
        if Some(header.destination()) == self.address() {
            self.groups.local.push(envelope);
        } else {
            self.send_envelope(header, &envelope);
        }
    }

    fn send_envelope(&mut self, header: &Header, envelope: &[u8]) {
        let (to, message) = (header.destination(), Message::envelope(envelope));
        if Some(to.incarnation) != self.incarnation() {
            if !self.cluster.has_ended(to.node, to.incarnation) {
                let peer = self.outbox.peer(to.node, to.incarnation);
                peer.batch.push(&message);
            }
        } else if let Some(sibling) = self.outbox.siblings.get_mut(usize::from(to.shard.0)) {
            sibling.batch.push(&message);
        }
    }

    fn address(&self) -> Option<ShardAddress> {
        self.cluster.table.as_ref().map(|table| ShardAddress {
            node: table.me,
            incarnation: table.incarnation,
            shard: self.settings.id,
        })
    }
}
