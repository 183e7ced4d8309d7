//! Three nodes over loopback TLS, one of which does not answer.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use mainstay_core::{
    ids::{Actor, NodeId, Principal, ResourceId, SpaceId},
    protocol::reason::CloseReason,
    time::WallTime,
};
use mainstay_proto::internal::v1::{
    ActivityRequest, ActivityResponse, BrokerTotals, BrokerTotalsRequest, BrokerTotalsResponse,
    BusiestConnectionsRequest, ConnectionDetails, ConnectionsRequest, ConnectionsResponse,
    CountClientsRequest, CountClientsResponse, DisconnectRecord, DisconnectsRequest,
    DisconnectsResponse, LogFilterRequest, LogFilterResponse, MoveClientsRequest,
    MoveClientsResponse, NodeStatisticsRequest, NodeStatisticsResponse, PollTailRequest,
    PollTailResponse, ReadLogRequest, ReadLogResponse, RefusalsRequest, RefusalsResponse,
    SetDrainRequest, SetDrainResponse, SubscribersRequest, SubscribersResponse, TokenUsesRequest,
    TokenUsesResponse, TrafficRequest, TrafficResponse, observe_server::Observe,
};
use tokio::{runtime::Handle, sync::mpsc};
use tonic::{Code, Request as Call, Response, Status};

use super::{
    Activity, ActivitySource, ClientCount, ClientSource, ConnectionSource, MonitoredNode,
    ObserveService, Observer, Parts, Request, SpaceTraffic, TokenUses, TrafficSource,
};
use crate::{
    cluster::transport::{
        Channels, ClusterId, ClusterListener, Endpoint, SharedClusterId,
        testing::{Ca, TestServer},
    },
    runtime::tasks::Tasks,
    storage::connection_log::{
        ConnectionEvent, ConnectionLogStore, DisconnectCause, EventKind, EventSink, Levels,
        Options, Order,
    },
};
use tempfile::TempDir;

const DEVICE: &str = "aredevice00000000001";

fn id(text: &str) -> ResourceId {
    text.parse().unwrap()
}

struct One(Activity);

impl ActivitySource for One {
    fn activity(&self, device: &ResourceId) -> Option<Activity> {
        (*device == id(DEVICE)).then_some(self.0)
    }
}

fn registry() -> SpaceId {
    SpaceId::Registry(id("areregistry000000001"))
}

/// A node with so many connections to one registry, and a broker that no other node has.
struct Connections(u64);

#[tonic::async_trait]
impl TrafficSource for Connections {
    async fn broker_totals(&self, brokers: &[SpaceId]) -> Vec<BrokerTotals> {
        vec![
            BrokerTotals {
                connections: self.0,
                ..BrokerTotals::default()
            };
            brokers.len()
        ]
    }

    fn traffic(&self) -> HashMap<SpaceId, SpaceTraffic> {
        let broker = SpaceId::Broker(ResourceId::from_random([self.0 as u8; 17]));
        let traffic = SpaceTraffic {
            connections: self.0,
            messages_per_second: 0.5,
            limits_reached: 1,
            ..SpaceTraffic::default()
        };
        [(registry(), traffic), (broker, traffic)].into()
    }
}

/// So many clients, and what the node was told to close.
#[derive(Default)]
struct Clients(u64, Mutex<Vec<(u64, u32)>>);

impl ClientSource for Clients {
    fn count(&self) -> ClientCount {
        ClientCount {
            connections: self.0,
            is_ready: true,
        }
    }
    fn move_away(&self, connections: u64, per_second: u32) {
        self.1.lock().unwrap().push((connections, per_second));
    }
}

struct NoConnections;

#[tonic::async_trait]
impl ConnectionSource for NoConnections {
    async fn connections(&self, _: ConnectionsRequest) -> Vec<ConnectionDetails> {
        Vec::new()
    }
    async fn busiest(&self, _: BusiestConnectionsRequest) -> Vec<ConnectionDetails> {
        Vec::new()
    }
    async fn disconnects(&self, _: DisconnectsRequest) -> Vec<DisconnectRecord> {
        Vec::new()
    }
}

/// Takes every question and answers none.
struct Silent;

#[tonic::async_trait]
impl Observe for Silent {
    async fn refusals(
        &self,
        _: Call<RefusalsRequest>,
    ) -> Result<Response<RefusalsResponse>, Status> {
        std::future::pending().await
    }
    async fn read_log(&self, _: Call<ReadLogRequest>) -> Result<Response<ReadLogResponse>, Status> {
        std::future::pending().await
    }
    async fn activity(
        &self,
        _: Call<ActivityRequest>,
    ) -> Result<Response<ActivityResponse>, Status> {
        std::future::pending().await
    }
    async fn traffic(&self, _: Call<TrafficRequest>) -> Result<Response<TrafficResponse>, Status> {
        std::future::pending().await
    }
    async fn broker_totals(
        &self,
        _: Call<BrokerTotalsRequest>,
    ) -> Result<Response<BrokerTotalsResponse>, Status> {
        std::future::pending().await
    }
    async fn token_uses(
        &self,
        _: Call<TokenUsesRequest>,
    ) -> Result<Response<TokenUsesResponse>, Status> {
        std::future::pending().await
    }
    async fn count_clients(
        &self,
        _: Call<CountClientsRequest>,
    ) -> Result<Response<CountClientsResponse>, Status> {
        std::future::pending().await
    }
    async fn subscribers(
        &self,
        _: Call<SubscribersRequest>,
    ) -> Result<Response<SubscribersResponse>, Status> {
        std::future::pending().await
    }

