//! One subscription's position in a stream, and how its records become PUBLISH packets.

use std::{collections::VecDeque, io::Write, sync::Arc};

use bytes::Bytes;

use crate::{
    ids::SessionKey,
    limits::COPY_BYTES,
    protocol::{
        body::BodyRef,
        codec::{PropertyId, QoS, SubscriptionOptions},
        stream_position::StreamPosition,
        topic::TopicFilter,
    },
    session::{Outbound, OutgoingPublish, Pool},
    shard::streams::{ReaderId, ReaderPermit},
    state::{
        catalog::{Permissions, RuleAction},
        integrations::IntegrationRecord,
        spools::{Partition, SpoolId, SpoolReader},
        streams::Stream,
    },
    time::{Moment, WallTime},
};

/// A record costs one unit of a turn, and one more for so many bytes.
const BYTES_PER_UNIT: usize = 512;

#[derive(Debug)]
pub(super) struct Reader {
    pub(super) spool: SpoolId,
    pub(super) asked: TopicFilter,
    /// Canonical, and narrowed to the rights of its device or registry.
    pub(super) filters: Vec<TopicFilter>,
    pub(super) start: StreamPosition,
    pub(super) qos: QoS,
    pub(super) options: SubscriptionOptions,
    /// `None` before its SUBACK.
    pub(super) cursor: Option<Cursor>,
    pub(super) is_due: bool,
    /// The number of the last turn in which it sent something.
    pub(super) last_sent: u64,
    pub(super) _permit: ReaderPermit,
}

#[derive(Debug)]
pub(super) struct Cursor {
    pub(super) records: SpoolReader,
    /// The offset that has to come next. `None` until a start at the oldest record has found one.
    next: Option<u64>,
    /// Records are skipped until one has this time or a later one.
    from: Option<WallTime>,
    /// Whether only new records can let it go on.
    pub(super) is_at_end: bool,
}

/// Why a turn has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TurnEnd {
    /// For the client, a file or new records.
    Waits,
    BudgetSpent,
    /// The stream has lost messages from this offset on.
    Gap(u64),
    /// The message with this offset exceeds the client's Maximum Packet Size.
    TooLarge(u64),
}

/// The connection that a turn writes to.
pub(super) struct Output<'a> {
    pub(super) key: &'a SessionKey,
    pub(super) permissions: Option<&'a Permissions>,
    pub(super) outbound: &'a mut Outbound,
    pub(super) pool: &'a mut Pool,
    /// By QoS.
    pub(super) published: [u64; 2],
}

impl Cursor {
    /// `None` for an offset beyond the end.
    pub(super) fn new(partition: &Arc<Partition>, start: StreamPosition) -> Option<Self> {
        let end = partition.next_offset();
        let (next, from) = match start {
            StreamPosition::Earliest => (None, None),
            StreamPosition::Latest => (Some(end), None),
            StreamPosition::Offset(offset) if offset > end => return None,
            StreamPosition::Offset(offset) => (Some(partition.next_pending(offset)), None),
            StreamPosition::Time(time) => (Some(partition.first_since(time)), Some(time)),
        };
        let mut records = SpoolReader::new(Arc::clone(partition));
        records.rewind_to(next.unwrap_or(0));
        Some(Self {
            records,
            next,
            from,
            is_at_end: false,
        })
    }

    /// The offset from which on messages before `found` are gone, if any are.
    fn gap_before(&self, stream: &Stream, found: u64) -> Option<u64> {
        let is_gap = |next: &u64| {
            *next != found && stream.missing(&self.records.partition, *next..found) > 0
        };
        self.next.filter(is_gap)
    }

    /// It has no record now.
    fn pause(&mut self, stream: &Stream) -> TurnEnd {
        let found = self.records.partition.next_pending(self.next.unwrap_or(0));
        if let Some(offset) = self.gap_before(stream, found) {
            return TurnEnd::Gap(offset);
        }
        self.is_at_end = self.records.is_at_end();
        if self.is_at_end {
            (self.next, self.from) = (Some(self.records.partition.next_offset()), None);
        }
        TurnEnd::Waits
    }
}

