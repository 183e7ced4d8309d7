//! Keeps the stored positions of a shard's readers (`resume:NAME`) up to date, and follows an operator's changes of them.

use std::time::Duration;

use crate::{
    cluster::shard_messages::ControlRequest,
    protocol::codec::ReasonCode,
    session::PendingFilter,
    shard::{
        Shard,
        client_activity::is_device,
        connection::{Connection, Flag},
        streams::{
            ReaderId, ShardStreams,
            cursor::Cursor,
            reader::{PositionReport, Reader, Start},
            reader_rules::UNDO_TIME,
            subscribe::START_IS_GONE,
        },
    },
    state::{
        replica::Command,
        spools::SpoolId,
        streams::{PositionUpdate, ReaderProgress, StoredPosition},
    },
    time::{ClusterTime, Moment},
};

/// Bounds what a failed node repeats. Each report is a log entry.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Reader {
    /// Continues at a stored position, after it has `missed` messages.
    pub(super) fn resume(
        &mut self,
        (now, time): (Moment, ClusterTime),
        position: &StoredPosition,
        missed: u64,
    ) {
        self.report = Some(PositionReport {
            version: position.version,
            offset: position.offset,
            rules: self.rules.hash,
            missed,
        });
        // Counted from the edit, or a client that connects briefly would wait forever.
        if let Some((at, end)) = position.rules_edited
            && (position.offset < end || time.since(at) < UNDO_TIME)
        {
            self.rules
                .add_unknown_edit(now + UNDO_TIME.saturating_sub(time.since(at)));
        }
    }

    fn update(&self, progress: Option<ReaderProgress>) -> Option<PositionUpdate> {
        let Start::Stored(key) = &self.start else {
            return None;
        };
        Some(PositionUpdate {
            stream: self.spool,
            key: key.clone(),
            is_per_client: self.is_per_client,
            rules: self.rules.hash,
            progress,
        })
    }
}

impl ShardStreams {
    /// A reader with a stored position may have moved.
    pub(super) fn schedule_report(&mut self, now: Moment) {
        self.report_at.get_or_insert(now + REPORT_INTERVAL);
    }

    fn poll_update(&mut self, id: ReaderId) -> Option<PositionUpdate> {
        let reader = self.readers.get_mut(&id)?;
        let (report, cursor) = (reader.report.as_mut()?, reader.cursor.as_ref()?);
        let unacknowledged = self
            .windows
            .get(&id.0)
            .and_then(|window| window.first_offset(id.1));
        let (offset, rules) = (unacknowledged.unwrap_or(cursor.next), reader.rules.hash);
        if (report.offset, report.rules, report.missed) == (offset, rules, 0) {
            return None;
        }
        (report.offset, report.rules) = (offset, rules);
        let (version, missed) = (report.version, std::mem::take(&mut report.missed));
        reader.update(Some(ReaderProgress {
            version,
            offset,
            missed,
        }))
    }
}

impl Shard {
    /// The command that creates the stored positions of a SUBSCRIBE, if it names any. A reader whose connection may have messages on
    /// their way to a stream gets one in any case: it follows them in the log, which a read index does not.
    pub(in crate::shard) fn open_positions(
        &self,
        now: Moment,
        slot: u32,
        asks: &[PendingFilter],
    ) -> Option<Command> {
        let update =
            |ask: &PendingFilter| self.streams.readers.get(&(slot, ask.reader?))?.update(None);
        let updates = Vec::from_iter(asks.iter().filter_map(update));
        // A device's flag is cleared each second.
        let may_have_published = |one: &Connection| one.has(Flag::Published) || is_device(one);
        let has_tail = |one: &Connection| one.paths.as_ref().is_some_and(|own| own.tail.is_some());
        let follows_appends = asks.iter().any(|ask| ask.reader.is_some())
            && (self.groups.appends.has_unanswered()
                || self.connections.get(slot).is_some_and(has_tail))
            && self.connections.get(slot).is_some_and(may_have_published)
            && self.cluster.has_level_10();
        (!updates.is_empty() || follows_appends).then(|| Command::UpdatePositions {
            at: self.cluster.wall_clock.read(now),
            time: self.cluster.clock.read(now),
            updates,
        })
    }

    pub(super) fn report_positions(&mut self, readers: impl IntoIterator<Item = ReaderId>) {
        let updates = Vec::from_iter(
            readers
                .into_iter()
                .filter_map(|id| self.streams.poll_update(id)),
        );
        if !updates.is_empty() {
            self.request(ControlRequest::UpdatePositions(updates));
        }
    }

    /// Moves the readers of a stream whose positions were set, and ends those whose positions were deleted.
    pub(super) fn follow_positions(&mut self, now: Moment, spool: SpoolId) {
        let streams = &mut self.streams;
        let Some(watched) = streams.watched.get(&spool) else {
            return;
        };
        let Some((stream, partition)) = &watched.state else {
            return;
        };
        let (mut deleted, mut gaps) = (Vec::new(), Vec::new());
        for id in &watched.readers {
            let Some(reader) = streams.readers.get_mut(id) else {
                continue;
            };
            let (Start::Stored(key), Some(report)) = (&reader.start, &mut reader.report) else {
                continue;
            };
            match watched.positions.get(key) {
                None => deleted.push(*id),
                Some(position) if position.version == report.version => {}
                Some(position) => {
                    reader.cursor = Cursor::at_stored(partition, position);
                    let next = (reader.cursor.as_ref()).map_or(position.offset, |one| one.next);
                    let missed = stream.missing(partition, position.offset..next);
                    (report.version, report.offset, report.missed) =
                        (position.version, position.offset, missed);
                    gaps.extend((missed > 0).then_some((*id, next)));
                    reader.wake(*id, &mut streams.due);
                    streams.windows.entry(id.0).or_default().disown(id.1);
                }
            }
        }
        for (id, next) in gaps {
            self.note_reader(
                id,
                true,
                format!("starts at offset {next}: {START_IS_GONE}"),
            );
        }
        for id in deleted {
            let text = "the stored position was deleted".to_owned();
            self.close_reader(now, id, ReasonCode::ADMINISTRATIVE_ACTION, text);
        }
    }
}
