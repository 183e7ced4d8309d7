//! Encodes published messages into one block for each spool that takes them, and answers when the log has the block.

use std::collections::BTreeMap;

use crate::{
    cluster::shard_messages::{ControlRequest, RequestId},
    ids::{Actor, Epoch, ResourceId, SpaceId},
    limits::BATCH_BYTES,
    protocol::{
        body::BodyRef,
        codec::QoS,
        origin::{MessageKind, SiteOrigin},
        reason::DropReason,
    },
    shard::{
        Shard,
        cluster_view::GroupMatch,
        connection::{ConnectionRef, ReadPause},
        input::PacketOutcome,
        slab::Slab,
    },
    state::{
        integrations::{Arrival, IntegrationRecord, Provenance},
        replica::{FeatureLevel, Outcome},
        spools::{Block, PartitionId, SpoolId, SpoolRecord},
    },
    time::{ClusterTime, MessageTime, Moment, WallTime},
};

/// A block is closed at this size, and a larger record is a block of its own.
const BLOCK_BYTES: usize = BATCH_BYTES / 2;
/// Publishers wait for the next round when this much was encoded: each group gets a copy of a message.
const ROUND_BYTES: usize = 16 * 1024 * 1024;

/// A message for the groups and integrations that take its topic.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) struct GroupPublish<'a> {
    pub(in crate::shard) space: SpaceId,
    /// Canonical.
    pub(in crate::shard) topic: &'a str,
    pub(in crate::shard) body: BodyRef<'a>,
    pub(in crate::shard) qos: QoS,
    pub(in crate::shard) is_retained: bool,
    pub(in crate::shard) source: PublishSource<'a>,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::shard) enum PublishSource<'a> {
    /// By its slot.
    Connection(u32, Option<&'a SiteOrigin>),
    Api(Actor, Origin<'a>),
    /// The broker itself.
    Node,
}

/// Where a message comes from, if not from its publisher itself.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::shard) struct Origin<'a> {
    /// The integration by which it came in.
    pub(in crate::shard) bridge: Option<SpoolId>,
    pub(in crate::shard) original: Option<&'a Original>,
    /// The origin of a message on the connection of another Mainstay's bridge.
    pub(in crate::shard) site: Option<&'a SiteOrigin>,
}

/// What a republished message keeps of its original in groups and integrations.
#[derive(Debug)]
pub struct Original {
    /// Hashed.
    pub key: u64,
    pub at: WallTime,
    pub device: Option<ResourceId>,
    pub client_id: String,
    pub username: String,
    /// A replay has sent it, so its topic may have a newer value.
    pub is_replayed: bool,
    /// A site has dated it, so the result stores its own arrival too.
    pub is_from_site: bool,
    /// See [`MessageKind::Expired`].
    pub is_expired: bool,
}

impl Origin<'_> {
    pub(in crate::shard) fn key(self) -> Option<u64> {
        self.original.map(|original| original.key)
    }

    pub(in crate::shard) fn kind(self) -> MessageKind {
        match (self.site, self.original) {
            (Some(site), _) => site.kind,
            (_, Some(original)) if original.is_expired => MessageKind::Expired,
            _ => MessageKind::Live,
        }
    }
}

impl Original {
    /// A result on the topic of a device stays that device's.
    fn apply_to<'a>(
        &'a self,
        record: IntegrationRecord<'a>,
        now: MessageTime,
    ) -> IntegrationRecord<'a> {
        let arrival = self.is_from_site.then_some(Arrival {
            wall: now.wall,
            cluster: now.cluster,
            kind: MessageKind::Live,
        });
        IntegrationRecord {
            arrival: record.arrival.or(arrival),
            assigned_key: Some(record.hashed_key()),
            at: self.at,
            device: record.device.or(self.device),
            client_id: &self.client_id,
            username: &self.username,
            ..record
        }
    }
}

/// Who learns the outcome for a message at QoS 1 or 2.
#[derive(Clone, Copy, Debug)]
pub(in crate::shard) enum AppendWaiter {
    /// Its key in [`crate::shard::confirmations`].
    Confirmation(u64),
    /// The message's own request to the log. Unless the append is tracked, that follows it, so its success means that of both.
    Request(RequestId),
}

#[derive(Debug, Default)]
pub(in crate::shard) struct Appends {
    open: BTreeMap<PartitionId, OpenBlock>,
    /// By the ID of their request.
    unanswered: Slab<Waiters>,
    round_bytes: usize,
}

#[derive(Debug)]
struct OpenBlock {
    data: Vec<u8>,
    time: ClusterTime,
    waiters: Waiters,
}

