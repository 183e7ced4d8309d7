//! Reads the next batch of a replay, for the node that forwards the integration.

use crate::{
    protocol::body::BodyRef,
    state::{
        integrations::{Integration, IntegrationRecord},
        replica::Replica,
        spools::{Block, ChunkReadError, SpoolId},
        streams::{Replay, ReplayBatch},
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

impl Replica {
    /// `None` without a running replay, or while the backlog has to drain. Blocks while it reads files.
    ///
    /// # Errors
    /// [`ChunkReadError`]: a file of the stream is missing or damaged.
    #[doc(hidden)]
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
        let (limits, waiting) = (backlog.limits(self.spools.limits()), self.backlog(spool));
        let enough = BACKLOG_MESSAGES.max(2 * u64::from(integration.settings.batch_size));
        if waiting.messages >= enough
            || waiting.messages > 0 && waiting.bytes > limits.spool_bytes / 4
        {
            return Ok(None);
        }
        let max_bytes = limits.chunk_bytes().min(BATCH_BYTES);
        let (mut data, mut records) = (Vec::new(), 0);
        let end = replay.range.scan(source, SCAN_BYTES, |_, record| {
            if !takes(integration, replay, &record) {
                return true;
            }
            let start = data.len();
            replayed(integration, record).encode(&mut data);
            let fits = data.len() as u64 <= max_bytes && records < BATCH_RECORDS;
            if !fits && records > 0 {
                data.truncate(start);
                return false;
            }
            records += 1;
            true
        })?;
        let offsets = replay.range.offsets.start..end;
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

/// History does not expire, and must not replace the present retained messages of a broker.
fn replayed<'a>(integration: &Integration, record: IntegrationRecord<'a>) -> IntegrationRecord<'a> {
    let target = &integration.settings.target;
    IntegrationRecord {
        is_retained: record.is_retained && !target.is_bridge() && !target.republishes(),
        body: BodyRef {
            expiry: None,
            ..record.body
        },
        ..record
    }
}
