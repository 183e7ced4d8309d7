//! Decides what is sent to the target of one integration, and when.
//!
//! - A message is done only when the target has confirmed it or found it expired, or when it is a dead letter.
//! - The messages of a key are in one batch at a time, and a batch has one request at a time.
//! - A message that fails alone leaves its batch, and delays only its key; see [`DelayedKeys`].
//! - At most [`WINDOW`] messages are read and not committed as done, which bounds what a failover repeats.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{
    forwarding::{
        Expired, Message, Request, Response, TargetFault,
        delayed_keys::DelayedKeys,
        pending::Pending,
        readers::{Cursor, Readers},
        report::Reports,
        window::Window,
        withholding::Withholding,
    },
    ids::Incarnation,
    limits::CHUNK_BYTES,
    protocol::topic::HashKey,
    state::{
        data_groups::{KeyReports, RemainingKeys, SwitchRole},
        injected_bug::InjectedBug,
        integrations::{ForwardingReport, Health, Integration, IntegrationEdit},
        replica::Command,
        spools::{Chunk, ChunkInfo, Partition, PartitionId},
    },
    time::{MessageTime, Moment, WallTime},
};

const WINDOW: usize = 8_192;
const FIRST_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Replaces the backoff while a bridge has no connection. A new connection usually ends the pause.
const LINK_PAUSE: Duration = Duration::from_secs(2);
/// A wrong `Retry-After` must not stop an integration for good.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// After so many deferred requests in a row, the target is likely to fail as a whole. It then gets one request in each
/// [`PROBE_PAUSE`] until one succeeds. Fewer would slow down the splitting of a full batch.
const DEFERRALS_BEFORE_PROBING: u32 = 32;
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// A request without a response for so long counts as failing, although it may still succeed.
const OVERDUE: Duration = Duration::from_secs(10);
/// Runs of delayed messages between delivered ones. Every node stores each in 16 bytes, and copies all for a report.
const MAX_GAPS: usize = 128 * 1024;
const DEAD_LETTERS_FULL: &str =
    "the dead letters are full, so nothing is sent until some are replayed or purged";
/// The forwarders of a node divide this among them.
const NODE_BYTES: usize = 64 * 1024 * 1024;
/// With less, a chunk would be read from its file too often.
const MIN_SHARE: usize = 256 * 1024;

/// The newest state of an integration that this node owns.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub integration: Arc<Integration>,
    pub owner: Incarnation,
    pub partition: PartitionId,
    pub backlog: Arc<Partition>,
    pub health: Health,
    /// They are at a limit, and the integration may drop nothing.
    pub are_dead_letters_full: bool,
    /// See [`share`].
    pub share: usize,
    pub switch: SwitchRole,
    /// The integration has a running replay or retained messages to copy, and this forwarder's node proposes the steps.
    pub feeds_replay: bool,
    /// Its backlog may have messages of a replay. Looking for them costs a little for each message.
    pub counts_replays: bool,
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
    /// A deferred batch is retried whole, and keeps its request slot and the window.
    FailureBlocksOtherKeys,
    /// An original counts as delivered once the target has its first result.
    DeliveredAfterFirstResult,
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
    partition: PartitionId,
    share: usize,
    limits: TargetLimits,
    readers: Readers,
    pending: Pending,
    delayed: DelayedKeys,
    withholding: Withholding,
    /// Publishers wait for capacity in the backlog.
    is_backlog_full: bool,
    /// A request names its batch by the index.
    batches: Vec<Option<Batch>>,
    /// The messages in `pending` and `batches`.
    window: Window,
    /// The target has asked for a pause.
    not_before: Moment,
    /// Since the last request that succeeded.
    deferrals: u32,
    last_request_at: Moment,
    /// Retries and new batches take turns.
    is_turn_of_retry: bool,
    /// The last response was a failure.
    has_failed: bool,
    is_disconnected: bool,
    are_dead_letters_full: bool,
    wall: WallTime,
    reports: Reports,
    /// Since the last report.
    filtered: u32,
    /// Of those, the ones of the next response.
    filtered_in_response: u32,
    /// Of the integration, since the start.
    edits: u32,
    switch: SwitchRole,
    key_reports: KeyReports,
    bug: InjectedBug<ForwarderBug>,
}

