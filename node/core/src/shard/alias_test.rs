//! Aliases at work: publishing and subscribing by them, and their changes under live subscriptions.

use std::sync::Arc;

use super::test_rig::*;
use super::*;
use crate::{
    cluster::routing_table::Routes,
    ids::{LogPosition, NodeSlot, Principal},
    protocol::{
        codec::{QoS, SubackCode},
        topic::TopicName,
    },
    state::{
        catalog::{Alias, Settings},
        replica::Delivery,
        retained::{RetainedMatches, RetainedMessage, SpaceRetained},
    },
};

const Q1: QoS = QoS::AtLeastOnce;
const Q0: QoS = QoS::AtMostOnce;

/// The test's catalog with aliases of the device `dev`.
fn aliased(index: u64, aliases: &[(&str, &str)]) -> ShardEvent {
    let mut table = table(index, Vec::new(), Routes::default());
    let of = |(alias, rest): &(&str, &str)| Alias {
        alias: (*alias).into(),
        prefix: format!("$devices/{}{rest}", id("dev")).into(),
    };
    let settings = Settings {
        name: "dev".into(),
        aliases: aliases.iter().map(of).collect(),
        ..Settings::default()
    };
    let catalog = &mut Arc::get_mut(&mut table).unwrap().catalog;
    let version = LogPosition::default();
    catalog
        .update(id("dev"), version, settings, version)
        .unwrap();
    ShardEvent::AdoptTable(table)
}

fn own(rest: &str) -> String {
    format!("$devices/{}/{rest}", id("dev"))
}

fn suback(rig: &mut Rig, conn: ConnId, text: &str) -> SubackCode {
    rig.send(conn, &subscribe(9, &[(text, Q1)]));
    if !rig.shard.outbox().requests.is_empty() {
        rig.grant(Vec::new());
    }
    match &rig.read(conn)[..] {
        [ReceivedPacket::Suback(9, codes)] => codes[0],
        other => panic!("expected a SUBACK, got {other:?}"),
    }
}

fn topics(rig: &mut Rig, conn: ConnId) -> Vec<String> {
    let topic = |got| match got {
        ReceivedPacket::Publish { topic, .. } => topic,
        other => panic!("expected a message, got {other:?}"),
    };
    rig.read(conn).into_iter().map(topic).collect()
}

#[test]
fn a_device_and_its_registry_talk_over_an_alias_and_each_form_gets_one_copy() {
    let mut rig = Rig::alone();
    rig.event(aliased(2, &[("my/alias/", "/")]));
    rig.requests();
    let back_end = rig.client(registry(), "back");
    let events = own("events");
    for text in [
        "my/alias/events",
        "my/+/events",
        "#",
        events.as_str(),
        "devices/#",
    ] {
        assert_eq!(suback(&mut rig, back_end, text), SubackCode::Granted(Q1));
    }
    let unit = rig.client(device(), "d");
    rig.send(unit, &publish("my/alias/events", b"x", 0, false));
    let plain = events.trim_start_matches('$').to_owned();
    assert_eq!(
        topics(&mut rig, back_end),
        [events, plain, "my/alias/events".to_owned()]
    );
    assert_eq!(suback(&mut rig, unit, "my/#"), SubackCode::Granted(Q1));
    rig.send(back_end, &publish("my/alias/commands/go", b"y", 0, false));
    assert_eq!(topics(&mut rig, unit), ["my/alias/commands/go"]);
    assert_eq!(topics(&mut rig, back_end), [""; 0]);
}

#[test]
fn a_burst_of_another_node_reaches_whom_each_of_its_messages_would() {
    let (events, state) = (own("events"), own("state/x"));
    let burst = [&events, &events, &state, &events, &events, &events, &state];
    let read = |aliases: &[(&str, &str)], at_once: bool| {
        let mut rig = Rig::alone();
        rig.event(aliased(2, aliases));
        rig.requests();
        let (all, one) = (rig.client(registry(), "all"), rig.client(registry(), "one"));
        for (conn, text) in [(all, "#"), (all, "devices/#"), (one, "my/events")] {
            suback(&mut rig, conn, text);
        }
        let from = Origin::Node(NodeSlot(1), incarnation(5));
        let messages = burst.map(|topic| (topic.as_str(), "x", Q1, None));
        for some in messages.chunks(if at_once { burst.len() } else { 1 }) {
            let now = rig.now;
            rig.shard
                .handle_batch(now, from, &batch(registry().space, some));
        }
        [topics(&mut rig, all), topics(&mut rig, one)]
    };
    for aliases in [&[][..], &[("my/", "/")]] {
        let [all, one] = read(aliases, true);
        assert_eq!([all.clone(), one.clone()], read(aliases, false));
        assert_eq!(one.len(), if aliases.is_empty() { 0 } else { 5 });
        assert!(all.len() >= burst.len());
    }
}

