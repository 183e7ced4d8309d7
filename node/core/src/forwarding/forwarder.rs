//! Decides what is sent to the target of one integration, and when.
//!
//! - A message is done only when the target has confirmed it, or when it is a dead letter.
//! - The messages of a key are in one batch at a time, and a batch has one request at a time.
//! - At most [`WINDOW`] messages are read and not committed as done, which bounds what a failover repeats.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{
    forwarding::{Message, Request, Response, TargetFault, pending::Pending, report::Reports},
    ids::Incarnation,
    limits::CHUNK_BYTES,
    protocol::topic::HashKey,
    state::{
        injected_bug::InjectedBug,
        integrations::{ForwardingReport, Health, Integration, IntegrationRecord},
        spools::{Chunk, ChunkInfo, Partition, SpoolReader},
    },
    time::{Moment, WallTime},
};

const WINDOW: usize = 8_192;
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A wrong `Retry-After` must not stop an integration for good.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// The forwarders of a node divide this among them.
const NODE_BYTES: usize = 64 * 1024 * 1024;
/// With less, a chunk would be read from its file too often.
const MIN_SHARE: usize = 256 * 1024;

/// The newest state of an integration that this node owns.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub integration: Arc<Integration>,
    pub owner: Incarnation,
    pub backlog: Arc<Partition>,
    pub health: Health,
    /// See [`share`].
    pub share: usize,
}

/// What a kind of target can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetLimits {
    /// Requests at a time. With one, all messages stay in order, not only those of each key.
    pub requests: usize,
    /// Of the records in a request, unless it has a single one.
    pub request_bytes: usize,
}

/// Bugs that tests can switch on, to see that their checks find them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwarderBug {
    /// Messages are reported as done when they are sent.
    ProgressBeforeConfirmation,
}

/// Bytes that each of a node's forwarders reads ahead, and keeps of a chunk, if there are this many.
pub fn share(forwarders: usize) -> usize {
    (NODE_BYTES / forwarders.max(1)).clamp(MIN_SHARE, CHUNK_BYTES as usize)
}

/// After each input, the driver calls the `poll_` functions until they return `None`. It sends a request only while the
/// node has a lease.
#[derive(Debug)]
pub struct Forwarder {
    integration: Arc<Integration>,
    owner: Incarnation,
    share: usize,
    limits: TargetLimits,
    reader: SpoolReader,
    pending: Pending,
    /// A request names its batch by the index.
    batches: Vec<Option<Batch>>,
    /// Of the messages that were read and are not done.
    held: usize,
    held_bytes: usize,
    /// The target has asked for a pause.
    not_before: Moment,
    is_disconnected: bool,
    reports: Reports,
    bug: InjectedBug<ForwarderBug>,
}

#[derive(Debug)]
struct Batch {
    keys: Vec<u64>,
    /// What is still to be sent, last part first. There are several after a rejection.
    parts: Vec<Vec<Message>>,
    is_in_flight: bool,
    /// Of the next part.
    failures: u32,
    retry_at: Moment,
}

impl Forwarder {
    /// `hash_key`: random, so that clients cannot choose keys that collide.
    pub fn new(assignment: Assignment, limits: TargetLimits, hash_key: [u64; 2]) -> Self {
        Self {
            integration: assignment.integration,
            owner: assignment.owner,
            share: assignment.share,
            limits,
            reader: SpoolReader::new(assignment.backlog),
            pending: Pending::new(HashKey::new(hash_key[0], hash_key[1])),
            batches: std::iter::repeat_with(|| None)
                .take(limits.requests.max(1))
                .collect(),
            held: 0,
            held_bytes: 0,
            not_before: Moment(0),
            is_disconnected: false,
            reports: Reports::new(assignment.health),
            bug: InjectedBug::default(),
        }
    }

    #[cfg(any(test, feature = "plant"))]
    pub fn plant(&mut self, bug: ForwarderBug) {
        self.bug = InjectedBug::new(bug);
    }

    pub fn integration(&self) -> &Arc<Integration> {
        &self.integration
    }

    /// Takes a newer state of the same spool and owner. Changed settings end all waiting: they may have fixed the fault.
    pub fn update(&mut self, assignment: Assignment) {
        if assignment.integration.version != self.integration.version {
            self.not_before = Moment(0);
            for batch in self.batches.iter_mut().flatten() {
                (batch.failures, batch.retry_at) = (0, Moment(0));
            }
        }
        self.integration = assignment.integration;
        self.reader.partition = assignment.backlog;
        self.share = assignment.share;
    }

