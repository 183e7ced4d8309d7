//! Publishers that are held, and that ping and resend meanwhile.

use std::time::Duration;

use super::{
    integrations_test::{add_integration, rig},
    test_rig::*,
};
use crate::{
    cluster::routing_table::Routes,
    limits::MAX_CREDIT,
    protocol::{
        codec::{QoS, Version},
        reason::DropReason,
    },
    state::{replica::Outcome, spools::SpoolId},
};

const PING: &[u8] = &[0xc0, 0];
const DISCONNECT: &[u8] = &[0xe0, 0];
const MOMENT: Duration = Duration::from_millis(512);
/// Longer than one and a half keep-alives.
const LONG: Duration = Duration::from_secs(100);

/// A publisher whose first message a full integration has held for a moment.
fn held(first: &[u8]) -> (Rig, ConnId) {
    let (mut rig, _) = rig(broker().space, true);
    let conn = rig.client(broker(), "p");
    assert_eq!(rig.feed(conn, first), 0);
    rig.pass(MOMENT);
    assert_eq!(rig.resumed(), [conn.slot]);
    rig.send(conn, first);
    (rig, conn)
}

fn resend(packet: &[u8]) -> Vec<u8> {
    [&[packet[0] | 0x08], &packet[1..]].concat()
}

/// Makes room, and returns the first payload byte of each message that is published then.
fn release(rig: &mut Rig, conn: ConnId, unread: &[u8]) -> Vec<u8> {
    let watcher = rig.newcomer(broker(), "t", QoS::AtMostOnce);
    let mut table = Arc::unwrap_or_clone(table(2, Vec::new(), Routes::default()));
    add_integration(&mut table, broker().space, false);
    rig.event(ShardEvent::AdoptTable(Arc::new(table)));
    rig.send(conn, unread);
    let first_byte = |packet| match packet {
        ReceivedPacket::Publish { payload, .. } => payload[0],
        other => panic!("{other:?}"),
    };
    rig.read(watcher).into_iter().map(first_byte).collect()
}

/// Returns how many records were stored.
fn store(rig: &mut Rig) -> u32 {
    rig.shard.finish_round(rig.now);
    let mut records = 0;
    for request in rig.requests() {
        if let ControlRequest::Append { id, block, .. } = request {
            records += block.records;
            let outcome = Outcome::Unchanged;
            rig.event(ShardEvent::AppendResult { id, outcome });
        }
    }
    records
}

#[test]
fn a_resend_of_an_unanswered_message_is_stored_and_acknowledged_once() {
    let (mut rig, _) = rig(broker().space, false);
    let conn = rig.client(broker(), "p");
    let [first, second] = [1, 2].map(|id| publish("t", b"x", id, false));
    rig.send(
        conn,
        &[&first[..], &second, &resend(&first), &first].concat(),
    );
    assert_eq!(store(&mut rig), 2);
    assert_eq!(rig.read(conn), [1, 2].map(ReceivedPacket::Puback));

    // [MQTT-4.3.2-2]: after its PUBACK it is a new message, and so is another content with its identifier.
    let others = [publish("t", b"y", 1, false), publish("u", b"y", 1, false)];
    rig.send(
        conn,
        &[resend(&first), resend(&others[0]), resend(&others[1])].concat(),
    );
    assert_eq!(store(&mut rig), 3);
    assert_eq!(rig.read(conn), [1; 3].map(ReceivedPacket::Puback));
}

#[test]
fn a_held_publisher_gets_its_pingresps_and_its_resends_take_no_space() {
    let first = publish("t", &[1; 100_000], 1, false);
    let (mut rig, conn) = held(&first);
    rig.send(
        conn,
        &[publish("t", &[2], 0, false), publish("t", &[3], 1, false)].concat(),
    );
    let last = publish("t", &[4; 100_000], 2, false);
    rig.send(conn, &last);
    for _ in 0..20 {
        rig.pass(Duration::from_secs(10));
        rig.send(conn, &[&resend(&last), PING].concat());
        assert_eq!(rig.read(conn), [ReceivedPacket::Pingresp]);
    }
    assert_eq!(store(&mut rig), 0);
    assert_eq!(release(&mut rig, conn, &[]), [1, 2, 3, 4]);
    assert_eq!(store(&mut rig), 4);
    assert_eq!(rig.read(conn), [1, 1, 2].map(ReceivedPacket::Puback));
    assert!(!rig.shard.has_read_ahead(conn.slot));
}

