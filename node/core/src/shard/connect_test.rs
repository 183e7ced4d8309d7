//! Login, claim and the ends of a connection.

use std::time::Duration;

use bytes::Bytes;

use super::test_rig::*;
use super::*;
use crate::{
    cluster::shard_messages::RequestId,
    ids::{Epoch, LogPosition},
    protocol::codec::{self, ConnackCode, Connect, QoS},
    state::{
        catalog::RevokedAccess,
        replica::{Outcome, Refusal},
    },
};

fn released(requests: &[ControlRequest]) -> Vec<(Epoch, bool)> {
    requests
        .iter()
        .filter_map(|request| match request {
            ControlRequest::Release {
                epoch,
                publishes_will,
                ..
            } => Some((*epoch, *publishes_will)),
            _ => None,
        })
        .collect()
}

#[test]
fn nobody_is_taken_while_the_node_does_not_serve() {
    let mut shard = Shard::new(
        ShardId(0),
        1,
        Limits::default(),
        lease::LeaseEnd::default(),
        [0, 0],
    );
    let rig = Rig::alone();
    let refused = shard.handle_login(rig.now, rig.login(broker(), "a"), None, None);
    assert_eq!(refused, Err(CloseReason::NoQuorum));
}

#[test]
fn connack_comes_with_the_claim_and_input_waits_for_it() {
    let mut rig = Rig::alone();
    let login = rig.login(broker(), "a");
    let conn = rig.start(login);
    let mut ping = Vec::new();
    codec::encode_pingreq(&mut ping);
    assert!(!rig.shard.wants_input(conn.slot));
    assert_eq!(rig.feed(conn, &ping), 0);
    assert_eq!(rig.read(conn), []);
    rig.claim(conn);
    assert_eq!(rig.shard.outbox().dirty, [conn.slot]);
    assert_eq!(rig.resumed(), [conn.slot]);
    assert_eq!(
        rig.read(conn),
        [ReceivedPacket::Connack(ConnackCode::Accepted)]
    );
    rig.send(conn, &ping);
    assert_eq!(rig.read(conn), [ReceivedPacket::Pingresp]);
    let counters = rig.shard.counters();
    let received = |kind: codec::Kind| counters.packets_in[kind as usize];
    assert_eq!(received(codec::Kind::Connect), 1);
    assert_eq!(received(codec::Kind::Pingreq), 1);
}

#[test]
fn a_claim_that_failed_is_a_connack_and_then_the_end() {
    for (why, code) in [
        (CloseReason::NoQuorum, ConnackCode::ServerUnavailable),
        (CloseReason::AuthRevoked, ConnackCode::BadUsernameOrPassword),
    ] {
        let mut rig = Rig::alone();
        let login = rig.login(broker(), "a");
        let conn = rig.start(login);
        rig.event(ShardEvent::ClaimFailed { conn, why });
        assert_eq!(rig.is_closed(conn), Some(why));
        assert_eq!(rig.read(conn), [ReceivedPacket::Connack(code)]);
        rig.shard.forget(rig.now, conn.slot);
        assert!(released(&rig.requests()).is_empty());
        assert_eq!(rig.shard.counters().connections, 0);
    }
}

#[test]
fn a_connection_that_went_before_its_claim_is_released_when_it_comes() {
    let mut rig = Rig::alone();
    let login = rig.login(broker(), "a");
    let conn = rig.start(login);
    rig.shard
        .handle_lost(rig.now, conn.slot, CloseReason::IoError);
    rig.shard.forget(rig.now, conn.slot);
    assert!(rig.requests().is_empty());
    let login = rig.login(broker(), "b");
    let next = rig.start(login);
    assert_eq!(
        (next.slot, next.generation),
        (conn.slot, conn.generation + 1)
    );
    let epoch = rig.claim(conn);
    assert_eq!(released(&rig.requests()), [(epoch, true)]);
    assert_eq!(
        rig.read(next),
        [],
        "the claim was of the slot's earlier connection"
    );
}

