//! Lease, fence and drain.

use std::time::Duration;

use super::test_rig::*;
use super::*;
use crate::{
    cluster::{routing_table::Routes, shard_messages::RequestId},
    ids::{Epoch, Index, LogPosition, NodeSlot},
    protocol::codec::{ConnackCode, QoS},
    state::replica::Outcome,
};

const Q1: QoS = QoS::AtLeastOnce;

#[test]
fn nothing_may_leave_without_a_lease() {
    let mut rig = Rig::alone();
    rig.window.set(Moment(0));
    assert!(!rig.shard.may_flush(rig.now));
    rig.window.set(rig.now + Duration::from_millis(1));
    assert!(rig.shard.may_flush(rig.now));
    let late = rig.now + Duration::from_millis(1);
    assert!(!rig.shard.may_flush(late));
    // Seed 9141 of the simulation: a paused node heard `Serve` after the lease that it came with.
    let login = rig.login(broker(), "late");
    assert_eq!(
        rig.shard.handle_login(late, login, None, None),
        Err(CloseReason::NoQuorum)
    );
}

#[test]
fn a_fence_closes_all_forgets_all_and_keeps_no_byte() {
    let mut routes = Routes::default();
    routes.set_nodes(broker().space, &filter("t"), NodeSet(0b10));
    let mut rig = Rig::new(2, Limits::default(), table(1, vec![peer(1, 5)], routes));
    let reader = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    rig.send(publisher, &publish("s", b"x", 1, true));
    rig.send(publisher, &publish("t", b"x", 2, false));
    rig.send(publisher, &subscribe(3, &[("later", Q1)]));
    let login = rig.login(broker(), "claiming");
    let claiming = rig.shard.handle_login(rig.now, login, None, None).unwrap();
    let login = rig.login(broker(), "refused");
    let refused = rig.shard.handle_login(rig.now, login, None, None).unwrap();
    rig.event(ShardEvent::ClaimFailed {
        conn: refused,
        why: CloseReason::NoQuorum,
    });
    let asked = rig.requests();
    rig.event(ShardEvent::Fence);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::ConnectionsClosed]
    ));
    assert!(
        rig.shard
            .outbox()
            .siblings
            .iter()
            .all(OutgoingBatch::is_empty)
    );
    assert!(rig.shard.outbox().peers.is_empty());
    for conn in [reader, publisher, claiming, refused] {
        assert!(rig.is_closed(conn).is_some());
        assert_eq!(rig.read(conn), []);
    }
    assert_eq!(rig.shard.counters().closed_for(CloseReason::Fence), 3);
    let login = rig.login(broker(), "new");
    assert_eq!(
        rig.shard.handle_login(rig.now, login, None, None),
        Err(CloseReason::NoQuorum)
    );
    // Answers to what was forgotten find nothing, also once the node serves again.
    rig.event(ShardEvent::Serve(incarnation(2)));
    let position = LogPosition::new(Index(50), 0);
    for request in asked {
        match request {
            ControlRequest::Publish { id, .. } => {
                rig.event(ShardEvent::PublishResult {
                    id,
                    outcome: Outcome::Done(position),
                });
            }
            ControlRequest::Subscribe { id, .. } => {
                rig.event(ShardEvent::Subscribed {
                    id,
                    views: Vec::new(),
                });
            }
            _ => {}
        }
    }
    rig.event(ShardEvent::Claimed {
        conn: claiming,
        epoch: Epoch(position),
        session: None,
    });
    rig.event(ShardEvent::AllNodesReached { id: RequestId(0) });
    for conn in [reader, publisher, claiming, refused] {
        assert_eq!(rig.read(conn), []);
        rig.shard.forget(rig.now, conn.slot);
    }
    assert!(rig.requests().is_empty());
    let counters = rig.shard.counters();
    let gauges = [
        counters.connections,
        counters.subscriptions,
        counters.inflight_in,
        counters.inflight_out,
    ];
    assert_eq!(gauges, [0; 4]);
    assert_eq!(rig.client(broker(), "again").slot, refused.slot);
}

#[test]
fn while_fenced_batches_are_neither_delivered_nor_answered() {
    let mut rig = Rig::new(
        2,
        Limits::default(),
        table(1, vec![peer(1, 5)], Routes::default()),
    );
    rig.event(ShardEvent::Fence);
    let now = rig.now;
    let messages = batch(broker().space, &[("t", "x", Q1, Some(1))]);
    rig.shard
        .handle_batch(now, Origin::Node(NodeSlot(1), incarnation(5)), &messages);
    assert_eq!(rig.node(1, 5).1.len(), 0);
}