#[test]
fn a_full_buffer_stops_reading_and_discards_nothing() {
    let message = |id: u8| publish("t", &vec![id; 200_000], id.into(), false);
    let (mut rig, conn) = held(&message(1));
    let later = [Vec::from_iter((2..=8).flat_map(message)), PING.to_vec()].concat();
    let used = rig.feed(conn, &later);
    assert_eq!(used, 4 * message(1).len());
    rig.pass(LONG);
    assert!(!rig.shard.wants_input(conn.slot) && rig.is_closed(conn).is_none());
    assert_eq!(
        release(&mut rig, conn, &later[used..]),
        [1, 2, 3, 4, 5, 6, 7, 8]
    );
}

#[test]
fn beyond_the_memory_for_held_publishers_only_further_large_ones_are_closed() {
    let mut table = Arc::unwrap_or_clone(table(1, Vec::new(), Routes::default()));
    add_integration(&mut table, broker().space, true);
    let limits = Limits {
        unread_bytes: 300_000,
        ..Limits::default()
    };
    let mut rig = Rig::new(1, limits, Arc::new(table));
    let hold = |rig: &mut Rig, name: &str, size: usize| {
        let (conn, message) = (
            rig.client(broker(), name),
            publish("t", &vec![0; size], 1, false),
        );
        assert_eq!(rig.feed(conn, &message), 0);
        rig.pass(MOMENT);
        rig.send(conn, &message);
        conn
    };
    let sizes = [("a", 200_000), ("b", 200_000), ("c", 200_000), ("d", 8_000)];
    let clients = sizes.map(|(name, size)| hold(&mut rig, name, size));
    rig.send(clients[0], PING);
    assert_eq!(
        clients.map(|conn| rig.is_closed(conn)),
        [None, None, Some(CloseReason::Overload), None]
    );
    rig.shard.forget(rig.now, clients[0].slot);
    let again = hold(&mut rig, "c", 200_000);
    assert_eq!((rig.is_closed(again), store(&mut rig)), (None, 0));
}

#[test]
fn a_held_publisher_that_is_read_must_keep_its_keep_alive() {
    let (mut rig, conn) = held(&publish("t", b"x", 1, false));
    rig.send(conn, &publish("t", b"x", 0, false));
    rig.pass(LONG);
    assert_eq!(rig.is_closed(conn), Some(CloseReason::KeepAliveTimeout));
    assert_eq!(rig.shard.counters().dropped_for(DropReason::Qos0Slow), 1);
    assert_eq!(store(&mut rig), 0);
}

#[test]
fn a_publisher_that_gives_up_waiting_leaves_no_copy_behind() {
    let (mut rig, conn) = held(&publish("t", b"x", 1, false));
    assert_eq!(rig.feed(conn, DISCONNECT), 0);
    rig.shard.handle_peer_closed(rig.now, conn.slot);
    rig.pass(Duration::from_secs(11));
    rig.send(conn, DISCONNECT);
    assert_eq!(rig.is_closed(conn), Some(CloseReason::ClientDisconnect));
    assert_eq!(store(&mut rig), 0);
}

/// Devices that publish and close without waiting would otherwise leave a connection behind each time.
#[test]
fn a_publisher_that_closes_before_it_is_read_ahead_does_not_wait_for_space() {
    for is_held_first in [true, false] {
        let (mut rig, _) = rig(broker().space, true);
        let conn = rig.client(broker(), "p");
        let unread = [&publish("t", b"x", 1, false), DISCONNECT].concat();
        if is_held_first {
            assert_eq!(rig.feed(conn, &unread), 0);
        }
        rig.shard.handle_peer_closed(rig.now, conn.slot);
        rig.pass(Duration::from_millis(if is_held_first { 9_000 } else { 0 }));
        assert_eq!(rig.feed(conn, &unread), 0, "space may still come");
        rig.pass(Duration::from_secs(11));
        rig.send(conn, &unread);
        assert_eq!(rig.is_closed(conn), Some(CloseReason::ClientDisconnect));
        assert_eq!(store(&mut rig), 0);
    }
}

#[test]
fn neither_a_subscribe_nor_a_pubrel_passes_its_publish() {
    let (mut rig, conn) = held(&publish_at(QoS::ExactlyOnce, "t", b"x", 7, false));
    rig.send(
        conn,
        &[subscribe(1, &[("t", QoS::AtMostOnce)]), pubrel(6)].concat(),
    );
    assert_eq!(rig.feed(conn, &pubrel(7)), 0);
    assert_eq!(rig.read(conn), [ReceivedPacket::Pubcomp(6)]);
    assert!(rig.requests().is_empty());
}

