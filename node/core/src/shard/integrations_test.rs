//! What a shard appends to the backlogs of integrations, and when it acknowledges.

use super::test_rig::*;
use super::*;
use crate::{
    cluster::{
        routing_table::{Routes, RoutingTable},
        shard_messages::RequestId,
    },
    ids::{LogPosition, SpaceId},
    state::{
        catalog::{FULL_QUEUE_LABEL, HOLD_PUBLISHERS, Resource},
        integrations::{
            EncodedTarget, Integration, IntegrationRecord, IntegrationSettings, Integrations,
        },
        replica::{Outcome, Refusal},
        spools::{AtLimit, Block, SpoolId},
    },
    time::{WallClock, WallTime},
};

/// With one integration, which takes all topics and holds publishers when it is full.
pub(super) fn rig(space: SpaceId, is_full: bool) -> (Rig, SpoolId) {
    let mut table = Arc::unwrap_or_clone(table(1, Vec::new(), Routes::default()));
    let spool = add_integration(&mut table, space, is_full);
    (Rig::new(1, Limits::default(), Arc::new(table)), spool)
}

pub(super) fn add_integration(table: &mut RoutingTable, space: SpaceId, is_full: bool) -> SpoolId {
    let mut integrations = Integrations::default();
    let spool = integrations.next_spool();
    let settings = IntegrationSettings::new("all", vec![filter("#")], EncodedTarget::default());
    integrations.set(Arc::new(Integration {
        id: id("all"),
        space,
        spool,
        created_at: WallTime(0),
        version: LogPosition(1),
        is_paused: false,
        stream: None,
        settings: IntegrationSettings {
            at_limit: AtLimit::HoldPublishers,
            ..settings
        },
    }));
    table.integrations = integrations.routes().clone();
    table
        .held_partitions
        .extend(is_full.then(|| spool.partition()));
    spool
}

fn appends(rig: &mut Rig) -> Vec<(RequestId, Block)> {
    rig.shard.finish_round(rig.now);
    let append = |request| match request {
        ControlRequest::Append { id, block, .. } => Some((id, block)),
        _ => None,
    };
    rig.requests().into_iter().filter_map(append).collect()
}

#[test]
fn the_puback_waits_for_the_backlog_whose_record_names_the_device() {
    let (mut rig, _) = rig(device().space, false);
    let wall = WallTime(1_700_000_000_000_000_000);
    rig.event(ShardEvent::WallClock(WallClock::new(rig.now, wall)));
    let conn = rig.client(device(), "sensor");
    rig.send(conn, &publish("$me/registry/events", b"21.5", 1, false));
    let [(request, block)] = <[_; 1]>::try_from(appends(&mut rig)).unwrap();
    let record = IntegrationRecord::decode(&block.data).unwrap();
    assert_eq!(
        (record.at, record.device, record.client_id),
        (wall, Some(id("dev")), "sensor")
    );
    assert!(record.topic.starts_with("$registries/"));
    assert_eq!(
        (record.key(), record.body.payload),
        (id("dev").as_str(), &b"21.5"[..])
    );
    assert_eq!(rig.read(conn), []);
    rig.event(ShardEvent::AppendResult {
        id: request,
        outcome: Outcome::Done(LogPosition(9)),
    });
    assert_eq!(rig.read(conn), [ReceivedPacket::Puback(1)]);
}

#[test]
fn monitoring_messages_are_not_forwarded() {
    let (mut rig, _) = rig(device().space, false);
    rig.shard
        .publish_monitoring(rig.now, &device(), || "{}".to_owned());
    assert!(appends(&mut rig).is_empty());
}

#[test]
fn a_full_backlog_holds_clients_but_not_its_own_bridge() {
    let (mut rig, spool) = rig(device().space, true);
    let conn = rig.client(device(), "one");
    assert_eq!(
        rig.feed(conn, &publish("$me/device/events", b"x", 1, false)),
        0
    );
    let bridged = Bridged {
        spool: Some(spool),
        retain: false,
        properties: Default::default(),
        expiry: None,
        is_spooled: false,
        is_exactly_once: false,
        original: None,
    };
    let mut submission = Submission {
        principal: device(),
        topic: "$me/device/events".to_owned(),
        payload: "x".into(),
        confirmed: true,
        quota: None,
        bridged: Some(Box::new(bridged)),
    };
    rig.shard.handle_submission(rig.now, 5, &submission);
    assert_eq!(rig.shard.outbox().published, [(5, Ok(()))]);
    assert!(appends(&mut rig).is_empty());

    // An integration that the shard does not know yet may be one that republishes.
    submission.bridged.as_mut().unwrap().spool = Some(SpoolId::of_integration(9));
    rig.shard.handle_submission(rig.now, 6, &submission);
    assert_eq!(
        rig.shard.outbox().published.last(),
        Some(&(6, Err(ApiPublishError::Unavailable)))
    );
}

/// Otherwise a full data group of the integration itself would refuse the results that drain it.
#[test]
fn an_admission_names_the_integration_that_publishes() {
    let topic = format!("$devices/{}/events", id("dev").as_str());
    let mut routes = Routes::default();
    routes.set_queued(device().space, &filter(&topic), true);
    let mut table = Arc::unwrap_or_clone(table(1, Vec::new(), routes));
    let spool = add_integration(&mut table, device().space, false);
    let mut rig = Rig::new(1, Limits::default(), Arc::new(table));
    let bridged = Bridged {
        spool: Some(spool),
        retain: false,
        properties: Default::default(),
        expiry: None,
        is_spooled: false,
        is_exactly_once: false,
        original: None,
    };
    let submission = Submission {
        principal: device(),
        topic,
        payload: "x".into(),
        confirmed: true,
        quota: None,
        bridged: Some(Box::new(bridged)),
    };
    rig.shard.handle_submission(rig.now, 5, &submission);
    let [ControlRequest::Admit { bridge, .. }] = rig.requests()[..] else {
        panic!("expected only an admission");
    };
    assert_eq!(bridge, Some(spool));
}

