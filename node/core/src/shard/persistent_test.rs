//! Clients with persistent sessions, against a queue that does what the log would.

use std::sync::Arc;

use bytes::Bytes;

use super::{Login, deferred_acks, test_rig::*};
use crate::{
    cluster::{
        routing_table::Routes,
        shard_messages::{ControlRequest, ResumedSession, ShardEvent},
    },
    ids::{ConnId, Epoch, Index, LogPosition, SessionKey},
    protocol::{
        codec::{self, ConnackCode, Packet, QoS, SubackCode},
        reason::CloseReason,
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::TopicForm,
        persistent_sessions::{
            Content, PersistentSessions, PersistentSubscription, QueueEntry, SessionNumber, WINDOW,
        },
        replica::{DeliveryPath, Outcome, Refusal, SessionUpdate},
    },
    time::ClusterTime,
};

const Q0: QoS = QoS::AtMostOnce;
const Q1: QoS = QoS::AtLeastOnce;
const Q2: QoS = QoS::ExactlyOnce;

/// The log's side of one session.
pub(super) struct Home {
    pub(super) queues: PersistentSessions,
    pub(super) number: SessionNumber,
    pub(super) conn: ConnId,
}

fn persistent(rig: &Rig, client: &str) -> Login {
    Login {
        is_clean: false,
        ..rig.login(broker(), client)
    }
}

impl Home {
    /// A client whose session is new.
    pub(super) fn open(rig: &mut Rig) -> Self {
        let login = persistent(rig, "s");
        let key = Arc::new(SessionKey {
            principal: login.principal,
            client_id: login.client_id.clone(),
        });
        let conn = rig
            .shard
            .handle_login(rig.now, login, None, None)
            .expect("the shard serves");
        let limits = match rig.requests().pop() {
            Some(ControlRequest::Login(login)) => match login.claim.session {
                crate::state::replica::SessionRequest::Persistent(limits) => limits,
                other => panic!("no persistent session: {other:?}"),
            },
            other => panic!("no claim: {other:?}"),
        };
        assert!(u64::from(limits.messages) > WINDOW);
        let mut queues = PersistentSessions::default();
        queues.set_time(ClusterTime::default());
        let number = queues.open(&key, limits, LogPosition(7)).unwrap().number;
        let mut home = Self {
            queues,
            number,
            conn,
        };
        home.claimed(rig, false);
        assert_eq!(
            rig.read(conn),
            [ReceivedPacket::Connack(ConnackCode::Accepted)]
        );
        home
    }

    fn resumed(&self, session_present: bool) -> Box<ResumedSession> {
        let session = self.queues.get(self.number).unwrap();
        Box::new(ResumedSession {
            session_present,
            subscriptions: session.subscriptions.to_vec(),
            groups: Vec::new(),
            backlog: self.queues.backlog(self.number).unwrap(),
            expiry_secs: 60,
        })
    }

    fn claimed(&mut self, rig: &mut Rig, session_present: bool) {
        rig.event(ShardEvent::Claimed {
            conn: self.conn,
            epoch: Epoch(LogPosition::new(Index(9), 0)),
            session: Some(self.resumed(session_present)),
        });
    }

    /// The connection is gone, and another comes; what the first said of it counts.
    pub(super) fn again(&mut self, rig: &mut Rig, says: bool) {
        self.reconnect(rig, says);
        self.claimed(rig, true);
    }

    /// The new connection waits for a handover.
    pub(super) fn take_over(&mut self, rig: &mut Rig) {
        self.reconnect(rig, false);
        rig.event(ShardEvent::HandoverBegun { conn: self.conn });
        self.claimed(rig, true);
    }

    fn reconnect(&mut self, rig: &mut Rig, says: bool) {
        rig.shard
            .handle_lost(rig.now, self.conn.slot, CloseReason::IoError);
        let mut requests = rig.requests();
        requests.retain(|request| !matches!(request, ControlRequest::ReleaseFilters { .. }));
        let Some(ControlRequest::Release { sent, .. }) = requests.last() else {
            panic!("it gives its session up: {requests:?}")
        };
        self.queues.disconnect(self.number, says.then_some(*sent));
        rig.shard.forget(rig.now, self.conn.slot);
        let login = persistent(rig, "s");
        self.conn = rig.start(login);
        let (key, limits) = {
            let session = self.queues.get(self.number).unwrap();
            (
                Arc::clone(&session.key),
                self.queues.queue(self.number).unwrap().limits,
            )
        };
        self.queues.open(&key, limits, LogPosition(8)).unwrap();
    }