    pub fn poll_request(&mut self, now: Moment) -> Option<Request> {
        while !self.integration.is_paused && now >= self.not_before {
            let index = self.due_batch(now).or_else(|| self.start_batch(now))?;
            let messages = self.batches[index].as_mut()?.parts.pop()?;
            // A limit may have dropped messages while they waited.
            let (dropped, messages): (Vec<_>, Vec<_>) = messages
                .into_iter()
                .partition(|one| self.reader.partition.is_done(one.offset()));
            dropped.iter().for_each(|message| self.forget(message));
            if messages.is_empty() {
                self.finish_part(index);
                continue;
            }
            if self.bug.has(ForwarderBug::ProgressBeforeConfirmation) {
                messages
                    .iter()
                    .for_each(|message| self.reports.add_done(message));
            }
            self.batches[index].as_mut()?.is_in_flight = true;
            return Some(Request {
                batch: index,
                messages,
            });
        }
        None
    }

    /// `wall` dates errors and dead letters.
    pub fn handle_response(
        &mut self,
        now: Moment,
        wall: WallTime,
        request: Request,
        response: Response,
    ) {
        let Request {
            batch: index,
            mut messages,
        } = request;
        let mut fault = None;
        match response {
            Response::Delivered => messages
                .drain(..)
                .for_each(|message| self.complete(&message)),
            Response::Rejected(error) if messages.len() == 1 => {
                messages
                    .drain(..)
                    .for_each(|message| self.reject(wall, &message, &error));
            }
            Response::Rejected(_) => {
                let later = messages.split_off(messages.len() / 2);
                if let Some(batch) = &mut self.batches[index] {
                    batch.parts.push(later);
                }
            }
            Response::Failed(why) => fault = Some(why),
            Response::Partial {
                delivered,
                rejected,
                fault: why,
            } => {
                let (before, mut rest): (_, Vec<_>) =
                    (messages.len(), messages.into_iter().map(Some).collect());
                let rejected = rejected.into_iter().map(|(at, error)| (at, Some(error)));
                for (at, error) in delivered.into_iter().map(|at| (at, None)).chain(rejected) {
                    match (rest.get_mut(at).and_then(Option::take), error) {
                        (Some(message), None) => self.complete(&message),
                        (Some(message), Some(error)) => self.reject(wall, &message, &error),
                        (None, _) => {}
                    }
                }
                messages = rest.into_iter().flatten().collect();
                let is_stuck = messages.len() == before;
                fault = why.or_else(|| {
                    is_stuck.then(|| TargetFault::new("the target confirmed no message"))
                });
            }
        }
        match fault.filter(|_| !messages.is_empty()) {
            Some(fault) => self.retry(now, wall, index, messages, &fault),
            None => {
                if let Some(batch) = self.batches[index]
                    .as_mut()
                    .filter(|_| !messages.is_empty())
                {
                    batch.parts.push(messages);
                }
                self.finish_part(index);
                self.update_health();
            }
        }
    }

    /// The driver has given up a request for a reason of its own. It is repeated at once, and counts as no attempt.
    pub fn handle_cancelled(&mut self, request: Request) {
        if let Some(batch) = &mut self.batches[request.batch] {
            batch.is_in_flight = false;
            batch.parts.push(request.messages);
        }
    }

    /// For a target that keeps a connection even without requests: why it has none, or `None` when it has one again.
    pub fn handle_connection(&mut self, wall: WallTime, error: Option<&str>) {
        self.is_disconnected = error.is_some();
        match error {
            Some(error) => self.reports.set_error(wall, error),
            None => self
                .batches
                .iter_mut()
                .flatten()
                .for_each(|batch| batch.retry_at = Moment(0)),
        }
        self.update_health();
    }

    /// To be proposed until it is applied; [`Self::handle_reported`] then lets the next one follow.
    pub fn poll_report(&mut self, now: Moment) -> Option<ForwardingReport> {
        self.report_due().filter(|due| *due <= now)?;
        Some(self.reports.take(now, self.integration.spool, self.owner))
    }

    pub fn handle_reported(&mut self) {
        self.reports.handle_committed();
    }

    /// A chunk to be read from its file, on a thread that may block.
    pub fn poll_chunk(&mut self) -> Option<Arc<Chunk>> {
        self.reader.poll_chunk()
    }

    /// `None` if the file is missing or damaged.
    pub fn handle_chunk(&mut self, now: Moment, info: &ChunkInfo, data: Option<Bytes>) {
        self.reader.handle_chunk(now, info, data, self.share);
    }

