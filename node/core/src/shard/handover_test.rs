//! The old connection of a takeover is read to its end, and the new one waits for that.

use std::sync::Arc;

use super::{
    delayed_releases::RELEASE_DELAY,
    handover::{EXTENSION_INTERVAL, MAX_HANDOVER, READ_TIMEOUT, STALL_TIMEOUT},
    integrations_test,
    test_rig::*,
    *,
};
use crate::{
    cluster::routing_table::Routes,
    ids::{ConnId, NodeSlot},
    protocol::{
        codec::{ConnackCode, QoS},
        reason::DropReason,
    },
    state::catalog::{FULL_QUEUE_LABEL, HOLD_PUBLISHERS, Resource},
};

const DISCONNECT: [u8; 2] = [0xe0, 0];

fn take_over(rig: &mut Rig, conn: ConnId) {
    let epoch = rig.shard.epoch(conn.slot).unwrap();
    rig.event(ShardEvent::TakenOver { conn, epoch });
}

/// For each release, whether it publishes the will.
fn releases(rig: &mut Rig) -> Vec<bool> {
    let publishes = |request| match request {
        ControlRequest::Release { publishes_will, .. } => Some(publishes_will),
        _ => None,
    };
    rig.requests().into_iter().filter_map(publishes).collect()
}

/// A client that has published to a subscriber on node 1, and has sent DISCONNECT.
fn disconnected_publisher() -> Rig {
    let mut routes = Routes::default();
    routes.set_nodes(broker().space, &filter("t"), NodeSet(0b10));
    let mut rig = Rig::new(1, Limits::default(), table(1, vec![peer(1, 5)], routes));
    let conn = rig.client(broker(), "client");
    rig.send(conn, &publish("t", b"last", 0, false));
    rig.send(conn, &DISCONNECT);
    assert!(releases(&mut rig).is_empty());
    rig
}

#[test]
fn the_old_connection_is_read_but_gets_nothing() {
    let mut rig = Rig::alone();
    let subscriber = rig.subscriber(broker(), "t", QoS::AtMostOnce);
    let old = rig.client(broker(), "old");
    take_over(&mut rig, old);
    assert_eq!(rig.resumed(), [old.slot]);
    rig.send(old, &publish("t", b"last", 1, false));
    assert_eq!((rig.read(old).len(), rig.read(subscriber).len()), (0, 1));
    rig.send(old, &DISCONNECT);
    assert_eq!(releases(&mut rig), [false]);
}

#[test]
fn the_subscriptions_of_an_old_clean_connection_delay_none_of_its_messages() {
    let mut rig = Rig::alone();
    let subscriber = rig.subscriber(broker(), "t", QoS::AtMostOnce);
    let old = rig.client(broker(), "old");
    let subscription = subscribe(1, &[("u", QoS::AtMostOnce)]);
    let message = publish("t", b"last", 0, false);
    rig.send(old, &subscription);
    assert_eq!(rig.feed(old, &message), 0);
    take_over(&mut rig, old);
    rig.send(old, &[subscription, message].concat());
    assert_eq!(rig.read(subscriber).len(), 1);
}

#[test]
fn an_empty_socket_without_a_disconnect_publishes_the_will() {
    let mut rig = Rig::alone();
    let old = rig.client(broker(), "old");
    rig.shard.handle_input_drained(rig.now, old.slot);
    assert_eq!(rig.is_closed(old), None);
    take_over(&mut rig, old);
    rig.shard.handle_input_drained(rig.now, old.slot);
    assert_eq!(rig.is_closed(old), Some(CloseReason::Takeover));
    assert_eq!(releases(&mut rig), [true]);
}

/// Returns the releases of a connection that is taken over while backpressure keeps `unread` in its socket.
fn take_over_paused(rig: &mut Rig, old: ConnId, unread: &[u8]) -> Vec<bool> {
    take_over(rig, old);
    assert_eq!(rig.feed(old, unread), 0);
    rig.pass(READ_TIMEOUT / 2);
    assert_eq!(rig.feed(old, unread), 0, "the backpressure may still end");
    rig.pass(READ_TIMEOUT / 2);
    assert_eq!(rig.feed(old, unread), unread.len());
    rig.shard.handle_input_drained(rig.now, old.slot);
    releases(rig)
}

#[test]
fn a_disconnect_behind_a_held_publish_counts() {
    for (last, publishes_will) in [(&DISCONNECT[..], false), (&[], true)] {
        let (mut rig, _) = integrations_test::rig(broker().space, true);
        let old = rig.client(broker(), "old");
        let unread = [&publish("t", b"held", 1, false), last].concat();
        assert_eq!(take_over_paused(&mut rig, old, &unread), [publishes_will]);
        assert_eq!(rig.read(old), [], "it is not acknowledged");
    }
}

#[test]
fn backpressure_that_starts_late_hides_no_disconnect() {
    let (mut rig, _) = integrations_test::rig(broker().space, true);
    let old = rig.client(broker(), "old");
    take_over(&mut rig, old);
    rig.pass(READ_TIMEOUT);
    let unread = [&publish("t", b"held", 1, false)[..], &DISCONNECT].concat();
    assert_eq!(rig.feed(old, &unread), unread.len());
    assert_eq!(releases(&mut rig), [false]);
}

#[test]
fn a_disconnect_behind_a_rate_limited_publish_counts() {
    let mut rig = Rig::alone();
    let old = rig.client(broker(), "old");
    let rates = Rates {
        messages: 1,
        bytes: 0,
    };
    let quota = Quota {
        device: None,
        space: Some(Arc::new(Buckets::new(rates))),
        user: None,
    };
    rig.shard.set_quota(old.slot, Some(quota));
    let one = publish("t", b"x", 0, false);
    rig.send(old, &one);
    let unread = [&one[..], &DISCONNECT].concat();
    assert_eq!(take_over_paused(&mut rig, old, &unread), [false]);
    assert_eq!(rig.shard.counters().dropped_for(DropReason::Qos0Slow), 1);
}

