//! The retained messages that apply copies into the backlog of a bridge.

use bytes::Bytes;

use super::{testing::*, *};
use crate::{
    ids::Incarnation,
    limits::RETAINED_COPIES,
    protocol::{
        body::{Body, BodyRef, Remaining},
        codec::QoS,
        origin::MessageKind,
        topic::{TopicFilter, TopicName},
    },
    state::{
        integrations::{Integration, IntegrationEdit, IntegrationRecord},
        retained::RetainedMessage,
        spools::AtLimit,
    },
    time::{ClusterTime, MessageTime, WallTime},
};

struct Site {
    log: Log,
    node: Incarnation,
}

impl Site {
    fn with_values(topics: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let (log, node) = Log::start_at_newest_level();
        let mut site = Self { log, node };
        for topic in topics {
            site.retain(topic.as_ref(), Bytes::from_static(b"old").into());
        }
        site
    }

    fn retain(&mut self, topic: &str, body: Body) {
        let (topic, qos) = (TopicName::new(topic).unwrap(), QoS::AtLeastOnce);
        let value = RetainedMessage { body, qos };
        self.log.replica.retained.set(space(), &topic, value);
    }

    fn run(&mut self, command: Command) -> bool {
        matches!(self.log.one(self.node, command).1, Outcome::Done(_))
    }

    fn create(&mut self, filter: &str) {
        assert!(self.run(create_integration(bridge_settings("uplink", filter))));
    }

    fn bridge(&self) -> Integration {
        Integration::clone(self.log.replica.integrations().get(&id("uplink")).unwrap())
    }

    fn is_sending(&self) -> bool {
        self.log.replica.is_sending_retained(self.bridge().spool)
    }

    fn step(&mut self, inbound: &[&str]) -> bool {
        let inbound = Vec::from_iter(inbound.iter().map(|text| TopicFilter::new(text).unwrap()));
        let bridge = self.bridge();
        let is_possible = self.log.replica.can_copy_retained(&bridge, &inbound);
        let is_done = self.run(integration_edit(IntegrationEdit::CopyRetained {
            id: bridge.id,
            expected: bridge.version,
            inbound,
        }));
        assert_eq!(is_done, is_possible);
        is_done
    }

    /// Takes the steps that the backlog allows, and then delivers and returns its records.
    fn forward(&mut self, inbound: &[&str]) -> Vec<Bytes> {
        while self.step(inbound) {}
        let spool = self.bridge().spool;
        assert!(!self.log.replica.is_held(spool));
        let backlog = self.log.replica.spools().partition(spool.partition());
        let records = backlog.unwrap().read_pending(0, usize::MAX, usize::MAX);
        let records = records.unwrap();
        if let Some(((first, _), (last, _))) = records.first().zip(records.last()) {
            let report = report(spool, self.node, *first..*last + 1);
            assert!(self.run(Command::Forwarded(Box::new(report))));
        }
        records.into_iter().map(|(_, record)| record).collect()
    }

    fn forward_topics(&mut self, inbound: &[&str]) -> Vec<String> {
        let records = self.forward(inbound).into_iter();
        records.map(|one| decode(&one).topic.to_owned()).collect()
    }
}

fn decode(record: &[u8]) -> IntegrationRecord<'_> {
    IntegrationRecord::decode(record).unwrap()
}

fn numbered(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("t/{number:05}")).collect()
}

fn send_again() -> Command {
    integration_edit(IntegrationEdit::SendRetained { id: id("uplink") })
}

#[test]
fn a_new_bridge_gets_the_matching_values_and_added_filters_only_theirs() {
    let mut site = Site::with_values(["a/1", "a/2", "b/1", "c/1"]);
    site.create("a/#");
    assert_eq!(site.forward_topics(&[]), ["a/1", "a/2"]);
    assert!(!site.is_sending());

    assert!(site.run(integration_edit(IntegrationEdit::Update {
        id: id("uplink"),
        expected: site.bridge().version,
        settings: bridge_settings("uplink", "+/1"),
    })));
    assert_eq!(site.forward_topics(&[]), ["b/1", "c/1"]);

    assert!(site.run(send_again()));
    assert_eq!(site.forward_topics(&[]), ["a/1", "b/1", "c/1"]);
}

