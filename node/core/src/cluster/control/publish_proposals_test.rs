//! Publishers to a full queue wait where their space wants it: for room, and for nothing else.

use std::sync::Arc;

use bytes::Bytes;

use super::testing::*;
use crate::{
    cluster::{
        control::Output,
        shard_messages::{ControlRequest, KeptSubscriptions, RequestId, ShardEvent},
    },
    ids::{ConnId, Epoch, LogPosition},
    limits::{PROPOSER_BYTES, PROPOSER_QUEUE},
    protocol::{codec::QoS, reason::CloseReason, topic::TopicName},
    state::{
        catalog::{Change, Edit, FULL_QUEUE_LABEL, HOLD_PUBLISHERS, TopicForm},
        persistent_sessions::{PersistentSubscription, SessionLimits},
        replica::{
            Claim, Command, DeliveryPath, LoggedPublish, Outcome, Publisher, Refusal, SessionUpdate,
        },
    },
    time::WallTime,
};

const TERMS: SessionLimits = SessionLimits {
    expiry_secs: 100,
    messages: 3,
    bytes: 1 << 20,
    space_sessions: 4,
    space_bytes: 1 << 20,
};

/// A broker that holds publishers, one of them, and a kept session of `x/#` without a connection.
struct Scenario {
    world: TestCluster,
    subscriber: Claim,
    publisher: Epoch,
    next: u64,
}

impl Scenario {
    fn begin() -> Self {
        Self::with(TERMS)
    }

    fn with(limits: SessionLimits) -> Self {
        let (world, claim) = with_broker();
        let mut scenario = Self {
            world,
            subscriber: Claim {
                session: Some(limits).into(),
                ..claim.clone()
            },
            publisher: Epoch::default(),
            next: 0,
        };
        scenario.label(HOLD_PUBLISHERS);
        let epoch = scenario.claim(scenario.subscriber.clone());
        let asked = filter("x/#");
        let subscription = PersistentSubscription {
            canonical: vec![asked.clone()],
            asked,
            form: TopicForm::Canonical,
            qos: QoS::AtLeastOnce,
            aliased: Vec::new(),
            options: Default::default(),
        };
        scenario.update(epoch, SessionUpdate::Subscribe(vec![subscription]));
        scenario.leave(epoch);
        let mut publisher = claim;
        publisher.key.client_id.0 = "p".into();
        publisher.conn = ConnId {
            slot: 5,
            ..publisher.conn
        };
        scenario.publisher = scenario.claim(publisher);
        scenario
    }

    fn label(&mut self, value: &str) {
        let broker = Arc::clone(self.world.nodes[0].replica.catalog().get(&id(3)).unwrap());
        let mut settings = broker.settings.clone();
        settings
            .labels
            .insert(FULL_QUEUE_LABEL.into(), value.into());
        let edit = Edit::Update {
            id: broker.id,
            expected: broker.version,
            settings: Box::new(settings),
        };
        let change = Change {
            at: WallTime(1),
            edit,
            operation: None,
        };
        let now = self.world.now;
        let command = Command::Change(Box::new(change));
        self.world.nodes[0].control.handle_command(now, 1, command);
        self.world.run_until_idle();
    }

    fn claim(&mut self, claim: Claim) -> Epoch {
        self.world.clear();
        self.world
            .request(0, 1, ControlRequest::login(claim, Default::default()));
        let events = self.world.nodes[0].events.iter();
        let mut epochs = events.filter_map(|(_, event)| match event {
            ShardEvent::Claimed { epoch, .. } => Some(*epoch),
            _ => None,
        });
        epochs.next().unwrap()
    }

    fn update(&mut self, epoch: Epoch, update: SessionUpdate) {
        let id = None;
        self.world
            .request(0, 1, ControlRequest::UpdateSession { id, epoch, update });
    }

    fn leave(&mut self, epoch: Epoch) {
        let release = ControlRequest::Release {
            why: crate::protocol::reason::CloseReason::IoError,
            id: None,
            key: self.subscriber.key.clone(),
            epoch,
            publishes_will: false,
            sent: 0,
            terms: None,
        };
        self.world.request(0, 1, release);
    }

    /// Publishes, and gives the number of the message.
    fn publish(&mut self, topic: &str) -> u64 {
        let by = Publisher::Session(self.publisher);
        self.publish_by(by, topic, &Bytes::from_static(b"v"))
    }