    pub(super) fn push(&mut self, payload: &str, qos: QoS) {
        let message = self.queues.message(Content {
            topic: TopicName::new("t").unwrap(),
            body: Bytes::copy_from_slice(payload.as_bytes()).into(),
        });
        let entry = QueueEntry {
            message,
            qos,
            form: TopicForm::Canonical,
            retain: false,
            is_received: false,
        };
        self.queues.push(self.number, &entry);
    }

    pub(super) fn tell(&self, rig: &mut Rig) {
        rig.event(ShardEvent::Backlog {
            conn: self.conn,
            backlog: self.queues.backlog(self.number).unwrap(),
        });
    }

    /// Applies and returns the shard's updates, deferred ones too.
    pub(super) fn apply(&mut self, rig: &mut Rig) -> Vec<SessionUpdate> {
        if rig.shard.schedule.deferred_acks.next_deadline().is_some() {
            rig.pass(deferred_acks::INTERVAL);
        }
        self.apply_requests(rig)
    }

    fn apply_requests(&mut self, rig: &mut Rig) -> Vec<SessionUpdate> {
        let mut acts = Vec::new();
        for request in rig.requests() {
            let ControlRequest::UpdateSession { id, update, .. } = request else {
                panic!("not an update: {request:?}")
            };
            match &update {
                SessionUpdate::Consume(below) => self.queues.consume(self.number, *below),
                SessionUpdate::Receive(positions) => self.queues.receive(self.number, positions),
                SessionUpdate::Forget(positions) => self.queues.forget(self.number, positions),
                SessionUpdate::Renumber(position, id) => {
                    self.queues.renumber(self.number, *position, *id)
                }
                _ => {}
            }
            if let Some(id) = id {
                let outcome = Outcome::Done(LogPosition(1));
                rig.event(ShardEvent::SessionUpdateResult { id, outcome });
            }
            acts.push(update);
        }
        if !acts.is_empty() {
            self.tell(rig);
        }
        acts
    }
}

/// Payload and DUP of each PUBLISH, and the identifiers of PUBRELs as text.
pub(super) fn sent(rig: &mut Rig, conn: ConnId) -> Vec<(String, bool)> {
    let mut found = Vec::new();
    while let Some(out) = rig.shard.output(conn.slot) {
        let bytes = out.chunks().flatten().copied().collect::<Vec<u8>>();
        if bytes.is_empty() {
            break;
        }
        out.consume(bytes.len());
        rig.shard.handle_flushed(rig.now, conn.slot, bytes.len());
        let mut rest = &bytes[..];
        while let Some(frame) = codec::frame(rest, codec::MAX_PACKET).unwrap() {
            match codec::decode(frame.first_byte, frame.body).unwrap() {
                Packet::Publish(publish) => {
                    let payload = String::from_utf8(publish.payload.to_vec()).unwrap();
                    found.push((payload, publish.dup));
                }
                Packet::Pubrel(id) => found.push((format!("PUBREL {id}"), false)),
                Packet::Connack(connack) => {
                    found.push((format!("present {}", connack.session_present), false));
                }
                other => panic!("{other:?}"),
            }
            rest = &rest[frame.len..];
        }
    }
    found
}

pub(super) fn names(found: &[(String, bool)]) -> Vec<(&str, bool)> {
    found
        .iter()
        .map(|(text, dup)| (text.as_str(), *dup))
        .collect()
}

#[test]
fn the_queue_comes_in_order_within_a_window_that_the_log_opens() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    for n in 0..WINDOW + 10 {
        home.push(&n.to_string(), Q1);
    }
    home.tell(&mut rig);
    assert_eq!(sent(&mut rig, home.conn).len() as u64, WINDOW);
    // Out of order.
    rig.send(home.conn, &puback(2));
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Forget(vec![1])]);
    rig.send(home.conn, &puback(1));
    rig.send(home.conn, &puback(3));
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Consume(2)]);
    assert_eq!(
        home.apply(&mut rig),
        [SessionUpdate::Consume(3)],
        "one is under way at a time"
    );
    assert_eq!(
        names(&sent(&mut rig, home.conn)),
        [("128", false), ("129", false), ("130", false)]
    );
}

