//! Notes of use, monitoring messages, and quotas, on the list of outputs.

use std::{sync::Arc, time::Duration};

use super::test_rig::*;
use super::*;
use crate::{
    cluster::routing_table::Routes,
    ids::{Epoch, Index, LogPosition, NodeSet, NodeSlot, Principal},
    protocol::codec::QoS,
};

const Q0: QoS = QoS::AtMostOnce;
const SECOND: Duration = Duration::from_secs(1);

fn notes(rig: &mut Rig) -> Vec<ClientActivity> {
    std::mem::take(&mut rig.shard.outbox().notes)
}

#[test]
fn a_device_in_use_is_noted_once_a_second_and_nobody_else_is() {
    let mut rig = Rig::alone();
    let unit = rig.client(device(), "d");
    let others = [rig.client(registry(), "r"), rig.client(broker(), "b")];
    notes(&mut rig);
    for round in 0..3 {
        for _ in 0..10 {
            rig.send(unit, &publish("$me/device/events", b"x", 0, false));
            rig.send(others[1], &publish("t", b"x", 0, false));
        }
        if round == 1 {
            rig.send(unit, &unsubscribe(1, &["a"]));
        }
        rig.read(unit);
        rig.pass(SECOND / 2);
        assert_eq!(notes(&mut rig), []);
        rig.shard.outbox().dirty.clear();
        rig.requests();
        rig.resumed();
        assert_eq!(rig.shard.next_deadline(), Some(rig.now + SECOND / 2));
        rig.pass(SECOND / 2);
        let expected = ClientActivity::Used {
            slot: unit.slot,
            published: true,
            subscribed: round == 1,
        };
        assert_eq!(notes(&mut rig), [expected]);
        rig.pass(SECOND);
        assert_eq!(notes(&mut rig), []);
    }
    // The last second of one that ends is noted at once, and not again for who has its slot then.
    rig.send(unit, &publish("$me/device/events", b"x", 0, false));
    rig.event(ShardEvent::Fence);
    let last = ClientActivity::Used {
        slot: unit.slot,
        published: true,
        subscribed: false,
    };
    assert_eq!(notes(&mut rig), [last]);
    rig.shard.forget(rig.now, unit.slot);
    rig.pass(SECOND);
    assert_eq!(notes(&mut rig), []);
}

#[test]
fn what_is_not_allowed_is_noted_as_it_was_written() {
    let mut rig = Rig::alone();
    let login = rig.login(device(), "d");
    let unit = rig.start(login);
    assert_eq!(notes(&mut rig), []);
    let epoch = Epoch(LogPosition::new(Index(7), 0));
    rig.event(ShardEvent::Claimed {
        conn: unit,
        epoch,
        session: None,
    });
    assert_eq!(
        notes(&mut rig),
        [ClientActivity::Connected { slot: unit.slot }]
    );
    let filters = [("$devices/+", Q0), ("$me/device/commands", Q0), ("$x", Q0)];
    rig.send(unit, &subscribe(1, &filters));
    let refused = ClientActivity::SubscribeRefused {
        slot: unit.slot,
        filters: vec!["$devices/+".to_owned(), "$x".to_owned()],
    };
    assert_eq!(notes(&mut rig), [refused]);
    rig.grant(Vec::new());
    rig.feed(unit, &publish("nobody/s", b"x", 0, false));
    let denied = ClientActivity::PublishDenied {
        slot: unit.slot,
        topic: "nobody/s".to_owned(),
    };
    let last = ClientActivity::Used {
        slot: unit.slot,
        published: false,
        subscribed: true,
    };
    assert_eq!(notes(&mut rig), [denied, last]);
}

#[test]
fn a_monitoring_message_is_made_only_where_somebody_reads_it() {
    let topic = format!("$monitoring/{}/json", id("dev"));
    let mut routes = Routes::default();
    routes.set_nodes(registry().space, &filter(&topic), NodeSet(0b10));
    let mut rig = Rig::new(1, Limits::default(), table(1, vec![peer(1, 5)], routes));
    let other = Principal {
        actor: crate::ids::Actor::Device(id("dev2")),
        ..device()
    };
    let now = rig.now;
    rig.shard
        .publish_monitoring(now, &other, || panic!("nobody reads it"));
    rig.shard
        .publish_monitoring(now, &registry(), || panic!("it is no device"));
    let reader = rig.subscriber(registry(), "$monitoring/#", Q0);
    rig.shard
        .publish_monitoring(now, &device(), || "{}".to_owned());
    assert_eq!(rig.read(reader), [received(&topic, "{}", Q0, false, None)]);
    let (sent, _) = rig.node(1, 5);
    assert_eq!((sent[0].topic.as_str(), sent.len()), (topic.as_str(), 1));
    assert_eq!(sent[0].token, None);
    rig.shard.handle_congestion(now, NodeSet::of(NodeSlot(1)));
    rig.shard
        .publish_monitoring(now, &device(), || "{}".to_owned());
    assert_eq!(rig.node(1, 5).0, []);
}