    fn publish_by(&mut self, by: Publisher, topic: &str, payload: &Bytes) -> u64 {
        self.next += 1;
        let store = LoggedPublish {
            space: self.subscriber.key.principal.space,
            publisher: by,
            topic: TopicName::new(topic).unwrap(),
            body: payload.clone().into(),
            qos: QoS::AtLeastOnce,
            path: DeliveryPath::Links(LogPosition(u64::MAX)),
            packet_id: None,
            spooled_at: None,
        };
        let id = RequestId(self.next);
        self.world
            .request(0, 1, ControlRequest::Publish { id, message: store });
        self.next
    }

    /// Leaves the proposer no reason to gather the messages.
    fn publish_singly(&mut self, count: usize) {
        for _ in 0..count {
            self.publish("x/1");
            self.world.advance(5);
        }
    }

    /// The messages that were answered since the last look, and whether they were taken.
    fn answered(&mut self) -> Vec<(u64, bool)> {
        let events = std::mem::take(&mut self.world.nodes[0].events);
        let answers = events.into_iter().filter_map(|(_, event)| match event {
            ShardEvent::PublishResult { id, outcome } => Some((
                id.0,
                match outcome {
                    Outcome::Done(_) => true,
                    Outcome::Refused(Refusal::Overloaded | Refusal::DiskFull) => false,
                    other => panic!("{other:?}"),
                },
            )),
            _ => None,
        });
        answers.collect()
    }

    /// Fills the queue, and lets two messages wait.
    fn fill(&mut self) -> [(u64, bool); 2] {
        for _ in 0..TERMS.messages {
            let message = self.publish("x/1");
            assert_eq!(self.answered(), [(message, true)]);
        }
        let waiting = [self.publish("x/1"), self.publish("x/2")];
        assert_eq!(self.answered(), [], "there is no room");
        waiting.map(|message| (message, true))
    }
}

#[test]
fn a_publisher_to_a_full_queue_waits_until_its_client_has_made_room() {
    let mut scenario = Scenario::begin();
    let [first, second] = scenario.fill();
    scenario.world.advance(60_000);
    assert_eq!(scenario.answered(), [], "however long it takes");
    let behind = scenario.publish("y");
    assert_eq!(scenario.answered(), [], "in its order");
    let mut other = scenario.subscriber.clone();
    other.key.client_id.0 = "q".into();
    other.conn.slot = 6;
    let other = Publisher::Session(scenario.claim(other));
    let message = scenario.publish_by(other, "y", &Bytes::new());
    assert_eq!(scenario.answered(), [(message, true)], "others go on");

    let epoch = scenario.claim(scenario.subscriber.clone());
    // What goes elsewhere waits for those before it, and not for room too.
    for (below, next) in [(1, vec![first]), (2, vec![second, (behind, true)])] {
        scenario.update(epoch, SessionUpdate::Consume(below));
        // So long a connected client with a long queue holds an answer in any case.
        scenario.world.advance(1_000);
        let mut answered = scenario.answered();
        answered.sort_unstable();
        assert_eq!(answered, next);
    }
    let counts = scenario.world.nodes[0]
        .replica
        .persistent_sessions()
        .counts();
    let counts = (counts.consumed, counts.dropped, counts.present());
    assert_eq!(counts, (2, 0, 3));
}

#[test]
fn a_publisher_goes_on_when_the_session_ends_or_the_space_holds_no_more() {
    let mut scenario = Scenario::begin();
    let waiting = scenario.fill();
    scenario.label("");
    scenario.world.advance(1_000);
    assert_eq!(scenario.answered(), waiting);

    let mut scenario = Scenario::begin();
    let waiting = scenario.fill();
    let clean = Claim {
        session: None.into(),
        ..scenario.subscriber.clone()
    };
    scenario.claim(clean);
    scenario.world.advance(1_000);
    assert_eq!(scenario.answered(), waiting);
}

#[test]
fn a_connected_client_that_consumes_nothing_holds_publishers_for_a_second_once() {
    let mut scenario = Scenario::with(SessionLimits {
        messages: 6,
        ..TERMS
    });
    let epoch = scenario.claim(scenario.subscriber.clone());
    scenario.publish("x/1");
    scenario.answered();
    let first = scenario.publish("x/1");
    scenario.world.advance(900);
    assert_eq!(scenario.answered(), [], "its long queue has grown");
    scenario.world.advance(100);
    assert_eq!(scenario.answered(), [(first, true)]);
    let second = scenario.publish("x/1");
    assert_eq!(scenario.answered(), [(second, true)], "it was waited for");
    scenario.update(epoch, SessionUpdate::Consume(1));
    scenario.publish("x/1");
    scenario.answered();
    let third = scenario.publish("x/1");
    assert_eq!(scenario.answered(), [], "it goes on");
    scenario.world.advance(1_000);
    assert_eq!(scenario.answered(), [(third, true)]);
}

