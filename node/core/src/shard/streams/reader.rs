//! One subscription to a stream, and how its records become PUBLISH packets.

use std::{collections::VecDeque, io::Write};

use bytes::Bytes;

use crate::{
    ids::{LogPosition, SessionKey},
    limits::COPY_BYTES,
    protocol::{
        body::BodyRef,
        codec::{PacketId, PropertyId, QoS, SubscriptionOptions},
        stream_position::StreamPosition,
        topic::TopicFilter,
    },
    session::{Outbound, OutgoingPublish, Pool},
    shard::streams::{
        ReaderId,
        admission::ReaderPermit,
        cursor::{Cursor, NoRecord},
        history_window::HistoryWindow,
        reader_rules::{ReaderRules, Verdict},
    },
    state::{
        integrations::IntegrationRecord,
        spools::{Partition, SpoolId},
        streams::{PositionKey, Stream},
    },
    time::{Moment, WallTime},
};

/// A record costs one more unit of a turn for so many bytes.
const BYTES_PER_UNIT: usize = 512;
/// Readers write while the write buffer has less. It stays in memory while the client is stalled, and live messages wait behind it.
pub(super) const OUTPUT_BYTES: usize = 12 * 1024;

#[derive(Debug)]
pub(super) struct Reader {
    pub(super) spool: SpoolId,
    pub(super) asked: TopicFilter,

    pub(super) rules: ReaderRules,
    /// Its SUBSCRIBE would be refused now.
    pub(super) is_suspended: bool,
    /// What the connection log has last said of an edit of its rules.
    pub(super) noted: Verdict,
    pub(super) start: Start,
    /// At its SUBSCRIBE, its rules depended on the client ID.
    pub(super) is_per_client: bool,
    pub(super) qos: QoS,
    pub(super) options: SubscriptionOptions,
    /// `None` before its SUBACK.
    pub(super) cursor: Option<Cursor>,
    /// `None` before its SUBACK, and without a stored position.
    pub(super) report: Option<PositionReport>,
    pub(super) is_due: bool,
    /// The number of the last turn in which it sent something.
    pub(super) last_sent: u64,
    pub(super) _permit: ReaderPermit,
}

#[derive(Clone, Debug)]
pub(super) enum Start {
    At(StreamPosition),
    Last(u64),
    Stored(PositionKey),
}

/// What the log was last told of a reader.
#[derive(Debug)]
pub(super) struct PositionReport {
    pub(super) version: LogPosition,
    pub(super) offset: u64,
    pub(super) rules: u64,
    /// Not told yet.
    pub(super) missed: u64,
}

/// Why a turn has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TurnEnd {
    /// For the client, a file or new records.
    Waits,
    /// For an acknowledgement, or for the history window to grow.
    WindowIsFull,
    /// For an edit of its rules to be undone, until then.
    Denied(Moment),
    BudgetSpent,
    /// The stream has lost the next message.
    Gap,
    /// The next message exceeds the client's Maximum Packet Size.
    TooLarge,
}

/// The connection that a turn writes to, and what the turn did.
pub(super) struct Output<'a> {
    pub(super) key: &'a SessionKey,
    /// As records have it; empty unless it is a user.
    pub(super) username: &'a str,
    pub(super) outbound: &'a mut Outbound,
    pub(super) window: &'a mut HistoryWindow,
    pub(super) pool: &'a mut Pool,
    pub(super) published: u64,
    pub(super) at_qos_1: u64,
    /// The first offset that it skipped because of an edit of its rules, and how many.
    pub(super) missed: Option<(u64, u64)>,
}

impl Reader {
    pub(super) fn wake(&mut self, id: ReaderId, due: &mut VecDeque<ReaderId>) {
        if self.cursor.is_some() && !std::mem::replace(&mut self.is_due, true) {
            due.push_back(id);
        }
    }