#[derive(Debug, Default)]
struct Batch {
    /// Those that it keeps busy in [`Pending`]; none if it retries the message of a delayed key.
    keys: Vec<u64>,
    /// The delayed keys that wait for its end.
    blocked: Vec<u64>,
    /// What is still to be sent, last part first. There are several after a split.
    parts: Vec<Vec<Message>>,
    /// When its request was sent, while it has one.
    sent_at: Option<Moment>,
    is_overdue: bool,
    /// Of the next part.
    failures: u32,
    retry_at: Moment,
    /// The batch's next part has only withheld messages.
    is_withheld: bool,
}

impl Forwarder {
    /// `hash_key`: random, so that clients cannot choose keys that collide.
    pub fn new(assignment: Assignment, limits: TargetLimits, hash_key: [u64; 2]) -> Self {
        let mut forwarder = Self {
            integration: assignment.integration,
            owner: assignment.owner,
            partition: assignment.partition,
            share: assignment.share,
            limits,
            readers: Readers::new(&assignment.backlog),
            delayed: DelayedKeys::default(),
            withholding: Withholding::default(),
            is_backlog_full: false,
            pending: Pending::new(HashKey::new(hash_key[0], hash_key[1])),
            batches: std::iter::repeat_with(|| None)
                .take(limits.requests.max(1))
                .collect(),
            window: Window::default(),
            not_before: Moment(0),
            deferrals: 0,
            last_request_at: Moment(0),
            is_turn_of_retry: false,
            has_failed: false,
            is_disconnected: false,
            are_dead_letters_full: assignment.are_dead_letters_full,
            wall: WallTime::default(),
            reports: Reports::new(assignment.health),
            filtered: 0,
            filtered_in_response: 0,
            edits: 0,
            switch: SwitchRole::default(),
            key_reports: KeyReports::default(),
            bug: InjectedBug::default(),
        };
        forwarder.set_switch(assignment.switch);
        forwarder.reports.counts_replays = assignment.counts_replays;
        forwarder
    }

    #[cfg(any(test, feature = "plant"))]
    pub fn plant(&mut self, bug: ForwarderBug) {
        self.bug = InjectedBug::new(bug);
    }

    pub fn integration(&self) -> &Arc<Integration> {
        &self.integration
    }

    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Takes a newer state of the same partition and owner. Changed settings end all waiting: they may have fixed the fault.
    pub fn update(&mut self, assignment: Assignment) {
        let is_edited = assignment.integration.version != self.integration.version;
        let is_resumed = self.are_dead_letters_full && !assignment.are_dead_letters_full;
        self.integration = assignment.integration;
        self.readers.set_backlog(&assignment.backlog);
        self.share = assignment.share;
        self.reports.counts_replays = assignment.counts_replays;
        self.are_dead_letters_full = assignment.are_dead_letters_full;
        self.delayed.forget_rejected(&assignment.backlog);
        let expiring = &mut self.reports.expiring;
        expiring.retain(|offset, _| !assignment.backlog.is_done(*offset));
        self.wake_withheld();
        self.set_switch(assignment.switch);
        if is_edited {
            self.edits = self.edits.wrapping_add(1);
            self.retry_now();
        } else if is_resumed {
            self.update_health();
        }
    }

    /// Ends all waiting, and forgets the failed attempts. For a change that may have fixed the fault.
    pub fn retry_now(&mut self) {
        (self.not_before, self.deferrals) = (Moment(0), 0);
        for batch in self.batches.iter_mut().flatten() {
            (batch.failures, batch.retry_at) = (0, Moment(0));
        }
        self.delayed.reset_retries(self.readers.backlog());
        self.update_health();
    }

    /// Dates the errors that [`Self::poll_request`] finds.
    pub fn set_wall_clock(&mut self, wall: WallTime) {
        self.wall = wall;
    }

    /// The present for the expiry of messages. The driver sets it before each [`Self::poll_request`] and [`Self::handle_response`].
    pub fn set_message_time(&mut self, time: MessageTime) {
        self.withholding.time = time;
    }

    /// Whether a message waits because only the wall clock calls it expired.
    pub fn is_withholding(&self) -> bool {
        self.batches.iter().flatten().any(|batch| batch.is_withheld)
    }

