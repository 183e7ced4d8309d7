//! Clients that sleep, trickle or come back: who waits for them, for how long, and how much waits.

use std::time::Duration;

use super::test_rig::*;
use super::*;
use crate::{
    limits::IDLE_READER_DELAY,
    protocol::{codec::QoS, reason::DropReason},
};

const Q1: QoS = QoS::AtLeastOnce;
const Q2: QoS = QoS::ExactlyOnce;
/// Deadlines are noticed so much later.
const SLACK: Duration = Duration::from_millis(256);

/// One message on its way to a client, and one that waits, are within the soft bound.
fn tight() -> Limits {
    Limits {
        send_window: 1,
        soft_messages: 1,
        ..Limits::default()
    }
}

fn fill(rig: &mut Rig, publisher: ConnId, ids: std::ops::RangeInclusive<u16>) {
    for id in ids {
        rig.send(publisher, &publish("t", b"x", id, false));
    }
}

fn pubacks(rig: &mut Rig, publisher: ConnId) -> usize {
    rig.read(publisher).len()
}

#[test]
fn a_sleeper_holds_its_publishers_for_a_second_and_once() {
    let mut rig = Rig::with(tight());
    let sleeper = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=5);
    assert_eq!(pubacks(&mut rig, publisher), 2, "three are above its bound");
    rig.pass(IDLE_READER_DELAY - Duration::from_millis(1));
    assert_eq!(pubacks(&mut rig, publisher), 0);
    rig.pass(SLACK);
    assert_eq!(pubacks(&mut rig, publisher), 3);
    fill(&mut rig, publisher, 6..=50);
    assert_eq!(pubacks(&mut rig, publisher), 45, "at once from now on");
    assert_eq!(rig.is_closed(sleeper), None, "it has its whole time");
    assert_eq!(
        rig.shard.counters().dropped_for(DropReason::SessionEnded),
        0
    );
    // It wakes, and gets everything in order.
    for id in 1..=50 {
        let ReceivedPacket::Publish { id: Some(got), .. } = rig.read(sleeper)[0] else {
            panic!("a message")
        };
        assert_eq!(got, id);
        rig.send(sleeper, &puback(id));
    }
    assert_eq!(rig.read(sleeper), []);
    fill(&mut rig, publisher, 1..=3);
    assert_eq!(
        pubacks(&mut rig, publisher),
        2,
        "awake, it is waited for again"
    );
}

#[test]
fn a_sleeper_is_closed_at_its_time_and_what_waited_is_counted() {
    let mut rig = Rig::with(tight());
    let sleeper = rig.subscriber(broker(), "t", Q2);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=9);
    rig.pass(Duration::from_millis(9_900));
    assert_eq!(rig.is_closed(sleeper), None);
    rig.pass(Duration::from_millis(100) + SLACK);
    assert_eq!(rig.is_closed(sleeper), Some(CloseReason::SlowConsumer));
    assert_eq!(
        rig.shard.counters().dropped_for(DropReason::SessionEnded),
        8
    );
}

#[test]
fn a_sleeper_that_wakes_has_to_take_what_waited_before_it_is_waited_for() {
    let mut rig = Rig::with(tight());
    let sleeper = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=5);
    rig.pass(IDLE_READER_DELAY + SLACK);
    pubacks(&mut rig, publisher);
    for id in 1..=4 {
        rig.read(sleeper);
        rig.send(sleeper, &puback(id));
        fill(&mut rig, publisher, 10 + id..=10 + id);
        assert_eq!(pubacks(&mut rig, publisher), 1, "it owes more");
    }
    rig.read(sleeper);
    rig.send(sleeper, &puback(5));
    fill(&mut rig, publisher, 20..=20);
    assert_eq!(
        pubacks(&mut rig, publisher),
        0,
        "it keeps up, so its pace counts"
    );
}

#[test]
fn a_client_that_was_catching_up_is_waited_for_when_its_backlog_grows() {
    let mut rig = Rig::with(tight());
    let sleeper = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=90);
    rig.pass(IDLE_READER_DELAY + SLACK);
    let take = |rig: &mut Rig, ids: std::ops::RangeInclusive<u16>| {
        for id in ids {
            rig.read(sleeper);
            rig.send(sleeper, &puback(id));
        }
    };
    take(&mut rig, 1..=60);
    fill(&mut rig, publisher, 1..=40);
    take(&mut rig, 61..=91);
    fill(&mut rig, publisher, 1..=8);
    take(&mut rig, 92..=92);
    pubacks(&mut rig, publisher);
    fill(&mut rig, publisher, 1..=1);
    assert_eq!(pubacks(&mut rig, publisher), 0);
}