    /// When to poll again if nothing else happens.
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let waiting = self
            .batches
            .iter()
            .flatten()
            .filter(|batch| !batch.is_in_flight);
        let new = self.free_batch().and_then(|_| {
            self.cutoff()
                .into_iter()
                .chain(self.reader.retry_at(now))
                .min()
        });
        let request = waiting.map(|batch| batch.retry_at).chain(new).min();
        // Nothing is read during a pause, so its end is due even if nothing is known to wait.
        let request = if now < self.not_before {
            Some(self.not_before)
        } else {
            request
        };
        let request = request.filter(|_| !self.integration.is_paused);
        request.into_iter().chain(self.report_due()).min()
    }

    fn report_due(&self) -> Option<Moment> {
        let (messages, bytes) = self.reports.uncommitted();
        self.reports
            .due(messages >= WINDOW / 4 || bytes >= self.share / 4)
    }

    fn due_batch(&self, now: Moment) -> Option<usize> {
        let is_due = |batch: &Batch| !batch.is_in_flight && batch.retry_at <= now;
        self.batches
            .iter()
            .position(|batch| batch.as_ref().is_some_and(is_due))
    }

    fn free_batch(&self) -> Option<usize> {
        self.batches.iter().position(Option::is_none)
    }

    fn cutoff(&self) -> Option<Moment> {
        let cutoff = Duration::from_millis(self.integration.settings.batch_cutoff_ms.into());
        self.pending.ready_since().map(|since| since + cutoff)
    }

    fn start_batch(&mut self, now: Moment) -> Option<usize> {
        let index = self.free_batch()?;
        let size = (self.integration.settings.batch_size as usize).max(1);
        self.read(now, size);
        let can_grow = self.pending.ready_messages() < size
            && self.held < WINDOW
            && self.held_bytes < self.share;
        self.cutoff().filter(|cutoff| *cutoff <= now || !can_grow)?;
        let (messages, keys) = self.pending.take(size, self.limits.request_bytes);
        self.batches[index] = Some(Batch {
            keys,
            parts: vec![messages],
            is_in_flight: false,
            failures: 0,
            retry_at: Moment(0),
        });
        Some(index)
    }

    /// Reads until a batch of this size is ready, or the window is full.
    fn read(&mut self, now: Moment, size: usize) {
        let (messages, bytes) = self.reports.uncommitted();
        while self.pending.ready_messages() < size
            && self.held + messages < WINDOW
            && self.held_bytes + bytes < self.share
            && let Some((offset, record)) = self.reader.read(now)
        {
            let key = if self.batches.len() > 1 {
                IntegrationRecord::key_hash(&record)
            } else {
                0
            };
            let message = Message::new(offset, record);
            self.held += 1;
            self.held_bytes += message.size();
            self.pending.push(now, key, message);
        }
    }

    fn retry(
        &mut self,
        now: Moment,
        wall: WallTime,
        index: usize,
        messages: Vec<Message>,
        fault: &TargetFault,
    ) {
        if let Some(pause) = fault.retry_after {
            self.not_before = self.not_before.max(now + pause.min(MAX_RETRY_AFTER));
        }
        self.reports.set_error(wall, &fault.error);
        self.reports.set_failing(true);
        let settings = &self.integration.settings;
        let Some(batch) = &mut self.batches[index] else {
            return;
        };
        if settings
            .retry_attempts
            .is_some_and(|attempts| batch.failures >= attempts)
        {
            for message in &messages {
                self.reports.add_dead_letter(wall, message, &fault.error);
                self.forget(message);
            }
            return self.finish_part(index);
        }
        let backoff = || (FIRST_BACKOFF * (1 << batch.failures.min(16))).min(MAX_BACKOFF);
        let pause = settings
            .retry_interval_ms
            .map_or_else(backoff, |millis| Duration::from_millis(millis.into()));
        batch.retry_at = now + pause;
        batch.failures = batch.failures.saturating_add(1);
        batch.is_in_flight = false;
        batch.parts.push(messages);
    }

    fn finish_part(&mut self, index: usize) {
        if let Some(batch) = self.batches[index].take_if(|batch| batch.parts.is_empty()) {
            self.pending.release(&batch.keys);
        } else if let Some(batch) = &mut self.batches[index] {
            (batch.is_in_flight, batch.failures) = (false, 0);
        }
    }

    fn update_health(&mut self) {
        let is_retrying = self
            .batches
            .iter()
            .flatten()
            .any(|batch| batch.failures > 0);
        self.reports
            .set_failing(is_retrying || self.is_disconnected);
    }

    fn complete(&mut self, message: &Message) {
        self.reports.add_done(message);
        self.forget(message);
    }

    fn reject(&mut self, wall: WallTime, message: &Message, error: &str) {
        self.reports.set_error(wall, error);
        self.reports.add_dead_letter(wall, message, error);
        self.forget(message);
    }

    fn forget(&mut self, message: &Message) {
        self.held -= 1;
        self.held_bytes -= message.size();
    }
}