    /// The backlog holds publishers, whose messages overtake the withheld ones in the next [`Self::poll_request`].
    pub fn handle_full_backlog(&mut self) {
        self.is_backlog_full = true;
        self.wake_withheld();
    }

    pub fn poll_request(&mut self, now: Moment) -> Option<Request> {
        self.find_overdue(now);
        let is_backlog_full = std::mem::take(&mut self.is_backlog_full);
        if self.are_dead_letters_full {
            self.reports.set_error(self.wall, DEAD_LETTERS_FULL);
            self.reports.set_failing(true);
        }
        while !self.is_stopped() && now >= self.pause_end() {
            let index = self.due_batch(now).or_else(|| self.start_batch(now))?;
            let mut messages = self.batches[index].as_mut()?.parts.pop()?;
            // A limit or an operator may have removed messages while they waited.
            let backlog = self.readers.backlog();
            for removed in messages.extract_if(.., |one| backlog.is_done(one.offset())) {
                self.window.remove(&removed);
            }
            if messages.is_empty() {
                self.finish_part(index);
                self.update_health();
                continue;
            }
            self.withhold(now, index, &mut messages, is_backlog_full);
            if messages.is_empty() {
                continue;
            }
            // The clock may have been corrected since the last attempt.
            for message in &messages {
                self.reports.expiring.remove(&message.offset());
            }
            // An edited transform has other results.
            for message in messages.iter_mut().filter(|one| one.edits != self.edits) {
                (message.edits, message.confirmed_results) = (self.edits, 0);
            }
            if self.bug.has(ForwarderBug::ProgressBeforeConfirmation) {
                messages
                    .iter()
                    .for_each(|message| self.reports.add_done(message));
            }
            self.batches[index].as_mut()?.sent_at = Some(now);
            self.last_request_at = now;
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
        let filtered = std::mem::take(&mut self.filtered_in_response) as usize;
        let is_only_filtered = match &response {
            _ if filtered == 0 => false,
            Response::Partial { delivered, .. } => delivered.len() == filtered,
            _ => messages.len() == filtered,
        };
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
            Response::Rejected(_) => self.split(index, &mut messages),
            Response::Deferred(error) if self.bug.has(ForwarderBug::FailureBlocksOtherKeys) => {
                fault = Some(TargetFault::new(error));
            }
            Response::Deferred(error) => return self.defer(now, wall, index, messages, &error),
            Response::Failed(why) => fault = Some(why),
            Response::Partial {
                delivered,
                rejected,
                fault: why,
            } => {
                let before = messages.len();
                messages = self.settle(wall, messages, delivered, rejected);
                let is_stuck = messages.len() == before;
                // A target that takes some, such as one with a rate limit, must not get ever longer pauses.
                if let Some(batch) = self.batches[index].as_mut().filter(|_| !is_stuck) {
                    batch.failures = 0;
                }
                fault = why.or_else(|| is_stuck.then(TargetFault::no_progress));
            }
        }
        // A message can become withheld during its request.
        let is_withheld = |message: &Message| message.is_withheld(self.withholding.time);
        fault.take_if(|why| *why == TargetFault::no_progress() && messages.iter().any(is_withheld));
        match fault.filter(|_| !messages.is_empty()) {
            Some(fault) => self.retry(now, wall, index, messages, &fault),
            None => {
                self.has_failed = false;
                // Filtered messages say nothing about the target, so they neither end the probing nor use up a probe.
                if is_only_filtered {
                    self.last_request_at = Moment(0);
                } else {
                    self.deferrals = 0;
                }
                self.continue_batch(index, messages);
            }
        }
    }

    /// So many messages that the next [`Self::handle_response`] calls delivered had no result.
    pub fn count_filtered(&mut self, messages: u32) {
        self.filtered += messages;
        self.filtered_in_response = messages;
    }

    /// From feature level 11 on, this call precedes the response that calls the message at this offset delivered.
    pub fn count_expired(&mut self, offset: u64, expired: Expired) {
        self.reports.expiring.insert(offset, expired);
    }

    /// To be proposed before the report that [`Self::poll_report`] has just returned, and taken before its command.
    pub fn take_expired(&mut self) -> Option<IntegrationEdit> {
        let (messages, unsent) = self.reports.take_expired();
        let replayed = self.reports.replayed.as_mut();
        (messages > 0).then(|| IntegrationEdit::CountExpired {
            id: self.integration.id,
            messages,
            partition: self.partition,
            unsent,
            replayed: replayed.map(|(id, counts)| (*id, std::mem::take(&mut counts.filtered))),
        })
    }

