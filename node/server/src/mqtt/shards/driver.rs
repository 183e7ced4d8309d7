//! A shard's thread: the round of epoll, mailbox, reading, sending, closing.
//!
//! Started by [`super::Shards::spawn`], as many as `node.shards` says. It owns everything of its connections. A round never
//! waits, locks only to swap the mailbox, at logins and for `$monitoring`, and lets nothing out without a look
//! at the lease right before each write.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use mainstay_core::{
    cluster::shard_messages::ControlRequest,
    ids::{NodeSet, ResourceId, ShardId, ShardSet, SpaceId},
    protocol::reason::CloseReason,
    shard::{ConnectOptions, Shard, Submission, connect_refusal},
    time::Moment,
};
use mio::{Events, Interest, Registry, net::TcpStream};
use tokio::sync::mpsc;

use super::{
    ActivityTable, ConnectionLogSink, Handover,
    conn::{ClientInfo, Conn, PendingLogin, State, write_bytes},
    disconnects::DisconnectHistory,
    fetch::{DiskRead, Fetcher},
    latency::LatencySampler,
    layers::Layers,
    mailbox::{BatchProgress, BatchStep, Item, Mailbox, Reply},
    metrics::Meter,
    placement::ShardSeat,
    publish_quotas::Quotas,
    query::ShardView,
    rate_window::RateWindow,
    space_traffic::TrafficTable,
    statistics_requests::StatisticsRequests,
};
use crate::{
    cluster::links::carrier::{self, Links},
    mqtt::shards::scratch::Scratch,
    runtime::{
        logging::{self, Throttle},
        tasks::clock,
    },
};

/// The waker's token; slots are below it.
pub(super) const WAKER: mio::Token = mio::Token(usize::MAX);
/// Events taken from epoll at once, and sockets read in a round.
pub(super) const EVENTS: usize = 1024;
/// How many ended connections a round takes from each source: new or waiting ones, closed by their clients or by core. A mass
/// disconnect then delays neither the other clients nor the lease.
pub(super) const CLOSED_PER_ROUND: usize = 128;
/// Bytes of the shared read buffer: one read takes all that a client sends in a round, and the work of one read
/// is bounded by it (64 KiB against none keeps a probe under four flooders within 0.5 ms).
const READ_BUFFER: usize = 64 * 1024;
/// Bytes that a round reads over all sockets; what is left comes first in the next one. Bounds a round's length,
/// and what it adds to the outbox.
pub(super) const ROUND_BYTES: usize = 1024 * 1024;
/// Between looks at something that wakes nobody when it changes: a full channel or mailbox, or a lease.
const RETRY: Duration = Duration::from_millis(2);
/// The same while the node is paused. It is probably short of CPU then, and the renewal needs it more.
const PAUSED_RETRY: Duration = Duration::from_millis(100);

/// An MQTT 5 client stays connected when its messages are refused, and may repeat them at any rate.
const REFUSED_PUBLISH_LINES: logging::ThrottlePolicy = logging::ThrottlePolicy {
    lines: 1,
    window: Duration::from_secs(60),
    max_backoff: None,
    keys: 4_096,
};

/// What a driver is made of.
pub(super) struct Parts {
    pub(super) id: ShardId,
    pub(super) core: Shard,
    pub(super) registry: Registry,
    /// The mailboxes of all shards, its own among them.
    pub(super) mailboxes: Vec<Arc<Mailbox>>,
    pub(super) links: Links,
    pub(super) requests: mpsc::Sender<(ShardId, ControlRequest)>,
    pub(super) fetcher: Fetcher,
    pub(super) events: ConnectionLogSink,
    pub(super) activities: ActivityTable,
    pub(super) quotas: Arc<Quotas>,
    pub(super) traffic: TrafficTable,
    pub(super) statistics: Arc<StatisticsRequests>,
}