#[test]
fn a_client_that_catches_up_is_not_waited_for() {
    let mut rig = Rig::with(tight());
    let sleeper = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=90);
    rig.pass(IDLE_READER_DELAY + SLACK);
    pubacks(&mut rig, publisher);
    for round in 0..43 {
        for id in 3 * round + 1..=3 * round + 3 {
            rig.read(sleeper);
            rig.send(sleeper, &puback(id));
        }
        fill(&mut rig, publisher, 1..=1);
        assert_eq!(pubacks(&mut rig, publisher), 1, "round {round}");
    }
}

#[test]
fn who_takes_too_little_is_not_waited_for_without_end() {
    let mut rig = Rig::with(tight());
    let slow = rig.subscriber(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=100);
    pubacks(&mut rig, publisher);
    for id in 1..=4 {
        rig.read(slow);
        rig.send(slow, &puback(id));
        rig.pass(Duration::from_millis(500));
        let answers = pubacks(&mut rig, publisher);
        assert_eq!(answers > 0, id == 4, "after {id} halves of a second");
    }
    assert_eq!(rig.is_closed(slow), None);
}

#[test]
fn who_comes_back_holds_nobody_until_it_has_read_something() {
    let mut rig = Rig::with(tight());
    let back = rig.newcomer(broker(), "t", Q1);
    let publisher = rig.client(broker(), "p");
    fill(&mut rig, publisher, 1..=20);
    assert_eq!(pubacks(&mut rig, publisher), 20);
    rig.shard
        .handle_lost(rig.now, back.slot, CloseReason::IoError);

    let awake = rig.newcomer(broker(), "t", Q1);
    fill(&mut rig, publisher, 1..=1);
    rig.read(awake);
    rig.send(awake, &puback(1));
    fill(&mut rig, publisher, 2..=4);
    assert_eq!(pubacks(&mut rig, publisher), 3);
    rig.pass(IDLE_READER_DELAY + SLACK);
    assert_eq!(pubacks(&mut rig, publisher), 1);
}

/// Two shards of a node, each with a client that never reads; what waits for one is `bytes`.
fn two_shards(bound: usize) -> [(Rig, ConnId, ConnId); 2] {
    let unread = NodeUnreadBytes::default();
    [0, 1].map(|shard| {
        let limits = Limits {
            soft_bytes: 1_000,
            unread_bytes: bound,
            ..Limits::default()
        };
        let mut rig = Rig::with(limits);
        rig.shard.settings.id = ShardId(shard);
        rig.shard.share_unread(unread.clone());
        let sleeper = rig.newcomer(broker(), "t", Q1);
        let publisher = rig.client(broker(), "p");
        (rig, sleeper, publisher)
    })
}

/// 200 kB.
fn send_some((rig, _, publisher): &mut (Rig, ConnId, ConnId)) {
    rig.send(*publisher, &publish("t", &[0; 200_000], 1, false));
    rig.read(*publisher);
}

#[test]
fn at_the_bound_of_the_node_the_client_that_stood_still_longest_is_closed() {
    let [mut first, mut second] = two_shards(10_000_000);
    send_some(&mut first);
    second.0.now = second.0.now + Duration::from_secs(1);
    (0..48).for_each(|_| send_some(&mut second));
    first.0.pass(Duration::ZERO);
    assert_eq!(first.0.is_closed(first.1), None, "just below the bound");
    (0..2).for_each(|_| send_some(&mut second));
    assert_eq!(second.0.is_closed(second.1), None, "the other is first");
    first.0.pass(Duration::ZERO);
    assert_eq!(first.0.is_closed(first.1), Some(CloseReason::SlowConsumer));
    send_some(&mut second);
    assert_eq!(
        second.0.is_closed(second.1),
        Some(CloseReason::SlowConsumer)
    );
    assert_eq!(second.0.shard.counters().unread_bytes, 0);
}

#[test]
fn a_shard_that_sleeps_does_not_keep_the_others_from_the_bound() {
    let [mut first, mut second] = two_shards(10_000_000);
    send_some(&mut first);
    second.0.now = second.0.now + Duration::from_secs(1);
    (0..54).for_each(|_| send_some(&mut second));
    assert_eq!(second.0.is_closed(second.1), None);
    (0..2).for_each(|_| send_some(&mut second));
    assert_eq!(
        second.0.is_closed(second.1),
        Some(CloseReason::SlowConsumer)
    );
}

#[test]
fn what_a_reader_has_taken_does_not_count() {
    let [mut one, _] = two_shards(10_000_000);
    (0..20).for_each(|_| send_some(&mut one));
    assert!(one.0.shard.counters().unread_bytes >= 4_000_000);
    for packet in one.0.read(one.1) {
        one.0.send(one.1, &ack(&packet).expect("it is a message"));
    }
    assert_eq!(one.0.shard.counters().unread_bytes, 0);
}
