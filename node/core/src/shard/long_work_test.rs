//! Work that grows with a packet or with the number of connections goes on in steps.

use std::time::Duration;

use super::test_rig::*;
use crate::{
    cluster::routing_table::Routes,
    ids::Index,
    protocol::codec::{QoS, SubackCode},
    state::catalog::RevokedAccess,
    time::Moment,
};

fn filters(names: &[String], qos: QoS) -> Vec<(&str, QoS)> {
    names.iter().map(|name| (name.as_str(), qos)).collect()
}

#[test]
fn a_subscribe_with_many_filters_is_read_in_steps_and_answered_once() {
    let mut rig = Rig::alone();
    let conn = rig.client(broker(), "s");
    let mut names = Vec::from_iter((0..10_000).map(|number| format!("$denied/{number}")));
    names[9_000] = "granted".to_owned();
    let packet = subscribe(1, &filters(&names, QoS::AtLeastOnce));
    let mut steps = 1;
    while rig.feed(conn, &packet) == 0 {
        assert!(!rig.shard.wants_input(conn.slot));
        rig.pass(Duration::ZERO);
        assert_eq!(rig.resumed(), [conn.slot]);
        steps += 1;
    }
    assert_eq!(
        (steps, rig.grant(Vec::new())),
        (3, vec!["granted".to_owned()])
    );
    let [ReceivedPacket::Suback(1, codes)] = &rig.read(conn)[..] else {
        panic!("expected one SUBACK");
    };
    let granted = (0..)
        .zip(codes)
        .filter(|(_, code)| matches!(code, SubackCode::Granted(_)));
    assert_eq!(Vec::from_iter(granted.map(|(at, _)| at)), [9_000]);
    assert_eq!(
        (codes.len(), rig.shard.counters().denied_subscribe),
        (10_000, 9_999)
    );
}

#[test]
fn an_ended_subscription_gets_no_retained_message_while_its_cursor_is_still_queued() {
    let mut rig = Rig::with(Limits {
        send_window: 1,
        ..Limits::default()
    });
    let conn = rig.client(broker(), "s");
    let names = Vec::from_iter((0..100).map(|number| format!("t/{number}")));
    rig.send(conn, &subscribe(1, &filters(&names, QoS::AtLeastOnce)));
    rig.grant(
        names
            .iter()
            .map(|name| view(name, &[(name, "v", QoS::AtLeastOnce)]))
            .collect(),
    );
    rig.send(conn, &unsubscribe(2, &["t/1", "t/50"]));
    let mut topics = Vec::new();
    while let Some(ReceivedPacket::Publish {
        topic,
        id: Some(id),
        ..
    }) =
        (rig.read(conn).into_iter()).find(|packet| matches!(packet, ReceivedPacket::Publish { .. }))
    {
        topics.push(topic);
        rig.send(conn, &puback(id));
    }
    assert_eq!(
        topics,
        Vec::from_iter(
            names
                .into_iter()
                .filter(|name| name != "t/1" && name != "t/50")
        )
    );
}

#[test]
fn changed_rules_are_applied_in_steps_and_tables_are_adopted_in_order_after_the_last() {
    let mut rig = Rig::alone();
    for number in 0..5_000 {
        rig.client(broker(), &number.to_string());
    }
    let adopt = |rig: &mut Rig, index, revoked: &[RevokedAccess]| {
        let mut table = Arc::unwrap_or_clone(table(index, Vec::new(), Routes::default()));
        table.revoked = revoked.to_vec();
        rig.event(ShardEvent::AdoptTable(Arc::new(table)));
    };
    let adopted = |rig: &mut Rig| {
        Vec::from_iter(rig.requests().into_iter().map(|request| match request {
            ControlRequest::TableAdopted(Index(index)) => index,
            other => panic!("{other:?}"),
        }))
    };
    adopt(&mut rig, 2, &[RevokedAccess::Recheck(device().space, None)]);
    assert_eq!(
        adopted(&mut rig),
        [2],
        "another space has no connection here"
    );
    adopt(&mut rig, 3, &[RevokedAccess::Recheck(broker().space, None)]);
    adopt(&mut rig, 4, &[]);
    assert_eq!(adopted(&mut rig), [0; 0]);
    assert_eq!(rig.shard.schedule.next_deadline(true), Some(Moment(0)));
    rig.pass(Duration::ZERO);
    assert_eq!(adopted(&mut rig), [3, 4]);

    adopt(&mut rig, 5, &[RevokedAccess::Recheck(broker().space, None)]);
    rig.event(ShardEvent::Fence);
    assert!(matches!(
        rig.requests()[..],
        [
            ControlRequest::TableAdopted(Index(5)),
            ControlRequest::ConnectionsClosed
        ]
    ));
}