/// A shard's loop. Invariants between rounds:
///
/// - a connection that may have unread bytes is on `ready` or `closed`, or core will list it in `resume`, or epoll will say so
/// - a connection with unsent bytes is on `dirty` or `closing`, or blocked, and then epoll will say so
pub(super) struct Driver {
    pub(super) id: ShardId,
    pub(super) core: Shard,
    pub(super) registry: Registry,
    pub(super) mailboxes: Vec<Arc<Mailbox>>,
    items: Vec<Item>,
    pub(super) links: Links,
    /// Nodes whose links are above their bound, as core knows.
    pub(super) congested: NodeSet,
    pub(super) requests: mpsc::Sender<(ShardId, ControlRequest)>,
    /// Requests that found the channel full; sent first. While there are any, no socket is read.
    pub(super) held: VecDeque<ControlRequest>,
    pub(super) fetcher: Fetcher,
    /// Reads that did not fit into the fetch queue; at most one per connection or group.
    pub(super) fetches: VecDeque<DiskRead>,
    pub(super) conns: Vec<Option<Conn>>,
    pub(super) disconnects: DisconnectHistory,
    /// Where the search for clients to close goes on.
    pub(super) next_to_close: usize,
    pub(super) log: ConnectionLogSink,
    /// Limits the log lines of refused messages, by resource and reason.
    pub(super) refused_publishes: Throttle<(ResourceId, u8)>,
    pub(super) activities: ActivityTable,
    quotas: Arc<Quotas>,
    pub(super) traffic: TrafficTable,
    pub(super) statistics: Arc<StatisticsRequests>,
    /// For each message of the API or a bridge in progress, by its number: who waits, its space and its payload bytes.
    pub(super) replies: HashMap<u64, (Reply, Option<(SpaceId, usize)>)>,
    next_reply: u64,
    pub(super) ready: VecDeque<u32>,
    /// Closed by their clients, with nothing left to read; they wait for a place on `ready`. A slot may have another connection by then.
    closed: VecDeque<u32>,
    pub(super) dirty: Vec<u32>,
    /// Closed by core, which neither reads nor serves them any more; they wait for a place on `dirty`. A slot may have another
    /// connection by then.
    pub(super) closing: VecDeque<u32>,
    /// To be closed once their output has left, at the latest at the moment.
    pub(super) lingering: Vec<(Moment, u32)>,
    /// To be closed at the end of the round.
    pub(super) lost: Vec<u32>,
    /// Flushed or marked in this round: core may have closed them.
    pub(super) ended: Vec<u32>,
    pub(super) scratch: Scratch,
    pub(super) meter: Meter,
    pub(super) latency: LatencySampler,
    /// The round's reading of the clock.
    pub(super) now: Moment,
    /// Siblings that got a light batch in this round and were not woken; see [`super::threads`].
    pub(super) unwoken: ShardSet,
    /// Whether this round has so little to do that its thread can also run those siblings.
    pub(super) is_light: bool,
    /// Set when a socket is closed.
    pub(super) has_closed: bool,
    pub(super) stopped: bool,
}

impl Driver {
    pub(super) fn new(parts: Parts) -> Self {
        let totals = parts.traffic.history().of_shard(parts.id);
        Self {
            id: parts.id,
            core: parts.core,
            registry: parts.registry,
            mailboxes: parts.mailboxes,
            items: Vec::new(),
            links: parts.links,
            congested: NodeSet::default(),
            requests: parts.requests,
            held: VecDeque::new(),
            fetcher: parts.fetcher,
            fetches: VecDeque::new(),
            conns: Vec::new(),
            disconnects: DisconnectHistory::new(),
            next_to_close: 0,
            log: parts.events,
            refused_publishes: Throttle::new(REFUSED_PUBLISH_LINES),
            activities: parts.activities,
            quotas: parts.quotas,
            traffic: parts.traffic,
            statistics: parts.statistics,
            replies: HashMap::new(),
            next_reply: 0,
            ready: VecDeque::new(),
            closed: VecDeque::new(),
            dirty: Vec::new(),
            closing: VecDeque::new(),
            lingering: Vec::new(),
            lost: Vec::new(),
            ended: Vec::new(),
            scratch: Scratch {
                read: vec![0; READ_BUFFER].into_boxed_slice(),
                plain: Vec::new(),
                cipher: Vec::new(),
            },
            meter: Meter::new(totals),
            latency: LatencySampler::new(),
            now: clock::now(),
            unwoken: ShardSet::default(),
            is_light: false,
            has_closed: false,
            stopped: false,
        }
    }

