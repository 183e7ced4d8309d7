//! The shards of this node as others see them.

use std::{
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::sync_channel,
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use mainstay_core::{
    cluster::{
        lease::LeaseEnd,
        routing_table::RoutingTable,
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::{Index, Principal, ShardId},
    limits::Limits,
    shard::{NodeReaders, NodeUnreadBytes, Shard, Submission},
};
use mio::Poll;
use tokio::sync::mpsc;

use super::{
    ActivityTable, ConnectionLogSink, Handover, QuotaRates,
    driver::{Driver, Parts, WAKER},
    fetch,
    mailbox::{Item, Mailbox, Reply},
    placement::{ConnectionLimitReached, ConnectionLimits, Placement, ShardSeat},
    publish_quotas::Quotas,
    refused_login_lines::RefusedLogins,
    space_traffic::TrafficTable,
    statistics_requests::StatisticsRequests,
    threads::{self, SharedShard},
};
use crate::{
    cluster::links::carrier::{Carriers, LinkedPeers, Links, OpenStream, PeerEvent, ShardSender},
    cluster::monitoring::{RecentRefusals, Tails},
    runtime::tasks::{Kind, Tasks, clock},
    storage::connection_log::{ClientIdText, ConnectionLimit, EventKind, LoginFailure, ShortText},
};

/// Requests of all shards that wait for control. It drains them in batches; a full channel stops the shards'
/// reading after some rounds, and they hold the rest themselves.
pub const REQUESTS: usize = 4 * 1024;

/// A node that may go on has a new lease within this.
const LEASE_WITHIN: Duration = Duration::from_secs(1);

/// What shards are made of.
#[derive(Debug)]
pub struct Options {
    /// How many, from 1 to [`ShardId::MAX`].
    pub shards: u8,
    /// The bounds of their sessions.
    pub limits: Limits,
    pub lease_end: LeaseEnd,
    /// A random key, or clients could choose topics whose hashes collide.
    pub hash_key: [u64; 2],
    /// To control; of capacity [`REQUESTS`].
    pub requests: mpsc::Sender<(ShardId, ControlRequest)>,
    /// To control: what peers report.
    pub reports: mpsc::Sender<PeerEvent>,
    /// For the connection logs.
    pub events: ConnectionLogSink,
    /// What devices and spaces may publish.
    pub quotas: QuotaRates,
    /// Where a drain sends MQTT 5 clients.
    pub server_reference: Option<Arc<str>>,
}

/// The shards of this node. A clone shares them.
#[derive(Clone, Debug)]
pub struct Shards {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    mailboxes: Vec<Arc<Mailbox>>,
    placement: Arc<Placement>,
    lease_end: LeaseEnd,
    /// The newest table that was given to the shards.
    table: ArcSwapOption<RoutingTable>,
    activities: ActivityTable,
    traffic: TrafficTable,
    statistics: Arc<StatisticsRequests>,
    events: ConnectionLogSink,
    refused_logins: RefusedLogins,
    refusals: RecentRefusals,
    tails: Tails,
    /// Between `Serve` and the next `Fence` or `Drain`.
    serving: AtomicBool,
}

impl Shards {
    /// Starts the threads; they end when the node stops. An orderly end empties them before, by `Drain`.
    ///
    /// # Errors
    ///
    /// The operating system's, if it has no thread or epoll left.
    pub fn spawn(tasks: &Tasks, options: Options) -> io::Result<Self> {
        let count = options.shards.clamp(1, ShardId::MAX);
        let mut polls = Vec::new();
        let mut mailboxes = Vec::new();
        for _ in 0..count {
            let poll = Poll::new()?;
            mailboxes.push(Arc::new(Mailbox::new(mio::Waker::new(
                poll.registry(),
                WAKER,
            )?)));
            polls.push(poll);
        }
        let (fetcher, fetches) = sync_channel(fetch::FETCHES);
        tasks.spawn_thread(Kind::Fetch, 0, move || fetch::run(&fetches))?;
        let activities = ActivityTable::default();
        let quotas = Arc::new(Quotas::new(options.quotas));
        let (unread, readers) = (NodeUnreadBytes::default(), NodeReaders::default());
        let tails = Tails::default();
        let placement = Arc::new(Placement::new(mailboxes.len()));
        let traffic = TrafficTable::new(mailboxes.len(), placement.clone(), mailboxes.clone());
        let statistics = Arc::new(StatisticsRequests::default());
        let refusals = RecentRefusals::default();
        tasks.spawn(Kind::Watch, traffic.clone().take_samples(refusals.clone()));
        let shards: Arc<[_]> = mailboxes.iter().cloned().map(SharedShard::new).collect();
        for (id, poll) in (0..count).map(ShardId).zip(polls) {
            let lease_end = options.lease_end.clone();
            let mut core = Shard::new(id, count, options.limits, lease_end, options.hash_key);
            core.share_unread(unread.clone());
            core.share_stream_readers(readers.clone());
            let shared = quotas.clone();
            core.share_user_buckets(move |user, rates| shared.of_user(user, rates));
            core.set_tap(Arc::new(tails.clone()), tails.active_flag());
            core.set_server_reference(options.server_reference.clone());
            let parts = Parts {
                id,
                core,
                registry: poll.registry().try_clone()?,
                mailboxes: mailboxes.clone(),
                links: Links::new(id, options.reports.clone()),
                requests: options.requests.clone(),
                fetcher: fetcher.clone(),
                events: options.events.clone(),
                activities: activities.clone(),
                quotas: quotas.clone(),
                traffic: traffic.clone(),
                statistics: statistics.clone(),
            };
            let shared = shards.clone();
            let body = move || threads::run(&shared, Driver::new(parts), poll);
            tasks.spawn_thread(Kind::Shard, usize::from(id.0), body)?;
        }
        let inner = Inner {
            mailboxes,
            placement,
            lease_end: options.lease_end,
            table: ArcSwapOption::empty(),
            activities,
            traffic,
            statistics,
            events: options.events,
            refused_logins: RefusedLogins::default(),
            refusals,
            tails,
            serving: AtomicBool::new(false),
        };
        let handle = Self {
            inner: Arc::new(inner),
        };
        let stopping = handle.clone();
        let stop = tasks.stop().clone();
        tasks.spawn(Kind::Shard, async move {
            stop.cancelled().await;
            stopping.stop();
            Ok::<(), Infallible>(())
        });
        Ok(handle)
    }

    /// How many there are.
    pub fn count(&self) -> u8 {
        u8::try_from(self.inner.mailboxes.len()).expect("made from a u8")
    }

    /// The newest routing table while this node serves clients; its catalog is what logins are checked against.
    pub fn serving(&self) -> Option<Arc<RoutingTable>> {
        let open = self.inner.lease_end.is_open(clock::now());
        let serving = open && self.inner.serving.load(Ordering::SeqCst);
        self.inner.table.load_full().filter(|_| serving)
    }

    /// As [`Self::serving`], but waits for a lease that has only just run out: a paused node asks for
    /// another one, and those who came meanwhile are here before the answer.
    pub(crate) async fn serving_soon(&self) -> Option<Arc<RoutingTable>> {
        let start = clock::now();
        loop {
            let table = self.serving();
            let may_serve = self.inner.serving.load(Ordering::SeqCst);
            if table.is_some() || !may_serve || clock::now().since(start) >= LEASE_WITHIN {
                return table;
            }
            tokio::time::sleep(LEASE_WITHIN / 100).await;
        }
    }

    /// Finds a shard for a connection of this principal. `replaces` says whether the client is connected already.
    ///
    /// # Errors
    /// The limit that is reached.
    pub(crate) fn seat(
        &self,
        principal: &Principal,
        limits: &ConnectionLimits,
        replaces: impl Fn() -> bool,
    ) -> Result<ShardSeat, ConnectionLimitReached> {
        let table = self.inner.table.load();
        let user_limit = table
            .as_ref()
            .and_then(|table| table.catalog.user_limits(principal).max_connections);
        let has_other_login = || {
            let table = table.as_ref();
            table.is_none_or(|table| table.catalog.has_other_login(principal))
        };
        let seat =
            self.inner
                .placement
                .seat(principal, limits, user_limit, replaces, has_other_login);
        if let Err(limit) = &seat {
            let limit = match limit {
                ConnectionLimitReached::Device => ConnectionLimit::Device,
                ConnectionLimitReached::Space | ConnectionLimitReached::UserShare => {
                    ConnectionLimit::Space
                }
                ConnectionLimitReached::User => ConnectionLimit::User,
            };
            self.report_limit(principal, EventKind::ConnectionRefused { limit });
        }
        seat
    }

    /// Counts that a limit was reached by somebody without a connection, and says so in the connection log, at a bounded
    /// rate. Returns whether it did.
    pub(super) fn report_limit(&self, principal: &Principal, event: EventKind) -> bool {
        let may_write = self.inner.traffic.add_limit_reached(principal.space);
        if may_write {
            let table = self.inner.table.load_full();
            let catalog = table.as_ref().map(|table| &table.catalog);
            self.inner
                .events
                .emit(catalog, clock::wall_millis(), *principal, || event);
        }
        may_write
    }

    pub fn refusals(&self) -> &RecentRefusals {
        &self.inner.refusals
    }

    /// Writes a refused login into the connection log of `named`, whose login it would have been; at a bounded rate.
    pub(crate) fn log_refused_login(
        &self,
        named: Principal,
        cause: LoginFailure,
        detail: Option<&str>,
        address: SocketAddr,
        client_id: &str,
    ) {
        let admitted = self
            .inner
            .refused_logins
            .admit(named.resource_id(), cause, clock::now());
        let Some(left_out) = admitted else { return };
        let table = self.inner.table.load_full();
        let catalog = table.as_ref().map(|table| &table.catalog);
        let event = || EventKind::LoginRefused {
            cause,
            detail: detail.map(ShortText::new),
            address,
            client_id: ClientIdText::new(client_id),
            left_out,
        };
        self.inner
            .events
            .emit(catalog, clock::wall_millis(), named, event);
    }

    /// Hands a connection that has logged in to its shard.
    pub(crate) fn hand_over(
        &self,
        handover: Handover,
        seat: ShardSeat,
        admission: Option<super::Admission>,
    ) {
        self.push(
            seat.shard(),
            Item::Login(Box::new((handover, seat, admission))),
        );
    }

    /// When the devices of this node's clients did what.
    pub fn activities(&self) -> &ActivityTable {
        &self.inner.activities
    }

    /// What the clients of registries and brokers do on this node.
    pub fn traffic(&self) -> &TrafficTable {
        &self.inner.traffic
    }

    pub fn tails(&self) -> &Tails {
        &self.inner.tails
    }

    /// Gives a message of a principal without a connection to the home shard of its space.
    pub(super) fn submit(&self, submission: Submission, reply: Reply) {
        let shard = self.inner.placement.home(submission.principal.space);
        self.push(shard, Item::Submit(Box::new((submission, reply))));
    }

    pub(super) fn submit_batch(&self, step: super::mailbox::BatchStep) {
        if let Some(first) = step.submissions.first() {
            let shard = self.inner.placement.home(first.principal.space);
            self.push(shard, Item::SubmitBatch(Box::new(step)));
        }
    }

    pub(super) fn statistics_requests(&self) -> &StatisticsRequests {
        &self.inner.statistics
    }

    pub(super) fn mailboxes(&self) -> &[Arc<Mailbox>] {
        &self.inner.mailboxes
    }

    /// Ends the threads once they have handled what was pushed before; connections still open are dropped.
    fn stop(&self) {
        for mailbox in &self.inner.mailboxes {
            mailbox.push(Item::Stop);
        }
    }

    fn push(&self, shard: ShardId, item: Item) {
        if let Some(mailbox) = self.inner.mailboxes.get(usize::from(shard.0)) {
            mailbox.push(item);
        }
    }
}

impl Carriers for Shards {
    fn count(&self) -> u8 {
        self.count()
    }

    fn set_links(&self, links: &LinkedPeers) {
        for mailbox in &self.inner.mailboxes {
            mailbox.push(Item::Links(links.clone()));
        }
    }

    fn carry(&self, carry: OpenStream) {
        let shard = ShardId(carry.number.0 % self.count());
        self.push(shard, Item::Stream(Box::new(carry)));
    }

    fn report(&self, index: Index) {
        // Every node has this shard and its link.
        self.push(ShardId(0), Item::Report(index));
    }
}

impl ShardSender for Shards {
    fn push_event(&self, shard: ShardId, event: ShardEvent) {
        match &event {
            // Each shard is sent the same table, in order. Logins see it last, so that none reaches a shard before its user.
            ShardEvent::AdoptTable(table) if shard.0 + 1 == self.count() => {
                let table = Arc::clone(table);
                self.push(shard, Item::Event(event));
                if let Some(before) = self.inner.table.swap(Some(Arc::clone(&table))) {
                    self.inner.traffic.forget_deleted(&before, &table);
                }
                return;
            }
            ShardEvent::Serve(_) => self.inner.serving.store(true, Ordering::SeqCst),
            ShardEvent::Fence | ShardEvent::Drain => {
                self.inner.serving.store(false, Ordering::SeqCst)
            }
            _ => {}
        }
        self.push(shard, Item::Event(event));
    }

    fn is_congested(&self) -> bool {
        self.inner
            .mailboxes
            .iter()
            .any(|mailbox| mailbox.is_congested())
    }
}