    async fn poll_tail(
        &self,
        _: Call<PollTailRequest>,
    ) -> Result<Response<PollTailResponse>, Status> {
        std::future::pending().await
    }

    async fn node_statistics(
        &self,
        _: Call<NodeStatisticsRequest>,
    ) -> Result<Response<NodeStatisticsResponse>, Status> {
        std::future::pending().await
    }
    async fn log_filter(
        &self,
        _: Call<LogFilterRequest>,
    ) -> Result<Response<LogFilterResponse>, Status> {
        std::future::pending().await
    }
    async fn set_drain(
        &self,
        _: Call<SetDrainRequest>,
    ) -> Result<Response<SetDrainResponse>, Status> {
        std::future::pending().await
    }
    async fn connections(
        &self,
        _: Call<ConnectionsRequest>,
    ) -> Result<Response<ConnectionsResponse>, Status> {
        std::future::pending().await
    }
    async fn busiest_connections(
        &self,
        _: Call<BusiestConnectionsRequest>,
    ) -> Result<Response<ConnectionsResponse>, Status> {
        std::future::pending().await
    }
    async fn disconnects(
        &self,
        _: Call<DisconnectsRequest>,
    ) -> Result<Response<DisconnectsResponse>, Status> {
        std::future::pending().await
    }
    async fn move_clients(
        &self,
        _: Call<MoveClientsRequest>,
    ) -> Result<Response<MoveClientsResponse>, Status> {
        std::future::pending().await
    }
}

#[derive(Default)]
struct NoSubscribers(super::Tails);

#[tonic::async_trait]
impl super::TopicSource for NoSubscribers {
    async fn subscribers(
        &self,
        _: super::SubscriberQuery,
    ) -> Vec<mainstay_core::shard::TopicSubscriber> {
        Vec::new()
    }

    fn tails(&self) -> &super::Tails {
        &self.0
    }
}

#[tonic::async_trait]
impl super::NodeSource for Silent {
    async fn statistics(&self) -> Option<mainstay_proto::mainstay::v1::NodeStatistics> {
        std::future::pending().await
    }
    async fn set_drain(&self, _: SetDrainRequest) -> Result<SetDrainResponse, Status> {
        std::future::pending().await
    }
}

struct Cluster {
    ca: Ca,
    folder: TempDir,
    cluster_id: SharedClusterId,
    tasks: Tasks,
}

impl Cluster {
    fn new() -> Self {
        let cluster_id = SharedClusterId::default();
        assert!(cluster_id.join(&ClusterId::from_random(7)));
        Self {
            ca: Ca::new(),
            folder: TempDir::new().unwrap(),
            cluster_id,
            tasks: Tasks::new(Handle::current()),
        }
    }

    fn log(&self, name: &str) -> (ConnectionLogStore, EventSink) {
        let options = Options {
            folder: self.folder.path().join(name),
            max_bytes: 1024 * 1024,
        };
        ConnectionLogStore::spawn(&self.tasks, options).unwrap()
    }

    async fn serve<O: Observe>(&self, number: u64, service: O) -> MonitoredNode {
        let name = format!("n{number}");
        let credentials = self.ca.credentials(self.folder.path(), &name);
        let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
        let server = ClusterListener::bind(any, &credentials, self.cluster_id.clone())
            .await
            .unwrap();
        let address = server.address().to_string();
        let server = server.with_observe(Arc::new(service));
        let (links, _) = mpsc::channel(1);
        tokio::spawn(server.serve(
            Arc::new(TestServer::default()),
            links,
            std::future::pending(),
        ));
        MonitoredNode {
            node: NodeId(number),
            endpoint: Endpoint { name, address },
            up: true,
        }
    }

    fn channels(&self, cluster_id: &SharedClusterId) -> Arc<Channels> {
        let credentials = self.ca.credentials(self.folder.path(), "n0");
        Arc::new(Channels::new(credentials, cluster_id.clone(), Handle::current()).unwrap())
    }

    fn observer(
        &self,
        log: ConnectionLogStore,
        activity: Activity,
        peers: Vec<MonitoredNode>,
    ) -> Observer {
        Observer::new(Parts {
            node: NodeId(0),
            log,
            activity: Arc::new(One(activity)),
            traffic: Arc::new(Connections(2)),
            token_uses: TokenUses::default(),
            process: Arc::new(Silent),
            topics: Arc::new(NoSubscribers::default()),
            clients: Arc::new(Clients(10, Mutex::default())),
            connections: Arc::new(NoConnections),
            channels: self.channels(&self.cluster_id),
            peers: Arc::new(move || peers.clone()),
        })
    }
}

