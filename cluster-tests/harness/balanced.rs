//! Clients behind a load balancer: each keeps one connection, to the node with the fewest of those that say they are ready,
//! and publishes at QoS 1. It sends a message again until it is acknowledged, on its next connection too.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::{
    sync::watch,
    task::{JoinHandle, JoinSet},
    time::sleep,
};

use super::{Client, Connecting, Login, Mark, Visitor, http_get};

/// Between two looks of the load balancer at a node.
const CHECK: Duration = Duration::from_millis(200);
/// Between two tries to connect.
const RETRY: Duration = Duration::from_millis(20);
/// Until the subscriber has all that was acknowledged.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
/// The number of the subscriber, above those of all publishers.
const SUBSCRIBER: usize = 1_000_000;

/// The clients; all end with this value.
#[derive(Debug)]
pub struct BalancedClients {
    shared: Arc<Shared>,
    publishers: Vec<JoinHandle<Steady>>,
    subscriber: JoinHandle<Visitor>,
    _checks: JoinSet<()>,
}

/// What came of them: no acknowledged message is missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct BalancedAccount {
    pub acknowledged: usize,
    /// The longest from the first sending of a message to its PUBACK, with all connections between them.
    pub longest_wait: Duration,
    /// How often one client was closed between two calls of [`BalancedClients::next_step`], at most.
    pub most_closed: usize,
    /// How often clients were closed.
    pub closed: usize,
}

impl fmt::Display for BalancedAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} messages acknowledged, 0 missing, the longest wait {:.2?}; clients were closed {} times, one at most {} times \
             in a step",
            self.acknowledged, self.longest_wait, self.closed, self.most_closed
        )
    }
}

#[derive(Debug)]
struct Shared {
    nodes: Vec<Node>,
    connected: AtomicUsize,
    step: AtomicUsize,
    acknowledged: AtomicUsize,
    longest_wait: AtomicU64,
    is_over: watch::Sender<bool>,
}

#[derive(Debug)]
struct Node {
    mqtt: String,
    admin: String,
    is_ready: AtomicBool,
    connections: AtomicUsize,
}

/// A connection, counted until this is dropped.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A publisher that sends at a steady rate, whatever becomes of its node.
#[derive(Debug)]
struct Steady {
    number: usize,
    acknowledged: usize,
    longest_wait: Duration,
    /// How often it was closed, by step.
    closed: BTreeMap<usize, usize>,
}

impl BalancedClients {
    /// Starts so many clients of one login, each with a message at every `every`, before nodes with these addresses for MQTT
    /// and for probes. One subscriber with a kept session gets all that they publish.
    pub async fn start(
        nodes: Vec<(String, String)>,
        login: &Login,
        clients: usize,
        every: Duration,
    ) -> Self {
        let nodes = nodes.into_iter().map(|(mqtt, admin)| Node {
            mqtt,
            admin,
            is_ready: AtomicBool::new(true),
            connections: AtomicUsize::new(0),
        });
        let shared = Arc::new(Shared {
            nodes: nodes.collect(),
            connected: AtomicUsize::new(0),
            step: AtomicUsize::new(0),
            acknowledged: AtomicUsize::new(0),
            longest_wait: AtomicU64::new(0),
            is_over: watch::Sender::new(false),
        });
        let mut checks = JoinSet::new();
        for node in 0..shared.nodes.len() {
            checks.spawn(check(Arc::clone(&shared), node));
        }
        let filters = [("steady/#", mainstay_core::protocol::codec::QoS::AtLeastOnce)];
        let subscriber =
            Visitor::subscriber(SUBSCRIBER, login, &filters, &shared.nodes[0].mqtt).await;
        let publisher = |number| {
            let steady = Steady {
                number,
                acknowledged: 0,
                longest_wait: Duration::ZERO,
                closed: BTreeMap::new(),
            };
            tokio::spawn(steady.publish(Arc::clone(&shared), login.clone(), every))
        };
        Self {
            publishers: (0..clients).map(publisher).collect(),
            subscriber: tokio::spawn(listen(subscriber, Arc::clone(&shared))),
            shared,
            _checks: checks,
        }
    }

    /// How many publishers are connected to each node, or about to be.
    pub fn connections(&self) -> Vec<usize> {
        let nodes = self.shared.nodes.iter();
        nodes
            .map(|node| node.connections.load(Ordering::Relaxed))
            .collect()
    }

    /// Whether the load balancer has noticed that a node takes clients.
    pub fn knows_ready(&self, node: usize) -> bool {
        self.shared.nodes[node].is_ready.load(Ordering::Relaxed)
    }

    /// Whether all publishers are connected.
    pub fn are_connected(&self) -> bool {
        self.shared.connected.load(Ordering::Relaxed) == self.publishers.len()
    }

