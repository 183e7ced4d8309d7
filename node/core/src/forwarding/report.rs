//! Collects what the log has not been told yet: progress, dead letters and the target's health.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use crate::{
    forwarding::{Expired, Message},
    ids::{Incarnation, LogPosition},
    state::{
        integrations::{Failure, ForwardingReport, Health, IntegrationRecord},
        spools::{Block, SpoolId},
        streams::ReplayCounts,
    },
    time::{ClusterTime, Moment, WallTime},
};

/// Between two reports, unless the window needs one. Each is a log entry that all nodes sync.
const PROGRESS_PAUSE: Duration = Duration::from_millis(100);
/// The same if only the health has changed.
const HEALTH_PAUSE: Duration = Duration::from_secs(1);
/// An error may quote the target, and is stored with each dead letter.
const ERROR_BYTES: usize = 512;

#[derive(Debug)]
pub(super) struct Reports {
    done: Vec<u64>,
    dead_letters: Vec<u8>,
    dead_count: u32,
    health: Health,
    reported_health: Health,
    /// Messages and bytes of the report that the log has not applied yet. There is one at a time.
    committing: Option<(usize, usize)>,
    last_sent: Option<Moment>,
    /// See [`super::Assignment::counts_replays`].
    pub(super) counts_replays: bool,
    /// Of the newest replay that has messages among `done`.
    pub(super) replayed: Option<(LogPosition, ReplayCounts)>,
    /// By offset: the expired messages that are not done yet.
    pub(super) expiring: BTreeMap<u64, Expired>,
    /// How many of `done` have expired, and those of them that were not sent.
    expired: (u64, Vec<u64>),
}

impl Reports {
    pub(super) fn new(health: Health) -> Self {
        Self {
            done: Vec::new(),
            dead_letters: Vec::new(),
            dead_count: 0,
            reported_health: health.clone(),
            health,
            committing: None,
            last_sent: None,
            counts_replays: false,
            replayed: None,
            expiring: BTreeMap::new(),
            expired: (0, Vec::new()),
        }
    }

    /// Messages that a failover would repeat, and the bytes of their dead letters.
    pub(super) fn uncommitted(&self) -> (usize, usize) {
        let (messages, bytes) = self.committing.unwrap_or_default();
        (messages + self.done.len(), bytes + self.dead_letters.len())
    }

    pub(super) fn add_done(&mut self, message: &Message) {
        self.done.push(message.offset());
        let expired = self.expiring.remove(&message.offset());
        let is_unsent = expired == Some(Expired::Unsent);
        self.expired.0 += u64::from(expired.is_some());
        self.expired.1.extend(is_unsent.then_some(message.offset()));
        match self.counts_of(message) {
            Some(counts) if message.is_filtered || is_unsent => counts.filtered += 1,
            Some(counts) => counts.delivered += 1,
            None => {}
        }
    }

    /// Those of a message's replay. A dead letter that is sent again was counted before.
    fn counts_of(&mut self, message: &Message) -> Option<&mut ReplayCounts> {
        let record = self.counts_replays.then(|| message.record())?;
        let id = record.replay().filter(|_| record.failure.is_none())?;
        self.replayed.take_if(|(other, _)| *other < id);
        let (newest, counts) = self.replayed.get_or_insert((id, ReplayCounts::default()));
        (*newest == id).then_some(counts)
    }

    pub(super) fn add_dead_letter(&mut self, at: WallTime, message: &Message, error: &str) {
        let record = message.record();
        let offset = record
            .failure
            .map_or(message.offset(), |failure| failure.offset);
        let failure = Some(Failure {
            offset,
            at,
            error: shorten(error),
        });
        IntegrationRecord {
            failure,
            assigned_key: Some(message.key()),
            ..record
        }
        .encode(&mut self.dead_letters);
        self.dead_count += 1;
        self.done.push(message.offset());
        if let Some(counts) = self.counts_of(message) {
            counts.dead_letters += 1;
        }
    }

    pub(super) fn set_error(&mut self, at: WallTime, error: &str) {
        let error = shorten(error);
        let last = self.health.last_error.as_ref();
        if !self.health.is_failing || last.is_none_or(|(_, last)| **last != *error) {
            self.health.last_error = Some((at, Arc::from(error)));
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.health.is_failing
    }

    pub(super) fn set_failing(&mut self, is_failing: bool) {
        self.health.is_failing = is_failing;
    }

    /// When the next report is due, if there is anything to report.
    pub(super) fn due(&self, is_urgent: bool) -> Option<Moment> {
        let pause = match (self.committing, self.done.is_empty()) {
            (None, false) if is_urgent => Duration::ZERO,
            (None, false) => PROGRESS_PAUSE,
            (None, true) if self.health != self.reported_health => HEALTH_PAUSE,
            _ => return None,
        };
        Some(self.last_sent.map_or(Moment(0), |last| last + pause))
    }

    pub(super) fn take(
        &mut self,
        now: Moment,
        spool: SpoolId,
        owner: Incarnation,
    ) -> ForwardingReport {
        self.last_sent = Some(now);
        self.committing = Some((self.done.len(), self.dead_letters.len()));
        let dead_letters = (self.dead_count > 0).then(|| Block {
            data: std::mem::take(&mut self.dead_letters).into(),
            records: std::mem::take(&mut self.dead_count),
            // Apply dates it.
            time: ClusterTime::default(),
        });
        let health = (self.health != self.reported_health).then(|| self.health.clone());
        self.reported_health.clone_from(&self.health);
        ForwardingReport {
            spool,
            owner,
            done: runs(std::mem::take(&mut self.done)),
            dead_letters,
            health,
        }
    }

    pub(super) fn take_expired(&mut self) -> (u64, Vec<Range<u64>>) {
        let (messages, unsent) = std::mem::take(&mut self.expired);
        (messages, runs(unsent))
    }

    pub(super) fn is_committed(&self) -> bool {
        self.committing.is_none() && self.done.is_empty()
    }

    /// Another command takes the place of a report until it is committed.
    pub(super) fn hold(&mut self) {
        self.committing = Some((0, 0));
    }

    pub(super) fn handle_committed(&mut self) {
        self.committing = None;
    }
}

fn runs(mut offsets: Vec<u64>) -> Vec<Range<u64>> {
    offsets.sort_unstable();
    let runs = offsets.chunk_by(|offset, next| offset + 1 == *next);
    runs.map(|run| run[0]..run[0] + run.len() as u64).collect()
}

fn shorten(error: &str) -> &str {
    &error[..error.floor_char_boundary(ERROR_BYTES)]
}