impl Reader {
    pub(super) fn wake(&mut self, id: ReaderId, due: &mut VecDeque<ReaderId>) {
        if self.cursor.is_some() && !std::mem::replace(&mut self.is_due, true) {
            due.push_back(id);
        }
    }

    /// Writes records as far as the client's buffer and send window have room.
    pub(super) fn take_turn(
        &mut self,
        now: Moment,
        stream: &Stream,
        output: &mut Output<'_>,
        budget: &mut usize,
    ) -> TurnEnd {
        let Some(cursor) = &mut self.cursor else {
            return TurnEnd::Waits;
        };
        cursor.is_at_end = false;
        let mut properties = Vec::new();
        while *budget > 0 {
            if !output.outbound.prepare_shared(self.qos, None) {
                return TurnEnd::Waits;
            }
            let Some((offset, bytes)) = cursor.records.read(now) else {
                return cursor.pause(stream);
            };
            *budget = budget.saturating_sub(1 + bytes.len() / BYTES_PER_UNIT);
            if let Some(first) = cursor.gap_before(stream, offset) {
                return TurnEnd::Gap(first);
            }
            let bytes = Bytes::from(bytes);
            let Some(record) = IntegrationRecord::decode_from_stream(&bytes) else {
                return TurnEnd::Gap(offset);
            };
            cursor.next = Some(offset + 1);
            if cursor.from.is_some_and(|from| record.at < from) {
                continue;
            }
            cursor.from = None;
            let is_own = self.options.no_local && *output.key.client_id.0 == *record.client_id;
            let matches = self.filters.iter().any(|one| one.matches(record.topic));
            if is_own || !matches || !output.may_read(record.topic) {
                continue;
            }
            properties.clear();
            if output.outbound.writer.is_mqtt5() {
                properties.extend_from_slice(record.body.properties);
                push_number(
                    &mut properties,
                    "ts",
                    record.at.0.max(0).cast_unsigned() / 1_000,
                );
                push_number(&mut properties, "offset", offset);
            }
            let terms = (self.qos, self.options);
            if !output.write(&record, (&bytes, &properties), terms) {
                return TurnEnd::TooLarge(offset);
            }
        }
        TurnEnd::BudgetSpent
    }
}

impl Output<'_> {
    fn may_read(&self, topic: &str) -> bool {
        match self.permissions {
            Some(rules) => rules.allows(RuleAction::Read, topic),
            None => !self.key.principal.is_user(),
        }
    }

    /// `record` borrows from `bytes`. Returns whether it fits into a packet.
    fn write(
        &mut self,
        record: &IntegrationRecord<'_>,
        (bytes, properties): (&Bytes, &[u8]),
        (granted, options): (QoS, SubscriptionOptions),
    ) -> bool {
        let (payload, subscription_id) = (record.body.payload, options.id.map(u32::from));
        let message = OutgoingPublish {
            topic: ["", record.topic],
            body: BodyRef {
                payload,
                properties,
                expiry: None,
            },
            qos: record.qos.min(granted),
            retain: false,
            dup: false,
            subscription_ids: subscription_id.as_slice(),
        };
        let large = match payload.len() > COPY_BYTES {
            true => bytes.slice_ref(payload),
            false => Bytes::new(),
        };
        let Some(id) = self.outbound.write_shared(&message, &large, self.pool) else {
            return false;
        };
        self.published[usize::from(id.is_some())] += 1;
        true
    }
}

/// Appends a User Property. Its name and value are shorter than 256 bytes.
fn push_number(out: &mut Vec<u8>, name: &str, number: u64) {
    out.extend_from_slice(&[PropertyId::UserProperty as u8, 0, name.len() as u8]);
    out.extend_from_slice(name.as_bytes());
    let digits = number.checked_ilog10().unwrap_or(0) + 1;
    out.extend_from_slice(&[0, digits as u8]);
    // Writing to a vector does not fail.
    let _ = write!(out, "{number}");
}