    /// How many messages of the report that [`Self::poll_report`] has just returned had no result.
    pub(crate) fn take_filtered(&mut self) -> u32 {
        std::mem::take(&mut self.filtered)
    }

    /// The command for the report that [`Self::poll_report`] has just returned.
    pub fn command_for(&mut self, report: ForwardingReport) -> Command {
        let filtered = self.take_filtered();
        match self.reports.replayed.take() {
            Some(replayed) => Command::ForwardedWithReplay(
                self.partition,
                Box::new(report),
                filtered,
                Box::new(replayed),
            ),
            None => Command::forwarded(self.partition, report, filtered),
        }
    }

    /// The driver has given up a request for a reason of its own. It is repeated at once, and counts as no attempt.
    pub fn handle_cancelled(&mut self, request: Request) {
        if let Some(batch) = &mut self.batches[request.batch] {
            (batch.sent_at, batch.is_overdue) = (None, false);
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

    /// To be proposed as a report is. For a closed partition, once every message was read and all progress is committed.
    pub fn poll_remaining_keys(&mut self, now: Moment) -> Option<RemainingKeys> {
        let backlog = self.readers.backlog();
        // With one request at a time, `pending` does not know the keys.
        let are_keys_known = self.batches.len() > 1 || self.pending.keys().next().is_none();
        if !self.key_reports.is_due(now)
            || !self.reports.is_committed()
            || !are_keys_known
            || backlog.next_pending(self.readers.position(Cursor::Main)) < backlog.next_offset()
        {
            return None;
        }
        let mut keys = self.delayed.keys().chain(self.pending.keys()).peekable();
        keys.peek()?;
        let remaining =
            self.key_reports
                .poll(now, (self.partition, backlog.next_offset()), keys)?;
        self.reports.hold();
        Some(remaining)
    }

    pub fn handle_reported(&mut self) {
        self.reports.handle_committed();
    }

    /// A chunk to be read from its file, on a thread that may block.
    pub fn poll_chunk(&mut self) -> Option<Arc<Chunk>> {
        self.readers.poll_chunk()
    }

    /// `None` if the file is missing or damaged.
    pub fn handle_chunk(&mut self, now: Moment, info: &ChunkInfo, data: Option<Bytes>) {
        self.readers.handle_chunk(now, info, data, self.share);
        self.wake_withheld();
    }

    /// When to poll again if nothing else happens.
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let batches = || self.batches.iter().flatten();
        let waiting = batches().filter(|batch| batch.sent_at.is_none());
        let new = self.free_batch().and_then(|_| {
            // A retry that is due already waits for a response, a report or a chunk.
            let retry = self.delayed.next_retry().filter(|at| *at > now);
            let times = [self.cutoff(), self.readers.retry_at(now), retry];
            times.into_iter().flatten().min()
        });
        let request = waiting.map(|batch| batch.retry_at).chain(new).min();
        // Nothing is read during a pause, so its end is due even if nothing is known to wait.
        let request = Some(self.pause_end()).filter(|end| now < *end).or(request);
        let request = request.filter(|_| !self.is_stopped());
        let overdue = batches().filter_map(Batch::overdue_at);
        overdue
            .chain(request)
            .chain(self.report_due())
            .chain(self.key_reports.next_deadline(now))
            .min()
    }

    /// Moves the withheld messages at the end of a part back into its batch.
    fn withhold(
        &mut self,
        now: Moment,
        index: usize,
        messages: &mut Vec<Message>,
        is_backlog_full: bool,
    ) {
        let (mut count, mut next_check) = (messages.len(), now);
        if self.integration.settings.target.has_subscribers() {
            (count, next_check) = self.withholding.check(now, &mut self.readers, messages);
        }
        // The search finds neither held publishers, nor the next generation, nor earlier messages that need this request slot.
        if count < messages.len()
            && (is_backlog_full || self.switch.is_closed || self.is_slot_needed())
        {
            messages.iter_mut().for_each(Message::overtake);
            count = messages.len();
        }
        let Some(batch) = &mut self.batches[index] else {
            return;
        };
        batch.is_withheld = count == 0;
        if count < messages.len() {
            batch.parts.push(messages.split_off(count));
        }
        if batch.is_withheld {
            (batch.retry_at, batch.failures, self.has_failed) = (next_check, 0, false);
            self.update_health();
        }
    }

    fn is_slot_needed(&self) -> bool {
        let is_due = |message: &Message| !self.withholding.would_withhold(message);
        self.free_batch().is_none()
            && (self.delayed.retries() > 0 || self.pending.messages().any(is_due))
    }

    fn wake_withheld(&mut self) {
        let batches = self.batches.iter_mut().flatten();
        for batch in batches.filter(|batch| batch.is_withheld) {
            batch.retry_at = Moment(0);
        }
    }

    /// A key is delayed while the former generation has messages of it.
    fn set_switch(&mut self, switch: SwitchRole) {
        if switch == self.switch {
            return;
        }
        self.key_reports.set_closed(switch.is_closed);
        let (before, id) = (std::mem::replace(&mut self.switch, switch), self.partition);
        let is_own = |key: &u64| id.generation().partition_of(id.spool, *key) == id;
        for key in before
            .keys()
            .filter(is_own)
            .filter(|key| !self.switch.blocks(*key))
        {
            self.delayed.release(key);
        }
        for key in self.switch.keys().filter(is_own) {
            self.delayed.block(key, None);
        }
    }

    /// The forwarders of a partitioned backlog share [`WINDOW`].
    fn window_size(&self) -> usize {
        WINDOW / usize::from(self.partition.generation().partitions())
    }

    fn is_stopped(&self) -> bool {
        self.integration.is_paused || self.are_dead_letters_full
    }

    /// No request is sent before this.
    fn pause_end(&self) -> Moment {
        if self.deferrals < DEFERRALS_BEFORE_PROBING {
            return self.not_before;
        }
        self.not_before.max(self.last_request_at + PROBE_PAUSE)
    }

    fn report_due(&self) -> Option<Moment> {
        let (messages, bytes) = self.reports.uncommitted();
        self.reports
            .due(messages >= self.window_size() / 4 || bytes >= self.share / 4)
    }

    fn due_batch(&self, now: Moment) -> Option<usize> {
        let is_due = |batch: &Batch| batch.sent_at.is_none() && batch.retry_at <= now;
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
        let batch = if self.is_turn_of_retry {
            self.retry_batch(now).or_else(|| self.new_batch(now))
        } else {
            // A retry that has left the backlog releases its key.
            let batch = self.new_batch(now).or_else(|| self.retry_batch(now));
            batch.or_else(|| self.new_batch(now))
        }?;
        self.is_turn_of_retry = !batch.is_retry();
        self.batches[index] = Some(batch);
        Some(index)
    }

    /// Retries get half of the requests at most, since each may hang.
    fn retry_batch(&mut self, now: Moment) -> Option<Batch> {
        self.delayed.next_retry().filter(|at| *at <= now)?;
        let retries = self.batches.iter().flatten().filter(|one| one.is_retry());
        let (_, dead_letter_bytes) = self.reports.uncommitted();
        if retries.count() >= self.batches.len().div_ceil(2) || dead_letter_bytes >= self.share {
            return None;
        }
        let Some((message, failures)) = self.delayed.poll_retry(now, &mut self.readers) else {
            self.update_health();
            return None;
        };
        self.window.add(&message);
        Some(Batch {
            blocked: vec![message.key()],
            parts: vec![vec![message]],
            failures,
            ..Batch::default()
        })
    }

    fn new_batch(&mut self, now: Moment) -> Option<Batch> {
        let size = (self.integration.settings.batch_size as usize).max(1);
        self.read(now, size);
        let can_grow =
            self.pending.ready_messages() < size && self.has_room(0, 0) && self.may_catch_up();
        self.cutoff().filter(|cutoff| *cutoff <= now || !can_grow)?;
        let (messages, keys) = self.pending.take(size, self.limits.request_bytes);
        Some(Batch {
            keys,
            parts: vec![messages],
            ..Batch::default()
        })
    }

    /// Reads until a batch of this size is ready, or the window is full.
    fn read(&mut self, now: Moment, size: usize) {
        let (messages, bytes) = self.reports.uncommitted();
        while self.pending.ready_messages() < size
            && self.has_room(messages, bytes)
            && let Some(message) = self.read_message(now)
        {
            self.window.add(&message);
            self.pending
                .push(now, self.queue_of(message.key()), message);
        }
    }

    fn read_message(&mut self, now: Moment) -> Option<Message> {
        if self.may_catch_up()
            && let Some(mut message) = self.delayed.catch_up(now, &mut self.readers)
        {
            message.is_late = true;
            return Some(message);
        }
        let delayed = self.delayed.len();
        if delayed >= self.window_size() || delayed > 0 && self.readers.backlog().gaps() >= MAX_GAPS
        {
            return None;
        }
        self.delayed.read_new(now, &mut self.readers)
    }

    /// Whether the window takes another message, beside so many messages and bytes that are not in memory.
    fn has_room(&self, messages: usize, bytes: usize) -> bool {
        let held = self.window.all;
        held.messages + self.delayed.retries() + messages < self.window_size()
            && held.bytes + bytes < self.share
    }

    /// Keys that catch up leave most of the window to the others.
    fn may_catch_up(&self) -> bool {
        self.window.late.messages < self.window_size() / 4
            && self.window.late.bytes < self.share / 4
    }

    /// With one request at a time all keys share a queue, which keeps the order among them.
    fn queue_of(&self, key: u64) -> u64 {
        if self.batches.len() > 1 { key } else { 0 }
    }

    /// Returns the messages that are neither delivered nor rejected.
    fn settle(
        &mut self,
        wall: WallTime,
        messages: Vec<Message>,
        delivered: Vec<usize>,
        rejected: Vec<(usize, String)>,
    ) -> Vec<Message> {
        let mut rest: Vec<_> = messages.into_iter().map(Some).collect();
        let rejected = rejected.into_iter().map(|(at, error)| (at, Some(error)));
        for (at, error) in delivered.into_iter().map(|at| (at, None)).chain(rejected) {
            match (rest.get_mut(at).and_then(Option::take), error) {
                (Some(message), None) => self.complete(&message),
                (Some(message), Some(error)) => {
                    self.delayed.add_rejected(message.offset());
                    self.reject(wall, &message, &error);
                }
                (None, _) => {}
            }
        }
        rest.into_iter().flatten().collect()
    }

    /// Leaves the first half in `messages`.
    fn split(&mut self, index: usize, messages: &mut Vec<Message>) {
        if let Some(batch) = &mut self.batches[index] {
            batch.parts.push(messages.split_off(messages.len() / 2));
        }
    }

    fn defer(
        &mut self,
        now: Moment,
        wall: WallTime,
        index: usize,
        mut messages: Vec<Message>,
        error: &str,
    ) {
        self.reports.set_error(wall, error);
        (self.has_failed, self.deferrals) = (true, self.deferrals.saturating_add(1));
        let failures = self.batches[index].as_ref().map_or(0, |one| one.failures);
        if messages.len() > 1 {
            self.split(index, &mut messages);
        } else if let Some(message) = messages.pop() {
            match self.retry_pause(failures) {
                Some(pause) => self.set_aside(index, message, now + pause, failures),
                None => self.reject(wall, &message, error),
            }
        }
        self.continue_batch(index, messages);
    }

    /// Takes a message that has failed alone, and the later ones of its key, out of the batch and the window.
    fn set_aside(&mut self, index: usize, message: Message, retry_at: Moment, failures: u32) {
        let (key, mut unread) = (message.key(), None);
        if let Some(batch) = &mut self.batches[index] {
            batch.blocked.retain(|blocked| *blocked != key);
            for part in batch.parts.iter_mut().rev() {
                for later in part.extract_if(.., |one| one.key() == key) {
                    unread.get_or_insert(later.offset());
                    self.window.remove(&later);
                }
            }
            batch.parts.retain(|part| !part.is_empty());
        }
        self.block_key(key, unread);
        self.window.remove(&message);
        let failures = failures.saturating_add(1);
        self.delayed
            .add_retry(retry_at, message, failures, self.share / 4);
    }

    /// `unread`: the first of its messages that a batch has given up.
    fn block_key(&mut self, key: u64, mut unread: Option<u64>) {
        self.pending.evict(self.queue_of(key), |message| {
            let is_of_key = message.key() == key;
            if is_of_key {
                unread.get_or_insert(message.offset());
                self.window.remove(message);
            }
            is_of_key
        });
        self.delayed.block(key, unread);
    }

    /// Reports the requests that have no response for long, and frees the window of what waits for them.
    fn find_overdue(&mut self, now: Moment) {
        let is_overdue = |batch: &mut Batch| batch.overdue_at().is_some_and(|at| at <= now);
        for index in 0..self.batches.len() {
            let Some(mut batch) = self.batches[index].take_if(is_overdue) else {
                continue;
            };
            batch.is_overdue = true;
            if self.batches.len() > 1 && !self.bug.has(ForwarderBug::FailureBlocksOtherKeys) {
                for &key in &batch.keys {
                    if !self.delayed.is_blocked(key) {
                        self.block_key(key, None);
                        batch.blocked.push(key);
                    }
                }
            }
            self.batches[index] = Some(batch);
            if !self.reports.is_failing() {
                let error = format!("{} {OVERDUE:?}", Health::NO_RESPONSE);
                self.reports.set_error(self.wall, &error);
                self.reports.set_failing(true);
            }
        }
    }

    /// The target fails as a whole, so the batch stays as it is, and keeps its request slot.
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
        self.has_failed = true;
        let failures = self.batches[index].as_ref().map_or(0, |one| one.failures);
        // A broken link says nothing about the messages, so it uses up no retry.
        let (pause, failures) = match self.integration.is_link_error(&fault.error) {
            true => (Some(LINK_PAUSE), failures),
            false => (self.retry_pause(failures), failures.saturating_add(1)),
        };
        match (pause, &mut self.batches[index]) {
            (Some(pause), Some(batch)) => {
                batch.retry_at = now + pause;
                batch.failures = failures;
                (batch.sent_at, batch.is_overdue) = (None, false);
                batch.parts.push(messages);
            }
            _ => {
                for message in &messages {
                    self.reject(wall, message, &fault.error);
                }
                self.continue_batch(index, Vec::new());
            }
        }
    }