/// Delivers the message with this packet ID, and acknowledges it.
fn acknowledge(home: &mut Home, rig: &mut Rig, id: u16) {
    home.push("a", Q1);
    home.tell(rig);
    assert_eq!(sent(rig, home.conn).len(), 1);
    rig.send(home.conn, &puback(id));
    rig.shard.finish_round(rig.now);
    assert!(rig.requests().is_empty());
}

fn with_deferred_ack(rig: &mut Rig) -> (Home, u16) {
    let mut home = Home::open(rig);
    acknowledge(&mut home, rig, 1);
    (home, 1)
}

/// Lets another client log in, and returns the updates that leave with its claim.
fn updates_beside_claim(home: &mut Home, rig: &mut Rig, client: &str) -> Vec<SessionUpdate> {
    let login = rig.login(broker(), client);
    rig.shard.handle_login(rig.now, login, None, None).unwrap();
    rig.shard.finish_round(rig.now);
    let claim = rig.shard.outbox().requests.remove(0);
    assert!(matches!(claim, ControlRequest::Login(_)));
    home.apply_requests(rig)
}

#[test]
fn acknowledgements_are_reported_together_within_the_interval() {
    let mut rig = Rig::alone();
    let (mut home, _) = with_deferred_ack(&mut rig);
    acknowledge(&mut home, &mut rig, 2);
    rig.shard.outbox().dirty.clear();
    rig.shard.outbox().notes.clear();
    rig.resumed();
    let wait = rig.shard.next_deadline().unwrap().since(rig.now);
    assert!(
        !wait.is_zero() && wait <= deferred_acks::INTERVAL,
        "{wait:?}"
    );
    rig.pass(wait);
    assert_eq!(home.apply_requests(&mut rig), [SessionUpdate::Consume(2)]);
}

#[test]
fn an_acknowledgement_leaves_with_the_next_command_but_not_with_each() {
    let mut rig = Rig::alone();
    let (mut home, _) = with_deferred_ack(&mut rig);
    assert_eq!(
        updates_beside_claim(&mut home, &mut rig, "a"),
        [SessionUpdate::Consume(1)]
    );

    acknowledge(&mut home, &mut rig, 2);
    assert_eq!(updates_beside_claim(&mut home, &mut rig, "b"), []);
    rig.pass(deferred_acks::PAUSE);
    assert_eq!(
        updates_beside_claim(&mut home, &mut rig, "c"),
        [SessionUpdate::Consume(2)]
    );

    acknowledge(&mut home, &mut rig, 3);
    rig.pass(deferred_acks::INTERVAL);
    assert_eq!(home.apply_requests(&mut rig), [SessionUpdate::Consume(3)]);
}

#[test]
fn an_acknowledgement_behind_a_slow_report_waits_for_no_second_interval() {
    let mut rig = Rig::alone();
    let (mut home, _) = with_deferred_ack(&mut rig);
    rig.pass(deferred_acks::INTERVAL);
    assert_eq!(rig.requests().len(), 1);
    acknowledge(&mut home, &mut rig, 2);
    rig.pass(deferred_acks::INTERVAL);
    assert!(rig.requests().is_empty());
    home.queues.consume(home.number, 1);
    home.tell(&mut rig);
    assert_eq!(home.apply_requests(&mut rig), [SessionUpdate::Consume(2)]);
}

#[test]
fn a_deferred_acknowledgement_is_reported_when_the_queue_grows() {
    let mut rig = Rig::alone();
    let (mut home, id) = with_deferred_ack(&mut rig);
    (0..WINDOW / 2).for_each(|_| home.push("b", Q1));
    home.tell(&mut rig);
    assert_eq!(
        home.apply_requests(&mut rig),
        [SessionUpdate::Consume(id.into())]
    );
}

#[test]
fn a_deferred_acknowledgement_is_reported_before_the_release() {
    let mut rig = Rig::alone();
    let (home, id) = with_deferred_ack(&mut rig);
    rig.shard
        .handle_lost(rig.now, home.conn.slot, CloseReason::IoError);
    let requests = rig.requests();
    let [
        ControlRequest::UpdateSession { update, .. },
        ControlRequest::Release { .. },
    ] = &requests[..]
    else {
        panic!("{requests:?}")
    };
    assert_eq!(*update, SessionUpdate::Consume(id.into()));
}