/// A subscriber that has returned to some of at most 640 messages, and how many it has consumed.
struct Returned(Scenario, Epoch, u64);

impl Returned {
    fn begin() -> Self {
        Self::with(200)
    }

    fn with(queued: usize) -> Self {
        let mut scenario = Scenario::with(SessionLimits {
            messages: 640,
            ..TERMS
        });
        scenario.publish_singly(queued);
        let epoch = scenario.claim(scenario.subscriber.clone());
        Self(scenario, epoch, 0)
    }

    /// About half a second. Returns how many answers came at once.
    fn round(&mut self, published: usize, consumed: u64) -> usize {
        let Self(scenario, epoch, position) = self;
        scenario.answered();
        scenario.publish_singly(published);
        let answered = scenario.answered().len();
        *position += consumed;
        scenario.update(*epoch, SessionUpdate::Consume(*position));
        scenario.world.advance(500);
        answered
    }
}

#[test]
fn a_long_queue_delays_answers_only_while_it_grows() {
    let mut returned = Returned::begin();
    for _ in 0..10 {
        assert_eq!(returned.round(5, 15), 5);
    }
    assert_eq!(
        returned.round(60, 1),
        20,
        "the ceiling has followed it down"
    );
    assert_eq!(returned.0.answered(), []);
    returned.round(0, 39);
    assert_eq!(returned.0.answered().len(), 40, "it need not become short");
}

#[test]
fn a_subscriber_that_has_fallen_behind_timers_delays_nothing_once_it_catches_up() {
    let mut returned = Returned::begin();
    let behind = Vec::from_iter((0..100).map(|_| returned.round(4, 3)));
    assert_eq!(behind[80..], [0; 20]);
    let catching_up = Vec::from_iter((0..60).map(|_| returned.round(4, 5)));
    assert_eq!(catching_up[42..], [4; 18]);
}

#[test]
fn pauses_of_a_subscriber_raise_its_ceiling_to_half_of_the_limit_at_most() {
    let mut returned = Returned::begin();
    for _ in 0..8 {
        returned.round(1, 1);
        returned.round(1, 0);
        returned.0.world.advance(1_000);
        assert_eq!(returned.round(30, 1), 30, "an idle subscriber delays none");
    }
    assert_eq!(returned.round(5, 100), 0);
    assert_eq!(returned.0.answered(), [], "345 messages are left");
    returned.round(0, 25);
    assert_eq!(returned.0.answered().len(), 5);
}

#[test]
fn a_subscriber_that_returns_to_a_nearly_full_queue_delays_answers_before_it_is_full() {
    let mut returned = Returned::with(615);
    assert_eq!(returned.round(20, 1), 5);
}

#[test]
fn what_a_publisher_that_went_away_had_waiting_is_gone_with_it() {
    let mut scenario = Scenario::begin();
    scenario.fill();
    let mut key = scenario.subscriber.key.clone();
    key.client_id.0 = "p".into();
    let epoch = scenario.publisher;
    let (publishes_will, sent) = (false, 0);
    let release = ControlRequest::Release {
        why: crate::protocol::reason::CloseReason::IoError,
        id: None,
        key,
        epoch,
        publishes_will,
        sent,
        terms: None,
    };
    scenario.world.request(0, 1, release);
    let epoch = scenario.claim(scenario.subscriber.clone());
    scenario.update(epoch, SessionUpdate::Consume(3));
    scenario.world.advance(1_000);
    let counts = scenario.world.nodes[0]
        .replica
        .persistent_sessions()
        .counts();
    assert_eq!((counts.queued, counts.present()), (3, 0));
}

#[test]
fn what_comes_of_a_session_that_was_lost_is_refused_and_does_not_wait() {
    let mut scenario = Scenario::begin();
    scenario.fill();
    let mut taker = scenario.subscriber.clone();
    taker.key.client_id.0 = "p".into();
    (taker.session, taker.conn.slot) = (None.into(), 7);
    scenario.claim(taker);
    // Its connection has not heard of that yet, and never gives up what it has lost.
    let message = scenario.publish("x/1");
    let is_refused = |(_, event): &(_, ShardEvent)| {
        let outcome = Outcome::Refused(Refusal::StaleEpoch);
        let id = RequestId(message);
        matches!(event, ShardEvent::PublishResult { id: of, outcome: told } if (*of, *told) == (id, outcome))
    };
    let events = &scenario.world.nodes[0].events;
    assert!(events.iter().any(is_refused), "{events:?}");
}