#[test]
fn a_message_that_a_backlog_refuses_after_its_admission_has_an_unknown_outcome() {
    let (mut rig, _) = rig(device().space, false);
    let submission = Submission {
        principal: device(),
        topic: "$me/device/events".to_owned(),
        payload: "x".into(),
        confirmed: true,
        quota: None,
        bridged: None,
    };
    rig.shard.handle_submission(rig.now, 5, &submission);
    let [ControlRequest::Admit { id, .. }] = rig.requests()[..] else {
        panic!("expected only an admission");
    };
    let outcome = Outcome::Unchanged;
    rig.event(ShardEvent::PublishResult { id, outcome });
    let [(id, _)] = <[_; 1]>::try_from(appends(&mut rig)).unwrap();
    let outcome = Outcome::Refused(Refusal::DiskFull);
    rig.event(ShardEvent::AppendResult { id, outcome });
    assert_eq!(
        rig.shard.outbox().published,
        [(5, Err(ApiPublishError::Unavailable))]
    );
}

/// For each command: whether apply gives it to the spools, or else `None` for an append. Also the messages' requests.
fn commands(rig: &mut Rig) -> (Vec<Option<bool>>, Vec<RequestId>) {
    rig.shard.finish_round(rig.now);
    let (mut kinds, mut ids) = (Vec::new(), Vec::new());
    for request in rig.requests() {
        match request {
            ControlRequest::Append { .. } => kinds.push(None),
            ControlRequest::Publish { id, message } => {
                kinds.push(Some(message.spooled_at.is_some()));
                ids.push(id);
            }
            _ => {}
        }
    }
    (kinds, ids)
}

fn apply(rig: &mut Rig, ids: &[RequestId]) {
    for id in ids.iter().copied() {
        let outcome = Outcome::Unchanged;
        rig.event(ShardEvent::PublishResult { id, outcome });
    }
}

#[test]
fn with_data_groups_messages_follow_an_unanswered_retained_one_without_a_pause() {
    for id in [0, 1] {
        let (mut rig, _) = rig(device().space, false);
        rig.event(ShardEvent::TrackAppends(true));
        let conn = rig.client(device(), "gateway");
        for number in 0..6 {
            let topic = ["$me/device/state", "$me/device/events"][usize::from(number % 2)];
            rig.send(conn, &publish(topic, b"x", id * (number + 1), false));
        }
        let (kinds, ids) = commands(&mut rig);
        assert_eq!(kinds, [Some(true); 6]);
        apply(&mut rig, &ids);
        assert_eq!(rig.read(conn).len(), usize::from(6 * id));
        rig.send(conn, &publish("$me/device/events", b"x", id, false));
        assert_eq!(commands(&mut rig).0, [None]);
    }
}

#[test]
fn a_publisher_that_always_has_a_message_in_flight_returns_to_appends() {
    let (mut rig, _) = rig(device().space, false);
    rig.event(ShardEvent::TrackAppends(true));
    let conn = rig.client(device(), "gateway");
    rig.send(conn, &publish("$me/device/state", b"x", 0, false));
    let (event, mut last) = (
        publish("$me/device/events", b"x", 0, false),
        commands(&mut rig).1,
    );
    for _ in 0..1_024 {
        rig.send(conn, &event);
        apply(&mut rig, &last);
        last = commands(&mut rig).1;
    }
    assert_eq!(rig.feed(conn, &event), 0);
    apply(&mut rig, &last);
    rig.send(conn, &event);
    assert_eq!(commands(&mut rig).0, [None]);
}

/// Appends would be stored while the PUBACK waits, and again after each reconnect.
#[test]
fn under_hold_spools_get_nothing_of_a_publisher_before_its_queues_do() {
    let mut routes = Routes::default();
    routes.set_queued(broker().space, &filter("queued"), true);
    let mut table = Arc::unwrap_or_clone(table(1, Vec::new(), routes));
    add_integration(&mut table, broker().space, false);
    let mut holding = Resource::broker(id("broker"), "folder".parse().unwrap(), "b");
    let labels = &mut holding.settings.labels;
    labels.insert(FULL_QUEUE_LABEL.into(), HOLD_PUBLISHERS.into());
    table.catalog.create(holding).unwrap();
    let mut rig = Rig::new(1, Limits::default(), Arc::new(table));
    let conn = rig.client(broker(), "p");
    rig.send(
        conn,
        &[
            publish("queued", b"x", 1, false),
            publish("other", b"x", 2, false),
        ]
        .concat(),
    );
    let (kinds, ids) = commands(&mut rig);
    assert_eq!(kinds, [Some(true); 2]);

    rig.event(ShardEvent::PublishBlocked { id: ids[0] });
    let next = publish("queued", b"x", 3, false);
    for id in ids {
        assert_eq!(rig.feed(conn, &next), 0, "control has no memory for it");
        apply(&mut rig, &[id]);
    }
    rig.send(conn, &next);
}