#[test]
fn a_held_publisher_tries_again_only_when_the_full_spools_of_its_space_change() {
    let (mut rig, conn) = held(&publish("t", b"x", 1, false));
    let mut table = RoutingTable::clone(rig.shard.cluster.table.as_ref().unwrap());
    table.catalog = catalog();
    let foreign = SpoolId(LogPosition(7)).partition();
    table.held_partitions.insert(foreign);
    rig.event(ShardEvent::AdoptTable(Arc::new(table.clone())));
    assert!(rig.resumed().is_empty());

    // The edited integration may take other topics.
    add_integration(&mut table, broker().space, true);
    rig.event(ShardEvent::AdoptTable(Arc::new(table.clone())));
    assert_eq!(rig.resumed(), [conn.slot]);
    rig.send(conn, &[]);

    table.held_partitions = [foreign].into_iter().collect();
    rig.event(ShardEvent::AdoptTable(Arc::new(table)));
    assert_eq!(rig.resumed(), [conn.slot]);
    rig.send(conn, &[]);
    assert_eq!(store(&mut rig), 1);
}

#[test]
fn a_held_publisher_waits_for_no_credit() {
    for retain in [false, true] {
        let (mut rig, _) = rig(broker().space, true);
        let conn = rig.client(broker(), "p");
        rig.shard.spend_credit_on(MAX_CREDIT, 0);
        assert_eq!(rig.feed(conn, &publish("t", b"x", 1, retain)), 0);
        rig.event(ShardEvent::Credit(MAX_CREDIT));
        assert!(rig.resumed().is_empty());
    }
}

#[test]
fn a_drain_closes_a_held_publisher_at_once() {
    let (mut rig, conn) = held(&publish("t", b"x", 1, false));
    rig.event(ShardEvent::Drain);
    assert_eq!(rig.is_closed(conn), Some(CloseReason::Drain));
    assert_eq!((rig.read(conn), store(&mut rig)), (Vec::new(), 0));
}

/// An MQTT 5 PUBLISH at QoS 1 with a topic alias, whose payload is its packet ID.
fn aliased(topic: &str, alias: u8, id: u8) -> Vec<u8> {
    let len = topic.len() as u8;
    let (head, tail) = ([0x32, len + 9, 0, len], [0, id, 3, 0x23, 0, alias, id]);
    [&head, topic.as_bytes(), &tail].concat()
}

#[test]
fn a_resend_with_a_topic_alias_is_dropped_unless_the_alias_has_changed() {
    let (mut rig, spool) = rig(broker().space, false);
    let mut login = rig.login(broker(), "p");
    login.options.version = Version::V5;
    let conn = rig.start(login);
    rig.claim(conn);
    let sent = [
        ("t", 1, 1),
        ("", 1, 2),
        ("u", 2, 3),
        ("t", 1, 4),
        ("", 2, 5),
    ];
    let sent = sent.map(|(topic, alias, id)| aliased(topic, alias, id));
    rig.send(conn, &sent[0]);
    let mut table = RoutingTable::clone(rig.shard.cluster.table.as_ref().unwrap());
    table.held_partitions.insert(spool.partition());
    rig.event(ShardEvent::AdoptTable(Arc::new(table)));
    assert_eq!(rig.feed(conn, &sent[1]), 0);
    rig.pass(MOMENT);
    rig.send(conn, &sent[1..].concat());
    let resends = sent.each_ref().map(|packet| resend(packet));
    for packet in resends {
        // More than the buffer takes.
        rig.send(conn, &packet.repeat(16_000));
    }
    // The same bytes are now a message for another topic.
    rig.send(conn, &[aliased("t", 2, 6), resend(&sent[4])].concat());
    assert_eq!(store(&mut rig), 1);
    assert_eq!(release(&mut rig, conn, &[]), [2, 4, 6, 5]);
    assert_eq!(store(&mut rig), 6);
}

/// Otherwise they would be read after the PUBACK, as new messages.
#[test]
fn resends_are_dropped_during_a_pause_of_any_kind() {
    let mut routes = Routes::default();
    routes.set_nodes(broker().space, &filter("t"), NodeSet(0b10));
    let mut rig = Rig::new(1, Limits::default(), table(1, vec![peer(1, 5)], routes));
    let conn = rig.client(broker(), "p");
    let [first, second] = [1, 2].map(|id| publish("t", b"x", id, false));
    rig.send(conn, &first);
    rig.shard.handle_congestion(rig.now, NodeSet(0b10));
    rig.send(conn, &[resend(&second), resend(&first)].concat().repeat(3));
    rig.shard.handle_congestion(rig.now, NodeSet::default());
    rig.send(conn, &[]);
    assert_eq!(rig.node(1, 5).0.len(), 2);
}