#[test]
fn the_api_does_not_wait_and_neither_does_a_drain() {
    let mut scenario = Scenario::begin();
    let [(first, _), _] = scenario.fill();
    let api = Publisher::Api(scenario.subscriber.key.principal);
    let message = scenario.publish_by(api, "x/1", &Bytes::new());
    assert_eq!(scenario.answered(), [(message, false)]);
    let now = scenario.world.now;
    scenario.world.nodes[0].control.handle_drain(now);
    scenario.world.run_until_idle();
    assert_eq!(scenario.answered(), [(first, false)], "its connection ends");
}

#[test]
fn a_publisher_for_whom_there_is_no_memory_left_is_stopped_and_loses_nothing() {
    let mut scenario = Scenario::begin();
    scenario.fill();
    let payload = Bytes::from(vec![0; PROPOSER_BYTES / 8]);
    let by = Publisher::Session(scenario.publisher);
    let last = (0..8)
        .map(|_| scenario.publish_by(by, "x/1", &payload))
        .last();
    let events = scenario.world.nodes[0].events.iter();
    let blocked = events.filter_map(|(_, event)| match event {
        ShardEvent::PublishBlocked { id } => Some(id.0),
        _ => None,
    });
    assert_eq!(Vec::from_iter(blocked), Vec::from_iter(last));
    scenario.world.advance(60_000);
    assert_eq!(scenario.answered(), []);
    scenario.label("");
    scenario.world.advance(5_000);
    let answered = scenario.answered();
    assert_eq!(
        answered.iter().filter(|(_, is_taken)| *is_taken).count(),
        10
    );
}

#[test]
fn more_than_the_log_takes_at_once_goes_on_in_parts() {
    let mut scenario = Scenario::begin();
    scenario.fill();
    let many = 2 + PROPOSER_QUEUE;
    for _ in 2..many {
        scenario.publish("x/1");
    }
    scenario.label("");
    scenario.world.advance(5_000);
    let answered = scenario.answered();
    let taken = answered.iter().filter(|(_, is_taken)| *is_taken).count();
    assert_eq!((answered.len(), taken), (many, many));
}

impl Scenario {
    fn set_disks(&mut self, full: bool) {
        self.world.nodes[0].control.handle_disks(full);
    }

    fn store(&mut self, by: Publisher, payload: &'static [u8]) -> u64 {
        self.next += 1;
        let store = LoggedPublish {
            space: self.subscriber.key.principal.space,
            publisher: by,
            topic: TopicName::new("kept").unwrap(),
            body: Bytes::from_static(payload).into(),
            qos: QoS::AtLeastOnce,
            path: DeliveryPath::Retain,
            packet_id: None,
            spooled_at: None,
        };
        let id = RequestId(self.next);
        self.world
            .request(0, 1, ControlRequest::Publish { id, message: store });
        self.next
    }
}

#[test]
fn on_full_disks_messages_wait_for_a_while_and_values_can_be_cleared() {
    let mut scenario = Scenario::begin();
    let (session, api) = (
        Publisher::Session(scenario.publisher),
        Publisher::Api(scenario.subscriber.key.principal),
    );
    scenario.set_disks(true);
    let message = scenario.store(api, b"v");
    assert_eq!(
        scenario.answered(),
        [(message, false)],
        "the API hears it at once"
    );
    let message = scenario.store(api, b"");
    assert_eq!(
        scenario.answered(),
        [(message, true)],
        "clearing needs no room"
    );
    let waiting = [scenario.store(session, b"v"), scenario.publish("x/1")];
    scenario.world.advance(5_000);
    assert_eq!(scenario.answered(), []);
    scenario.set_disks(false);
    scenario.world.advance(1_000);
    assert_eq!(scenario.answered(), waiting.map(|message| (message, true)));

    scenario.set_disks(true);
    let first = scenario.publish("x/1");
    scenario.publish("x/1");
    scenario.world.advance(9_000);
    assert_eq!(scenario.answered(), []);
    scenario.world.advance(2_000);
    assert_eq!(scenario.answered(), [(first, false)], "its connection ends");
}