#[test]
fn a_drain_answers_what_is_under_way_then_closes_with_the_will() {
    let mut rig = Rig::alone();
    let idle = rig.client(broker(), "idle");
    let busy = rig.client(broker(), "busy");
    rig.send(busy, &publish("s", b"x", 2, true));
    let Some(ControlRequest::Publish { id, .. }) = rig.requests().pop() else {
        panic!("no Store")
    };
    let login = rig.login(broker(), "claiming");
    let claiming = rig.start(login);
    rig.event(ShardEvent::Drain);
    let requests = rig.requests();
    assert!(
        matches!(
            requests[..],
            [ControlRequest::Release {
                publishes_will: true,
                ..
            }]
        ),
        "{requests:?}"
    );
    assert_eq!(
        (rig.is_closed(idle), rig.is_closed(busy)),
        (Some(CloseReason::Drain), None)
    );
    // Its claim may be in the log, so it is not refused.
    rig.event(ShardEvent::Claimed {
        conn: claiming,
        epoch: Default::default(),
        session: None,
    });
    assert_eq!(
        rig.read(claiming),
        [ReceivedPacket::Connack(ConnackCode::Accepted)]
    );
    assert_eq!(rig.is_closed(claiming), Some(CloseReason::Drain));
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::Release { .. }]
    ));
    assert!(!rig.shard.wants_input(busy.slot));
    let login = rig.login(broker(), "new");
    assert_eq!(
        rig.shard.handle_login(rig.now, login, None, None),
        Err(CloseReason::Drain)
    );
    rig.event(ShardEvent::PublishResult {
        id,
        outcome: Outcome::Unchanged,
    });
    assert_eq!(rig.is_closed(busy), Some(CloseReason::Drain));
    assert_eq!(
        rig.read(busy),
        [ReceivedPacket::Puback(2)],
        "the answer still leaves"
    );
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::Release {
            publishes_will: true,
            ..
        }]
    ));
    for conn in [idle, busy, claiming] {
        rig.shard.forget(rig.now, conn.slot);
    }
    assert!(
        matches!(rig.requests()[..], [ControlRequest::ConnectionsClosed]),
        "once nothing can leave"
    );
}

#[test]
fn a_drain_of_an_empty_shard_is_over_at_once() {
    let mut rig = Rig::alone();
    rig.event(ShardEvent::Drain);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::ConnectionsClosed]
    ));
}

#[test]
fn a_refused_client_that_does_not_read_is_given_up() {
    let mut rig = Rig::alone();
    let login = rig.login(broker(), "a");
    let conn = rig.start(login);
    rig.event(ShardEvent::ClaimFailed {
        conn,
        why: CloseReason::NoQuorum,
    });
    rig.pass(Duration::from_secs(11));
    assert!(
        rig.shard
            .output(conn.slot)
            .is_some_and(|out| out.is_empty())
    );
}

#[test]
fn the_driver_is_not_left_asleep_over_what_a_flush_added() {
    let mut rig = Rig::alone();
    let conn = rig.client(broker(), "a");
    rig.shard.outbox().dirty.clear();
    assert!(rig.shard.next_deadline().is_some_and(|due| due > rig.now));
    rig.shard.forget(rig.now, conn.slot);
    assert_eq!(rig.shard.next_deadline(), Some(Moment(0)));
}

#[test]
fn a_message_before_the_node_serves_is_answered_since_nobody_is_there_to_take_it() {
    let mut shard = Shard::new(
        ShardId(0),
        2,
        Limits::default(),
        lease::LeaseEnd::default(),
        [1, 2],
    );
    let now = Moment(1);
    shard.handle_event(
        now,
        ShardEvent::AdoptTable(table(1, vec![peer(1, 5)], Routes::default())),
    );
    let messages = batch(
        broker().space,
        &[("t", "x", Q1, Some(7)), ("t", "y", QoS::AtMostOnce, None)],
    );
    for from in [
        Origin::Node(NodeSlot(1), incarnation(5)),
        Origin::Sibling(ShardId(1)),
    ] {
        shard.handle_batch(now, from, &messages);
    }
    let token = crate::cluster::link::ConfirmationToken::new(ShardId(3), 7);
    assert_eq!(shard.outbox().peers[0].2.taken, [token]);
    assert_eq!(shard.outbox().siblings[1].taken, [token]);
}

