//! A SUBSCRIBE that repeats what its persistent session has needs a command only if that would change something.

use bytes::Bytes;

use super::{
    pending_subscribes_test::{count, topic},
    testing::*,
    *,
};
use crate::{
    cluster::shard_messages::{ControlRequest, KeptSubscriptions, RequestId},
    ids::{Epoch, Principal},
    limits::RETAINED_MISSES,
    protocol::codec::QoS,
    state::{
        catalog::TopicForm,
        persistent_sessions::PersistentSubscription,
        replica::{Claim, Command, DeliveryPath, LoggedPublish, Publisher, SessionUpdate},
    },
};

/// Node 1 of three has a connection whose session subscribes to `x/#`.
struct Scenario {
    world: TestCluster,
    principal: Principal,
    epoch: Epoch,
}

impl Scenario {
    fn begin() -> Self {
        Self::begin_in(with_broker_on(3))
    }

    fn begin_in((mut world, claim): (TestCluster, Claim)) -> Self {
        let session = Some(world.nodes[1].control.config.session_limits).into();
        let (principal, peer) = (claim.key.principal, Default::default());
        let claim = Claim { session, ..claim };
        world.request(1, 1, ControlRequest::login(claim, peer));
        let epoch = (world.nodes[1].events.iter()).find_map(|(_, event)| match event {
            ShardEvent::Claimed { epoch, .. } => Some(*epoch),
            _ => None,
        });
        let mut scenario = Self {
            world,
            principal,
            epoch: epoch.unwrap(),
        };
        scenario.subscribe(1, QoS::AtLeastOnce);
        scenario.world.advance(500);
        assert!(scenario.world.is_subscribed(1, 1));
        scenario
    }

    fn subscribe(&mut self, id: u64, qos: QoS) {
        self.subscribe_to(id, "x/#", qos);
    }

    fn subscribe_to(&mut self, id: u64, text: &str, qos: QoS) {
        let subscription = PersistentSubscription {
            canonical: vec![filter(text)],
            asked: filter(text),
            form: TopicForm::Canonical,
            qos,
            aliased: Vec::new(),
            options: Default::default(),
        };
        let request = ControlRequest::Subscribe {
            id: RequestId(id),
            space: SPACE(),
            filters: vec![filter(text)],
            keep: Some(KeptSubscriptions {
                epoch: self.epoch,
                subscriptions: vec![subscription],
                is_repeated: id > 1,
            }),
            joins: Vec::new(),
        };
        self.world.request(1, 1, request);
    }

    fn retain(&mut self) {
        self.retain_on(0, "x/1");
    }

    fn retain_on(&mut self, node: usize, name: &str) {
        self.propose_retained(node, name);
        self.world.run_until_idle();
    }

    fn propose_retained(&mut self, node: usize, name: &str) {
        let message = LoggedPublish {
            space: SPACE(),
            publisher: Publisher::Api(self.principal),
            topic: topic(name),
            body: Bytes::from_static(b"v").into(),
            qos: QoS::AtLeastOnce,
            path: DeliveryPath::Retain,
            packet_id: None,
            spooled_at: None,
        };
        let now = self.world.now;
        (self.world.nodes[node].control).handle_command(now, 1, Command::Publish(message));
    }

    /// The changes in the log, `true` for a SUBSCRIBE, and how many SUBSCRIBEs the shard was told to have none.
    fn finish(mut self) -> (Vec<bool>, usize) {
        self.world.advance(500);
        assert!(self.world.is_subscribed(1, 2));
        let changes = (self.world.commands().into_iter()).filter_map(|command| match command {
            Command::UpdateSession { update, .. } => {
                Some(matches!(update, SessionUpdate::Subscribe(_)))
            }
            _ => None,
        });
        let is_unchanged =
            |event: &ShardEvent| matches!(event, ShardEvent::SubscriptionsUnchanged { .. });
        (changes.collect(), count(&self.world, 1, is_unchanged))
    }
}