#[test]
fn mqtt_3_1_0_2_a_second_connect_closes() {
    let mut rig = Rig::alone();
    let conn = rig.client(broker(), "a");
    let mut bytes = Vec::new();
    let connect = Connect {
        clean_session: true,
        keep_alive: 1,
        client_id: "a",
        will: None,
        username: None,
        password: None,
        is_bridge: false,
        properties: Default::default(),
        version: Default::default(),
    };
    codec::encode_connect(&mut bytes, &connect).unwrap();
    rig.feed(conn, &bytes);
    assert_eq!(rig.is_closed(conn), Some(CloseReason::ProtocolError));
}

#[test]
fn mqtt_3_14_4_3_disconnect_fires_no_will_and_all_else_does() {
    let mut rig = Rig::alone();
    let conn = rig.client(broker(), "a");
    let mut bytes = Vec::new();
    codec::encode_disconnect(&mut bytes);
    codec::encode_pingreq(&mut bytes);
    assert_eq!(
        rig.feed(conn, &bytes),
        2,
        "nothing is read after DISCONNECT"
    );
    assert_eq!(rig.is_closed(conn), Some(CloseReason::ClientDisconnect));
    assert!(!released(&rig.requests())[0].1);
    let conn = rig.client(broker(), "b");
    rig.shard
        .handle_lost(rig.now, conn.slot, CloseReason::IoError);
    assert!(!rig.shard.is_leaving(conn.slot), "it is closed at once");
    assert!(released(&rig.requests())[0].1);
    rig.shard
        .handle_lost(rig.now, conn.slot, CloseReason::IoError);
    assert!(rig.requests().is_empty(), "a session is released once");
}

/// A client that sent DISCONNECT, of which the log does not know yet.
fn leaving(rig: &mut Rig) -> (ConnId, Epoch, RequestId) {
    let login = rig.login(device(), "a");
    let conn = rig.start(login);
    let epoch = rig.claim(conn);
    rig.read(conn);
    rig.send(conn, b"\xe0\0");
    let requests = rig.requests();
    let [
        ControlRequest::Release {
            id: Some(id),
            publishes_will: false,
            ..
        },
    ] = requests[..]
    else {
        panic!("expected one Release with a id, got {requests:?}")
    };
    assert!(rig.shard.is_leaving(conn.slot));
    assert!(!rig.shard.wants_input(conn.slot));
    assert_eq!(rig.read(conn), []);
    rig.shard.outbox().dirty.clear();
    (conn, epoch, id)
}

fn is_let_go(rig: &mut Rig, conn: ConnId) -> bool {
    assert_eq!(rig.is_closed(conn), Some(CloseReason::ClientDisconnect));
    let is_marked = rig.shard.outbox().dirty.contains(&conn.slot);
    assert_eq!(is_marked, !rig.shard.is_leaving(conn.slot));
    is_marked
}

#[test]
fn mqtt_3_14_4_3_a_socket_closes_once_the_log_knows_of_the_disconnect() {
    for outcome in [
        Outcome::Done(LogPosition(1)),
        Outcome::Refused(Refusal::StaleEpoch),
    ] {
        let mut rig = Rig::alone();
        let (conn, _, id) = leaving(&mut rig);
        rig.shard
            .handle_lost(rig.now, conn.slot, CloseReason::IoError);
        assert!(!is_let_go(&mut rig, conn), "also if its client went first");
        rig.event(ShardEvent::SessionUpdateResult { id, outcome });
        assert!(is_let_go(&mut rig, conn));
        rig.shard.forget(rig.now, conn.slot);
        assert!(rig.requests().is_empty(), "it was released before");
    }
}

#[test]
fn a_late_answer_to_a_disconnect_does_not_touch_the_next_connection_of_its_slot() {
    let mut rig = Rig::alone();
    let (conn, _, id) = leaving(&mut rig);
    rig.shard.forget(rig.now, conn.slot);
    let (next, ..) = leaving(&mut rig);
    assert_eq!(next.slot, conn.slot);
    let outcome = Outcome::Done(LogPosition(1));
    rig.event(ShardEvent::SessionUpdateResult { id, outcome });
    assert!(!is_let_go(&mut rig, next));
}

#[test]
fn a_disconnect_that_the_log_does_not_hear_of_holds_its_socket_for_seconds_only() {
    let mut rig = Rig::alone();
    let (conn, ..) = leaving(&mut rig);
    rig.pass(Duration::from_secs(4));
    assert!(!is_let_go(&mut rig, conn));
    rig.pass(Duration::from_secs(2));
    assert!(is_let_go(&mut rig, conn));
}

