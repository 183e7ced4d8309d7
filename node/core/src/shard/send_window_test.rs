//! A send window counts unacknowledged messages, however far apart they are in the queue.

use super::{ConnectOptions, persistent_test::Home, test_rig::*};
use crate::{
    protocol::codec::{QoS, Version},
    state::{persistent_sessions::WINDOW, replica::SessionUpdate},
};

/// Packet identifier and payload of the messages that the client gets.
fn messages(rig: &mut Rig, home: &Home) -> Vec<(u16, String)> {
    let packets = rig.read(home.conn).into_iter();
    let publishes = packets.filter_map(|packet| match packet {
        ReceivedPacket::Publish { id, payload, .. } => {
            Some((id?, String::from_utf8(payload).unwrap()))
        }
        _ => None,
    });
    publishes.collect()
}

#[test]
fn skipped_messages_keep_their_identifiers_while_the_others_pass_them_twice() {
    const COUNT: u32 = 140_000;
    let is_skipped = |payload: &str| ["0", "1", "5", "70000"].contains(&payload);
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    let (mut skipped, mut next, mut renumbered) = (Vec::new(), 0, 0);
    for batch in 0..COUNT / 100 {
        for n in batch * 100..(batch + 1) * 100 {
            home.push(&n.to_string(), QoS::AtLeastOnce);
        }
        home.tell(&mut rig);
        if batch % 300 == 299 {
            home.again(&mut rig, true);
        }
        loop {
            let arrived = messages(&mut rig, &home);
            for (id, payload) in &arrived {
                if let Some((first, _)) = skipped.iter().find(|(_, known)| known == payload) {
                    assert_eq!(id, first);
                } else if *payload == next.to_string() {
                    assert!(skipped.iter().all(|(used, _)| used != id), "{id} is in use");
                    next += 1;
                    match is_skipped(payload) {
                        true => skipped.push((*id, payload.clone())),
                        false => rig.send(home.conn, &puback(*id)),
                    }
                } else {
                    panic!("{payload} instead of {next}");
                }
            }
            let updates = home.apply(&mut rig);
            let is_renumber =
                |update: &&SessionUpdate| matches!(update, SessionUpdate::Renumber(..));
            renumbered += updates.iter().filter(is_renumber).count();
            if arrived.is_empty() && updates.is_empty() {
                break;
            }
        }
    }
    assert_eq!((next, skipped.len()), (COUNT, 4));
    assert!((2..=8).contains(&renumbered), "{renumbered}");
    assert_eq!(home.queues.queue(home.number).unwrap().messages, 4);
    let oldest = home.queues.unacknowledged(home.number).unwrap();
    assert_eq!(
        (oldest.connections, oldest.later_messages),
        (4, u64::from(COUNT) - 4)
    );
}

#[test]
fn only_a_full_window_of_unacknowledged_messages_stops_the_queue() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    for n in 0..WINDOW * 4 {
        home.push(&n.to_string(), QoS::AtLeastOnce);
    }
    home.tell(&mut rig);
    let mut count = 0;
    loop {
        let arrived = messages(&mut rig, &home);
        for (id, ..) in &arrived {
            count += 1;
            if count % 2 == 0 {
                rig.send(home.conn, &puback(*id));
            }
        }
        if home.apply(&mut rig).is_empty() && arrived.is_empty() {
            break;
        }
    }
    assert_eq!(count, WINDOW * 2 - 1);
}

#[test]
fn a_persistent_session_has_20_qos_2_messages_without_a_pubcomp_even_after_a_reconnect() {
    let mut rig = Rig::alone();
    let mut home = Home::open(&mut rig);
    for n in 0..100 {
        home.push(
            &n.to_string(),
            if n < 30 {
                QoS::AtLeastOnce
            } else {
                QoS::ExactlyOnce
            },
        );
    }
    home.tell(&mut rig);
    let first = messages(&mut rig, &home);
    assert_eq!(first.len(), 30 + 20);
    rig.send(home.conn, &pubrec(first[30].0));
    home.apply(&mut rig);
    assert_eq!(rig.read(home.conn), [ReceivedPacket::Pubrel(first[30].0)]);

    // Without a release, the whole window counts as sent.
    home.again(&mut rig, false);
    assert_eq!(messages(&mut rig, &home).len(), 30 + 19);
    rig.send(home.conn, &pubcomp(first[30].0));
    assert_eq!(messages(&mut rig, &home).len(), 1);
}

#[test]
fn retained_and_live_messages_share_the_qos_2_window_of_a_clean_session() {
    let mut rig = Rig::alone();
    let (conn, publisher) = (rig.client(broker(), "s"), rig.client(broker(), "p"));
    let topics = Vec::from_iter((0..21).map(|n| format!("t/{n}")));
    let values = Vec::from_iter(
        topics
            .iter()
            .map(|topic| (topic.as_str(), "v", QoS::ExactlyOnce)),
    );
    rig.send(conn, &subscribe(1, &[("t/#", QoS::ExactlyOnce)]));
    rig.grant(vec![view("t/#", &values)]);
    rig.send(
        publisher,
        &publish_at(QoS::ExactlyOnce, "t/live", b"v", 1, false),
    );
    assert_eq!(rig.read(conn).len(), 1 + 20);
    for (id, topic, retain) in [(1, "t/9", true), (2, "t/live", false)] {
        rig.send(conn, &pubrec(id));
        assert_eq!(rig.read(conn), [ReceivedPacket::Pubrel(id)]);
        rig.send(conn, &pubcomp(id));
        assert_eq!(
            rig.read(conn),
            [received(
                topic,
                "v",
                QoS::ExactlyOnce,
                retain,
                Some(20 + id)
            )]
        );
    }
}

#[test]
fn mqtt_5_and_back_ends_with_an_explicit_send_window_have_no_qos_2_window() {
    let old = ConnectOptions::default();
    let mqtt5 = ConnectOptions {
        version: Version::V5,
        ..old
    };
    for (is_backend_window_explicit, backend) in [(false, Some(20)), (true, None)] {
        let settings = Rig::with(Limits {
            is_backend_window_explicit,
            ..Limits::default()
        })
        .shard
        .settings;
        assert_eq!(settings.qos_2_window(&broker(), &old), backend);
        assert_eq!(settings.qos_2_window(&device(), &old), Some(20));
        assert_eq!(settings.qos_2_window(&device(), &mqtt5), None);
    }
}
