//! Two nodes' links over loopback TLS, with a proxy between them that cuts.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use mainstay_core::{
    cluster::{
        control::LinkState,
        lease::LeaseEnd,
        link::{Batch, ConfirmationToken, Message},
        routing_table::Peer,
    },
    ids::{Incarnation, Index, LogPosition, NodeId, NodeSlot, ResourceId, ShardId, SpaceId},
    protocol::codec::QoS,
    time::Moment,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, watch},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

use super::{Hub, HubHandle, Parts};
use crate::{
    cluster::{
        links::carrier::{
            PeerEvent,
            testing::{ReceivedNumbers, Recorder},
        },
        transport::{
            ClusterListener, Dialler, Endpoint, SharedClusterId,
            testing::{Ca, TestServer},
        },
    },
    runtime::tasks::Tasks,
};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(30);
const FOR_EVER: Moment = Moment(u64::MAX);

fn life(n: u64) -> Incarnation {
    Incarnation(LogPosition(n))
}

struct Side {
    hub: HubHandle,
    shards: Arc<Recorder>,
    events: mpsc::Receiver<PeerEvent>,
    window: LeaseEnd,
    tasks: Tasks,
    server: CancellationToken,
}

type Addresses = Arc<Mutex<Vec<Endpoint>>>;

async fn side(
    ca: &Ca,
    folder: &TempDir,
    node: NodeId,
    name: &str,
    addresses: &Addresses,
    shards: u8,
) -> (Side, SocketAddr) {
    let credentials = ca.credentials(folder.path(), name);
    let runtime = tokio::runtime::Handle::current();
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    let server = ClusterListener::bind(any, &credentials, SharedClusterId::default())
        .await
        .unwrap();
    let address = server.address();
    let (accepted, incoming) = mpsc::channel(8);
    let stop = CancellationToken::new();
    let stopping = stop.clone().cancelled_owned();
    tokio::spawn(server.serve(Arc::new(TestServer::default()), accepted, stopping));
    let (events_in, events) = mpsc::channel(64);
    let window = LeaseEnd::default();
    window.set(FOR_EVER);
    let addresses = Arc::clone(addresses);
    let tasks = Tasks::new(runtime.clone());
    let shards = Recorder::spawn(&tasks, shards, &window, &events_in);
    let parts = Parts {
        node,
        dialler: Dialler::new(&credentials, SharedClusterId::default()).unwrap(),
        directory: Arc::new(move |node: NodeId| {
            addresses
                .lock()
                .unwrap()
                .get(usize::try_from(node.0).ok()? - 1)
                .cloned()
        }),
        shards: shards.clone(),
        runtime,
        trust_refused: false,
        events: events_in,
    };
    let (running, hub) = Hub::new(parts, incoming, tasks.clone());
    tokio::spawn(running.run());
    (
        Side {
            hub,
            shards,
            events,
            window,
            tasks,
            server: stop,
        },
        address,
    )
}

impl Side {
    async fn got(&self, what: &str, fits: impl FnMut(&ReceivedNumbers) -> bool) -> ReceivedNumbers {
        self.got_by(0, what, fits).await
    }

    async fn got_by(
        &self,
        shard: u8,
        what: &str,
        fits: impl FnMut(&ReceivedNumbers) -> bool,
    ) -> ReceivedNumbers {
        let mut got = self.shards.got(shard);
        let waited = tokio::time::timeout(DEADLINE, got.wait_for(fits)).await;
        let found = waited.ok().map(|got| got.unwrap().clone());
        found.unwrap_or_else(|| panic!("{what} did not come in time: {:?}", *got.borrow()))
    }

    async fn event(&mut self, wanted: PeerEvent) {
        let waiting = async { while self.events.recv().await.unwrap() != wanted {} };
        assert!(
            tokio::time::timeout(DEADLINE, waiting).await.is_ok(),
            "{wanted:?} did not come"
        );
    }

    fn push(&self, from: Peer, to: Peer, number: u32) {
        self.push_by(0, from, to, number);
    }

    fn push_by(&self, shard: u8, from: Peer, to: Peer, number: u32) {
        let mut batch = Batch::default();
        batch.push(&Message {
            space: SpaceId::Broker(ResourceId::from_random([1; 17])),
            topic: "numbers",
            body: number.to_le_bytes().as_slice().into(),
            qos: QoS::AtLeastOnce,
            token: Some(ConfirmationToken::new(ShardId(1), u64::from(number))),
            as_of: LogPosition::default(),
        });
        let taken = vec![ConfirmationToken::new(ShardId(0), u64::from(number))];
        let to = (to.slot, to.incarnation);
        self.shards.push(shard, from.incarnation, to, batch, taken);
    }
}

