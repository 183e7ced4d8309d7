//! Runs the stream readers of a shard in turns.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    access::StreamFilter,
    protocol::{codec::ReasonCode, reason::DropReason},
    shard::{
        Shard,
        connection::{Flag, Phase},
        streams::{
            ReaderId,
            history_window::HistoryWindow,
            reader::{OUTPUT_BYTES, Output, TurnEnd},
            reader_rules::Verdict,
        },
    },
    state::{
        spools::{ChunkInfo, Partition, SpoolId},
        streams::{StoredPositions, Stream},
    },
    time::Moment,
};

/// In small records that few rules decide. A round then takes about a millisecond, after which live traffic is served again.
const ROUND_BUDGET: usize = 4_096;
const TURN_BUDGET: usize = 512;

impl Shard {
    pub(in crate::shard) fn handle_stream_changed(
        &mut self,
        now: Moment,
        spool: SpoolId,
        state: Option<(Arc<Stream>, Arc<Partition>)>,
        positions: StoredPositions,
    ) {
        let streams = &mut self.streams;
        let Some(watched) = streams.watched.get_mut(&spool) else {
            return;
        };
        for id in &watched.readers {
            let Some(reader) = streams.readers.get_mut(id) else {
                continue;
            };
            if let Some((cursor, (_, partition))) = reader.cursor.as_mut().zip(state.as_ref()) {
                cursor.handle_change(partition);
                if !cursor.is_at_end {
                    continue;
                }
            }
            reader.wake(*id, &mut streams.due);
        }
        watched.state = state;
        if !watched.positions.ptr_eq(&positions) {
            watched.positions = positions;
            self.follow_positions(now, spool);
        }
    }

    pub(in crate::shard) fn handle_stream_piece(
        &mut self,
        now: Moment,
        info: &ChunkInfo,
        data: Option<&Bytes>,
    ) {
        let streams = &mut self.streams;
        let watched = streams.watched.get(&info.partition.spool);
        for id in streams.files.handle_read(info) {
            if let Some(reader) = streams.readers.get_mut(&id)
                && let Some(cursor) = &mut reader.cursor
                && let Some((_, partition)) = watched.and_then(|watched| watched.state.as_ref())
            {
                cursor.handle_piece(now, partition, info.first, data.cloned());
                reader.wake(id, &mut streams.due);
            }
        }
    }