#[test]
fn a_connection_that_is_being_drained_is_read_again() {
    let mut rig = Rig::alone();
    let old = rig.client(broker(), "old");
    rig.send(old, &publish("t", b"unanswered", 1, true));
    rig.event(ShardEvent::Drain);
    assert_eq!(rig.feed(old, &DISCONNECT), 0);
    take_over(&mut rig, old);
    rig.send(old, &DISCONNECT);
    assert_eq!(releases(&mut rig), [false]);
}

#[test]
fn the_new_connection_is_accepted_at_once_and_read_after_the_handover() {
    let mut rig = Rig::alone();
    let conn = rig.start(rig.login(broker(), "new"));
    rig.event(ShardEvent::HandoverBegun { conn });
    rig.claim(conn);
    assert_eq!(
        rig.read(conn),
        [ReceivedPacket::Connack(ConnackCode::Accepted)]
    );
    let first = publish("t", b"first", 1, false);
    assert_eq!(rig.feed(conn, &first), 0);
    rig.resumed();
    rig.event(ShardEvent::HandoverEnded {
        conn,
        session: None,
    });
    assert_eq!(rig.resumed(), [conn.slot]);
    rig.send(conn, &first);
}

#[test]
fn a_release_follows_the_last_message_to_another_node() {
    let mut rig = disconnected_publisher();
    let marker = rig.node(1, 5).0.pop().unwrap().token.unwrap();
    let from = Origin::Node(NodeSlot(1), incarnation(5));
    rig.shard.handle_taken(rig.now, from, &[marker]);
    assert_eq!(releases(&mut rig), [false]);
    rig.pass(RELEASE_DELAY);
    assert!(releases(&mut rig).is_empty());
}

#[test]
fn a_release_does_not_wait_long_for_a_node_that_hangs() {
    let mut rig = disconnected_publisher();
    rig.pass(RELEASE_DELAY);
    assert_eq!(releases(&mut rig), [false]);
}

fn is_extended(rig: &mut Rig) -> bool {
    rig.pass(EXTENSION_INTERVAL);
    let requests = rig.requests();
    let mut requests = requests.iter();
    requests.any(|request| matches!(request, ControlRequest::ExtendHandover(_)))
}

#[test]
fn a_handover_is_extended_until_its_connection_stalls_and_the_rest_is_counted() {
    let mut rig = Rig::alone();
    let old = rig.client(broker(), "old");
    rig.send(old, &publish("t", b"logged", 0, true));
    take_over(&mut rig, old);
    let unread = [
        &publish("t", b"waits for the log", 0, false)[..],
        &DISCONNECT,
    ]
    .concat();
    for _ in 0..STALL_TIMEOUT.div_duration_f32(EXTENSION_INTERVAL) as u32 {
        assert_eq!(rig.feed(old, &unread), 0);
        assert!(is_extended(&mut rig));
    }
    assert_eq!(rig.feed(old, &unread), unread.len());
    assert_eq!(releases(&mut rig), [false]);
    assert_eq!(rig.shard.counters().dropped_for(DropReason::Qos0Slow), 1);
    assert!(!is_extended(&mut rig));
}

#[test]
fn a_subscriber_on_a_hanging_node_is_not_taken_for_a_full_queue() {
    let mut routes = Routes::default();
    routes.set_nodes(broker().space, &filter("t"), NodeSet(0b10));
    let mut table = Arc::unwrap_or_clone(table(1, vec![peer(1, 5)], routes));
    let mut holding = Resource::broker(id("broker"), "folder".parse().unwrap(), "b");
    let labels = &mut holding.settings.labels;
    labels.insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into());
    table.catalog.create(holding).unwrap();
    let limits = Limits {
        max_inbound_inflight: 1,
        ..Limits::default()
    };
    let mut rig = Rig::new(1, limits, Arc::new(table));
    let old = rig.client(broker(), "old");
    assert!(rig.shard.holds_publishers(old.slot));
    rig.send(old, &publish("t", b"unconfirmed", 1, false));
    take_over(&mut rig, old);
    let unread = publish("t", b"waits", 2, false);
    for _ in 0..STALL_TIMEOUT.div_duration_f32(EXTENSION_INTERVAL) as u32 {
        assert_eq!(rig.feed(old, &unread), 0);
        assert!(is_extended(&mut rig));
    }
    assert_eq!(rig.feed(old, &unread), unread.len());
}

#[test]
fn a_client_that_never_stops_sending_does_not_extend_its_handover_without_end() {
    let mut rig = Rig::alone();
    let old = rig.client(broker(), "old");
    take_over(&mut rig, old);
    for _ in 0..MAX_HANDOVER.div_duration_f32(EXTENSION_INTERVAL) as u32 {
        rig.send(old, &publish("t", b"more", 0, false));
        assert!(is_extended(&mut rig));
    }
    rig.send(old, &publish("t", b"more", 0, false));
    assert!(!is_extended(&mut rig));
}

#[test]
fn the_old_connection_gets_no_response_in_the_round_that_closes_it() {
    let mut rig = Rig::alone();
    let old = rig.client(broker(), "old");
    take_over(&mut rig, old);
    let last = [&publish("t", b"last", 1, false)[..], &DISCONNECT].concat();
    rig.send(old, &last);
    assert_eq!(rig.read(old), []);
}
