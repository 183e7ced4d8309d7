//! A CONNECT does not displace one that arrived later, on any node.

use bytes::Bytes;

use super::{pending_subscribes_test::topic, testing::*, *};
use crate::{
    cluster::shard_messages::{ConnectArrival, ControlRequest, LoginClaim, RequestId},
    ids::Epoch,
    limits::Limits,
    protocol::{codec::QoS, reason::CloseReason},
    state::{
        persistent_sessions::SessionLimits,
        replica::{Claim, DeliveryPath, LoggedPublish, Publisher, StoredWill},
    },
    time::WallTime,
};

const HOUR_MS: i64 = 3_600_000;

struct Client {
    world: TestCluster,
    claim: Claim,
    /// Of each node's wall clock.
    offsets_ms: [i64; 2],
}

impl Client {
    fn new(offsets_ms: [i64; 2]) -> Self {
        let (mut world, claim) = with_broker_on(2);
        world.raise_level(FeatureLevel::RELEASE_0_6);
        let mut client = Self {
            world,
            claim,
            offsets_ms,
        };
        for node in 0..2 {
            let (now, wall) = (client.world.now, client.time(node, 0));
            client.world.nodes[node]
                .control
                .handle_wall_clock(now, wall);
        }
        client
    }

    fn time(&self, node: usize, age_ms: i64) -> WallTime {
        let now = i64::try_from(self.world.now.0).unwrap();
        WallTime((now + self.offsets_ms[node] - age_ms) * 1_000_000)
    }

    /// `None` if it is refused.
    fn connect(&mut self, node: usize, age_ms: i64, has_publish: bool) -> Option<Epoch> {
        self.claim.conn.slot += 1;
        let login = LoginClaim {
            claim: self.claim.clone(),
            peer: Default::default(),
            grant: None,
            arrival: Some(ConnectArrival {
                at: self.time(node, age_ms),
                applied: self.world.nodes[node].replica.applied(),
                has_publish: Some(has_publish),
                others_follow: false,
            }),
        };
        self.request(node, ControlRequest::Login(Box::new(login)));
        let mut events = self.world.nodes[node].events.iter();
        let answer = events.find_map(|(_, event)| match event {
            ShardEvent::Claimed { conn, epoch, .. } if *conn == self.claim.conn => {
                Some(Some(*epoch))
            }
            ShardEvent::ClaimFailed { conn, .. } if *conn == self.claim.conn => Some(None),
            _ => None,
        });
        answer.unwrap()
    }

    fn retain(&mut self, node: usize, epoch: Epoch, name: &str, payload: &'static [u8]) {
        let message = LoggedPublish {
            space: self.claim.key.principal.space,
            publisher: Publisher::Session(epoch),
            topic: topic(name),
            body: Bytes::from_static(payload).into(),
            qos: QoS::AtLeastOnce,
            path: DeliveryPath::Retain,
            packet_id: None,
            spooled_at: None,
        };
        let id = RequestId(1);
        self.request(node, ControlRequest::Publish { id, message });
    }

    fn release(&mut self, node: usize, epoch: Epoch) {
        let release = ControlRequest::Release {
            why: CloseReason::ClientDisconnect,
            id: None,
            key: self.claim.key.clone(),
            epoch,
            publishes_will: true,
            sent: 0,
            terms: None,
        };
        self.request(node, release);
    }

    fn request(&mut self, node: usize, request: ControlRequest) {
        self.world.request(node, 1, request);
        self.world.advance(50);
    }

    fn owner(&self) -> Option<Epoch> {
        let owner = self.world.nodes[0].replica.session(&self.claim.key);
        owner.map(|owner| owner.epoch)
    }
}

#[test]
fn an_old_connect_is_refused_even_after_the_later_connection_has_ended() {
    for node in 0..2 {
        let mut client = Client::new([0, 0]);
        let later = client.connect(node, 0, false).unwrap();
        client.release(node, later);
        assert_eq!(client.connect(0, 200, false), None);
        assert!(client.connect(0, 0, true).is_some());
    }
}

#[test]
fn a_wrong_clock_refuses_no_new_connect_and_admits_no_very_old_one() {
    for offset in [HOUR_MS, -HOUR_MS] {
        let mut client = Client::new([0, offset]);
        client.connect(1, 0, false).unwrap();
        assert_eq!(client.connect(0, 5_000, false), None);
        assert!(client.connect(0, 0, false).is_some());
    }
}

#[test]
fn a_late_connection_does_not_replace_the_will_of_a_later_one() {
    let mut client = Client::new([0, 0]);
    client.claim.will = Some(std::sync::Arc::new(StoredWill {
        topic: topic("state"),
        body: Bytes::from_static(b"will").into(),
        qos: QoS::AtLeastOnce,
        is_retained: true,
        delay_secs: 0,
    }));
    let later = client.connect(1, 0, false).unwrap();
    client.release(1, later);
    let late = client.connect(0, 300, true).unwrap();
    client.retain(0, late, "state", b"late");

    let retained = client.world.nodes[0]
        .replica
        .retained(client.claim.key.principal.space);
    assert_eq!(retained.get(&topic("state")).unwrap().body.payload, "will");
}

#[test]
fn a_late_connection_publishes_but_replaces_no_value_of_a_later_one() {
    let mut client = Client::new([0, 0]);
    let earlier = client.connect(1, 400, false).unwrap();
    client.retain(1, earlier, "earlier", b"first");
    client.release(1, earlier);
    let later = client.connect(1, 0, false).unwrap();
    client.retain(1, later, "before", b"later");
    let late = client.connect(0, 300, true).unwrap();
    client.retain(1, later, "meanwhile", b"later");
    for name in ["earlier", "before", "meanwhile"] {
        client.retain(0, late, name, b"late");
    }
    let state = &client.world.nodes[0].replica;
    let state = Replica::read_snapshot(&state.write_snapshot()).unwrap();
    assert_eq!(state.hash(), client.world.nodes[0].replica.hash());
    let retained = state.retained(client.claim.key.principal.space);
    let value = |name| &retained.get(&topic(name)).unwrap().body.payload[..];
    assert_eq!(value("earlier"), b"late");
    assert_eq!([value("before"), value("meanwhile")], [b"later"; 2]);
    client.release(0, late);
    assert_eq!(client.owner(), Some(later));
}

#[test]
fn a_late_connection_is_told_that_its_session_is_present() {
    let mut client = Client::new([0, 0]);
    client.claim.session = Some(SessionLimits::of(&Limits::default())).into();
    client.connect(1, 0, false).unwrap();
    let late = client.connect(0, 300, true).unwrap();
    let is_told = |event: &ShardEvent| matches!(event, ShardEvent::Claimed { epoch, session: Some(session), .. } if *epoch == late && session.session_present);
    assert!(
        client.world.nodes[0]
            .events
            .iter()
            .any(|(_, event)| is_told(event))
    );
}