#[test]
fn a_shard_that_has_drained_still_passes_on_to_siblings_that_have_not() {
    let mut routes = Routes::default();
    routes.set_shards(broker().space, &filter("t"), crate::ids::ShardSet(0b10));
    let mut rig = Rig::new(2, Limits::default(), table(1, vec![peer(1, 5)], routes));
    rig.event(ShardEvent::Drain);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::ConnectionsClosed]
    ));
    let messages = batch(broker().space, &[("t", "x", Q1, Some(7))]);
    let now = rig.now;
    rig.shard
        .handle_batch(now, Origin::Node(NodeSlot(1), incarnation(5)), &messages);
    assert_eq!(rig.node(1, 5).1, []);
    assert_eq!(rig.sibling(1).0.len(), 1);
}

#[test]
fn what_a_drain_left_to_be_written_is_forgotten_when_another_owns_the_session() {
    let mut rig = Rig::alone();
    let client = rig.client(broker(), "c");
    let epoch = rig.shard.connections.get(client.slot).unwrap().epoch;
    rig.send(client, &publish("t", b"x", 2, false));
    rig.event(ShardEvent::Drain);
    assert_eq!(rig.is_closed(client), Some(CloseReason::Drain));
    rig.event(ShardEvent::SessionLost {
        conn: client,
        epoch,
        why: CloseReason::Takeover,
    });
    assert_eq!(rig.read(client), []);
}

#[test]
fn a_client_is_idle_once_neither_side_owes_the_other_an_answer() {
    let mut rig = Rig::alone();
    let reader = rig.subscriber(broker(), "t", Q1);
    let writer = rig.client(broker(), "writer");
    let are_idle = |rig: &Rig| [reader, writer].map(|conn| rig.shard.is_idle(conn.slot));
    assert_eq!(are_idle(&rig), [true, true]);
    rig.send(writer, &publish("t", b"x", 1, false));
    assert_eq!(are_idle(&rig), [false, false], "both have something to get");
    assert_eq!(rig.read(writer), [ReceivedPacket::Puback(1)]);
    let got = rig.read(reader);
    assert_eq!(are_idle(&rig), [false, true], "one has a PUBACK to send");
    rig.send(reader, &ack(&got[0]).expect("it came at QoS 1"));
    assert_eq!(are_idle(&rig), [true, true]);
    rig.send(writer, &publish("s", b"x", 2, true));
    assert_eq!(are_idle(&rig), [true, false], "the log has not answered");
}

#[test]
fn a_client_that_is_closed_in_order_gets_its_answer_and_the_others_stay() {
    let mut rig = Rig::alone();
    let stays = rig.client(broker(), "stays");
    let moves = rig.client(broker(), "moves");
    rig.send(moves, &publish("s", b"x", 2, true));
    let Some(ControlRequest::Publish { id, .. }) = rig.requests().pop() else {
        panic!("the log was not asked")
    };
    let (now, why) = (rig.now, CloseReason::Rebalance);
    assert!(rig.shard.close_in_order(now, moves.slot, why));
    assert!(!rig.shard.close_in_order(now, moves.slot, why), "only once");
    assert!(!rig.shard.wants_input(moves.slot));
    assert_eq!(rig.is_closed(moves), None);
    rig.event(ShardEvent::PublishResult {
        id,
        outcome: Outcome::Unchanged,
    });
    assert_eq!(rig.is_closed(moves), Some(why));
    assert_eq!(rig.read(moves), [ReceivedPacket::Puback(2)]);
    assert_eq!(rig.is_closed(stays), None);
    assert!(rig.shard.wants_input(stays.slot));
    rig.client(broker(), "new");
}

#[test]
fn a_client_that_is_closed_in_order_does_not_wait_for_ever_for_an_answer() {
    let mut rig = Rig::alone();
    let client = rig.client(broker(), "c");
    rig.send(client, &publish("s", b"x", 2, true));
    rig.shard
        .close_in_order(rig.now, client.slot, CloseReason::Drain);
    rig.pass(Duration::from_secs(1));
    assert_eq!(rig.is_closed(client), None);
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.is_closed(client), Some(CloseReason::Drain));
}

#[test]
fn a_pause_without_a_lease_is_no_silence_of_the_clients() {
    for steps in [9, 100] {
        let mut rig = Rig::alone();
        let mut login = rig.login(broker(), "client");
        login.keep_alive = Duration::from_secs(1);
        let conn = rig.start(login);
        rig.claim(conn);
        let pass =
            |rig: &mut Rig, steps| (0..steps).for_each(|_| rig.pass(Duration::from_millis(100)));
        pass(&mut rig, 9);
        rig.window.set(Moment(0));
        pass(&mut rig, steps);
        rig.window.set(Moment(u64::MAX));
        pass(&mut rig, 4);
        assert_eq!(rig.is_closed(conn), None, "{steps}");
        pass(&mut rig, 13);
        assert_eq!(rig.is_closed(conn), Some(CloseReason::KeepAliveTimeout));
    }
}