    /// The first part of a round: handles what other threads and nodes have sent, and what is due.
    pub(super) fn begin_round(&mut self) {
        let nanos = clock::nanos();
        self.now = clock::moment(nanos);
        self.latency.start_round(nanos);
        for _ in 0..CLOSED_PER_ROUND {
            let Some(slot) = self.closed.pop_front() else {
                break;
            };
            self.relist(slot);
        }
        let arrivals = self.read_links();
        self.take_mail();
        if self
            .core
            .next_deadline()
            .is_some_and(|deadline| deadline <= self.now)
        {
            let unsent = |slot: u32| self.conns.get(slot as usize)?.as_ref()?.unsent_bytes();
            self.core.handle_tick(self.now, &unsent);
        }
        self.handle_arrivals(arrivals);
    }

    /// How many sockets wait to be read or written.
    pub(super) fn waiting_sockets(&mut self) -> usize {
        self.ready.len() + self.dirty.len() + self.core.outbox().dirty.len()
    }

    /// The second part: reads the clients, and sends what the round has produced.
    pub(super) fn finish_round(&mut self) {
        self.read_ready();
        self.take_notes();
        // After the notes, which may publish to groups. What closing leaves is due in the next round.
        self.core.finish_round(self.now);
        self.send_requests();
        self.send_replies();
        self.send_batches();
        self.send_links();
        self.flush_dirty();
        self.latency.finish_round(&self.core);
        self.close_ended();
        self.core.outbox().close_before_requests = false;
        // Closing may have made requests, and answers for siblings.
        self.send_requests();
        self.send_fetches();
        self.collect_resumed();
        self.meter.add(self.core.counters());
    }

    /// How long the shard may sleep; `None` for as long as nothing happens.
    pub(super) fn timeout(&mut self) -> Option<Duration> {
        let has_input = !self.ready.is_empty() || !self.closed.is_empty();
        if !self.lost.is_empty() || !self.closing.is_empty() || (has_input && self.may_read()) {
            return Some(Duration::ZERO);
        }
        let waits = !self.held.is_empty()
            || !self.fetches.is_empty()
            || has_input
            || !self.dirty.is_empty();
        if self.core.is_paused(self.now) {
            return Some(PAUSED_RETRY);
        }
        // What core has for others waits for the lease; then its deadline, which has passed, would spin.
        if !self.core.outbox().is_empty() && !self.core.may_flush(self.now) {
            return Some(RETRY);
        }
        let retry = waits.then(|| self.now + RETRY);
        let links = self.links.next_deadline(self.now);
        let linger = self.lingering.iter().map(|(until, _)| *until).min();
        [self.core.next_deadline(), retry, links, linger]
            .into_iter()
            .flatten()
            .min()
            .map(|deadline| deadline.since(self.now))
    }