#[test]
fn acknowledgements_of_one_read_are_reported_together() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    (0..3).for_each(|_| home.push("a", Q1));
    home.tell(&mut rig);
    rig.send(home.conn, &[1, 2, 3].map(puback).concat());
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Consume(3)]);
}

#[test]
fn mqtt_3_3_1_1_what_was_sent_before_comes_again_with_dup_and_nothing_else_does() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    home.push("a", Q1);
    home.tell(&mut rig);
    assert_eq!(names(&sent(&mut rig, home.conn)), [("a", false)]);
    home.push("b", Q1);
    home.again(&mut rig, true);
    let again = sent(&mut rig, home.conn);
    assert_eq!(
        names(&again),
        [("present true", false), ("a", true), ("b", false)]
    );
    // After a node's death nobody knows what it sent.
    home.push("c", Q1);
    home.again(&mut rig, false);
    let again = sent(&mut rig, home.conn);
    assert_eq!(
        names(&again),
        [
            ("present true", false),
            ("a", true),
            ("b", true),
            ("c", true)
        ]
    );
}

#[test]
fn what_is_acknowledged_right_before_the_end_does_not_come_again() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    home.push("a", Q1);
    home.push("b", Q1);
    home.tell(&mut rig);
    assert_eq!(sent(&mut rig, home.conn).len(), 2);
    rig.send(home.conn, &puback(1));
    rig.pass(deferred_acks::INTERVAL);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::UpdateSession {
            update: SessionUpdate::Consume(1),
            ..
        }]
    ));
    rig.feed(home.conn, &[&puback(2)[..], b"\xe0\0"].concat());
    let requests = rig.requests();
    assert!(
        matches!(
            requests[..],
            [
                ControlRequest::UpdateSession {
                    update: SessionUpdate::Consume(2),
                    ..
                },
                ControlRequest::Release { sent: 2, .. }
            ]
        ),
        "{requests:?}"
    );
}

#[test]
fn mqtt_4_3_3_1_pubrel_leaves_when_the_log_knows_and_the_message_never_again() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    home.push("a", Q2);
    home.tell(&mut rig);
    assert_eq!(names(&sent(&mut rig, home.conn)), [("a", false)]);
    rig.send(home.conn, &pubrec(1));
    assert_eq!(sent(&mut rig, home.conn), []);
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Receive(vec![0])]);
    assert_eq!(names(&sent(&mut rig, home.conn)), [("PUBREL 1", false)]);
    home.again(&mut rig, false);
    let again = sent(&mut rig, home.conn);
    assert_eq!(
        names(&again),
        [("present true", false), ("PUBREL 1", false)]
    );
    rig.send(home.conn, &pubcomp(1));
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Consume(1)]);
    assert_eq!(home.queues.counts().present(), 0);
}

#[test]
fn nothing_of_a_subscription_comes_before_its_suback() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    home.push("before", Q1);
    home.tell(&mut rig);
    assert_eq!(names(&sent(&mut rig, home.conn)), [("before", false)]);
    rig.send(home.conn, &subscribe(5, &[("t", Q1)]));
    let id = match &rig.requests()[..] {
        [
            ControlRequest::Subscribe {
                id,
                keep: Some(keep),
                ..
            },
        ] => {
            assert_eq!(keep.subscriptions[0].asked, TopicFilter::new("t").unwrap());
            *id
        }
        other => panic!("{other:?}"),
    };
    home.push("of it", Q1);
    home.tell(&mut rig);
    assert_eq!(sent(&mut rig, home.conn), []);
    rig.event(ShardEvent::Subscribed {
        id,
        views: vec![view("t", &[("t", "stored", Q1)])],
    });
    let granted = ReceivedPacket::Suback(5, vec![SubackCode::Granted(Q1)]);
    assert_eq!(
        rig.read(home.conn),
        [granted, received("t", "of it", Q1, false, Some(2))]
    );
}