#[test]
fn a_connection_that_leaves_ends_at_once_by_takeover_fence_or_revocation() {
    let revoked = |_, _| {
        let mut table = (*table(2, Vec::new(), Default::default())).clone();
        table.revoked = vec![RevokedAccess::Principal(device())];
        ShardEvent::AdoptTable(Arc::new(table))
    };
    let taken_over = |conn, epoch| ShardEvent::SessionLost {
        conn,
        epoch,
        why: CloseReason::Takeover,
    };
    let ends: [fn(ConnId, Epoch) -> ShardEvent; 3] =
        [taken_over, |_, _| ShardEvent::Fence, revoked];
    for end in ends {
        let mut rig = Rig::alone();
        let (conn, epoch, _) = leaving(&mut rig);
        rig.event(end(conn, epoch));
        assert!(is_let_go(&mut rig, conn));
        assert_eq!(released(&rig.requests()), [], "nothing fires its will");
    }
}

#[test]
fn a_shard_that_drains_waits_for_the_disconnects_that_it_has_read() {
    let mut rig = Rig::alone();
    let (conn, _, id) = leaving(&mut rig);
    rig.event(ShardEvent::Drain);
    assert!(!is_let_go(&mut rig, conn));
    let outcome = Outcome::Done(LogPosition(1));
    rig.event(ShardEvent::SessionUpdateResult { id, outcome });
    assert!(is_let_go(&mut rig, conn));
    rig.shard.forget(rig.now, conn.slot);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::ConnectionsClosed]
    ));
}

#[test]
fn mqtt_3_1_4_2_takeover_closes_the_epoch_that_ended_and_no_other() {
    let mut rig = Rig::alone();
    let login = rig.login(broker(), "a");
    let conn = rig.start(login);
    let epoch = rig.claim(conn);
    let other = Epoch(crate::ids::LogPosition(epoch.0.0 - 1));
    rig.event(ShardEvent::SessionLost {
        conn,
        epoch: other,
        why: CloseReason::Takeover,
    });
    assert_eq!(rig.is_closed(conn), None);
    rig.event(ShardEvent::SessionLost {
        conn,
        epoch,
        why: CloseReason::Takeover,
    });
    assert_eq!(rig.is_closed(conn), Some(CloseReason::Takeover));
    assert!(
        rig.requests().is_empty(),
        "the session is not the connection's to release"
    );
    assert_eq!(rig.read(conn), [], "no byte leaves for an ended epoch");
}

#[test]
fn mqtt_3_1_2_24_one_and_a_half_keep_alives_of_silence_close() {
    let mut rig = Rig::alone();
    let conn = rig.client(broker(), "a");
    let mut ping = Vec::new();
    codec::encode_pingreq(&mut ping);
    for _ in 0..5 {
        rig.pass(Duration::from_secs(59));
        rig.send(conn, &ping);
        assert_eq!(rig.read(conn), [ReceivedPacket::Pingresp]);
    }
    rig.pass(Duration::from_secs(89));
    assert_eq!(rig.is_closed(conn), None);
    rig.shard.outbox().requests.clear();
    rig.shard.outbox().dirty.clear();
    let due = rig.shard.next_deadline().expect("it is watched");
    assert!(
        due.since(rig.now) <= Duration::from_millis(1_256),
        "{due:?}"
    );
    rig.pass(Duration::from_millis(1_256));
    assert_eq!(rig.is_closed(conn), Some(CloseReason::KeepAliveTimeout));
    assert!(released(&rig.requests())[0].1);
}

#[test]
fn mqtt_3_1_2_24_a_long_keep_alive_is_kept_as_asked_and_0_turns_it_off() {
    let connect = |asked| {
        let mut rig = Rig::alone();
        let login = Login {
            keep_alive: Duration::from_secs(asked),
            ..rig.login(broker(), "a")
        };
        let conn = rig.start(login);
        rig.claim(conn);
        rig.read(conn);
        (rig, conn)
    };
    let (mut rig, conn) = connect(65_535);
    rig.pass(Duration::from_secs(98_302));
    assert_eq!(rig.is_closed(conn), None);
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.is_closed(conn), Some(CloseReason::KeepAliveTimeout));
    let (mut rig, conn) = connect(0);
    rig.pass(Duration::from_secs(98_304));
    assert_eq!(rig.is_closed(conn), None);
    assert_eq!(rig.shard.schedule.timers.next(), None, "it has a deadline");
}