/// Of the records of one block.
#[derive(Debug, Default)]
struct Waiters {
    confirmed: Vec<AppendWaiter>,
    /// How many are at QoS 0.
    unconfirmed: u32,
    /// In place of both, if the block is tracked: each record by its index, until it is answered.
    tracked: Vec<Option<TrackedRecord>>,
    answered: usize,
}

/// Who waits for one record of a tracked block.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrackedRecord {
    pub(super) waiter: Option<AppendWaiter>,
    pub(super) publisher: Option<ConnectionRef>,
    epoch: Option<Epoch>,
}

#[derive(Clone, Copy, Debug)]
enum RecordWaiter {
    Plain(Option<AppendWaiter>),
    Tracked(TrackedRecord),
}

impl Waiters {
    fn add(&mut self, waiter: RecordWaiter) {
        match waiter {
            RecordWaiter::Plain(Some(waiter)) => self.confirmed.push(waiter),
            RecordWaiter::Plain(None) => self.unconfirmed += 1,
            RecordWaiter::Tracked(record) => self.tracked.push(Some(record)),
        }
    }

    fn len(&self) -> u32 {
        (self.confirmed.len() + self.tracked.len()) as u32 + self.unconfirmed
    }

    fn are_all_at_qos0(&self) -> bool {
        self.confirmed.is_empty()
            && self
                .tracked
                .iter()
                .flatten()
                .all(|record| record.waiter.is_none())
    }
}

impl Appends {
    pub(in crate::shard) fn is_idle(&self) -> bool {
        self.round_bytes == 0
    }

    pub(in crate::shard) fn has_unanswered(&self) -> bool {
        self.blocks() > 0
    }

    fn blocks(&self) -> usize {
        self.open.len() + self.unanswered.len()
    }

    fn push(
        &mut self,
        (partition, time): (PartitionId, ClusterTime),
        encode: impl FnOnce(&mut Vec<u8>),
        waiter: RecordWaiter,
        requests: &mut Vec<ControlRequest>,
    ) {
        let block = self.open.entry(partition).or_insert_with(|| OpenBlock {
            data: Vec::with_capacity(512),
            time,
            waiters: Waiters::default(),
        });
        let before = block.data.len();
        encode(&mut block.data);
        block.waiters.add(waiter);
        self.round_bytes += block.data.len() - before;
        if block.data.len() >= BLOCK_BYTES {
            requests.extend(self.close(partition));
        }
    }

    fn push_block(
        &mut self,
        partition: PartitionId,
        block: Block,
        waiter: RecordWaiter,
        requests: &mut Vec<ControlRequest>,
    ) {
        requests.extend(self.close(partition));
        self.round_bytes += block.data.len();
        let mut waiters = Waiters::default();
        waiters.add(waiter);
        requests.push(self.request(partition, block, waiters));
    }

    fn close(&mut self, partition: PartitionId) -> Option<ControlRequest> {
        let open = self.open.remove(&partition)?;
        let block = Block {
            data: open.data.into(),
            records: open.waiters.len(),
            time: open.time,
        };
        Some(self.request(partition, block, open.waiters))
    }

    fn request(
        &mut self,
        partition: PartitionId,
        block: Block,
        waiters: Waiters,
    ) -> ControlRequest {
        ControlRequest::Append {
            partition,
            block,
            is_optional: waiters.are_all_at_qos0(),
            is_tracked: !waiters.tracked.is_empty(),
            publishers: waiters
                .tracked
                .iter()
                .flatten()
                .map(|record| record.epoch)
                .collect(),
            id: RequestId(self.unanswered.insert(waiters)),
        }
    }

    /// Answers to the requests so far find nothing.
    pub(in crate::shard) fn clear(&mut self) {
        self.open.clear();
        self.unanswered.clear();
        self.round_bytes = 0;
    }
}

impl Shard {
    /// Stops reading a client whose message a spool cannot take now. Nobody has got the message, so a client that
    /// reconnects and repeats it causes no duplicate.
    ///
    /// # Errors
    /// The message has to wait.
    #[inline(always)]
    pub(in crate::shard) fn await_spools(
        &mut self,
        now: Moment,
        slot: u32,
        (groups, topic): (GroupMatch, &str),
        qos: QoS,
    ) -> Result<(), PacketOutcome> {
        if groups == GroupMatch::None {
            return Ok(());
        }
        // The hold precedes the credit, so that a held fleet does not queue for it in front of other tenants.
        if groups.holds(qos) && self.holds_client(now, slot, topic) {
            self.hold_publisher(now, slot);
            return Err(PacketOutcome::Stop);
        }
        // Also at QoS 0, or a flood would fill the log's queue in front of every other client.
        self.await_credit(now, slot)?;
        if self.groups.appends.round_bytes < ROUND_BYTES {
            return Ok(());
        }
        self.schedule.waiting_for_link.push(slot);
        self.pause(now, slot, ReadPause::Link);
        Err(PacketOutcome::Stop)
    }