#[test]
fn a_subscription_without_room_is_refused_and_an_unsubscription_waits_for_all_nodes() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    rig.send(home.conn, &subscribe(5, &[("a", Q1), ("b", Q0)]));
    let (id, filters) = rig.subscribe_request();
    rig.event(ShardEvent::NoRoomForRetained { id });
    let refused = vec![SubackCode::Failure; 2];
    assert_eq!(rig.read(home.conn), [ReceivedPacket::Suback(5, refused)]);
    assert!(
        matches!(&rig.requests()[..], [ControlRequest::ReleaseFilters { filters: back, .. }] if back.len() == filters.len())
    );
    rig.send(home.conn, &unsubscribe(6, &["a"]));
    assert_eq!(rig.read(home.conn), []);
    home.apply(&mut rig);
    assert_eq!(rig.read(home.conn), []);
    let [ControlRequest::WaitForAllNodes { id, .. }] = rig.requests()[..] else {
        panic!("the UNSUBACK does not wait for the other nodes");
    };
    rig.event(ShardEvent::AllNodesReached { id });
    assert_eq!(rig.read(home.conn), [ReceivedPacket::Unsuback(6)]);
}

#[test]
fn a_client_with_many_pending_unsubscribes_is_not_read() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    for id in 1..=16 {
        rig.send(home.conn, &unsubscribe(id, &["a"]));
    }
    home.apply(&mut rig);
    let requests = rig.requests();
    rig.resumed();
    assert_eq!(rig.feed(home.conn, &unsubscribe(17, &["a"])), 0);
    assert!(!rig.shard.wants_input(home.conn.slot));
    let Some(ControlRequest::WaitForAllNodes { id, .. }) = requests.first() else {
        panic!("{requests:?}")
    };
    rig.event(ShardEvent::AllNodesReached { id: *id });
    assert_eq!(rig.resumed(), [home.conn.slot]);
    rig.send(home.conn, &unsubscribe(17, &["a"]));
    assert_eq!(rig.requests().len(), 1);
}

#[test]
fn a_client_whose_subscriptions_are_not_restored_is_accepted_and_closed_with_its_will() {
    for is_drained in [false, true] {
        let mut rig = Rig::alone();
        let mut home = Home::open(&mut rig);
        let asked = TopicFilter::new("t").unwrap();
        let subscription = PersistentSubscription {
            canonical: vec![asked.clone()],
            asked,
            form: TopicForm::Canonical,
            qos: Q1,
            aliased: Vec::new(),
            options: Default::default(),
        };
        let (number, at) = (home.number, LogPosition(7));
        home.queues
            .subscribe(number, &subscription, at, &mut Vec::new());
        home.again(&mut rig, true);
        let (id, _) = rig.subscribe_request();
        let why = CloseReason::NoQuorum;
        if is_drained {
            rig.event(ShardEvent::Drain);
            assert_eq!(rig.is_closed(home.conn), None);
        }
        rig.event(ShardEvent::SubscribeFailed { id, why });
        assert_eq!(rig.read(home.conn).len(), 1, "its CONNACK");
        assert!(rig.is_closed(home.conn).is_some());
        let releases = rig
            .requests()
            .into_iter()
            .filter_map(|request| match request {
                ControlRequest::Release { publishes_will, .. } => Some(publishes_will),
                _ => None,
            });
        assert_eq!(releases.collect::<Vec<_>>(), [true]);
    }
}

#[test]
fn live_messages_come_at_qos_0_alone() {
    let mut rig = Rig::alone();
    let home = Home::open(&mut rig);
    rig.send(home.conn, &subscribe(5, &[("t", Q1)]));
    rig.grant(vec![view("t", &[])]);
    assert!(matches!(
        rig.read(home.conn)[..],
        [ReceivedPacket::Suback(5, _)]
    ));
    let publisher = rig.client(broker(), "p");
    rig.send(publisher, &publish("t", b"zero", 0, false));
    rig.send(publisher, &publish("t", b"one", 1, false));
    assert_eq!(
        rig.read(home.conn),
        [received("t", "zero", Q0, false, None)]
    );
}

