//! Runs the stream readers of a shard in turns, and ends those that would miss a message.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{
    protocol::{codec::ReasonCode, reason::CloseReason},
    shard::{
        Shard,
        connection::{Flag, Phase},
        streams::{
            ReaderId,
            reader::{Output, TurnEnd},
        },
    },
    state::{
        spools::{ChunkInfo, Partition, SpoolId},
        streams::Stream,
    },
    time::Moment,
};

/// In records. A round then takes about a millisecond, after which live traffic is served again.
const ROUND_BUDGET: usize = 4_096;
const TURN_BUDGET: usize = 512;
/// How many readers get a loaded chunk in one round; each seeks its record in it.
const CHUNKS_PER_ROUND: usize = 4;
/// The readers of a node divide this among them, for the parts of chunks that they hold.
const NODE_BYTES: usize = 64 * 1024 * 1024;
const MIN_SHARE: usize = 64 * 1024;
/// A connection is closed after so long without an acknowledgement, or after [`MAX_CLOSE_WAIT`] in any case.
const CLOSE_WAIT: Duration = Duration::from_secs(5);
const MAX_CLOSE_WAIT: Duration = Duration::from_secs(60);

/// A DISCONNECT that waits for the client's acknowledgements. One that came after the close would reset the connection, and the
/// client would lose what it has not read, including the reason.
#[derive(Debug)]
pub(super) struct PendingClose {
    since: Moment,
    reason: (ReasonCode, String),
}

impl Shard {
    pub(in crate::shard) fn handle_stream_changed(
        &mut self,
        spool: SpoolId,
        state: Option<(Arc<Stream>, Arc<Partition>)>,
    ) {
        let streams = &mut self.streams;
        let Some(watched) = streams.watched.get_mut(&spool) else {
            return;
        };
        for id in &watched.readers {
            let Some(reader) = streams.readers.get_mut(id) else {
                continue;
            };
            // Stalled readers too: an old copy would keep dropped files.
            if let Some((cursor, (_, partition))) = reader.cursor.as_mut().zip(state.as_ref()) {
                cursor.records.partition = Arc::clone(partition);
                if !cursor.is_at_end {
                    continue;
                }
            }
            reader.wake(*id, &mut streams.due);
        }
        watched.state = state;
    }

    pub(in crate::shard) fn handle_stream_chunk(&mut self, info: &ChunkInfo, data: Option<Bytes>) {
        self.streams.files.handle_read(info, data);
    }

    #[inline(never)]
    pub(in crate::shard) fn run_stream_readers(&mut self, now: Moment) {
        let streams = &mut self.streams;
        if streams.retry_at.take_if(|at| *at <= now).is_some() {
            for (id, reader) in &mut streams.readers {
                reader.wake(*id, &mut streams.due);
            }
        }
        let share = (NODE_BYTES / streams.node.count().max(1)).max(MIN_SHARE);
        let loaded = std::iter::from_fn(|| streams.files.poll_loaded());
        for (id, info, data) in loaded.take(CHUNKS_PER_ROUND) {
            if let Some(reader) = streams.readers.get_mut(&id)
                && let Some(cursor) = &mut reader.cursor
            {
                cursor.records.handle_chunk(now, &info, data, share);
                reader.wake(id, &mut streams.due);
            }
        }
        let mut budget = ROUND_BUDGET;
        while budget > 0
            && let Some(id) = self.streams.due.pop_front()
        {
            let mut left = TURN_BUDGET;
            self.run_reader(now, id, &mut left);
            budget = budget.saturating_sub(1 + TURN_BUDGET - left);
        }
        let (readers, files) = (&self.streams.readers, &mut self.streams.files);
        let read = files.poll_read(|id| readers.contains_key(id));
        self.outbox.chunk_reads.extend(read);
    }

    fn run_reader(&mut self, now: Moment, id: ReaderId, budget: &mut usize) {
        let (slot, streams) = (id.0, &mut self.streams);
        let Some((reader, connection)) =
            (streams.readers.get_mut(&id)).zip(self.connections.get_mut(slot))
        else {
            return;
        };
        reader.is_due = false;
        if connection.phase != Phase::Live || connection.has(Flag::TakenOver) {
            return;
        }
        if streams.closing.contains_key(&slot) {
            return self.close_if_due(now, slot);
        }
        let watched = streams.watched.get(&reader.spool);
        let Some((stream, _)) = watched.and_then(|watched| watched.state.as_ref()) else {
            let text = "the stream was deleted".to_owned();
            return self.close_reader(now, slot, ReasonCode::ADMINISTRATIVE_ACTION, text);
        };
        let (was_idle, space) = (connection.outbound.is_idle(), connection.space_id());
        let mut output = Output {
            key: &connection.key,
            permissions: self.access.permissions(slot),
            outbound: &mut connection.outbound,
            pool: &mut self.buffers,
            published: [0; 2],
        };
        let end = reader.take_turn(now, stream, &mut output, budget);
        let published = output.published;
        streams.turn += 1;
        if published != [0; 2] {
            reader.last_sent = streams.turn;
        }
        if end == TurnEnd::BudgetSpent {
            reader.wake(id, &mut streams.due);
        }
        if let Some(cursor) = &mut reader.cursor {
            if let Some(chunk) = cursor.records.poll_chunk() {
                let catalog = self.cluster.catalog();
                let tenant = catalog.and_then(|all| all.folder(all.get(&space.id())?));
                streams.files.add(tenant, chunk, id);
            }
            let retry_at = cursor.records.retry_at(now);
            streams.retry_by(retry_at);
        }
        if published != [0; 2] {
            for (qos, messages) in published.into_iter().enumerate() {
                self.counters.delivered(qos, messages);
            }
            self.subscriptions
                .count_sent(connection.space, published.iter().sum());
            self.outbox.mark_dirty(slot, connection);
            self.handle_new_output(now, slot, was_idle);
        }
        self.end_turn(now, slot, end);
    }

    fn end_turn(&mut self, now: Moment, slot: u32, end: TurnEnd) {
        match end {
            TurnEnd::Waits | TurnEnd::BudgetSpent => {}
            TurnEnd::Gap(offset) => {
                let text = format!(
                    "the stream dropped messages from offset {offset} before they were read"
                );
                self.close_reader(now, slot, ReasonCode::IMPLEMENTATION_SPECIFIC, text);
            }
            TurnEnd::TooLarge(offset) => {
                let text =
                    format!("the message at offset {offset} exceeds the Maximum Packet Size");
                self.close_reader(now, slot, ReasonCode::PACKET_TOO_LARGE, text);
            }
        }
    }

    fn close_reader(&mut self, now: Moment, slot: u32, code: ReasonCode, text: String) {
        let (since, reason) = (now, (code, text));
        let pending = PendingClose { since, reason };
        self.streams.closing.insert(slot, pending);
        self.close_if_due(now, slot);
    }

    fn close_if_due(&mut self, now: Moment, slot: u32) {
        let pending = self.streams.closing.get(&slot);
        let Some((pending, connection)) = pending.zip(self.connections.get_mut(slot)) else {
            return;
        };
        let idle_until = pending.since.max(connection.last_progress) + CLOSE_WAIT;
        let deadline = idle_until.min(pending.since + MAX_CLOSE_WAIT);
        if now < deadline && !connection.outbound.is_acknowledged() {
            return self.streams.retry_by(Some(deadline));
        }
        if let Some(mqtt5) = connection.outbound.writer.mqtt5() {
            mqtt5.close_reason = Some(Box::new(pending.reason.clone()));
        }
        self.close(now, slot, CloseReason::StreamGap);
    }
}