    /// `None` if no retry is left after so many.
    fn retry_pause(&self, retries: u32) -> Option<Duration> {
        let settings = &self.integration.settings;
        let backoff = || (FIRST_BACKOFF * (1 << retries.min(16))).min(MAX_BACKOFF);
        let pause = settings
            .retry_interval_ms
            .map_or_else(backoff, |millis| Duration::from_millis(millis.into()));
        let has_retry = settings.retry_attempts.is_none_or(|most| retries < most);
        has_retry.then_some(pause)
    }

    /// `next` is sent at once, before the other parts.
    fn continue_batch(&mut self, index: usize, next: Vec<Message>) {
        if let Some(batch) = self.batches[index].as_mut().filter(|_| !next.is_empty()) {
            batch.parts.push(next);
        }
        self.finish_part(index);
        self.update_health();
    }

    fn finish_part(&mut self, index: usize) {
        if let Some(batch) = self.batches[index].take_if(|batch| batch.parts.is_empty()) {
            self.pending.release(&batch.keys);
            for key in batch.blocked {
                self.delayed.release(key);
            }
        } else if let Some(batch) = &mut self.batches[index] {
            (batch.sent_at, batch.is_overdue, batch.failures) = (None, false, 0);
            batch.is_withheld = false;
        }
    }

    fn update_health(&mut self) {
        let mut batches = self.batches.iter().flatten();
        let is_retrying = self.delayed.retries() > 0
            || self.has_failed && self.window.all.messages > 0
            || batches.any(|batch| batch.failures > 0 || batch.is_overdue);
        self.reports
            .set_failing(is_retrying || self.is_disconnected || self.are_dead_letters_full);
    }

    fn complete(&mut self, message: &Message) {
        self.reports.add_done(message);
        self.window.remove(message);
    }

    fn reject(&mut self, wall: WallTime, message: &Message, error: &str) {
        self.reports.set_error(wall, error);
        self.reports.add_dead_letter(wall, message, error);
        self.window.remove(message);
    }
}

impl Batch {
    fn is_retry(&self) -> bool {
        self.keys.is_empty()
    }

    fn overdue_at(&self) -> Option<Moment> {
        let sent_at = self.sent_at.filter(|_| !self.is_overdue)?;
        Some(sent_at + OVERDUE)
    }
}
