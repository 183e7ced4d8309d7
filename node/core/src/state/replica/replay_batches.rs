//! Reads the next batch of a replay, for the node that forwards the integration.

use crate::{
    ids::LogPosition,
    state::{
        data_groups::Relayed,
        integrations::{Integration, IntegrationRecord, Provenance},
        replica::Replica,
        spools::{Block, ChunkReadError, SpoolBacklog, SpoolId},
        streams::{Replay, ReplayBatch, ScanOptions},
    },
    time::ClusterTime,
};

/// Of the records of a batch, unless it has a single one. A larger entry would hold up Raft's heartbeats.
const BATCH_BYTES: u64 = 256 * 1024;
const BATCH_RECORDS: u32 = 2_048;
/// A batch may be empty after so many bytes of the stream, so that progress shows and is kept.
const SCAN_BYTES: usize = 8 * 1024 * 1024;
/// A replay waits while the backlog has this many messages, since live ones wait behind them.
const BACKLOG_MESSAGES: u64 = 4_096;
/// What a dead letter has at most beside its message: the error, and a block of its own.
const DEAD_LETTER_BYTES: u64 = 680;
/// With room for the largest message as a dead letter, a replay is not blocked.
const AMPLE_ROOM: u64 = 40 * 1024 * 1024;

impl Replica {
    /// `None` without a running replay, while the backlog has to drain, or while it is [blocked](Self::is_replay_blocked). Blocks while it reads files.
    ///
    /// # Errors
    /// [`ChunkReadError`]: a file of the stream is missing or damaged.
    pub fn next_replay_batch(&self, spool: SpoolId) -> Result<Option<ReplayBatch>, ChunkReadError> {
        let replay = self.streams.replay(spool).filter(|one| one.is_running());
        let (Some(replay), Some(integration), Some(backlog)) = (
            replay,
            self.integrations.of_spool(spool),
            self.spools.partition(spool.partition()),
        ) else {
            return Ok(None);
        };
        let (Some(stream), Some(source)) = (
            self.streams.get(replay.stream),
            self.spools.partition(replay.stream.partition()),
        ) else {
            return Ok(None);
        };
        let (limits, waiting) = (
            backlog.limits(self.spools.limits()),
            self.backlog_with_relayed(spool),
        );
        let enough = BACKLOG_MESSAGES.max(2 * u64::from(integration.settings.batch_size));
        if waiting.messages >= enough
            || waiting.messages > 0 && waiting.bytes > limits.spool_bytes / 4
        {
            return Ok(None);
        }
        let max_bytes = limits.chunk_bytes().min(BATCH_BYTES);
        let room = self
            .dead_letter_room(spool)
            .saturating_sub(as_dead_letters(waiting.bytes, waiting.messages));
        // Otherwise a message that is larger than the room could never be replayed.
        let takes_one = waiting.messages + self.backlog(spool.dead_letters()).messages == 0;
        let details = self.streams.replay_details(spool);
        let options = ScanOptions {
            since: details.and_then(|details| details.since),
            is_descending: false,
        };
        let (mut data, mut records) = (Vec::new(), 0);
        let end = replay
            .range
            .scan_with(source, options, SCAN_BYTES, |offset, record| {
                if !takes(integration, replay, &record) {
                    return true;
                }
                let start = data.len();
                replayed(integration, details.map(|_| replay.id), offset, record).encode(&mut data);
                let has_room = as_dead_letters(data.len() as u64, u64::from(records) + 1) <= room;
                let fits = match records {
                    0 => has_room || takes_one,
                    _ => has_room && data.len() as u64 <= max_bytes && records < BATCH_RECORDS,
                };
                match fits {
                    true => records += 1,
                    false => data.truncate(start),
                }
                fits
            })?;
        let offsets = replay.range.offsets.start..end;
        if offsets.is_empty() && !replay.range.offsets.is_empty() {
            return Ok(None);
        }
        let batch = ReplayBatch {
            backlog: spool,
            replay: replay.id,
            scanned: source.pending_in(std::slice::from_ref(&offsets)),
            missed: stream.missing(source, offsets.clone()),
            offsets,
            records: Block {
                data: data.into(),
                records,
                time: ClusterTime::default(),
            },
        };
        let fits = records == 0 || self.can_replay(spool, &[], &batch.records);
        Ok(fits.then_some(batch))
    }

    /// Whether a replay waits for an operator, because its next message could evict something as a dead letter. Reads a file if
    /// there is little room.
    pub fn is_replay_blocked(&self, spool: SpoolId) -> bool {
        self.streams.is_replaying(spool)
            && self.dead_letter_room(spool) < AMPLE_ROOM
            && self.backlog(spool.dead_letters()).messages > 0
            && self.backlog_with_relayed(spool).messages == 0
            && self.next_replay_batch(spool) == Ok(None)
    }

    /// A backlog with what its data groups have been sent since their last report.
    pub fn backlog_with_relayed(&self, spool: SpoolId) -> SpoolBacklog {
        let mut backlog = self.backlog(spool);
        for id in self.partitions_of(spool) {
            let group = self.data_groups.group_of(id).into_iter();
            for command in group.flat_map(|group| group.relay.iter_from(0)) {
                if let Relayed::Append(to, block) = command
                    && *to == id
                {
                    backlog.messages += u64::from(block.records);
                    backlog.bytes += block.data.len() as u64;
                }
            }
        }
        backlog
    }

    fn dead_letter_room(&self, spool: SpoolId) -> u64 {
        self.spools.room(spool.dead_letters().partition())
    }
}

/// The most room that messages need if all fail. They count twice, since the backlog frees only whole chunks.
fn as_dead_letters(bytes: u64, messages: u64) -> u64 {
    2 * bytes + DEAD_LETTER_BYTES * messages
}

/// As live: a bridge does not get back what it has fetched, and republished messages are not republished.
fn takes(integration: &Integration, replay: &Replay, record: &IntegrationRecord<'_>) -> bool {
    let would_loop = record.provenance.is_some_and(|origin| {
        origin.bridge == Some(integration.spool)
            || origin.is_republished && integration.settings.target.republishes()
    });
    let mut filter = replay.filter.iter();
    !would_loop && integration.takes(record.topic) && filter.all(|one| one.matches(record.topic))
}

/// History must not replace the present retained messages of a broker. `replay` marks the copy.
fn replayed<'a>(
    integration: &Integration,
    replay: Option<LogPosition>,
    offset: u64,
    record: IntegrationRecord<'a>,
) -> IntegrationRecord<'a> {
    let target = &integration.settings.target;
    let origin = record
        .provenance
        .or_else(|| replay.map(|id| Provenance::of_apply(SpoolId(id), offset)));
    IntegrationRecord {
        provenance: origin.map(|origin| Provenance { replay, ..origin }),
        is_retained: record.is_retained && !target.is_bridge() && !target.republishes(),
        ..record
    }
}
