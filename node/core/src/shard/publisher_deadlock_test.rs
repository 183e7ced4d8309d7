//! Where publishers are held, a client whose queue others wait for is read in any case.

use std::{sync::Arc, time::Duration};

use super::{integrations_test::add_integration, persistent_test::Home, test_rig::*};
use crate::{
    cluster::{
        routing_table::{Routes, RoutingTable},
        shard_messages::{ControlRequest, ShardEvent},
    },
    ids::ConnId,
    limits::Limits,
    protocol::{codec::QoS, reason::CloseReason},
    state::{
        catalog::{FULL_QUEUE_LABEL, HOLD_PUBLISHERS, Resource},
        replica::SessionUpdate,
    },
};

const Q1: QoS = QoS::AtLeastOnce;
const Q2: QoS = QoS::ExactlyOnce;
/// Longer than a slow consumer has.
const A_WHILE: Duration = Duration::from_secs(11);

/// A shard whose broker holds publishers, and a client with a session that is kept and as many messages in it.
fn begin(messages: usize) -> (Rig, Home) {
    begin_with(messages, |_| {})
}

fn begin_with(messages: usize, edit: impl FnOnce(&mut RoutingTable)) -> (Rig, Home) {
    let limits = Limits {
        queue_messages: 200,
        max_inbound_inflight: 2,
        ..Limits::default()
    };
    let mut rig = Rig::with(limits);
    let mut table = Arc::into_inner(table(2, Vec::new(), Routes::default())).unwrap();
    let mut broker = Resource::broker(id("broker"), "folder".parse().unwrap(), "b");
    let labels = &mut broker.settings.labels;
    labels.insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into());
    table.catalog.create(broker).unwrap();
    edit(&mut table);
    rig.event(ShardEvent::AdoptTable(Arc::new(table)));
    rig.requests();
    let mut home = Home::open(&mut rig);
    (0..messages).for_each(|_| home.push("x", Q1));
    home.tell(&mut rig);
    assert_eq!(rig.is_closed(home.conn), None, "it may take its time");
    assert!(!rig.read(home.conn).is_empty());
    rig.requests();
    (rig, home)
}

/// Sends more publishes than may be unanswered or are read ahead, and an acknowledgement behind them.
fn send(rig: &mut Rig, conn: ConnId) -> usize {
    send_before_ack(rig, conn, 8)
}

/// Returns how many bytes stay unread.
fn send_before_ack(rig: &mut Rig, conn: ConnId, publishes: u16) -> usize {
    let publishes =
        (1..=publishes).flat_map(|id| publish_at(Q2, "t", &vec![0; 200_000], id, false));
    let bytes = Vec::from_iter(publishes.chain(puback(1)));
    let used = rig.feed(conn, &bytes);
    rig.pass(Duration::from_millis(512));
    bytes.len() - used - rig.feed(conn, &bytes[used..])
}

fn has_consumed(requests: &[ControlRequest]) -> bool {
    requests.iter().any(|request| {
        matches!(
            request,
            ControlRequest::UpdateSession {
                update: SessionUpdate::Consume(1),
                ..
            }
        )
    })
}

#[test]
fn a_client_with_a_full_queue_keeps_its_connection_while_it_is_read_ahead() {
    let (mut rig, home) = begin(200);
    assert_eq!(send_before_ack(&mut rig, home.conn, 7), 0);
    assert!(has_consumed(&rig.requests()));
    rig.pass(2 * A_WHILE);
    assert_eq!(rig.is_closed(home.conn), None);
}

fn stores(requests: &[ControlRequest]) -> usize {
    let is_store = |request: &&ControlRequest| matches!(request, ControlRequest::Publish { .. });
    requests.iter().filter(is_store).count()
}

#[test]
fn a_client_with_a_full_queue_is_read_on_without_its_publishes_and_closed_later() {
    let (mut rig, home) = begin(200);
    assert_eq!(send(&mut rig, home.conn), 0, "all is read");
    let requests = rig.requests();
    assert_eq!(stores(&requests), 2);
    assert!(has_consumed(&requests));
    assert_eq!(rig.is_closed(home.conn), None);
    rig.pass(A_WHILE);
    assert_eq!(rig.is_closed(home.conn), Some(CloseReason::Overload));
}

/// The consumer of the spool may be one of the publishers that wait for this queue.
#[test]
fn a_full_spool_does_not_hide_the_acknowledgements_of_a_full_queue() {
    for (messages, is_read) in [(200, true), (1, false)] {
        let (mut rig, home) = begin_with(messages, |table| {
            add_integration(table, broker().space, true);
        });
        assert_eq!(send(&mut rig, home.conn) == 0, is_read);
    }
}

#[test]
fn it_may_publish_behind_its_subscribe() {
    let (mut rig, home) = begin(200);
    let bytes = [
        subscribe(5, &[("t", Q1)]),
        publish_at(Q2, "t", b"x", 1, false),
    ];
    let bytes = bytes.concat();
    let used = rig.feed(home.conn, &bytes);
    rig.grant(vec![view("t", &[])]);
    rig.feed(home.conn, &bytes[used..]);
    assert_eq!(stores(&rig.requests()), 1);
    rig.pass(A_WHILE);
    assert_ne!(rig.is_closed(home.conn), Some(CloseReason::Overload));
}

#[test]
fn it_is_closed_sooner_once_it_has_worked_off_its_queue() {
    let (mut rig, mut home) = begin(200);
    send(&mut rig, home.conn);
    home.queues.consume(home.number, 199);
    home.tell(&mut rig);
    assert_eq!(rig.is_closed(home.conn), None);
    home.queues.consume(home.number, 200);
    home.tell(&mut rig);
    assert_eq!(rig.is_closed(home.conn), Some(CloseReason::Overload));
}

#[test]
fn a_client_with_something_in_its_queue_is_held_back_for_a_while_only() {
    let (mut rig, home) = begin(1);
    let rest = send(&mut rig, home.conn);
    assert!(rest > 0 && !rig.shard.wants_input(home.conn.slot));
    rig.pass(A_WHILE);
    assert!(rig.shard.wants_input(home.conn.slot));
    assert_eq!(rig.resumed().last(), Some(&home.conn.slot));

    let (mut rig, home) = begin(1);
    rig.send(home.conn, &puback(1));
    let mut home = home;
    home.apply(&mut rig);
    home.tell(&mut rig);
    send(&mut rig, home.conn);
    rig.pass(A_WHILE);
    assert!(
        !rig.shard.wants_input(home.conn.slot),
        "nobody waits for it"
    );
}

#[test]
fn a_takeover_waits_two_seconds_for_an_answer_whatever_the_keep_alive() {
    for seconds in [0, 1] {
        let (mut rig, _) = begin(1);
        let mut login = rig.login(broker(), "old");
        login.keep_alive = std::time::Duration::from_secs(seconds);
        let conn = rig.start(login);
        rig.claim(conn);
        rig.send(conn, &publish("t", b"logged", 0, true));
        let epoch = rig.shard.epoch(conn.slot).unwrap();
        rig.event(ShardEvent::TakenOver { conn, epoch });
        let unread = publish("t", b"waits for the log", 0, false);
        for _ in 0..8 {
            assert_eq!(rig.feed(conn, &unread), 0);
            rig.pass(super::handover::EXTENSION_INTERVAL);
        }
        assert_eq!(rig.feed(conn, &unread), unread.len(), "{seconds} s");
        assert_eq!(rig.is_closed(conn), None);
    }
}