#[test]
fn other_targets_and_earlier_levels_get_no_copies() {
    let mut site = Site::with_values(["a"]);
    assert!(site.run(create_integration(integration_settings("uplink", "#"))));
    assert!(!site.run(send_again()) && !site.is_sending());

    let (mut log, node) = Log::start();
    log.raise_to(node, FeatureLevel::RELEASE_0_6);
    let mut site = Site { log, node };
    site.retain("a", Bytes::from_static(b"old").into());
    site.create("#");
    assert!(!site.run(send_again()) && !site.is_sending());
}

#[test]
fn a_send_waits_for_the_backlog_and_continues_after_a_snapshot() {
    for (count, backlog_bytes) in [(3 * RETAINED_COPIES, None), (1_000, Some(16_000))] {
        let mut site = Site::with_values(numbered(count));
        let mut settings = bridge_settings("uplink", "#");
        (settings.backlog_bytes, settings.at_limit) = (backlog_bytes, AtLimit::HoldPublishers);
        assert!(site.run(create_integration(settings)));
        let mut topics = site.forward_topics(&[]);
        assert!(site.is_sending());
        while site.is_sending() {
            site.log.replica = Replica::read_snapshot(&site.log.replica.write_snapshot()).unwrap();
            topics.extend(site.forward_topics(&[]));
        }
        assert_eq!(topics, numbered(count));
    }
}

#[test]
fn a_step_is_bounded_if_nothing_matches_and_a_deletion_ends_the_send() {
    let mut site = Site::with_values(numbered(RETAINED_COPIES + 1));
    site.create("t/+/none");
    assert!(site.step(&[]) && site.is_sending());
    let spool = site.bridge().spool;
    assert!(site.run(integration_edit(IntegrationEdit::Delete {
        id: id("uplink")
    })));
    assert!(!site.log.replica.is_sending_retained(spool));
}

#[test]
fn a_copy_has_the_deadlines_of_its_value() {
    let time = |cluster_secs: u64, wall_secs: i64| MessageTime {
        cluster: ClusterTime(cluster_secs * 1_000),
        wall: WallTime(wall_secs * 1_000_000_000),
        interrupted_until: ClusterTime(cluster_secs * 1_000),
    };
    let mut site = Site::with_values([""; 0]);
    for (topic, seconds) in [("expired", 5), ("valid", 60)] {
        let body = BodyRef {
            expiry: Some(seconds),
            ..b"open".as_slice().into()
        };
        site.retain(topic, body.to_body(time(10, 1_000), None));
    }
    site.log.replica.clock.time = ClusterTime(20_000);
    site.create("#");
    let records = site.forward(&[]);
    assert_eq!(records.len(), 1);
    let copy = decode(&records[0]);
    assert!(copy.is_retained && copy.kind() == MessageKind::RetainedValue);
    let remaining = |now| copy.remaining(now, ClusterTime(20_000));
    assert_eq!(remaining(time(30, 1_020)), Remaining::Seconds(40));
    assert_eq!(remaining(time(30, 1_060)), Remaining::Withheld);
    assert_eq!(remaining(time(70, 1_020)), Remaining::Expired);
}

#[test]
fn a_copy_is_outdated_once_its_value_is_replaced_or_removed() {
    let mut site = Site::with_values(["kept", "removed", "replaced"]);
    site.create("#");
    let records = site.forward(&[]);
    site.retain("removed", Body::default());
    site.retain("replaced", Bytes::from_static(b"new").into());
    let is_outdated = |one: &Bytes| site.log.replica.is_outdated_copy(space(), &decode(one));
    assert!(records.iter().map(is_outdated).eq([false, true, true]));
}

#[test]
fn the_topics_of_an_inbound_filter_are_not_sent() {
    let mut site = Site::with_values(["in/fetched", "in/local", "out"]);
    site.create("#");
    let mut fetch = store(Default::default(), "in/fetched", b"remote");
    if let Command::Publish(message) = &mut fetch {
        message.publisher = Publisher::Api(key("bridge").principal);
    }
    assert!(site.run(fetch));
    assert_eq!(site.forward_topics(&["in/#"]), ["out"]);
    assert!(site.run(send_again()));
    assert_eq!(site.forward_topics(&["in/#"]), ["out"]);
}

#[test]
fn a_value_from_a_shard_that_did_not_know_the_bridge_is_copied() {
    let mut site = Site::with_values([""; 0]);
    let (_, epoch) = site.log.claim(site.node, claim("client", 1, None));
    site.create("#");
    assert!(site.run(store(epoch, "late", b"new")));
    assert_eq!(site.forward_topics(&[]), ["late"]);
}