    /// Returns how many there were.
    pub(super) fn take_events(&mut self, events: &Events) -> usize {
        let (mut count, mut closes) = (0, 0);
        for event in events {
            count += 1;
            if event.token() == WAKER {
                continue;
            }
            if event.token().0 >= carrier::FIRST_TOKEN {
                self.links.handle_event(event);
                continue;
            }
            let Ok(slot) = u32::try_from(event.token().0) else {
                continue;
            };
            let Some(Some(conn)) = self.conns.get_mut(slot as usize) else {
                continue;
            };
            if event.is_read_closed() || event.is_error() {
                conn.state.read_closed = true;
            }
            conn.state.is_broken |= event.is_error();
            let has_input = event.is_readable() || conn.state.read_closed;
            conn.state.has_had_input |= has_input;
            closes += usize::from(conn.state.read_closed);
            let is_crowded = closes > CLOSED_PER_ROUND || !self.closed.is_empty();
            if is_crowded && conn.state.read_closed && !conn.state.listed && !conn.has_unread() {
                self.closed.push_back(slot);
            } else if has_input && !conn.state.listed {
                conn.state.listed = true;
                self.ready.push_back(slot);
            }
            if event.is_writable() && conn.state.blocked {
                conn.state.blocked = false;
                if !conn.state.dirty {
                    conn.state.dirty = true;
                    self.dirty.push(slot);
                }
            }
        }
        count
    }

    fn take_mail(&mut self) {
        let mut items = std::mem::take(&mut self.items);
        let arrival = self.mailboxes[usize::from(self.id.0)].swap(&mut items);
        let counts = self.latency.before(&mut self.core);
        for item in items.drain(..) {
            match item {
                Item::Login(handover) => self.adopt(*handover),
                Item::Event(event) => self.core.handle_event(self.now, event),
                Item::Links(linked) => self.links.set_links(linked),
                Item::Stream(plug) => self.links.plug(self.now, &self.registry, *plug),
                Item::Report(index) => self.links.set_report(index),
                Item::Batch(from, batch) => self.core.handle_batch(self.now, from, &batch),
                Item::Taken(from, tokens) => self.core.handle_taken(self.now, from, &tokens),
                Item::Fetched(conn, contents) => {
                    self.core.handle_fetched(self.now, conn, contents);
                }
                Item::ChunkRead(read) => {
                    let (chunk, data) = *read;
                    self.core.handle_chunk_read(self.now, &chunk, data);
                }
                Item::Submit(submitted) => self.submit(*submitted),
                Item::SubmitBatch(step) => self.submit_batch(*step),
                Item::Close(asked) => self.close_clients(*asked),
                Item::Query(query) => query.run(&ShardView {
                    core: &self.core,
                    conns: &self.conns,
                    disconnects: &self.disconnects,
                    now: self.now,
                }),
                Item::Statistics(statistics) => {
                    let (space, values, is_periodic) = *statistics;
                    self.core
                        .handle_statistics(self.now, space, &values, is_periodic);
                }
                Item::Stop => self.stopped = true,
            }
        }
        if let Some(counts) = counts {
            self.latency.after_arrival(&mut self.core, arrival, counts);
        }
        self.items = items;
    }

    fn submit(&mut self, (mut submission, reply): (Submission, Reply)) {
        submission.quota = self.quotas.of(&submission.principal);
        let number = self.next_reply;
        self.next_reply += 1;
        let (space, bytes) = (submission.principal.space, submission.payload.len());
        self.replies.insert(number, (reply, Some((space, bytes))));
        self.core.handle_submission(self.now, number, &submission);
    }

    fn submit_batch(&mut self, step: BatchStep) {
        let (mut progress, mut by_log) = (BatchProgress::default(), BTreeMap::new());
        for submission in &step.submissions[step.from.unwrap_or(0)..] {
            let topic = submission.topic.as_str();
            let submission = Submission {
                quota: self.quotas.of(&submission.principal),
                ..submission.clone()
            };
            let number = self.next_reply;
            self.next_reply += 1;
            if step.from.is_none() {
                let path = self.core.check_submission(self.now, number, &submission);
                progress.is_mixed |= by_log.insert(topic, path) == Some(!path);
            } else {
                match self.core.submit_in_batch(
                    self.now,
                    number,
                    &submission,
                    by_log.get(topic).copied(),
                    step.is_mixed,
                ) {
                    Ok(path) => _ = by_log.insert(topic, path),
                    Err(why) => {
                        progress.refusal = Some(why);
                        break;
                    }
                }
            }
            let (reply, answer) = tokio::sync::oneshot::channel();
            let traffic = step
                .from
                .map(|_| (submission.principal.space, submission.payload.len()));
            self.replies.insert(number, (reply, traffic));
            progress.answers.push(answer);
        }
        // The caller may be gone.
        let _ = step.reply.send(progress);
    }