    /// Something else happens to the nodes from now on, and may close each client once. Gives how many messages were
    /// acknowledged since the last call, and the longest wait of one.
    pub fn next_step(&self) -> (usize, Duration) {
        self.shared.step.fetch_add(1, Ordering::Relaxed);
        let longest = self.shared.longest_wait.swap(0, Ordering::Relaxed);
        let acknowledged = self.shared.acknowledged.swap(0, Ordering::Relaxed);
        (acknowledged, Duration::from_micros(longest))
    }

    /// Ends the publishers, and waits until the subscriber has all that was acknowledged.
    ///
    /// # Panics
    /// If something is missing.
    pub async fn settle(self) -> BalancedAccount {
        self.shared.is_over.send_replace(true);
        let (mut account, mut marks) = (BalancedAccount::default(), Vec::new());
        for publisher in self.publishers {
            let steady = publisher.await.expect("a client does not fail");
            account.acknowledged += steady.acknowledged;
            account.longest_wait = account.longest_wait.max(steady.longest_wait);
            account.closed += steady.closed.values().sum::<usize>();
            let most = steady.closed.values().max().copied().unwrap_or_default();
            account.most_closed = account.most_closed.max(most);
            marks.extend((0..steady.acknowledged).map(|number| Mark {
                of: steady.number,
                number,
            }));
        }
        let mut subscriber = self.subscriber.await.expect("a client does not fail");
        let since = Instant::now();
        loop {
            let lacks = subscriber.lacks(marks.iter().copied());
            if lacks.is_empty() {
                return account;
            }
            assert!(
                since.elapsed() < SETTLED_WITHIN,
                "{} of {} acknowledged messages never came: {:?}",
                lacks.len(),
                marks.len(),
                &lacks[..lacks.len().min(5)]
            );
            let soon = Instant::now() + Duration::from_millis(500);
            subscriber
                .visit(&self.shared.nodes[0].mqtt, soon, true)
                .await;
        }
    }
}

impl Shared {
    fn is_over(&self) -> bool {
        *self.is_over.borrow()
    }

    /// The node with the fewest connections of those that are ready.
    fn choose(&self) -> Option<&Node> {
        let ready = self.nodes.iter();
        let ready = ready.filter(|node| node.is_ready.load(Ordering::Relaxed));
        ready.min_by_key(|node| node.connections.load(Ordering::Relaxed))
    }
}

async fn check(shared: Arc<Shared>, node: usize) {
    let node = &shared.nodes[node];
    loop {
        let answer = http_get(&node.admin, "/readyz").await;
        let is_ready = answer.is_some_and(|answer| answer.status == 200);
        node.is_ready.store(is_ready, Ordering::Relaxed);
        sleep(CHECK).await;
    }
}

async fn listen(mut subscriber: Visitor, shared: Arc<Shared>) -> Visitor {
    let mut is_over = shared.is_over.subscribe();
    while !shared.is_over() {
        if let Some(node) = shared.choose() {
            let over = async { drop(is_over.wait_for(|is_over| *is_over).await) };
            subscriber.visit_until(&node.mqtt, over, false).await;
        }
        sleep(RETRY).await;
    }
    subscriber
}

impl Steady {
    async fn publish(mut self, shared: Arc<Shared>, login: Login, every: Duration) -> Self {
        let name = format!("steady-{}", self.number);
        // Not all at once.
        let mut next = Instant::now() + every.mul_f64((self.number % 97) as f64 / 97.0);
        let mut sent_first = None;
        while !(shared.is_over() && sent_first.is_none()) {
            let Some(node) = shared.choose() else {
                sleep(RETRY).await;
                continue;
            };
            let _chosen = Counted::new(&node.connections);
            let Ok(client) = Connecting::new(&node.mqtt, &login, &name).open().await else {
                sleep(RETRY).await;
                continue;
            };
            let _connected = Counted::new(&shared.connected);
            while !(shared.is_over() && sent_first.is_none()) {
                if sent_first.is_none() {
                    tokio::select! {
                        () = tokio::time::sleep_until(next.into()) => next += every,
                        _ = client.ended() => break,
                    }
                }
                let first = *sent_first.get_or_insert_with(Instant::now);
                if !self.send(&client).await {
                    break;
                }
                let wait = first.elapsed();
                self.longest_wait = self.longest_wait.max(wait);
                let micros = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
                shared.longest_wait.fetch_max(micros, Ordering::Relaxed);
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                self.acknowledged += 1;
                sent_first = None;
            }
            if client.ended_at().is_some() {
                let step = shared.step.load(Ordering::Relaxed);
                *self.closed.entry(step).or_default() += 1;
            }
        }
        self
    }

    /// Sends the next message; whether it was acknowledged.
    async fn send(&self, client: &Client) -> bool {
        let mark = Mark {
            of: self.number,
            number: self.acknowledged,
        };
        let topic = format!("steady/{}", self.number);
        let payload = mark.payload();
        match client.publish1(&topic, payload.as_bytes(), false).await {
            Ok(answer) => answer.await.is_ok(),
            Err(_) => false,
        }
    }
}