#[test]
fn it_needs_no_command_but_waits_for_all_nodes() {
    let mut scenario = Scenario::begin();
    scenario.world.nodes[2].does.apply = false;
    scenario.world.commit_nothing();
    scenario.subscribe(2, QoS::AtLeastOnce);
    scenario.world.advance(500);
    assert!(!scenario.world.is_subscribed(1, 2));
    scenario.world.nodes[2].does.apply = true;
    assert_eq!(scenario.finish(), (vec![true], 1));
}

#[test]
fn a_later_command_serves_as_its_read_index_but_an_earlier_one_does_not() {
    for has_later_command in [true, false] {
        let mut scenario = Scenario::begin();
        scenario.world.nodes[1].does.read = false;
        scenario.world.nodes[1].does.apply = false;
        scenario.retain_on(1, "earlier");
        scenario.subscribe(2, QoS::AtLeastOnce);
        if has_later_command {
            scenario.retain_on(1, "later");
        }
        scenario.world.nodes[1].does.apply = true;
        scenario.world.advance(100);
        assert_eq!(scenario.world.is_subscribed(1, 2), has_later_command);
        assert_eq!(scenario.world.nodes[1].reads.is_empty(), has_later_command);
    }
}

#[test]
fn another_qos_needs_one() {
    let mut scenario = Scenario::begin();
    scenario.subscribe(2, QoS::ExactlyOnce);
    assert_eq!(scenario.finish(), (vec![true, true], 0));
}

#[test]
fn a_retained_message_needs_one_even_if_this_node_has_not_applied_it() {
    for has_applied in [true, false] {
        let mut scenario = Scenario::begin();
        scenario.world.nodes[1].does.apply = has_applied;
        scenario.retain();
        scenario.subscribe(2, QoS::AtLeastOnce);
        scenario.world.nodes[1].does.apply = true;
        assert_eq!(scenario.finish(), (vec![true, true], 0));
    }
}

#[test]
fn a_later_unsubscribe_does_not_overtake_it() {
    let mut scenario = Scenario::begin();
    scenario.world.nodes[1].does.apply = false;
    scenario.retain();
    scenario.subscribe(2, QoS::AtLeastOnce);
    let request = ControlRequest::UpdateSession {
        id: Some(RequestId(3)),
        epoch: scenario.epoch,
        update: SessionUpdate::Unsubscribe(vec![filter("x/#")]),
    };
    scenario.world.request(1, 1, request);
    scenario.world.nodes[1].does.apply = true;
    assert_eq!(scenario.finish(), (vec![true, true, false], 0));
}

#[test]
fn a_filter_that_excludes_many_retained_topics_needs_no_command() {
    let mut scenario = Scenario::begin();
    for device in 0..100 {
        scenario.propose_retained(0, &format!("y/state/{device}"));
    }
    scenario.world.advance(500);
    for id in [3, 2] {
        scenario.subscribe_to(id, "y/+/lamp", QoS::AtLeastOnce);
        scenario.world.advance(500);
    }
    assert_eq!(scenario.finish(), (vec![true, true], 1));
}

#[test]
fn a_scan_that_one_command_cannot_finish_is_continued_until_it_ends() {
    let (mut world, claim) = with_broker_on(3);
    world.raise_level(crate::state::replica::FeatureLevel::RELEASE_0_7);
    world.clear();
    let mut scenario = Scenario::begin_in((world, claim));
    for device in 0..2 * RETAINED_MISSES {
        scenario.propose_retained(0, &format!("y/{device}/state"));
    }
    scenario.retain_on(0, "y/last/config");
    scenario.world.advance(2_000);
    scenario.subscribe_to(2, "y/+/config", QoS::AtLeastOnce);
    scenario.world.advance(500);
    let sessions = scenario.world.nodes[0]
        .control
        .state()
        .persistent_sessions();
    assert_eq!(sessions.messages().count(), 1);
    assert_eq!(scenario.finish(), (vec![true, true, false, false], 0));
}