#[test]
fn changes_take_effect_at_once_on_live_subscriptions() {
    let mut rig = Rig::alone();
    let back_end = rig.client(registry(), "back");
    for text in ["a/#", "b/#"] {
        assert_eq!(suback(&mut rig, back_end, text), SubackCode::Granted(Q1));
    }
    let unit = rig.client(device(), "d");
    let send = publish("$me/device/events/x", b"x", 0, false);
    type Aliases = [(&'static str, &'static str)];
    let cases: [(&Aliases, &[&str]); 5] = [
        (&[], &[]),
        (&[("a", "")], &["a/events/x"]),
        (&[("b", "")], &["b/events/x"]),
        (
            &[("b/", "/events/"), ("a/deep/", "/")],
            &["b/x", "a/deep/events/x"],
        ),
        (&[("c", "")], &[]),
    ];
    for (index, (aliases, expected)) in (2..).zip(cases) {
        rig.event(aliased(index, aliases));
        rig.send(unit, &send);
        assert_eq!(topics(&mut rig, back_end), expected, "{aliases:?}");
    }
}

#[test]
fn rights_are_those_of_the_topic_behind_the_alias() {
    let mut rig = Rig::alone();
    rig.event(aliased(2, &[("my/", "/"), ("devices/mine/", "/commands/")]));
    let other = Principal {
        actor: crate::ids::Actor::Device(id("dev2")),
        ..device()
    };
    for (principal, topic, allowed) in [
        (device(), "my/events", true),
        (device(), "my/commands", false),
        (other, "my/events", false),
        (registry(), "my/commands", true),
        (registry(), "my/events", false),
        (registry(), "devices/mine/go", true),
        (device(), "devices/mine/go", false),
        (device(), "unknown/events", false),
    ] {
        let conn = rig.client(principal, topic);
        rig.send(conn, &publish(topic, b"x", 0, false));
        let closed = rig.is_closed(conn) == Some(CloseReason::NotAuthorized);
        assert_eq!(closed, !allowed, "{principal:?} to {topic}");
    }
    rig.requests();
    // One that reads by the alias what it may not read by the topic gets nothing.
    let reader = rig.client(other, "reader");
    assert_eq!(suback(&mut rig, reader, "my/#"), SubackCode::Granted(Q1));
    let back_end = rig.client(registry(), "back");
    rig.send(back_end, &publish("my/commands", b"x", 0, false));
    assert_eq!(topics(&mut rig, reader), [""; 0]);
}

#[test]
fn an_alias_that_begins_a_plain_name_hides_it() {
    let mut rig = Rig::alone();
    let plain = format!("devices/{}/events", id("dev"));
    let back_end = rig.client(registry(), "back");
    assert_eq!(suback(&mut rig, back_end, &plain), SubackCode::Granted(Q1));
    let unit = rig.client(device(), "d");
    let send = publish("$me/device/events", b"x", 0, false);
    rig.send(unit, &send);
    assert_eq!(topics(&mut rig, back_end), std::slice::from_ref(&plain));
    // The same text now means another topic.
    rig.event(aliased(2, &[(&plain, "/state/x")]));
    rig.send(unit, &send);
    assert_eq!(topics(&mut rig, back_end), [""; 0]);
    rig.event(ShardEvent::Deliver(Arc::new(Delivery {
        client: None,
        space: device().space,
        topic: TopicName::new(&own("state/x")).unwrap(),
        body: bytes::Bytes::from("y").into(),
        is_retained: false,
        publisher: None,
        qos: Q0,
        at: LogPosition::default(),
        last_message: 0,
    })));
    assert_eq!(topics(&mut rig, back_end), [plain]);
}