#[test]
fn above_its_quota_a_client_is_not_read_keeps_its_connection_and_loses_nothing() {
    let mut rig = Rig::alone();
    let reader = rig.subscriber(broker(), "t", Q0);
    let conn = rig.client(broker(), "p");
    let buckets = Arc::new(Buckets::new(Rates {
        messages: 2,
        bytes: 0,
    }));
    let quota = Quota {
        device: None,
        space: Some(buckets),
        user: None,
    };
    rig.shard.set_quota(conn.slot, Some(quota));
    let one = publish("t", b"x", 0, false);
    let mut input = one.repeat(10);
    let used = rig.feed(conn, &input);
    assert_eq!(used, 2 * one.len());
    input.drain(..used);
    assert!(!rig.shard.wants_input(conn.slot));
    assert_eq!(rig.shard.counters().rate_limited, [0, 1, 0]);
    let mut delivered = rig.read(reader).len();
    // Four seconds at 2 a second, and the keep-alive of 60 s, which does not run meanwhile.
    for _ in 0..40 {
        rig.pass(SECOND / 8);
        for slot in rig.resumed() {
            assert_eq!(slot, conn.slot);
            let used = rig.feed(conn, &input);
            input.drain(..used);
        }
        delivered += rig.read(reader).len();
    }
    assert_eq!((delivered, input.len()), (10, 0));
    assert_eq!(rig.is_closed(conn), None);
    rig.pass(2 * SECOND);
    rig.send(conn, &one);
    rig.send(conn, &one);
    assert_eq!(rig.feed(conn, &one), 0);
    for _ in 0..5 {
        rig.pass(Duration::from_secs(60));
        let used = rig.feed(conn, &publish("t", b"x", 0, false).repeat(9));
        assert!(used > 0);
        assert_eq!(rig.is_closed(conn), None);
        rig.read(reader);
    }
}

/// A client with a keep-alive of 60 s and 1,000 bytes a second, which has just sent 100,000.
fn in_debt(rig: &mut Rig) -> ConnId {
    let conn = rig.client(broker(), "p");
    let quota = Quota {
        device: None,
        space: Some(Arc::new(Buckets::new(Rates {
            messages: 0,
            bytes: 1_000,
        }))),
        user: None,
    };
    rig.shard.set_quota(conn.slot, Some(quota));
    let large = publish("t", &[0; 100_000], 0, false);
    assert_eq!(rig.feed(conn, &large), large.len());
    conn
}

#[test]
fn the_wait_for_one_message_ends_before_the_client_gives_up() {
    let mut rig = Rig::alone();
    let conn = in_debt(&mut rig);
    let one = publish("t", b"x", 0, false);
    assert_eq!(rig.feed(conn, &one), 0);
    let mut waited = 0;
    while rig.resumed().is_empty() || rig.feed(conn, &one) == 0 {
        rig.pass(SECOND);
        waited += 1;
        assert!(waited < 60, "its debt is 99 s");
    }
    assert!((20..=24).contains(&waited), "{waited}");
    // The rest of the debt is gone.
    rig.pass(SECOND);
    assert_eq!(rig.feed(conn, &one), one.len());
}

#[test]
fn what_a_client_sent_before_it_left_does_not_wait() {
    let mut rig = Rig::alone();
    let conn = in_debt(&mut rig);
    let one = publish("t", b"x", 0, false);
    assert_eq!(rig.feed(conn, &one), 0);
    rig.shard.handle_peer_closed(rig.now, conn.slot);
    assert_eq!(rig.resumed(), [conn.slot]);
    let rest = one.repeat(50);
    assert_eq!(rig.feed(conn, &rest), rest.len());
}