/// Forwards bytes, and cuts all that it forwards, or stops forwarding without a word.
struct Proxy {
    address: SocketAddr,
    cut: mpsc::Sender<()>,
    frozen: watch::Sender<bool>,
}

impl Proxy {
    async fn new(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (cut, mut cuts) = mpsc::channel(1);
        let (frozen, is_frozen) = watch::channel(false);
        tokio::spawn(async move {
            let mut open = JoinSet::new();
            loop {
                tokio::select! {
                    Ok((mut client, _)) = listener.accept() => {
                        let mut is_frozen = is_frozen.clone();
                        open.spawn(async move {
                            let Ok(mut server) = TcpStream::connect(target).await else { return };
                            let frozen = async {
                                let _ = is_frozen.wait_for(|frozen| *frozen).await;
                            };
                            tokio::select! {
                                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                                () = frozen => std::future::pending().await,
                            }
                        });
                    }
                    Some(()) = cuts.recv() => open.abort_all(),
                    else => return,
                }
            }
        });
        Self {
            address,
            cut,
            frozen,
        }
    }
}

struct Pair {
    a: Side,
    b: Side,
    proxy: Proxy,
    addresses: Addresses,
    direct: SocketAddr,
    _folder: TempDir,
}

const A: Peer = Peer {
    node: NodeId(1),
    slot: NodeSlot(0),
    incarnation: Incarnation(LogPosition(11)),
};
const B: Peer = Peer {
    node: NodeId(2),
    slot: NodeSlot(1),
    incarnation: Incarnation(LogPosition(12)),
};

async fn pair() -> Pair {
    pair_of([2, 2]).await
}

/// Nodes with so many shards.
async fn pair_of(shards: [u8; 2]) -> Pair {
    let (folder, ca, addresses) = (TempDir::new().unwrap(), Ca::new(), Addresses::default());
    let (a, at_a) = side(&ca, &folder, A.node, "node-a", &addresses, shards[0]).await;
    let (b, direct) = side(&ca, &folder, B.node, "node-b", &addresses, shards[1]).await;
    let proxy = Proxy::new(direct).await;
    *addresses.lock().unwrap() = vec![
        Endpoint {
            name: "node-a".into(),
            address: at_a.to_string(),
        },
        Endpoint {
            name: "node-b".into(),
            address: proxy.address.to_string(),
        },
    ];
    Pair {
        a,
        b,
        proxy,
        addresses,
        direct,
        _folder: folder,
    }
}

impl Pair {
    async fn link(&mut self) {
        self.a.hub.set_links(Some((A.incarnation, vec![B]))).await;
        self.b.hub.set_links(Some((B.incarnation, vec![A]))).await;
        self.a.event(link_of(B, LinkState::Connected)).await;
        self.b.event(link_of(A, LinkState::Connected)).await;
    }
}