#[test]
fn filters_over_aliases_are_refused_only_where_nothing_can_be_read() {
    let mut rig = Rig::alone();
    let back_end = rig.client(registry(), "back");
    let unit = rig.client(device(), "d");
    let commands = format!("devices/{}/commands", id("dev"));
    for (conn, text, granted) in [
        (back_end, "no/alias/yet", true),
        (back_end, "+/x", true),
        (unit, "#", true),
        (unit, "$me/device/commands", true),
        (back_end, commands.as_str(), false),
        (unit, "devices/x/commands", false),
        (unit, "$devices/+", false),
        (unit, "$me/device/events", false),
    ] {
        let code = suback(&mut rig, conn, text);
        assert_eq!(code != SubackCode::Failure, granted, "{text}");
    }
    rig.event(aliased(2, &[("devices/", "/events/")]));
    rig.requests();
    assert_eq!(
        suback(&mut rig, back_end, &commands),
        SubackCode::Granted(Q1)
    );
}

#[test]
fn interest_is_all_that_the_principal_may_read_and_is_given_back_whole() {
    let mut rig = Rig::alone();
    let back_end = rig.client(registry(), "back");
    rig.send(back_end, &subscribe(1, &[("a/#", Q1)]));
    let asked = rig.grant(Vec::new());
    assert_eq!(asked, ["$devices/+/events/#", "$devices/+/state/#"]);
    rig.read(back_end);
    rig.send(back_end, &unsubscribe(2, &["a/#"]));
    match &rig.requests()[..] {
        [ControlRequest::ReleaseFilters { filters, .. }] => assert_eq!(filters.len(), 2),
        other => panic!("expected an Unsubscribe, got {other:?}"),
    }
    rig.event(aliased(2, &[("a/", "/")]));
    let unit = rig.client(device(), "d");
    rig.send(unit, &publish("a/events", b"x", 0, false));
    assert_eq!(rig.read(back_end), [ReceivedPacket::Unsuback(2)]);
}

#[test]
fn stored_values_come_by_alias_in_bounded_steps() {
    let mut rig = Rig::alone();
    rig.event(aliased(2, &[("x/", "/state/"), ("y", "/commands")]));
    rig.requests();
    let mut values = SpaceRetained::default();
    let mut store = |topic: &str| {
        let value = RetainedMessage {
            body: bytes::Bytes::from("v").into(),
            qos: Q1,
        };
        values.set(&TopicName::new(topic).unwrap(), value);
    };
    for number in 0..2_500 {
        store(&own(&format!("state/{number}")));
        store(&own(&format!("config/{number}")));
    }
    store(&format!("$devices/{}/state/0", id("dev2")));
    let back_end = rig.client(registry(), "back");
    rig.send(back_end, &subscribe(1, &[("+/#", Q0)]));
    let views = ["$devices/+/events/#", "$devices/+/state/#"];
    let views = views.map(|text| RetainedMatches::new(values.clone(), filter(text)));
    rig.grant(views.to_vec());
    let mut got = Vec::new();
    for _ in 0..20 {
        rig.shard.handle_tick(rig.now, &|_| None);
        got.extend(rig.read(back_end));
    }
    let values: Vec<&ReceivedPacket> = got[1..].iter().collect();
    assert_eq!(values.len(), 2_500);
    assert!(values.iter().all(
        |got| matches!(got, ReceivedPacket::Publish { topic, retain: true, .. } if topic.starts_with("x/"))
    ));
}

#[test]
fn a_will_by_an_alias_is_resolved_when_its_client_connects() {
    let mut rig = Rig::alone();
    rig.event(aliased(2, &[("my", "")]));
    rig.requests();
    let mut login = rig.login(device(), "d");
    login.will = Some(LoginWill {
        topic: "my/state/last".to_owned(),
        body: bytes::Bytes::from("gone").into(),
        delay_secs: 0,
        qos: Q1,
        retain: false,
    });
    rig.shard.handle_login(rig.now, login, None, None).unwrap();
    match &rig.requests()[..] {
        [ControlRequest::Login(login)] => {
            let will = login.claim.will.as_ref().unwrap();
            assert_eq!(
                (will.topic.as_str(), will.is_retained),
                (own("state/last").as_str(), true)
            );
        }
        other => panic!("expected a Claim, got {other:?}"),
    }
}