#[test]
fn mqtt_4_3_1_1_what_came_at_qos_0_ends_with_its_connection() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    home.push("one", Q1);
    home.push("zero", Q0);
    home.tell(&mut rig);
    assert_eq!(sent(&mut rig, home.conn).len(), 2);
    home.push("unsent", Q0);
    home.again(&mut rig, true);
    home.push("new", Q0);
    home.tell(&mut rig);
    let again = sent(&mut rig, home.conn);
    assert_eq!(
        names(&again),
        [("present true", false), ("one", true), ("new", false)]
    );
    rig.send(home.conn, &puback(1));
    assert_eq!(home.apply(&mut rig), [SessionUpdate::Consume(4)]);
}

#[test]
fn a_message_for_persistent_sessions_is_answered_when_the_log_has_it_too() {
    let mut routes = Routes::default();
    let filter = TopicFilter::new("t").unwrap();
    routes.set_queued(broker().space, &filter, true);
    let mut rig = Rig::new(1, Default::default(), table(1, Vec::new(), routes));
    let live = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    rig.send(publisher, &publish("t", b"x", 1, false));
    assert_eq!(rig.read(live), [received("t", "x", Q1, false, Some(1))]);
    assert_eq!(rig.read(publisher), []);
    let id = match &rig.requests()[..] {
        [ControlRequest::Publish { id, message: store }] => {
            assert!(matches!(store.path, DeliveryPath::Links(_)) && store.qos == Q1);
            *id
        }
        other => panic!("{other:?}"),
    };
    let outcome = Outcome::Done(LogPosition(1));
    rig.event(ShardEvent::PublishResult { id, outcome });
    assert_eq!(rig.read(publisher), [ReceivedPacket::Puback(1)]);
    rig.send(publisher, &publish("t", b"zero", 0, false));
    assert!(
        rig.requests().is_empty(),
        "QoS 0 does not go through the log"
    );
    rig.send(publisher, &publish("t", b"x", 2, false));
    let Some(ControlRequest::Publish { id, .. }) = rig.requests().pop() else {
        panic!("it goes through the log")
    };
    let outcome = Outcome::Refused(Refusal::Overloaded);
    rig.event(ShardEvent::PublishResult { id, outcome });
    assert!(rig.is_closed(publisher).is_some());
}

#[test]
fn nothing_is_left_of_a_publisher_whose_message_the_log_never_answers() {
    let mut routes = Routes::default();
    let filter = TopicFilter::new("t").unwrap();
    routes.set_queued(broker().space, &filter, true);
    let mut rig = Rig::new(1, Default::default(), table(1, Vec::new(), routes));
    let publisher = rig.client(broker(), "p");
    rig.send(publisher, &publish("t", b"x", 1, false));
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::Publish { .. }]
    ));
    let why = crate::protocol::reason::CloseReason::IoError;
    rig.shard.handle_lost(rig.now, publisher.slot, why);
    let shard = &rig.shard;
    assert_eq!((shard.confirmations.len(), shard.requests.len()), (0, 0));
}

#[test]
fn an_mqtt_5_connack_waits_for_the_handover_and_tells_its_result() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    let mut login = persistent(&rig, "s");
    login.options.version = codec::Version::V5;
    home.conn = rig.start(login);
    let conn = home.conn;
    rig.event(ShardEvent::HandoverBegun { conn });
    home.claimed(&mut rig, true);
    assert_eq!(rig.read(conn), []);
    let session = Some(home.resumed(false));
    rig.event(ShardEvent::HandoverEnded { conn, session });
    let output = rig.shard.output(conn.slot).unwrap();
    let connack = Vec::from_iter(output.chunks().flatten().copied());
    assert_eq!((connack[0], &connack[2..4]), (0x20, &[0, 0][..]));
    assert!(rig.shard.wants_input(conn.slot));
}

#[test]
fn a_connection_restores_what_its_predecessor_subscribes_during_the_handover() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    home.take_over(&mut rig);
    let mut session = home.resumed(true);
    session.subscriptions.push(PersistentSubscription {
        asked: filter("a"),
        form: TopicForm::Canonical,
        qos: Q0,
        options: Default::default(),
        canonical: vec![filter("a")],
        aliased: Vec::new(),
    });
    let (conn, session) = (home.conn, Some(session));
    rig.event(ShardEvent::HandoverEnded { conn, session });
    assert_eq!(rig.grant(Vec::new()), ["a"]);
    rig.read(conn);
    rig.send(conn, &publish("a", b"x", 0, false));
    assert_eq!(rig.read(conn), [received("a", "x", Q0, false, None)]);
}