fn push(sink: &EventSink, wall: i64) {
    sink.push(ConnectionEvent {
        wall: WallTime(wall),
        principal: Principal {
            space: registry(),
            actor: Actor::Device(id(DEVICE)),
        },
        user: None,
        what: EventKind::Disconnected {
            reason: DisconnectCause::Closed(CloseReason::ClientDisconnect),
        },
    });
}

fn seen(wall: i64) -> Activity {
    let ip = IpAddr::from([192, 0, 2, u8::try_from(wall).unwrap()]);
    Activity {
        last_auth: Some((WallTime(wall), ip)),
        last_disconnect: Some(WallTime(100 - wall)),
        ..Activity::default()
    }
}

fn request() -> Request {
    Request {
        resource: id(DEVICE),
        since: None,
        until: None,
        levels: Levels::ALL,
        contains: String::new(),
        order: Order::OldestFirst,
        limit: 0,
        page_token: String::new(),
    }
}

#[tokio::test]
async fn lines_and_times_of_all_nodes_are_joined_and_who_does_not_answer_is_named() {
    let cluster = Cluster::new();
    let ((log, here), (other_log, there)) = (cluster.log("log0"), cluster.log("log1"));
    for wall in [1, 4] {
        push(&here, wall);
    }
    for wall in [2, 3] {
        push(&there, wall);
    }
    let clients = Arc::new(Clients(21, Mutex::default()));
    let service = ObserveService {
        log: other_log,
        activity: Arc::new(One(seen(9))),
        traffic: Arc::new(Connections(3)),
        token_uses: TokenUses::default(),
        process: Arc::new(Silent),
        topics: Arc::new(NoSubscribers::default()),
        clients: clients.clone(),
        connections: Arc::new(NoConnections),
    };
    let answering = cluster.serve(1, service).await;
    let silent = cluster.serve(2, Silent).await;
    let down = MonitoredNode {
        up: false,
        ..cluster.serve(3, Silent).await
    };
    let observer = cluster.observer(log, seen(5), vec![answering, silent, down]);

    let started = std::time::Instant::now();
    let devices = [id(DEVICE), id("aredeviceunknown0001")];
    let (listed, activities, traffic, shares) = tokio::join!(
        observer.list(request()),
        observer.activity(&devices),
        observer.traffic(),
        observer.clients()
    );
    assert!(
        started.elapsed() < cluster_tests::harness::time_limit(Duration::from_secs(6)),
        "bounded, not hung"
    );
    let listed = listed.unwrap();
    let lines: Vec<_> = listed
        .lines
        .iter()
        .map(|line| (line.time.0, line.node.as_str()))
        .collect();
    assert_eq!(lines, [(1, "n0"), (2, "n1"), (3, "n1"), (4, "n0")]);
    assert_eq!(listed.missing, ["n2", "n3"]);
    assert_eq!(listed.next_page_token, "");
    assert_eq!(activities.missing, ["n2", "n3"]);
    assert_eq!(activities.devices.len(), 1);
    let device = activities.devices[&id(DEVICE)];
    assert_eq!(device.last_auth, seen(9).last_auth);
    assert_eq!(device.last_disconnect, Some(WallTime(95)));
    assert_eq!(traffic.missing, ["n2", "n3"]);
    assert_eq!(traffic.spaces.len(), 3);
    let of_registry = traffic.spaces[&registry()];
    assert_eq!(of_registry.connections, 5);
    assert_eq!(
        (of_registry.messages_per_second, of_registry.limits_reached),
        (1.0, 2)
    );
    assert_eq!(shares.missing, ["n2", "n3"]);
    let surplus: Vec<_> = shares.nodes.iter().map(|node| node.surplus).collect();
    assert_eq!(surplus, [0, 5]);
    let missing = observer.move_clients(&shares.nodes, 7).await;
    assert_eq!(missing, [""; 0], "only nodes with a surplus are told");
    assert_eq!(*clients.1.lock().unwrap(), [(5, 7)]);
    cluster.tasks.stop().cancel();
}

#[tokio::test]
async fn a_caller_that_is_no_member_is_refused() {
    let cluster = Cluster::new();
    let (log, _sink) = cluster.log("log");
    let service = ObserveService {
        log,
        activity: Arc::new(One(seen(1))),
        traffic: Arc::new(Connections(1)),
        token_uses: TokenUses::default(),
        process: Arc::new(Silent),
        topics: Arc::new(NoSubscribers::default()),
        clients: Arc::new(Clients::default()),
        connections: Arc::new(NoConnections),
    };
    let peer = cluster.serve(1, service).await;
    let stranger = cluster.channels(&SharedClusterId::default());
    let mut client = stranger.observer(&peer.endpoint).unwrap();
    let refused = client
        .activity(ActivityRequest::default())
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    cluster.tasks.stop().cancel();
}
