//! How long a client may take nothing, and what counts as taking.

use std::time::Duration;

use super::{Login, test_rig::*};
use crate::protocol::codec::QoS;

/// A subscriber whose socket takes nothing of a message of this size.
fn blocked(rig: &mut Rig, keep_alive_secs: u64, bytes: usize) -> ConnId {
    let conn = rig.start(Login {
        keep_alive: Duration::from_secs(keep_alive_secs),
        ..rig.login(broker(), "s")
    });
    rig.claim(conn);
    rig.send(conn, &subscribe(1, &[("t", QoS::AtLeastOnce)]));
    rig.grant(Vec::new());
    rig.read(conn);
    let publisher = rig.client(broker(), "p");
    rig.send(publisher, &publish("t", &vec![0; bytes], 1, false));
    conn
}

/// The seconds until it is closed, if that happens within ten minutes. It pings, and its socket drains by so many bytes a second.
fn closed_after(rig: &mut Rig, conn: ConnId, bytes_per_second: usize) -> Option<usize> {
    (1..600).find(|second| {
        rig.now = rig.now + Duration::from_secs(1);
        let unsent = |_| Some(10_000_000 - second * bytes_per_second);
        rig.shard.handle_tick(rig.now, &unsent);
        let closed = rig.is_closed(conn);
        match closed {
            None => rig.send(conn, &[0xc0, 0]),
            Some(why) => assert_eq!(why, CloseReason::SlowConsumer),
        }
        closed.is_some()
    })
}

#[test]
fn the_size_of_the_backlog_and_the_keep_alive_decide_when_a_client_is_closed() {
    for (keep_alive, bytes, limit) in [(60, 10, 90), (2, 10, 10), (0, 10, 30), (60, 2_000, 10)] {
        let mut rig = Rig::with(Limits {
            soft_bytes: 1_000,
            ..Limits::default()
        });
        let conn = blocked(&mut rig, keep_alive, bytes);
        let seconds = closed_after(&mut rig, conn, 0).unwrap();
        assert!(
            (limit..=limit + 1).contains(&seconds),
            "{seconds} for {limit}"
        );
    }
}

#[test]
fn bytes_that_leave_the_socket_are_progress_unless_they_are_as_few_as_pings() {
    for (bytes_per_second, is_closed) in [(100, false), (2, true)] {
        let mut rig = Rig::with(Limits {
            soft_bytes: 1_000,
            ..Limits::default()
        });
        let conn = blocked(&mut rig, 60, 2_000);
        assert_eq!(
            closed_after(&mut rig, conn, bytes_per_second).is_some(),
            is_closed
        );
    }
}

#[test]
fn a_part_of_a_packet_renews_the_keep_alive() {
    let mut rig = Rig::alone();
    let [uploading, silent] = ["a", "b"].map(|client| rig.client(broker(), client));
    for _ in 0..3 {
        rig.pass(Duration::from_secs(60));
        rig.shard.handle_partial_input(rig.now, uploading.slot);
    }
    assert_eq!(rig.is_closed(uploading), None);
    assert!(rig.is_closed(silent).is_some());
}
