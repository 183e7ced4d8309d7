//! A node without consensus: listeners, shards, and a control that answers at once.

use std::{
    collections::{HashMap, HashSet},
    convert::Infallible,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use crate::{
    cluster::links::carrier::ShardSender,
    config::ProxyProtocol,
    mqtt::{
        auth::{Authenticator, hash_password},
        listener::{
            Bounds, ClientListener, ConnectedClients, Gate, ListenerContext, Options, bind,
        },
        shards::{self, ConnectionLogSink, Shards},
    },
    runtime::{
        open_files::Files,
        tasks::{Kind, Tasks, clock},
        tls,
    },
    storage::connection_log::ConnectionEvent,
};
use cluster_tests::harness::{Connecting, Connection, Login, free_base};
use mainstay_core::{
    cluster::{
        lease::LeaseEnd,
        routing_table::{Routes, RoutingTable},
        shard_messages::{ControlRequest, RequestId, ShardEvent},
    },
    ids::{
        Epoch, Incarnation, Index, LogPosition, NodeSet, NodeSlot, ResourceId, ShardId, ShardSet,
        SpaceId,
    },
    limits::Limits,
    protocol::topic::TopicFilter,
    state::{
        catalog::{Catalog, Password, Resource},
        groups::Groups,
        replica::Outcome,
        retained::{RetainedMatches, SpaceRetained},
        spools::HeldPartitions,
    },
    time::Moment,
};
use tokio::sync::mpsc;

use super::transport::{self, Transport, Way, plain, tcp, upgrade};

pub(crate) const PASSWORD: &str = "correct horse";

/// The node; stops when it is dropped.
pub(crate) struct Node {
    pub(crate) plain: SocketAddr,
    pub(crate) tls: SocketAddr,
    pub(crate) proxied: SocketAddr,
    pub(crate) ws: SocketAddr,
    pub(crate) wss: SocketAddr,
    pub(crate) window: LeaseEnd,
    pub(crate) shards: Shards,
    pub(crate) gate: Gate,
    pub(crate) brokers: Vec<ResourceId>,
    /// With a device.
    pub(crate) registry: ResourceId,
    pub(crate) device: ResourceId,
    /// What the connection logs get.
    pub(crate) events: Mutex<mpsc::Receiver<ConnectionEvent>>,
    pub(crate) certificate: rustls::pki_types::CertificateDer<'static>,
    pub(crate) emptied: Arc<Mutex<HashSet<ShardId>>>,
    tasks: Tasks,
    /// Its own, so that a test may block. `None` once it is dropped.
    runtime: Option<tokio::runtime::Runtime>,
}

impl Node {
    pub(crate) fn start(shards: u8) -> Self {
        Self::with_bounds(shards, Bounds::default())
    }

    pub(crate) fn with_bounds(shards: u8, bounds: Bounds) -> Self {
        Self::with(shards, bounds, shards::QuotaRates::default())
    }

    pub(crate) fn with(shards: u8, bounds: Bounds, quotas: shards::QuotaRates) -> Self {
        // `RUST_LOG=debug` shows why connections end.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
            .with_test_writer()
            .try_init();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let tasks = Tasks::new(runtime.handle().clone());
        let window = LeaseEnd::default();
        window.set(Moment(u64::MAX));
        let (sender, requests) = mpsc::channel(shards::REQUESTS);
        let (sink, events) = ConnectionLogSink::bounded(10_000);
        let handle = Shards::spawn(
            &tasks,
            shards::Options {
                shards,
                limits: Limits::default(),
                lease_end: window.clone(),
                hash_key: [1, 2],
                requests: sender,
                reports: mpsc::channel(1).0,
                events: sink,
                quotas,
                server_reference: None,
            },
        )
        .unwrap();
        let brokers: Vec<_> = (10..30).map(|n| ResourceId::from_random([n; 17])).collect();
        let [registry, device] = [30, 31].map(|n| ResourceId::from_random([n; 17]));
        let emptied = Arc::new(Mutex::new(HashSet::new()));
        let catalog = catalog(&brokers, registry, device);
        let control = Control::new(handle.clone(), catalog, emptied.clone());
        tasks.spawn(Kind::Watch, async move {
            control.run(requests).await;
            Ok::<(), Infallible>(())
        });
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let server = tls_server(&made.cert.pem(), &made.signing_key.serialize_pem());
        let rooms = ListenerContext {
            tasks: tasks.clone(),
            auth: Authenticator::spawn(&tasks, None).unwrap(),
            shards: handle.clone(),
            gate: Gate::new(bounds, Files::claim()),
            // A client that says so has a connection already.
            connected: ConnectedClients::new(|client| client.client_id.0.starts_with("again")),
        };
        // Reserved, so that no other test takes the port of a closed gate.
        let mut ports = free_base(1)..;
        let mut open = |options: Options| {
            let address = SocketAddr::from(([127, 0, 0, 1], ports.next().unwrap()));
            let sockets = bind(&[address.into()]).unwrap();
            ClientListener::spawn(sockets, options, rooms.clone()).unwrap();
            address
        };
        let trusted = vec!["127.0.0.0/8".parse().unwrap()];
        let plain = open(Options::default());
        let tls = open(Options {
            proxy: ProxyProtocol::Optional,
            trusted_networks: trusted.clone(),
            tls: Some(server.clone()),
            ..Options::default()
        });
        let proxied = open(Options {
            proxy: ProxyProtocol::Required,
            trusted_networks: trusted.clone(),
            proxy_client_certificates: Some(tls::ExpiredPolicy::Refused),
            ..Options::default()
        });
        let websocket = |tls| Options {
            proxy: ProxyProtocol::Optional,
            trusted_networks: trusted.clone(),
            tls,
            websocket: Some("/mqtt".to_owned()),
            ..Options::default()
        };
        let ws = open(websocket(None));
        let wss = open(websocket(Some(server)));
        let certificate = made.cert.der().clone();
        let node = Self {
            plain,
            tls,
            proxied,
            ws,
            wss,
            window,
            gate: rooms.gate.clone(),
            shards: handle,
            brokers,
            registry,
            device,
            events: Mutex::new(events),
            certificate,
            emptied,
            tasks,
            runtime: Some(runtime),
        };
        wait_for("the node to serve", || node.shards.serving().is_some());
        node
    }

    /// A connection that has not sent its CONNECT.
    pub(crate) async fn open(&self, way: Way) -> Connection<Transport> {
        match way {
            Way::Plain => plain(tcp(self.plain)),
            Way::Tls(version) => transport::tls(self, tcp(self.tls), version).await,
            Way::Ws => upgrade(plain(tcp(self.ws))).await,
            Way::Wss(version) => upgrade(transport::tls(self, tcp(self.wss), version).await).await,
        }
    }

    /// Logged in as a broker of the node.
    pub(crate) async fn connect(
        &self,
        way: Way,
        broker: usize,
        client_id: &str,
    ) -> Connection<Transport> {
        self.connect_as(way, self.brokers[broker], client_id).await
    }

    /// Logged in as any resource of the node.
    pub(crate) async fn connect_as(
        &self,
        way: Way,
        username: ResourceId,
        client_id: &str,
    ) -> Connection<Transport> {
        let mut client = self.open(way).await;
        client
            .send(&self.connect_packet(username.as_str(), PASSWORD, client_id))
            .await;
        assert_eq!(client.connack().await, 0);
        client
    }

    pub(crate) fn connecting(&self, username: &str, password: &str, client_id: &str) -> Connecting {
        let login = Login {
            username: username.to_owned(),
            password: password.to_owned(),
        };
        Connecting::new(&self.plain.to_string(), &login, client_id)
    }

    /// With a keep-alive of 60 s.
    pub(crate) fn connect_packet(
        &self,
        username: &str,
        password: &str,
        client_id: &str,
    ) -> Vec<u8> {
        self.connecting(username, password, client_id)
            .keep_alive(60)
            .packet()
    }

    /// Gives all shards an event.
    pub(crate) fn tell(&self, event: &ShardEvent) {
        for shard in (0..self.shards.count()).map(ShardId) {
            self.shards.push_event(shard, event.clone());
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.tasks.stop().cancel();
        let (runtime, tasks) = (self.runtime.take().unwrap(), self.tasks.clone());
        // On the thread of the test's runtime, another one can neither block nor be dropped.
        let ending = move || runtime.block_on(tasks.ended(Duration::from_secs(10)));
        let ended = std::thread::spawn(ending).join().unwrap();
        assert!(ended || std::thread::panicking(), "everything ends");
        assert!(self.tasks.failure().is_none() || std::thread::panicking());
    }
}

/// Waits for a condition, at most 20 s.
pub(crate) fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let start = clock::now();
    while !condition() {
        assert!(
            clock::now().since(start) < Duration::from_secs(20),
            "waited for {what}"
        );
        std::thread::yield_now();
    }
}

fn catalog(brokers: &[ResourceId], registry: ResourceId, device: ResourceId) -> Catalog {
    let folder = ResourceId::from_random([1; 17]);
    let phc = hash_password(PASSWORD.as_bytes()).unwrap();
    let mut catalog = Catalog::default();
    for (number, &id) in brokers.iter().enumerate() {
        let password = Password::new(ResourceId::from_random([100 + number as u8; 17]), &phc);
        let broker = Resource::broker(id, folder.into(), &format!("b{number}"));
        catalog.create(broker.with_password(password)).unwrap();
    }
    let password = |n: u8| Password::new(ResourceId::from_random([n; 17]), &phc);
    let resources = [
        Resource::registry(registry, folder.into(), "r").with_password(password(200)),
        Resource::device(device, registry, "d").with_password(password(201)),
    ];
    for resource in resources {
        catalog.create(resource).unwrap();
    }
    catalog
}

/// Says yes, and keeps the routes between the shards.
struct Control {
    shards: Shards,
    table: RoutingTable,
    wanted: HashMap<(SpaceId, TopicFilter, ShardId), u32>,
    /// Answers that wait until all shards route by an index.
    waiting: Vec<(Index, ShardId, ShardEvent)>,
    adopted: HashMap<ShardId, Index>,
    emptied: Arc<Mutex<HashSet<ShardId>>>,
    epoch: u64,
}

impl Control {
    fn new(shards: Shards, catalog: Catalog, emptied: Arc<Mutex<HashSet<ShardId>>>) -> Self {
        let table = RoutingTable {
            integrations: Default::default(),
            level: mainstay_core::state::replica::FeatureLevel::NEWEST,
            index: Index(1),
            as_of: LogPosition::default(),
            me: NodeSlot(0),
            incarnation: Incarnation(LogPosition::new(Index(1), 0)),
            peers: Vec::new(),
            up: NodeSet::default(),
            routes: Routes::default(),
            groups: Groups::default(),
            streams: Default::default(),
            held_partitions: HeldPartitions::default(),
            overfull_partitions: HeldPartitions::default(),
            catalog,
            revoked: Vec::new(),
            revoked_at: Vec::new(),
        };
        let control = Self {
            shards,
            table,
            wanted: HashMap::new(),
            waiting: Vec::new(),
            adopted: HashMap::new(),
            emptied,
            epoch: 1_000,
        };
        control.publish();
        for shard in (0..control.shards.count()).map(ShardId) {
            control
                .shards
                .push_event(shard, ShardEvent::Serve(control.table.incarnation));
        }
        control
    }

    fn publish(&self) {
        let table = Arc::new(self.table.clone());
        for shard in (0..self.shards.count()).map(ShardId) {
            self.shards
                .push_event(shard, ShardEvent::AdoptTable(table.clone()));
        }
    }

    async fn run(mut self, mut requests: mpsc::Receiver<(ShardId, ControlRequest)>) {
        while let Some((shard, request)) = requests.recv().await {
            self.handle(shard, request);
        }
    }

    fn handle(&mut self, shard: ShardId, request: ControlRequest) {
        let answer = |event| self.shards.push_event(shard, event);
        match request {
            ControlRequest::Login(login) => {
                let claim = login.claim;
                self.epoch += 1;
                let epoch = Epoch(LogPosition::new(Index(self.epoch), 0));
                answer(ShardEvent::Claimed {
                    conn: claim.conn,
                    epoch,
                    session: None,
                });
            }
            ControlRequest::Subscribe {
                id, space, filters, ..
            } => self.subscribe(shard, id, space, filters),
            ControlRequest::ReleaseFilters { space, filters } => {
                for filter in filters {
                    self.want(shard, space, &filter, -1);
                }
                self.table.index.0 += 1;
                self.publish();
            }
            ControlRequest::Admit { id, .. } => {
                let outcome = Outcome::Unchanged;
                answer(ShardEvent::PublishResult { id, outcome });
            }
            ControlRequest::Publish { id, .. } | ControlRequest::PublishAdmitted { id, .. } => {
                let outcome = Outcome::Done(LogPosition::new(self.table.index, 0));
                answer(ShardEvent::PublishResult { id, outcome });
            }
            ControlRequest::WaitForAllNodes { id, .. }
            | ControlRequest::WaitForNodes { id, .. } => answer(ShardEvent::AllNodesReached { id }),
            ControlRequest::Several(requests) => {
                for request in requests {
                    self.handle(shard, request);
                }
            }
            ControlRequest::TableAdopted(index) => {
                self.adopted.insert(shard, index);
                self.answer_waiting();
            }
            ControlRequest::ConnectionsClosed => {
                self.emptied.lock().unwrap().insert(shard);
            }
            ControlRequest::Release { id: Some(id), .. } => {
                let outcome = Outcome::Done(LogPosition::new(self.table.index, 0));
                answer(ShardEvent::SessionUpdateResult { id, outcome });
            }
            ControlRequest::Release { id: None, .. }
            | ControlRequest::UpdateSession { .. }
            | ControlRequest::Credit
            | ControlRequest::PortionTaken
            | ControlRequest::Backlog(_)
            | ControlRequest::ClaimantClosed(_)
            | ControlRequest::ExtendHandover(_) => {}
            ControlRequest::LeaveGroup { .. }
            | ControlRequest::Append { .. }
            | ControlRequest::DropWill { .. }
            | ControlRequest::UpdatePositions(_)
            | ControlRequest::AbandonAppends(_)
            | ControlRequest::RemainingKeys(_)
            | ControlRequest::WatchStream(_)
            | ControlRequest::UnwatchStream(_)
            | ControlRequest::Progress { .. } => panic!("these tests have no groups or streams"),
        }
    }

    fn subscribe(
        &mut self,
        shard: ShardId,
        id: RequestId,
        space: SpaceId,
        filters: Vec<TopicFilter>,
    ) {
        let view =
            |filter: &TopicFilter| RetainedMatches::new(SpaceRetained::default(), filter.clone());
        let views = filters.iter().map(view).collect();
        for filter in filters {
            self.want(shard, space, &filter, 1);
        }
        self.table.index.0 += 1;
        self.waiting.push((
            self.table.index,
            shard,
            ShardEvent::Subscribed { id, views },
        ));
        self.publish();
    }

    fn want(&mut self, shard: ShardId, space: SpaceId, filter: &TopicFilter, change: i32) {
        let count = self
            .wanted
            .entry((space, filter.clone(), shard))
            .or_default();
        *count = count.saturating_add_signed(change);
        let wanting = |shard: &ShardId| {
            self.wanted
                .get(&(space, filter.clone(), *shard))
                .is_some_and(|count| *count > 0)
        };
        let shards = (0..self.shards.count()).map(ShardId).filter(wanting);
        let shards = shards.fold(ShardSet::default(), ShardSet::with);
        self.table.routes.set_shards(space, filter, shards);
    }

    fn answer_waiting(&mut self) {
        let reached = |index: Index| {
            let mut all = (0..self.shards.count()).map(ShardId);
            all.all(|shard| {
                self.adopted
                    .get(&shard)
                    .is_some_and(|adopted| *adopted >= index)
            })
        };
        let (ready, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(index, ..)| reached(*index));
        self.waiting = waiting;
        for (_, shard, event) in ready {
            self.shards.push_event(shard, event);
        }
    }
}

/// The TLS side of a door with a certificate and its key, PEM.
fn tls_server(certificate: &str, key: &str) -> tls::TlsServer {
    static FOLDERS: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);
    let number = FOLDERS.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let folder = std::env::temp_dir().join(format!("clients-{}-{number}", std::process::id()));
    std::fs::create_dir_all(&folder).unwrap();
    let files = tls::CertificateFiles {
        certificate: folder.join("tls.crt"),
        key: folder.join("tls.key"),
        names: Vec::new(),
    };
    std::fs::write(&files.certificate, certificate).unwrap();
    std::fs::write(&files.key, key).unwrap();
    let certificates = tls::ServerCertificates::load("tls", vec![files]).unwrap();
    std::fs::remove_dir_all(&folder).unwrap();
    tls::TlsServer::new(&certificates, tls::ExpiredPolicy::Accepted, 16 * 1024).unwrap()
}