    #[inline(never)]
    pub(in crate::shard) fn run_stream_readers(&mut self, now: Moment) {
        while let Some(slot) = self.streams.woken.pop_first() {
            self.wake_readers_of(slot);
        }
        let streams = &mut self.streams;
        if streams.retry_at.take_if(|at| *at <= now).is_some() {
            for (id, reader) in &mut streams.readers {
                reader.wake(*id, &mut streams.due);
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
        if self.streams.report_at.take_if(|at| *at <= now).is_some() {
            self.report_positions(Vec::from_iter(self.streams.readers.keys().copied()));
        }
        let (readers, files) = (&mut self.streams.readers, &mut self.streams.files);
        // Another reader may have filled the buffer meanwhile. This one asks again when that has room.
        let read = files.poll_read(|id| {
            let cursor = readers
                .get_mut(id)
                .and_then(|reader| reader.cursor.as_mut());
            let can_write = self
                .connections
                .get(id.0)
                .is_some_and(|one| one.outbound.writer.len() < OUTPUT_BYTES);
            cursor.is_some_and(|cursor| {
                if !can_write {
                    cursor.cancel_read();
                }
                can_write
            })
        });
        self.outbox.chunk_reads.extend(read);
    }

    /// The first reader of a connection may take its whole window, so the one that has waited the longest goes first.
    fn wake_readers_of(&mut self, slot: u32) {
        let streams = &mut self.streams;
        if let Some((window, connection)) = streams
            .windows
            .get_mut(&slot)
            .zip(self.connections.get(slot))
        {
            let mut filters = connection
                .subscriptions
                .iter()
                .map(|one| one.asked.as_str());
            window.has_live_subscriptions =
                filters.any(|asked| StreamFilter::parse(asked).is_none());
        }
        let own = streams.readers.range_mut((slot, 0)..=(slot, u64::MAX));
        let mut waiting = Vec::from_iter(own.filter(|(_, reader)| !reader.is_due));
        waiting.sort_by_key(|(_, reader)| reader.last_sent);
        for (id, reader) in waiting {
            reader.wake(*id, &mut streams.due);
        }
    }

    fn run_reader(&mut self, now: Moment, id: ReaderId, budget: &mut usize) {
        let (slot, streams, catalog) = (id.0, &mut self.streams, self.cluster.catalog());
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
        let Some((stream, partition)) = watched.and_then(|watched| watched.state.as_ref()) else {
            let text = "the stream was deleted".to_owned();
            return self.close_reader(now, id, ReasonCode::ADMINISTRATIVE_ACTION, text);
        };
        let (was_idle, principal) = (connection.outbound.is_idle(), connection.key.principal);
        let mut output = Output {
            key: &connection.key,
            username: (catalog.filter(|_| reader.options.no_local))
                .map_or("", |all| all.username(principal.actor)),
            outbound: &mut connection.outbound,
            window: streams.windows.entry(slot).or_default(),
            pool: &mut self.buffers,
            published: 0,
            at_qos_1: 0,
            missed: None,
        };
        let end = reader.take_turn((now, id.1), (stream, partition), &mut output, budget);
        let is_stalled = end != TurnEnd::BudgetSpent && output.window.is_stalled(now);
        let Output {
            published,
            at_qos_1,
            missed,
            ..
        } = output;
        streams.turn += 1;
        if end == TurnEnd::BudgetSpent {
            reader.wake(id, &mut streams.due);
        }
        let (Some(cursor), is_stored) = (&mut reader.cursor, reader.report.is_some()) else {
            return;
        };
        if is_stalled || cursor.holds_large_record() {
            cursor.release();
        }
        if let Some(piece) = cursor.poll_piece() {
            let tenant = catalog.and_then(|all| all.folder(all.get(&principal.space.id())?));
            streams.files.add(tenant, piece, id);
        }
        let (offset, retry_at) = (cursor.next, cursor.retry_at(now));
        if published > 0 {
            reader.last_sent = streams.turn;
            self.counters.delivered(0, published - at_qos_1);
            self.counters.delivered(1, at_qos_1);
            self.subscriptions.count_sent(connection.space, published);
            self.outbox.mark_dirty(slot, connection);
            self.handle_new_output(now, slot, was_idle);
        }
        self.streams.retry_by(retry_at);
        if is_stored {
            self.streams.schedule_report(now);
        }
        if let Some(missed) = missed {
            self.count_denied(id, missed);
        }
        self.end_turn(now, id, offset, end);
    }

    fn count_denied(&mut self, id: ReaderId, (first, count): (u64, u64)) {
        self.counters.dropped(DropReason::NotAuthorized, count);
        let reader = self.streams.readers.get_mut(&id);
        if let Some(report) = reader.and_then(|reader| reader.report.as_mut()) {
            report.missed += count;
        }
        if self.is_news(id, Verdict::Missed) {
            let text = format!(
                "from offset {first} on, it skips messages that an edit of its rules denies"
            );
            self.note_reader(id, true, text);
        }
    }

    /// `offset` is the reader's next one.
    fn end_turn(&mut self, now: Moment, id: ReaderId, offset: u64, end: TurnEnd) {
        match end {
            TurnEnd::Waits | TurnEnd::BudgetSpent => {}
            TurnEnd::WindowIsFull => self.streams.retry_by(Some(HistoryWindow::next_growth(now))),
            TurnEnd::Denied(until) => {
                self.streams.retry_by(Some(until));
                if self.is_news(id, Verdict::WaitsUntil(until)) {
                    let text =
                        format!("waits at offset {offset}, which an edit of its rules denies");
                    self.note_reader(id, false, text);
                }
            }
            TurnEnd::Gap => {
                let text = format!(
                    "the stream dropped messages from offset {offset} before they were read"
                );
                self.close_reader(now, id, ReasonCode::IMPLEMENTATION_SPECIFIC, text);
            }
            TurnEnd::TooLarge => {
                let text =
                    format!("the message at offset {offset} exceeds the Maximum Packet Size");
                self.close_reader(now, id, ReasonCode::PACKET_TOO_LARGE, text);
            }
        }
    }

    fn is_news(&mut self, id: ReaderId, verdict: Verdict) -> bool {
        let reader = self.streams.readers.get_mut(&id);
        reader.is_some_and(|reader| std::mem::replace(&mut reader.noted, verdict) != verdict)
    }
}