    /// Takes a connection over. One that core refuses is answered CONNACK 3 and dropped.
    fn adopt(
        &mut self,
        (handover, seat, admission): (Handover, ShardSeat, Option<super::Admission>),
    ) {
        let mut stream = TcpStream::from_std(handover.stream);
        let client_id = handover.login.client_id.clone();
        let (arrival, place) = admission.map(|one| (one.arrival, one.place)).unzip();
        let login = Box::new(PendingLogin {
            credential: handover.login.credential,
            _place: place,
        });
        let (principal, options) = (handover.login.principal, handover.login.options);
        let quota = self.quotas.of(&principal);
        let traffic = self
            .traffic
            .of_shard(usize::from(self.id.0), principal.space);
        let (client, listener) = (handover.client, handover.listener);
        let layers = Layers::new(handover.tls, handover.websocket);
        let id = match self
            .core
            .handle_login(self.now, handover.login, handover.grant, arrival)
        {
            Ok(id) => id,
            Err(why) => {
                tracing::debug!(%client, client_id = &*client_id.0, why = why.label(), "login refused");
                super::PipelinedPublishes::default().drop_from(&handover.plain);
                refuse(&mut stream, layers, &options, why);
                return;
            }
        };
        let slot = id.slot;
        self.core.set_quota(slot, quota);
        self.core.set_signers(self.now, slot, handover.signers);
        let registered =
            self.registry
                .register(&mut stream, mio::Token(slot as usize), Interest::READABLE);
        let mut conn = Conn {
            stream,
            layers,
            rest: None,
            state: State::default(),
            info: Box::new(ClientInfo {
                client,
                client_id: client_id.clone(),
                listener,
                version: options.version,
                accepted: handover.accepted,
                login: Some(login),
                denied: None,
                rates: RateWindow::default(),
                traffic,
                _seat: seat,
                _counted: handover.counted,
                _file: handover.file,
            }),
        };
        // Its end may have come right behind the CONNECT.
        conn.state.peer_ended = conn.end().is_some();
        if !handover.plain.is_empty() || !handover.cipher.is_empty() {
            let rest = conn.rest();
            rest.plain = handover.plain;
            rest.cipher = handover.cipher;
        }
        conn.state.has_had_input = conn.rest.is_some() || conn.layers.is_some();
        if self.conns.len() <= slot as usize {
            self.conns.resize_with(slot as usize + 1, || None);
        }
        self.conns[slot as usize] = Some(conn);
        self.meter.opened(listener, options.version);
        if let Some(left_out) = logging::login_line() {
            tracing::info!(%client, client_id = &*client_id.0, user = self.user_name(slot), resource = %principal.resource_id(), listener = listener.label(), left_out, "connected");
        }
        self.relist(slot);
        if registered.is_err() {
            self.mark_lost(slot);
        }
    }
}

fn refuse(
    stream: &mut TcpStream,
    layers: Option<Box<Layers>>,
    client: &ConnectOptions,
    why: CloseReason,
) {
    let mut bytes = Vec::new();
    connect_refusal(why).encode(Some(client), &mut bytes);
    if let Some(mut layers) = layers {
        bytes = layers.send_end(&bytes);
    }
    // An empty socket takes so few bytes; if not, the client sees the end all the same.
    let _ = write_bytes(stream, &bytes);
}