#[test]
fn on_full_disks_old_sessions_go_on_and_new_ones_are_refused() {
    let mut scenario = Scenario::begin();
    let [first, second] = [scenario.publish("x/1"), scenario.publish("x/1")];
    assert_eq!(scenario.answered(), [(first, true), (second, true)]);
    scenario.set_disks(true);
    let epoch = scenario.claim(scenario.subscriber.clone());
    scenario.update(epoch, SessionUpdate::Consume(2));
    let counts = scenario.world.nodes[0]
        .replica
        .persistent_sessions()
        .counts();
    assert_eq!((counts.consumed, counts.present()), (2, 0));

    let mut new = scenario.subscriber.clone();
    new.key.client_id.0 = "new".into();
    new.conn.slot = 9;
    scenario.world.clear();
    let claim = new.clone();
    scenario
        .world
        .request(0, 1, ControlRequest::login(claim, Default::default()));
    let events = &scenario.world.nodes[0].events;
    let refused = |(_, event): &(_, ShardEvent)| matches!(event, ShardEvent::ClaimFailed { why, .. } if *why == CloseReason::DiskFull);
    assert!(events.iter().any(refused), "{events:?}");
    new.session = None.into();
    scenario.claim(new);

    let subscribe = |scenario: &mut Scenario, text: &str| {
        scenario.world.clear();
        let asked = filter(text);
        let subscription = PersistentSubscription {
            canonical: vec![asked.clone()],
            asked: asked.clone(),
            form: TopicForm::Canonical,
            qos: QoS::AtLeastOnce,
            aliased: Vec::new(),
            options: Default::default(),
        };
        let request = ControlRequest::Subscribe {
            id: RequestId(77),
            space: scenario.subscriber.key.principal.space,
            filters: vec![asked],
            keep: Some(KeptSubscriptions {
                is_repeated: false,
                epoch,
                subscriptions: vec![subscription],
            }),
            joins: Vec::new(),
        };
        scenario.world.request(0, 1, request);
        let failed = |(_, event): &(_, ShardEvent)| matches!(event, ShardEvent::SubscribeFailed { why, .. } if *why == CloseReason::DiskFull);
        scenario.world.nodes[0].events.iter().any(failed)
    };
    assert!(!subscribe(&mut scenario, "x/#"), "it has that");
    assert!(subscribe(&mut scenario, "y/#"));
}

#[test]
fn on_full_disks_the_catalog_takes_only_what_adds_nothing() {
    let mut scenario = Scenario::begin();
    scenario.set_disks(true);
    let broker = Arc::clone(
        scenario.world.nodes[0]
            .replica
            .catalog()
            .get(&id(3))
            .unwrap(),
    );
    let now = scenario.world.now;
    let mut propose = |command: Command| {
        scenario.world.clear();
        let taken = scenario.world.nodes[0]
            .control
            .handle_command(now, 7, command);
        scenario.world.run_until_idle();
        let outputs = &scenario.world.nodes[0].outputs;
        let mut answers = outputs.iter().filter_map(|output| match output {
            Output::AnswerCommand { outcome, .. } => Some(*outcome),
            _ => None,
        });
        assert!(taken);
        answers.next_back().unwrap()
    };
    let mut other = (*broker).clone();
    other.id = id(9);
    assert_eq!(
        propose(Command::create(other)),
        Outcome::Refused(Refusal::DiskFull)
    );
    let edit = Edit::Delete { id: broker.id };
    let change = Change {
        at: WallTime(1),
        edit,
        operation: None,
    };
    let outcome = propose(Command::Change(Box::new(change)));
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
}

#[test]
fn a_full_queue_refuses_an_admission_but_takes_what_was_admitted() {
    let mut scenario = Scenario::begin();
    let principal = scenario.subscriber.key.principal;
    let message = LoggedPublish {
        space: principal.space,
        publisher: Publisher::Api(principal),
        topic: TopicName::new("x/1").unwrap(),
        body: Bytes::from_static(b"v").into(),
        qos: QoS::AtLeastOnce,
        path: DeliveryPath::Links(LogPosition(u64::MAX)),
        packet_id: None,
        spooled_at: None,
    };
    let id = RequestId(1_000);
    let admit = |scenario: &mut Scenario| {
        let request = ControlRequest::Admit {
            id,
            message: message.clone(),
            has_spools: false,
            bridge: None,
            key: None,
            must_retain: false,
        };
        scenario.world.request(0, 1, request);
        let mut events = std::mem::take(&mut scenario.world.nodes[0].events).into_iter();
        events.find_map(|(_, event)| match event {
            ShardEvent::PublishResult { outcome, .. } => Some(outcome),
            _ => None,
        })
    };
    assert_eq!(admit(&mut scenario), Some(Outcome::Unchanged));
    scenario.set_disks(true);
    assert_eq!(
        admit(&mut scenario),
        Some(Outcome::Refused(Refusal::DiskFull))
    );
    scenario.set_disks(false);
    scenario.fill();
    assert_eq!(
        admit(&mut scenario),
        Some(Outcome::Refused(Refusal::Overloaded))
    );
    let request = ControlRequest::PublishAdmitted { id, message };
    scenario.world.request(0, 1, request);
    assert_eq!(scenario.answered(), [(id.0, true)]);
}