#[test]
fn mqtt_3_1_2_8_a_will_has_its_owners_rights() {
    let will = |topic: &str| LoginWill {
        topic: topic.to_owned(),
        body: Bytes::from_static(b"gone").into(),
        delay_secs: 0,
        qos: QoS::ExactlyOnce,
        retain: false,
    };
    let mut rig = Rig::alone();
    let mut resolved = |topic: &str| {
        let login = Login {
            will: Some(will(topic)),
            ..rig.login(device(), topic)
        };
        rig.shard.handle_login(rig.now, login, None, None).unwrap();
        match rig.requests().pop() {
            Some(ControlRequest::Login(login)) => login.claim.will,
            other => panic!("{other:?}"),
        }
    };
    let own = resolved("$me/device/state").expect("its own topic");
    assert_eq!(own.topic.as_str(), format!("$devices/{}/state", id("dev")));
    assert_eq!((own.qos, own.is_retained), (QoS::ExactlyOnce, true));
    assert_eq!(resolved("$me/device/config"), None);
    assert_eq!(rig.shard.counters().denied_publish, 1);
}

#[test]
fn mqtt_4_8_0_1_a_broken_rule_closes_and_is_noted_with_its_words_and_number() {
    let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01a";
    let broken = [
        (&[0x00, 0][..], "table 2.1", "reserved packet type 0"),
        (
            &[0x30, 3, 0, 9, b'a'],
            "section 2.2.3",
            "body ends within topic",
        ),
        (connect, "MQTT-3.1.0-2", "a second CONNECT"),
        (&[0x20, 2, 0, 0], "table 2.1", "CONNACK from a client"),
        (&[0x90, 3, 0, 1, 0], "table 2.1", "SUBACK from a client"),
        (&[0xb0, 2, 0, 1], "table 2.1", "UNSUBACK from a client"),
        (&[0xd0, 0], "table 2.1", "PINGRESP from a client"),
        (
            b"\x82\x07\0\x01\0\x02a#\0",
            "MQTT-4.7.1-2",
            "# must occupy the entire last level",
        ),
        (
            b"\xa2\x06\0\x01\0\x02+a",
            "MQTT-4.7.1-3",
            "+ must occupy an entire level",
        ),
    ];
    for (bytes, rule, words) in broken {
        let mut rig = Rig::alone();
        let conn = rig.client(broker(), "a");
        rig.feed(conn, bytes);
        assert_eq!(
            rig.is_closed(conn),
            Some(CloseReason::ProtocolError),
            "{words}"
        );
        assert_eq!(rig.read(conn), []);
        let notes = &rig.shard.outbox().notes;
        let [ClientActivity::RuleBroken { slot, breach }] = &notes[..] else {
            panic!("{words}: {notes:?}")
        };
        assert_eq!((*slot, breach.rule()), (conn.slot, rule));
        assert_eq!(breach.to_string(), words);
    }
}

#[test]
fn an_incomplete_packet_is_left() {
    let mut rig = Rig::alone();
    let conn = rig.client(broker(), "a");
    let packet = publish("a", b"payload", 1, false);
    let mut two = packet.clone();
    two.extend_from_slice(&packet[..5]);
    assert_eq!(rig.feed(conn, &two), packet.len());
    assert_eq!(rig.read(conn), [ReceivedPacket::Puback(1)]);
}

#[test]
fn a_client_that_closes_behind_a_publish_does_not_give_its_claim_up() {
    let mut rig = Rig::alone();
    let login = rig.login(broker(), "sensor");
    let conn = rig.start(login);
    rig.shard.handle_publisher_closed(rig.now, conn.slot);
    assert!(rig.requests().is_empty());
    rig.shard.handle_peer_closed(rig.now, conn.slot);
    assert!(matches!(
        rig.requests()[..],
        [ControlRequest::ClaimantClosed(_)]
    ));
}