    /// Writes records as far as the client's buffer and windows have room.
    pub(super) fn take_turn(
        &mut self,
        (now, number): (Moment, u64),
        (stream, partition): (&Stream, &Partition),
        output: &mut Output<'_>,
        budget: &mut usize,
    ) -> TurnEnd {
        let Some(cursor) = self.cursor.as_mut().filter(|_| !self.is_suspended) else {
            return TurnEnd::Waits;
        };
        cursor.is_at_end = false;
        self.rules
            .forget_passed_edits(now, cursor.next, partition.next_offset());
        let (mut properties, record_cost) = (Vec::new(), self.rules.record_cost());
        let send_window = output.outbound.unacked().window();
        while *budget > 0 {
            if output.outbound.writer.len() >= OUTPUT_BYTES {
                return TurnEnd::Waits;
            }
            if !output.outbound.prepare_shared(self.qos, None) {
                output.window.handle_full(now);
                return TurnEnd::Waits;
            }
            if self.qos != QoS::AtMostOnce && !output.window.has_room(now, send_window) {
                output.window.handle_full(now);
                return TurnEnd::WindowIsFull;
            }
            match cursor.find_record(now, stream, partition) {
                Ok(()) => {}
                Err(NoRecord::Waits) => return TurnEnd::Waits,
                Err(NoRecord::Gap) => return TurnEnd::Gap,
                Err(NoRecord::SkippedChunk) => {
                    *budget -= 1;
                    continue;
                }
            }
            let (offset, from, (data, bytes)) =
                (cursor.next, cursor.skips_before(), cursor.record());
            *budget = budget.saturating_sub(record_cost + bytes.len() / BYTES_PER_UNIT);
            let Some(record) = IntegrationRecord::decode_from_stream(bytes) else {
                return TurnEnd::Gap;
            };
            let is_wanted = from.is_none_or(|from| record.at >= from)
                && !(self.options.no_local && output.has_published(&record));
            match is_wanted.then(|| self.rules.judge(now, &stream.name, record.topic)) {
                None | Some(Verdict::NotItsOwn) => {}
                Some(Verdict::WaitsUntil(until)) => return TurnEnd::Denied(until),
                Some(Verdict::Missed) => output.missed.get_or_insert((offset, 0)).1 += 1,
                Some(Verdict::Allowed) => {
                    // A stored position moves only by acknowledgements.
                    let keeps_qos_0 = record.qos == QoS::AtMostOnce
                        && self.report.is_none()
                        && output.window.takes_qos_0();
                    let qos = if keeps_qos_0 { record.qos } else { self.qos };
                    match output.write(
                        &record,
                        (data, offset),
                        (qos, self.options),
                        &mut properties,
                    ) {
                        None => return TurnEnd::TooLarge,
                        Some(None) if qos == self.qos => {}
                        Some(None) => output.window.push_qos_0(),
                        Some(Some(id)) => output.window.push(now, id, number, offset),
                    }
                    output.published += 1;
                    output.at_qos_1 += u64::from(qos != QoS::AtMostOnce);
                }
            }
            let length = bytes.len();
            cursor.advance(length);
        }
        TurnEnd::BudgetSpent
    }
}

impl Output<'_> {
    /// A client ID is unique only within its login. A republished message keeps the publisher of its original.
    fn has_published(&self, record: &IntegrationRecord<'_>) -> bool {
        *self.key.client_id.0 == *record.client_id
            && self.username == record.username
            && self.key.principal.actor.device() == record.device
            && record
                .provenance
                .is_none_or(|origin| origin.bridge.is_none())
    }

    /// `record` borrows from `data`. Returns as [`Outbound::write_shared`] does.
    fn write(
        &mut self,
        record: &IntegrationRecord<'_>,
        (data, offset): (&Bytes, u64),
        (qos, options): (QoS, SubscriptionOptions),
        properties: &mut Vec<u8>,
    ) -> Option<Option<PacketId>> {
        properties.clear();
        if self.outbound.writer.is_mqtt5() {
            properties.extend_from_slice(record.body.properties);
            let micros = |time: WallTime| time.0.max(0).cast_unsigned() / 1_000;
            if record.received_at() != record.at {
                push_number(properties, "received_at", micros(record.received_at()));
            }
            push_number(properties, "ts", micros(record.at));
            push_number(properties, "offset", offset);
        }
        let (payload, subscription_id) = (record.body.payload, options.id.map(u32::from));
        let message = OutgoingPublish {
            topic: ["", record.topic],
            body: BodyRef {
                payload,
                properties,
                expiry: None,
            },
            qos,
            retain: false,
            dup: false,
            subscription_ids: subscription_id.as_slice(),
        };
        let large = match payload.len() > COPY_BYTES {
            true => data.slice_ref(payload),
            false => Bytes::new(),
        };
        self.outbound.write_shared(&message, &large, self.pool)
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
