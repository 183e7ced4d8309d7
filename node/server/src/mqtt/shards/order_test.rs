//! What came by the log stays before what came over a link after it: a path changes on this order.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    sync::Arc,
    time::Duration,
};

use mainstay_core::{
    cluster::{
        lease::LeaseEnd,
        link::{Batch, Link, LinkFrame, Message},
        routing_table::{Peer, Routes, RoutingTable},
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::{
        Actor, ClientId, Epoch, Incarnation, Index, LogPosition, NodeId, NodeSet, NodeSlot,
        Principal, ResourceId, ShardId, SpaceId,
    },
    limits::Limits,
    protocol::{
        codec::{self, Packet, PacketId, QoS},
        topic::TopicName,
    },
    shard::Login,
    state::{
        catalog::{Catalog, Credential},
        groups::Groups,
        replica::Delivery,
        spools::HeldPartitions,
    },
    time::Moment,
};
use tokio::sync::{mpsc, oneshot};

use super::{
    ConnectionCount, ConnectionLimits, ConnectionLogSink, Handover, ListenerKind, Options,
    QuotaRates, REQUESTS, Shards,
};
use crate::{
    cluster::{
        links::carrier::{Carriers, OpenStream, ShardSender},
        transport::{Frames, testing::linked},
    },
    runtime::{
        open_files::{ConnectionFile, Files},
        tasks::{Tasks, clock},
    },
};

const DEADLINE: Duration = Duration::from_secs(30);
const MESSAGES: u32 = 160_000;
/// So many of the log come before one over the link: the shard is busy with them when that one arrives.
const EACH: u32 = 100;
const SHARD: ShardId = ShardId(0);

fn life(number: u64) -> Incarnation {
    Incarnation(LogPosition(number))
}

fn principal() -> Principal {
    Principal {
        space: SpaceId::Broker(ResourceId::from_random([1; 17])),
        actor: Actor::Broker,
    }
}

pub(super) fn spawn(requests: mpsc::Sender<(ShardId, ControlRequest)>) -> Shards {
    let window = LeaseEnd::default();
    window.set(Moment(u64::MAX));
    let options = Options {
        shards: 1,
        limits: Limits::default(),
        lease_end: window,
        hash_key: [1, 2],
        requests,
        reports: mpsc::channel(64).0,
        events: ConnectionLogSink::default(),
        quotas: QuotaRates::default(),
        server_reference: None,
    };
    Shards::spawn(&Tasks::new(tokio::runtime::Handle::current()), options).unwrap()
}

fn log_in(shards: &Shards) -> TcpStream {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    let (stream, address) = listener.accept().unwrap();
    stream.set_nonblocking(true).unwrap();
    let handover = Handover {
        stream,
        tls: None,
        websocket: None,
        signers: Vec::new(),
        grant: None,
        login: Login {
            options: Default::default(),
            principal: principal(),
            credential: Credential::Password(ResourceId::from_random([2; 17])),
            client_id: ClientId("subscriber".into()),
            keep_alive: Duration::ZERO,
            will: None,
            is_clean: true,
            expires_at: None,
            address: None,
        },
        plain: Vec::new(),
        cipher: Vec::new(),
        client: address,
        listener: ListenerKind::Plain,
        accepted: clock::now(),
        counted: ConnectionCount::new(0).add_replacing(),
        file: match Files::new(1_000).for_connection() {
            Some(ConnectionFile::Serve(file)) => file,
            other => panic!("no file: {other:?}"),
        },
    };
    let limits = ConnectionLimits {
        device: 1,
        space: 1,
    };
    let seat = shards.seat(&principal(), &limits, || false).unwrap();
    shards.hand_over(handover, seat, None);
    client
}

/// Control's part: the client gets its session and its subscription.
async fn serve(shards: &Shards, requests: &mut mpsc::Receiver<(ShardId, ControlRequest)>) {
    loop {
        let (_, request) = requests.recv().await.unwrap();
        match request {
            ControlRequest::Login(login) => {
                let claim = login.claim;
                let claimed = ShardEvent::Claimed {
                    conn: claim.conn,
                    epoch: Epoch(LogPosition(100)),
                    session: None,
                };
                shards.push_event(SHARD, claimed);
            }
            ControlRequest::Subscribe { id, .. } => {
                let views = Vec::new();
                return shards.push_event(SHARD, ShardEvent::Subscribed { id, views });
            }
            _ => {}
        }
    }
}

/// The other end of the link.
struct Far {
    link: Link,
    frames: Frames,
    socket: TcpStream,
}

impl Far {
    /// Sends a message, and waits where the link wants acknowledgements first.
    fn send(&mut self, topic: &str, payload: &[u8]) {
        let mut batch = Batch::default();
        batch.push(&Message {
            space: principal().space,
            topic,
            body: payload.into(),
            qos: QoS::AtMostOnce,
            token: None,
            as_of: LogPosition::default(),
        });
        self.link.push(batch, &[]);
        while self.link.queued_bytes() > 0 {
            match self.link.poll_frame() {
                Some(frame) => {
                    let head = |out: &mut Vec<u8>| frame.encode_head(out);
                    self.frames.push(head, frame.batch.as_bytes()).unwrap();
                    while self.frames.is_sending() {
                        self.frames.write_to(&mut self.socket).unwrap();
                    }
                }
                None => self.hear(),
            }
        }
    }

    fn hear(&mut self) {
        let mut buffer = [0; 4096];
        let length = self.socket.read(&mut buffer).unwrap();
        self.frames.receive(&buffer[..length]).unwrap();
        while let Some(frame) = self.frames.next_frame().unwrap() {
            let frame = LinkFrame::decode(frame).unwrap();
            self.link.handle_frame(frame).unwrap();
        }
    }
}

/// Numbers by the log, and after some of them the last one over the link.
fn send(shards: &Shards, mut far: Far) {
    let event = |number: u32| {
        ShardEvent::Deliver(Arc::new(Delivery {
            client: None,
            space: principal().space,
            topic: TopicName::new("log").unwrap(),
            body: bytes::Bytes::copy_from_slice(&number.to_le_bytes()).into(),
            is_retained: false,
            publisher: None,
            qos: QoS::AtMostOnce,
            at: LogPosition::default(),
            last_message: 0,
        }))
    };
    for first in (0..MESSAGES).step_by(EACH as usize) {
        let events: Vec<ShardEvent> = (first..first + EACH).map(event).collect();
        // Nobody's, and more than a shard reads at once: it goes on reading without a look at epoll.
        far.send("other", &[0; 250_000]);
        for event in events {
            shards.push_event(SHARD, event);
        }
        far.send("link", &(first + EACH - 1).to_le_bytes());
    }
}

/// All numbers come in order, and none over the link before it came by the log.
fn check(mut client: TcpStream) {
    let (mut by_log, mut by_link) = (0, 0);
    let (mut bytes, mut buffer) = (Vec::new(), vec![0; 64 * 1024]);
    while by_link < MESSAGES {
        let length = client.read(&mut buffer).unwrap_or(0);
        assert!(
            length > 0,
            "{by_log} by the log, {by_link} over the link, no more"
        );
        bytes.extend_from_slice(&buffer[..length]);
        let mut used = 0;
        while let Some(frame) = codec::frame(&bytes[used..], codec::MAX_PACKET).unwrap() {
            if let Packet::Publish(publish) = codec::decode(frame.first_byte, frame.body).unwrap() {
                let number = u32::from_le_bytes(publish.payload.try_into().unwrap());
                if publish.topic == "log" {
                    assert_eq!(number, by_log);
                    by_log += 1;
                } else {
                    assert_eq!(number, by_link + EACH - 1);
                    by_link += EACH;
                    assert!(number < by_log, "{number} came over the link first");
                }
            }
            used += frame.len;
        }
        bytes.drain(..used);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_never_overtakes_the_log() {
    let (requests_in, mut requests) = mpsc::channel(REQUESTS);
    let shards = spawn(requests_in);
    let peer = Peer {
        node: NodeId(2),
        slot: NodeSlot(1),
        incarnation: life(2),
    };
    let table = RoutingTable {
        integrations: Default::default(),
        level: mainstay_core::state::replica::FeatureLevel::NEWEST,
        index: Index(1),
        as_of: LogPosition::default(),
        me: NodeSlot(0),
        incarnation: life(1),
        peers: vec![peer],
        up: NodeSet::default().with(peer.slot),
        routes: Routes::default(),
        groups: Groups::default(),
        streams: Default::default(),
        held_partitions: HeldPartitions::default(),
        overfull_partitions: HeldPartitions::default(),
        catalog: Catalog::default(),
        revoked: Vec::new(),
        revoked_at: Vec::new(),
    };
    shards.set_links(&Some((life(1), Arc::new([peer]))));
    shards.push_event(SHARD, ShardEvent::AdoptTable(Arc::new(table)));
    shards.push_event(SHARD, ShardEvent::Serve(life(1)));

    let (ours, theirs) = linked().await;
    let (socket, frames) = ours.into_parts().unwrap();
    let link = Link::new(life(2), life(1));
    let (carried, is_carried) = oneshot::channel();
    shards.carry(OpenStream {
        from: life(1),
        to: peer,
        number: SHARD,
        socket,
        frames,
        peer_expects: link.expects(),
        carried,
        ended: oneshot::channel().0,
    });
    is_carried.await.unwrap();

    let mut client = log_in(&shards);
    let mut subscribe = Vec::new();
    let filters = ["log", "link"].map(|filter| (filter, QoS::AtMostOnce));
    codec::encode_subscribe(&mut subscribe, PacketId::new(1).unwrap(), &filters).unwrap();
    client.write_all(&subscribe).unwrap();
    serve(&shards, &mut requests).await;

    let (socket, frames) = theirs.into_parts().unwrap();
    socket.set_nonblocking(false).unwrap();
    let far = Far {
        link,
        frames,
        socket,
    };
    let sender = tokio::task::spawn_blocking(move || send(&shards, far));
    tokio::task::spawn_blocking(move || check(client))
        .await
        .unwrap();
    sender.await.unwrap();
}