fn link_of(peer: Peer, state: LinkState) -> PeerEvent {
    PeerEvent::Link {
        slot: peer.slot,
        incarnation: peer.incarnation,
        state,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_and_answers_go_both_ways_once_and_in_order_through_cuts() {
    const COUNT: u32 = 3_000;
    let mut pair = pair().await;
    pair.link().await;
    for number in 0..COUNT {
        pair.a.push(A, B, number);
        pair.b.push(B, A, number);
        if number % 500 == 250 {
            // Some of it is under way, some was not even taken.
            let reached = number as usize / 2;
            pair.b
                .got("the first part", |got| got.numbers.len() >= reached)
                .await;
            pair.proxy.cut.send(()).await.unwrap();
        }
    }
    let all: Vec<u32> = (0..COUNT).collect();
    for side in [&pair.a, &pair.b] {
        let got = side.got("all", |got| got.numbers.len() >= all.len()).await;
        let got = if got.tokens.len() < all.len() {
            side.got("all answers", |got| got.tokens.len() >= all.len())
                .await
        } else {
            got
        };
        assert_eq!(got.numbers, all);
        assert!(got.tokens.iter().copied().eq((0..COUNT).map(u64::from)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_leaves_without_a_lease_and_all_of_it_with_one() {
    let mut pair = pair().await;
    pair.link().await;
    pair.a.window.set(Moment(0));
    pair.a.push(A, B, 7);
    let mut got = pair.b.shards.got(0);
    let early = tokio::time::timeout(
        Duration::from_millis(300),
        got.wait_for(|g| !g.numbers.is_empty()),
    );
    assert!(early.await.is_err(), "a message left without a lease");
    pair.a.window.set(FOR_EVER);
    assert_eq!(
        pair.b
            .got("the message", |got| !got.numbers.is_empty())
            .await
            .numbers,
        [7]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_go_at_once_over_an_idle_link_and_are_repeated() {
    let mut pair = pair().await;
    pair.link().await;
    for index in [40, 41, 41, 41] {
        pair.a.hub.report(Index(index));
        let (slot, incarnation) = (A.slot, A.incarnation);
        pair.b
            .event(PeerEvent::Report {
                slot,
                incarnation,
                index: Index(index),
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_is_a_reset_and_a_process_that_is_gone_is_refused() {
    let mut pair = pair().await;
    pair.link().await;
    pair.proxy.cut.send(()).await.unwrap();
    pair.a.event(link_of(B, LinkState::Reset)).await;
    pair.a.event(link_of(B, LinkState::Connected)).await;

    // Without the proxy in between, which goes on accepting.
    pair.addresses.lock().unwrap()[1].address = pair.direct.to_string();
    pair.b.server.cancel();
    pair.b.tasks.stop().cancel();
    pair.proxy.cut.send(()).await.unwrap();
    pair.a.event(link_of(B, LinkState::Reset)).await;
    pair.a.event(link_of(B, LinkState::Refused)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_incarnation_gets_a_new_link_and_nothing_of_the_old_one() {
    let mut pair = pair().await;
    pair.link().await;
    let again = Peer {
        incarnation: life(20),
        ..B
    };
    pair.a.window.set(Moment(0));
    pair.a.push(A, B, 1);
    pair.a
        .hub
        .set_links(Some((A.incarnation, vec![again])))
        .await;
    // A shard may have something for the new life before a stream stands.
    pair.a.push(A, again, 2);
    pair.b
        .hub
        .set_links(Some((again.incarnation, vec![A])))
        .await;
    pair.a.window.set(FOR_EVER);
    pair.a.event(link_of(again, LinkState::Connected)).await;
    assert_eq!(
        pair.b
            .got("the new message", |got| !got.numbers.is_empty())
            .await
            .numbers,
        [2]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_falls_silent_is_a_reset_and_an_idle_one_is_not() {
    let mut pair = pair().await;
    pair.link().await;
    let idle = Duration::from_secs(4);
    assert!(
        tokio::time::timeout(idle, pair.a.events.recv())
            .await
            .is_err()
    );
    pair.proxy.frozen.send_replace(true);
    pair.a.event(link_of(B, LinkState::Reset)).await;
    pair.b.event(link_of(A, LinkState::Reset)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_new_life_pushes_reaches_the_peer_and_nothing_of_the_first() {
    let mut pair = pair().await;
    pair.link().await;
    pair.a.window.set(Moment(0));
    let again = Peer {
        incarnation: life(20),
        ..A
    };
    pair.a.push(A, B, 1);
    pair.a.hub.set_links(None).await;
    pair.a.push(A, B, 2);
    pair.a
        .hub
        .set_links(Some((again.incarnation, vec![B])))
        .await;
    pair.a.push(A, B, 3);
    pair.a.push(again, B, 4);
    pair.b
        .hub
        .set_links(Some((B.incarnation, vec![again])))
        .await;
    pair.a.window.set(FOR_EVER);
    pair.a.push(again, B, 5);
    let got = pair
        .b
        .got("what is new", |got| got.numbers.len() >= 2)
        .await;
    assert_eq!(got.numbers, [4, 5]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_different_numbers_of_shards_have_a_link_for_each_of_the_larger() {
    for shards in [[1, 3], [3, 1]] {
        let mut pair = pair_of(shards).await;
        pair.link().await;
        // Shard 2 of one side sends to the only shard of the other.
        let (few, many, from, to) = if shards[0] == 1 {
            (&pair.a, &pair.b, B, A)
        } else {
            (&pair.b, &pair.a, A, B)
        };
        for shard in 0..3 {
            many.push_by(shard, from, to, 10 + u32::from(shard));
        }
        few.push(to, from, 5);
        let mut got = few.got("of all shards", |got| got.numbers.len() >= 3).await;
        got.numbers.sort_unstable();
        assert_eq!(got.numbers, [10, 11, 12]);
        let got = many.got("of the one shard", |got| !got.numbers.is_empty());
        assert_eq!(got.await.numbers, [5]);
    }
}
