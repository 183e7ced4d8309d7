//! Clients whose persistent session has a queue without room.

use super::{persistent_test::Home, test_rig::*};
use crate::{
    limits::Limits,
    protocol::{codec::QoS, reason::CloseReason},
};

const Q1: QoS = QoS::AtLeastOnce;

#[test]
fn a_queue_without_room_closes_a_client_that_is_there() {
    let limits = Limits {
        queue_messages: 200,
        ..Default::default()
    };
    let mut rig = Rig::with(limits);
    let mut home = Home::open(&mut rig);
    assert_eq!(
        home.queues.queue(home.number).map(|q| q.limits.messages),
        Some(200)
    );
    (0..200).for_each(|_| home.push("x", Q1));
    home.tell(&mut rig);
    assert_eq!(rig.is_closed(home.conn), Some(CloseReason::SlowConsumer));
}

#[test]
fn a_client_that_comes_back_to_a_full_queue_may_work_it_off() {
    let limits = Limits {
        queue_messages: 200,
        ..Default::default()
    };
    let mut rig = Rig::with(limits);
    let mut home = Home::open(&mut rig);
    (0..200).for_each(|_| home.push("x", Q1));
    home.again(&mut rig, true);
    home.push("x", Q1);
    home.tell(&mut rig);
    assert_eq!(rig.is_closed(home.conn), None);
    home.queues.consume(home.number, 100);
    home.tell(&mut rig);
    (0..100).for_each(|_| home.push("x", Q1));
    home.tell(&mut rig);
    assert_eq!(
        rig.is_closed(home.conn),
        None,
        "publishers have refilled it"
    );
    for position in [200, 301] {
        home.queues.consume(home.number, position);
        home.tell(&mut rig);
    }
    (0..200).for_each(|_| home.push("x", Q1));
    home.tell(&mut rig);
    assert_eq!(rig.is_closed(home.conn), Some(CloseReason::SlowConsumer));
}