    /// Adds a message to the blocks of its spools. Returns to how many. `waiter` is ignored at QoS 0.
    pub(in crate::shard) fn append(
        &mut self,
        now: Moment,
        message: &GroupPublish<'_>,
        waiter: Option<AppendWaiter>,
    ) -> u32 {
        let Some(table) = &self.cluster.table else {
            return 0;
        };
        let GroupPublish {
            space, topic, qos, ..
        } = *message;
        let waiter = waiter.filter(|_| qos != QoS::AtMostOnce);
        let waiter = match message.source {
            _ if !self.groups.tracked.is_on => RecordWaiter::Plain(waiter),
            PublishSource::Connection(slot, _) => RecordWaiter::Tracked(TrackedRecord {
                waiter,
                publisher: Some(self.connections.reference(slot)),
                epoch: self
                    .connections
                    .get(slot)
                    .map(|connection| connection.epoch),
            }),
            PublishSource::Api(..) | PublishSource::Node => RecordWaiter::Tracked(TrackedRecord {
                waiter,
                publisher: None,
                epoch: None,
            }),
        };
        let (actor, client_id, origin) = match message.source {
            PublishSource::Connection(slot, site) => {
                let key = self.connections.get(slot).map(|connection| &connection.key);
                let client_id = site.map(|site| &site.client_id);
                (
                    key.map(|key| key.principal.actor),
                    (client_id.or(key.map(|key| &key.client_id))).map_or("", |id| &id.0),
                    Origin {
                        site,
                        ..Origin::default()
                    },
                )
            }
            PublishSource::Api(actor, origin) => (Some(actor), "", origin),
            PublishSource::Node => (None, "", Origin::default()),
        };
        let (arrival, kind) = (self.cluster.message_time(now), origin.kind());
        let time = arrival.cluster;
        let mut record = SpoolRecord {
            time,
            wall: arrival.wall,
            key: 0,
            qos,
            is_retained: message.is_retained,
            topic: ["", ""],
            body: message.body,
        };
        let (appends, requests) = (&mut self.groups.appends, &mut self.outbox.requests);
        let (blocks_before, bytes_before) = (appends.blocks(), appends.round_bytes);
        let (mut count, mut large) = (0, BTreeMap::new());
        let (groups, catalog) = (&table.groups, &table.catalog);
        groups.find(&space, topic, catalog, |spool, group, name| {
            if kind == MessageKind::Expired {
                return;
            }
            if qos == QoS::AtMostOnce && group.connected == 0 {
                return self.counters.dropped(DropReason::NoSubscriber, 1);
            }
            if qos == QoS::AtMostOnce && table.holds(&space, spool) {
                return self.counters.dropped(DropReason::SpoolFull, 1);
            }
            if count == 0 {
                record.key = match message.source {
                    PublishSource::Connection(..) => SpoolRecord::key_of(topic, client_id),
                    _ => SpoolRecord::key_without_client(table.level, topic, origin.key()),
                };
            }
            count += 1;
            record.topic = name;
            if record.body.bytes() < BLOCK_BYTES {
                return appends.push(
                    (spool.partition(), time),
                    |out| record.encode(out),
                    waiter,
                    requests,
                );
            }
            // Groups share the memory of a large record.
            let block = large.entry(name).or_insert_with(|| record.to_block());
            appends.push_block(spool.partition(), block.clone(), waiter, requests);
        });
        // Streams share the memory of a large record, and so do integrations.
        let mut large = [None, None];
        let is_kept =
            !table.streams.is_empty() && table.integrations.find_stream(&space, topic).is_some();
        let provenance = is_kept.then(|| {
            self.streams.published += 1;
            let node = (table.me, table.incarnation);
            Provenance {
                bridge: origin.bridge,
                is_republished: table.integrations.republishes(&space, origin.bridge),
                ..Provenance::of_shard(node, self.settings.id, self.streams.published)
            }
        });
        let integrations = table.integrations.find(&space, topic, origin.bridge);
        for integration in integrations.filter(|one| one.takes_kind(kind)) {
            if qos == QoS::AtMostOnce && table.holds_for(integration) {
                self.counters.dropped(DropReason::SpoolFull, 1);
                continue;
            }
            count += 1;
            let mut record = IntegrationRecord {
                at: self.cluster.wall_clock.read(now),
                device: actor.and_then(Actor::device),
                username: actor
                    .filter(|_| table.level >= FeatureLevel::RELEASE_0_4)
                    .map_or("", |actor| catalog.username(actor)),
                client_id,
                topic,
                qos,
                is_retained: message.is_retained,
                body: message.body,
                event: None,
                failure: None,
                assigned_key: None,
                provenance,
                arrival: None,
            }
            .arrived(arrival, kind, origin.site);
            if !matches!(message.source, PublishSource::Connection(..)) {
                record = record.or_keyed_by(table.level, origin.key());
                record = origin
                    .original
                    .map_or(record, |original| original.apply_to(record, arrival));
            }
            let (spool, partition) = (integration.spool, integration.spool.partition());
            if message.body.bytes() < BLOCK_BYTES {
                appends.push(
                    (partition, time),
                    |out| record.encode_for(spool, out),
                    waiter,
                    requests,
                );
            } else {
                let block = large[usize::from(spool.is_of_stream())]
                    .get_or_insert_with(|| record.to_block_for(spool, time));
                appends.push_block(partition, block.clone(), waiter, requests);
            }
        }
        if count > 0 {
            let blocks = appends.blocks() - blocks_before;
            let bytes = appends.round_bytes - bytes_before;
            self.spend_credit_on(blocks, bytes);
        }
        if let (RecordWaiter::Tracked(record), 1..) = (waiter, count) {
            self.groups.tracked.add(record, count);
        }
        count
    }

    /// Sends the open blocks to control. Whatever else goes into the log and must follow them calls this first.
    #[inline]
    pub(in crate::shard) fn flush_appends(&mut self) {
        let appends = &mut self.groups.appends;
        while let Some((&partition, _)) = appends.open.first_key_value() {
            self.outbox.requests.extend(appends.close(partition));
        }
    }

    pub(in crate::shard) fn finish_appends(&mut self, now: Moment) {
        self.flush_appends();
        if std::mem::take(&mut self.groups.appends.round_bytes) >= ROUND_BYTES {
            self.resume_link_waiters(now);
        }
    }

    pub(in crate::shard) fn handle_append_result(
        &mut self,
        now: Moment,
        id: RequestId,
        outcome: Outcome,
    ) {
        let Some(waiters) = self.groups.appends.unanswered.remove(id.0) else {
            return;
        };
        let is_refused = matches!(outcome, Outcome::Refused(_));
        if is_refused {
            let dropped = waiters.unconfirmed.into();
            self.counters.dropped(DropReason::SpoolFull, dropped);
        }
        for waiter in waiters.confirmed {
            self.answer_waiter(now, waiter, outcome);
        }
        for record in waiters.tracked.into_iter().flatten() {
            self.answer_tracked(now, record, outcome);
        }
    }

    pub(in crate::shard) fn handle_append_part_result(
        &mut self,
        now: Moment,
        id: RequestId,
        outcome: Outcome,
        records: &[u32],
    ) {
        let unanswered = &mut self.groups.appends.unanswered;
        let Some(waiters) = unanswered.get_mut(id.0) else {
            return;
        };
        let answered = records
            .iter()
            .filter_map(|index| waiters.tracked.get_mut(*index as usize)?.take());
        let answered: Vec<TrackedRecord> = answered.collect();
        waiters.answered += answered.len();
        if waiters.answered == waiters.tracked.len() {
            unanswered.remove(id.0);
        }
        for record in answered {
            self.answer_tracked(now, record, outcome);
        }
    }

    #[inline]
    pub(super) fn answer_waiter(&mut self, now: Moment, waiter: AppendWaiter, outcome: Outcome) {
        match (waiter, outcome) {
            (_, Outcome::Refused(_)) => self.refuse_waiter(now, waiter, outcome),
            (AppendWaiter::Confirmation(key), _) => {
                let requester = self.confirmations.confirm_append(key);
                self.notify(now, requester);
            }
            (AppendWaiter::Request(_), _) => {}
        }
    }

    #[cold]
    fn refuse_waiter(&mut self, now: Moment, waiter: AppendWaiter, outcome: Outcome) {
        let answered = self.outbox.published.len();
        match waiter {
            AppendWaiter::Confirmation(key) => self.handle_enqueue_result(now, key, outcome),
            AppendWaiter::Request(id) => self.handle_publish_result(now, id, outcome),
        }
        // A message of the API was admitted, so other receivers may have it. A refusal would say that nobody has.
        self.mark_outcomes_unknown(answered);
    }
}
